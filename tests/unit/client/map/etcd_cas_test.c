/* client_etcd_test.c: maps that etcd decides: the rules by which what it holds is judged, the
 * exchange with it, whatever is lost on the way, the moves there and back, and the watch. */
#include "client/map/etcd_cas.h"
#include "tests/lib/client/fake_cluster.h"

#define ETCD_ID 4711u

/* --- An etcd of one key ----------------------------------------------------------------------- */

struct fake_etcd {
    uint8_t *value;
    size_t len;
    uint64_t revision, now, id; /* of the value, of the store, of the cluster */
    uint64_t compacted;         /* a watch from below here ends */
    bool away;
    bool ends_watch;     /* the stream of the next look at it ends, though all is well */
    uint32_t lose_swaps; /* so many are done, and their answers lost */
    /* What another admin does just before the next swap. */
    void (*before_swap)(struct fake_cluster *cluster);
    struct provider_op *watch;
    uint64_t told; /* the watch has all before it */
    uint32_t gets, swaps, watches, too_old;
};

static struct fake_etcd etcd;

static void etcd_put(const uint8_t *bytes, size_t len)
{
    uint8_t *copy = (uint8_t *)malloc(len);
    memcpy(copy, bytes, len);
    free(etcd.value);
    etcd.value = copy;
    etcd.len = len;
    etcd.revision = ++etcd.now;
}

static void etcd_report(struct fake_cluster *cluster, struct provider_op *op, int status, bool last,
                        bool swapped, bool value)
{
    struct provider_report report = {
        .status = status, .last = last, .swapped = swapped, .etcd_id = etcd.id, .now = etcd.now};
    if (value && etcd.value != NULL) {
        report.revision = etcd.revision;
        report.value = etcd.value;
        report.len = etcd.len;
    }
    client_provided(cluster->client, op, &report, cluster->now);
}

static void etcd_swap(struct fake_cluster *cluster, struct provider_op *op)
{
    void (*before)(struct fake_cluster * cluster) = etcd.before_swap;
    etcd.before_swap = NULL;
    if (before != NULL)
        before(cluster);
    bool swapped = op->revision == (etcd.value != NULL ? etcd.revision : 0);
    etcd.swaps++;
    if (swapped)
        etcd_put(op->data, op->len);
    bool lost = etcd.lose_swaps > 0;
    etcd.lose_swaps -= lost;
    etcd_report(cluster, op, lost ? KHO_EETCDAWAY : 0, true, swapped, false);
}

static bool etcd_provide(struct fake_cluster *cluster)
{
    struct provider_op *op;
    bool moved = false;
    if (etcd.watch != NULL && (etcd.away || etcd.ends_watch)) {
        op = etcd.watch;
        etcd.watch = NULL;
        etcd.ends_watch = false;
        etcd_report(cluster, op, 0, true, false, false);
        moved = true;
    } else if (etcd.watch != NULL && etcd.revision >= etcd.told) {
        etcd.told = etcd.now + 1;
        etcd_report(cluster, etcd.watch, 0, false, false, true);
        moved = true;
    }
    while ((op = client_next_provider_op(cluster->client)) != NULL) {
        moved = true;
        assert_string_equal(op->key, "/kho/09090909090909090909090909090909/map");
        if (etcd.away) {
            etcd_report(cluster, op, KHO_EETCDAWAY, true, false, false);
        } else if (op->kind == PROVIDER_GET) {
            etcd.gets++;
            etcd_report(cluster, op, 0, true, false, true);
        } else if (op->kind == PROVIDER_SWAP) {
            etcd_swap(cluster, op);
        } else if (op->revision < etcd.compacted) {
            etcd.too_old++;
            etcd_report(cluster, op, KHO_ESTALE, true, false, false);
        } else {
            etcd.watches++;
            etcd.watch = op;
            etcd.told = op->revision;
        }
    }
    return moved;
}

/* A client with an etcd, whose nodes hold a map of epoch 3; in etcd since epoch 2, and there, if
 * `kept`. */
static struct fake_cluster *etcd_open(bool kept)
{
    struct fake_cluster *cluster = fake_create();
    struct kho_options options = fake_options(cluster);
    etcd = (struct fake_etcd){.id = ETCD_ID, .now = 1};
    if (kept) {
        cluster->etcd_id = ETCD_ID;
        cluster->etcd_since = 2;
    }
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 3);
    if (kept)
        etcd_put(cluster->nodes[0].map, cluster->nodes[0].map_len);
    options.etcd = "http://etcd:2379";
    cluster->provide = etcd_provide;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    fake_call(cluster, CLIENT_GET, "k", NULL);
    return cluster;
}

static void etcd_done(struct fake_cluster *cluster)
{
    free(etcd.value);
    etcd.value = NULL;
    fake_destroy(cluster);
}

static struct map etcd_map(void)
{
    struct map map;
    assert_int_equal(map_decode(etcd.value, etcd.len, &map), 0);
    return map;
}

static uint64_t node_epoch(const struct fake_cluster *cluster, int node)
{
    return kho_load64(cluster->nodes[node].map + 24);
}

static void create_begin(struct fake_cluster *cluster, const char *name, uint32_t deadline_ms,
                         struct fake_done *done)
{
    memset(done, 0, sizeof *done);
    assert_int_equal(client_collection_create(cluster->client, name, -1, 0, deadline_ms, done,
                                              cluster->now, NULL),
                     0);
}

static int create(struct fake_cluster *cluster, const char *name)
{
    struct fake_done done;
    create_begin(cluster, name, 0, &done);
    fake_run(cluster, 60000, &done);
    assert_true(done.come);
    return done.done.status;
}

static int move(struct fake_cluster *cluster, const char *home, int force)
{
    struct kho_cluster_move wanted = {.struct_size = sizeof wanted, .home = home, .force = force};
    struct fake_done done = {0};
    assert_int_equal(client_move(cluster->client, &wanted, 0, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    assert_true(done.come);
    return done.done.status;
}

/* The next map of the one in etcd, with one more collection, as another admin decides it. */
static void another_decides(struct fake_cluster *cluster)
{
    size_t len;
    struct map map = etcd_map();
    cluster->third_collection = true; /* "young" */
    uint8_t *next = fake_map(map.epoch + 1, cluster, &len);
    etcd_put(next, len);
    free(next);
}

/* --- The rules -------------------------------------------------------------------------------- */

/* What is found is judged by who decides in the map in force, and by what was found. */
static void test_rules(void **state)
{
    (void)state;
    static const struct {
        enum keeper_want want;
        bool seize;
        struct map force, there;
        bool absent;
        enum keeper_verdict verdict;
    } cases[] = {
        /* The home decides: a marker is put there, or is there. */
        {KEEPER_STAGE, false, {.epoch = 5}, {0}, true, KEEPER_SWAP_FORCE},
        {KEEPER_STAGE, false, {.epoch = 5}, {.epoch = 2}, false, KEEPER_DONE},
        {KEEPER_STAGE, false, {.epoch = 5}, {.epoch = 6, .etcd_since = 6}, false, KEEPER_INSTALL},
        {KEEPER_STAGE, false, {.epoch = 5}, {.epoch = 4, .etcd_since = 4}, false, KEEPER_REFUSE},
        {KEEPER_DECIDE, false, {.epoch = 5}, {.epoch = 5}, false, KEEPER_REFUSE},
        /* The map that hands over takes the marker's place, and no later map does. */
        {KEEPER_SETTLE,
         false,
         {.epoch = 6, .etcd_since = 6},
         {.epoch = 2},
         false,
         KEEPER_SWAP_FORCE},
        {KEEPER_DECIDE,
         false,
         {.epoch = 6, .etcd_since = 6},
         {.epoch = 2},
         false,
         KEEPER_SWAP_FORCE},
        {KEEPER_DECIDE, false, {.epoch = 7, .etcd_since = 6}, {.epoch = 2}, false, KEEPER_REFUSE},
        {KEEPER_SETTLE, false, {.epoch = 6, .etcd_since = 6}, {0}, true, KEEPER_REFUSE},
        {KEEPER_DECIDE, false, {.epoch = 6, .etcd_since = 6}, {0}, true, KEEPER_REFUSE},
        {KEEPER_STAGE, false, {.epoch = 9}, {.epoch = 7, .etcd_since = 6}, false, KEEPER_REFUSE},
        {KEEPER_STAGE, true, {.epoch = 9}, {.epoch = 7, .etcd_since = 6}, false, KEEPER_SWAP_FORCE},
        {KEEPER_STAGE, true, {.epoch = 6}, {.epoch = 7, .etcd_since = 6}, false, KEEPER_INSTALL},
        /* Etcd decides. */
        {KEEPER_DECIDE,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 7, .etcd_since = 6},
         false,
         KEEPER_SWAP_NEXT},
        {KEEPER_SETTLE,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 7, .etcd_since = 6},
         false,
         KEEPER_DONE},
        {KEEPER_DECIDE,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 8, .etcd_since = 6},
         false,
         KEEPER_INSTALL},
        {KEEPER_DECIDE, false, {.epoch = 7, .etcd_since = 6}, {.epoch = 8}, false, KEEPER_INSTALL},
        {KEEPER_DECIDE,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 7, .etcd_since = 6, .hash = 1},
         false,
         KEEPER_ADOPT},
        {KEEPER_DECIDE,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 6, .etcd_since = 6},
         false,
         KEEPER_REFUSE}, /* restored from a copy */
        {KEEPER_DECIDE,
         false,
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         false,
         KEEPER_REFUSE}, /* another etcd */
        {KEEPER_DECIDE,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.cluster = {{1}}, .epoch = 7, .etcd_since = 6},
         false,
         KEEPER_REFUSE},
        /* What it held is lost for good. */
        {KEEPER_DECIDE,
         true,
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         {0},
         true,
         KEEPER_SWAP_NEXT},
        {KEEPER_DECIDE,
         true,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 6, .etcd_since = 6},
         false,
         KEEPER_SWAP_NEXT},
        {KEEPER_DECIDE,
         true,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 8, .etcd_since = 6},
         false,
         KEEPER_INSTALL},
        {KEEPER_STAGE,
         true,
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         {0},
         true,
         KEEPER_SWAP_FORCE},
        {KEEPER_STAGE, false, {.epoch = 7, .etcd_since = 6}, {0}, true, KEEPER_REFUSE},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++)
        assert_int_equal(keeper_judge(cases[i].want, cases[i].seize, &cases[i].force,
                                      cases[i].absent ? NULL : &cases[i].there, 0),
                         cases[i].verdict);
}

/* --- Changes ---------------------------------------------------------------------------------- */

/* A change is decided by one swap, and then all nodes have it. */
static void test_change(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    assert_int_equal(create(cluster, "new"), 0);
    assert_int_equal(etcd.swaps, 1);
    assert_int_equal(etcd_map().epoch, 4);
    assert_int_equal(etcd_map().etcd_since, 2);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(node_epoch(cluster, i), 4);
    assert_true(map_collection_by_name(client_map(cluster->client), "new") >= 0);
    etcd_done(cluster);
}

/* Another admin is faster: his change is found and ours goes on top; and if he made the same one,
 * we are told that it exists. */
static void test_race(void **state)
{
    (void)state;
    static const struct {
        const char *name;
        int status;
        uint64_t epoch;
    } cases[] = {{"new", 0, 5}, {"young", KHO_ECOLLECTIONEXISTS, 4}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = etcd_open(true);
        etcd.before_swap = another_decides;
        assert_int_equal(create(cluster, cases[i].name), cases[i].status);
        struct map map = etcd_map();
        assert_int_equal(map.epoch, cases[i].epoch);
        assert_true(map_collection_by_name(&map, "young") >= 0);
        assert_true(map_collection_by_name(&map, cases[i].name) >= 0);
        etcd_done(cluster);
    }
}

/* The answers of swaps are lost: each was done once, and is known as ours. */
static void test_lost_answers(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    etcd.lose_swaps = 1;
    assert_int_equal(create(cluster, "new"), 0);
    assert_int_equal(etcd.swaps, 1);
    assert_int_equal(etcd_map().epoch, 4);
    etcd_done(cluster);
}

/* Nodes that store another client's map just then are asked again: the change is decided, and done.
 */
static void test_busy_nodes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    cluster->busy_pushes = 2 * FAKE_NODES;
    assert_int_equal(create(cluster, "new"), 0);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(node_epoch(cluster, i), 4);
    etcd_done(cluster);
}

/* Etcd is away for long: a change ends at its deadline and says why, or waits and goes through; and
 * records are written and read meanwhile. */
static void test_away(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    struct fake_done waits;
    etcd.away = true;
    create_begin(cluster, "never", 2000, &waits);
    fake_run(cluster, 10000, &waits);
    assert_int_equal(waits.done.status, KHO_EETCDAWAY);
    create_begin(cluster, "waits", 60000, &waits);
    fake_run(cluster, 20000, NULL);
    assert_false(waits.come);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    etcd.away = false;
    fake_run(cluster, 10000, &waits);
    assert_true(waits.come);
    assert_int_equal(waits.done.status, 0);
    struct map map = etcd_map();
    assert_int_equal(map.epoch, 4);
    assert_true(map_collection_by_name(&map, "never") < 0);
    etcd_done(cluster);
}

/* Etcd has lost what it held, was restored from a copy, holds what is no map, or is another one:
 * nothing is decided, until an admin says that it is for good. */
static void test_refused(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        struct fake_cluster *cluster = etcd_open(true);
        size_t len;
        uint8_t *older = fake_map(2, cluster, &len);
        if (i == 0) {
            free(etcd.value);
            etcd.value = NULL;
        } else if (i == 1) {
            etcd_put(older, len);
        } else if (i == 2) {
            etcd.value[200] ^= 1;
        } else {
            etcd.id++;
        }
        uint64_t now = etcd.now;
        assert_int_equal(create(cluster, "new"), KHO_EETCDMAP);
        assert_int_equal(move(cluster, NULL, 0), KHO_EETCDMAP);
        assert_int_equal(etcd.now, now);
        if (i != 2) { /* that one wants a person to look at it */
            assert_int_equal(move(cluster, NULL, 1), 0);
            assert_int_equal(etcd_map().etcd_id, etcd.id);
            assert_int_equal(create(cluster, "new"), 0);
            assert_int_equal(etcd_map().epoch, 5);
        }
        free(older);
        etcd_done(cluster);
    }
}

/* --- Moves ------------------------------------------------------------------------------------ */

/* There, a change, back to another node than before, a change at that home, and there again. */
static void test_move(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(false);
    assert_int_equal(create(cluster, "one"), 0);
    assert_int_equal(etcd.gets, 0);
    assert_int_equal(move(cluster, NULL, 0), 0);
    assert_true(map_in_etcd(client_map(cluster->client)));
    assert_int_equal(etcd_map().epoch, 5);
    assert_int_equal(etcd_map().etcd_since, 5);
    assert_int_equal(move(cluster, NULL, 0), 0); /* again */
    assert_int_equal(create(cluster, "two"), 0);
    assert_int_equal(move(cluster, "nobody", 0), -ENOENT);
    assert_int_equal(move(cluster, "b", 0), 0);
    assert_int_equal(etcd_map().epoch, 7);
    assert_int_equal(create(cluster, "three"), 0);
    assert_int_equal(etcd_map().epoch, 7);
    assert_int_equal(client_map(cluster->client)->home, 1);
    assert_int_equal(move(cluster, "c", 0), KHO_ENOTHOME);
    assert_int_equal(move(cluster, NULL, 0), 0);
    assert_int_equal(etcd_map().epoch, 9);
    assert_int_equal(etcd_map().collection_count, 5);
    etcd_done(cluster);
}

/* The mover dies between the home's decision and etcd's: the next change of anybody goes on. */
static void test_move_interrupted(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(false);
    struct fake_done moving = {0};
    struct kho_cluster_move wanted = {.struct_size = sizeof wanted};
    kho_call_id call;
    assert_int_equal(client_move(cluster->client, &wanted, 60000, &moving, cluster->now, &call), 0);
    while (etcd.swaps == 0) /* the marker */
        fake_step(cluster);
    etcd.away = true;
    fake_run(cluster, 2000, &moving);
    assert_false(moving.come);
    client_cancel(cluster->client, call, cluster->now);
    fake_run(cluster, 1000, &moving);
    assert_int_equal(moving.done.status, KHO_ECANCELED);
    assert_true(map_in_etcd(client_map(cluster->client)));
    struct map marker = etcd_map();
    assert_false(map_in_etcd(&marker));
    etcd.away = false;
    assert_int_equal(create(cluster, "new"), 0);
    assert_int_equal(etcd_map().epoch, 5);
    assert_int_equal(etcd_map().etcd_since, 4);
    etcd_done(cluster);
}

/* --- The watch -------------------------------------------------------------------------------- */

/* What another admin decided, who died right then, comes to the nodes and into force; also after
 * etcd was away and what the watch would go on from is compacted; and nothing stops meanwhile. */
static void test_watch(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    fake_run(cluster, 3000, NULL);
    assert_int_equal(etcd.watches, 1);
    another_decides(cluster);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
    fake_run(cluster, 1000, NULL);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(node_epoch(cluster, i), 4);
    assert_int_equal(client_map(cluster->client)->epoch, 4);
    etcd.away = true;
    fake_run(cluster, 1000, NULL);
    assert_null(etcd.watch);
    another_decides(cluster);
    another_decides(cluster);
    etcd.compacted = etcd.now;
    cluster->nodes[2].down = true;
    etcd.away = false;
    fake_run(cluster, 12000, NULL);
    assert_int_equal(etcd.watches, 2);
    assert_int_equal(client_map(cluster->client)->epoch, 6);
    assert_int_equal(node_epoch(cluster, 0), 6);
    etcd_done(cluster);
}

/* The stream of the watch ends with etcd in reach, and what it would go on from is compacted before
 * it does: what was decided meanwhile is read, and the watch goes on from there. */
static void test_watch_compacted(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    fake_run(cluster, 3000, NULL);
    assert_int_equal(etcd.watches, 1);
    uint32_t gets = etcd.gets;
    etcd.ends_watch = true;
    while (etcd.watch != NULL)
        fake_step(cluster);
    another_decides(cluster);
    another_decides(cluster);
    etcd.compacted = etcd.now;
    fake_run(cluster, 5000, NULL);
    assert_int_equal(etcd.too_old, 1);
    assert_int_equal(etcd.gets, gets + 1);
    assert_int_equal(etcd.watches, 2);
    assert_int_equal(client_map(cluster->client)->epoch, 5);
    another_decides(cluster);
    fake_run(cluster, 3000, NULL);
    assert_int_equal(etcd.watches, 2);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(node_epoch(cluster, i), 6);
    etcd_done(cluster);
}

/* --- Memory ----------------------------------------------------------------------------------- */

/* Whichever allocation fails, a move and a change end with an error or are done, and nothing is
 * left on the heap; what is decided stays one line of maps. */
static void test_memory(void **state)
{
    (void)state;
    bool failed = true;
    for (uint64_t n = 1; failed; n += 1 + n / 20) {
        struct fake_cluster *cluster = etcd_open(false);
        struct kho_cluster_move wanted = {.struct_size = sizeof wanted};
        struct fake_done moved = {0}, made = {0};
        uint64_t from = cluster->allocations;
        cluster->fail_at = from + n;
        int rc = client_move(cluster->client, &wanted, 5000, &moved, cluster->now, NULL);
        if (rc == 0)
            fake_run(cluster, 10000, &moved);
        assert_true(rc == -ENOMEM || moved.come);
        rc = client_collection_create(cluster->client, "new", -1, 0, 5000, &made, cluster->now,
                                      NULL);
        if (rc == 0)
            fake_run(cluster, 10000, &made);
        assert_true(rc == -ENOMEM || made.come);
        failed = cluster->allocations >= cluster->fail_at;
        if (!failed)
            assert_true(moved.done.status == 0 && made.done.status == 0);
        etcd_done(cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rules),
        cmocka_unit_test(test_change),
        cmocka_unit_test(test_race),
        cmocka_unit_test(test_lost_answers),
        cmocka_unit_test(test_busy_nodes),
        cmocka_unit_test(test_away),
        cmocka_unit_test(test_refused),
        cmocka_unit_test(test_move),
        cmocka_unit_test(test_move_interrupted),
        cmocka_unit_test(test_watch),
        cmocka_unit_test(test_watch_compacted),
        cmocka_unit_test(test_memory),
    };
    return cmocka_run_group_tests_name("client_etcd", tests, NULL, NULL);
}
