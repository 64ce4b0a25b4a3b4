/* etcd_cas_test.c: tests etcd as the map authority: the rules for accepting the map that etcd
 * stores, map updates despite lost responses, the transfer of authority in both directions, and the
 * watch. */
#include <internal/base/quantities.h>

#include "client/lib/map/etcd_cas.h"
#include "tests/lib/client/fake_cluster.h"

#define ETCD_ID 4711u

/* --- A fake etcd with one key ----------------------------------------------------------------- */

struct fake_etcd {
    uint8_t *value;
    size_t len;
    uint64_t revision, now, id; /* the value's revision, the store's revision, the cluster id */
    uint64_t compacted;         /* a watch from an earlier revision fails */
    bool unreachable;
    int refusal;         /* if it is not 0, every new op fails with this status */
    bool ends_watch;     /* the watch stream ends at the next step, without an error */
    uint32_t lose_swaps; /* number of swaps whose responses are lost */
    /* If set, this acts as another admin just before the next swap. */
    void (*before_swap)(struct fake_cluster *cluster);
    struct etcd_op *watch;
    uint64_t watch_from; /* the first revision that the watch has not delivered */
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

static void etcd_report(struct fake_cluster *cluster, struct etcd_op *op, int status, bool last,
                        bool swapped, bool value)
{
    struct etcd_op_report report = {.status = status,
                                    .last = last,
                                    .swapped = swapped,
                                    .etcd_id = etcd.id,
                                    .store_revision = etcd.now};
    if (value && etcd.value != NULL) {
        report.revision = etcd.revision;
        report.value = etcd.value;
        report.len = etcd.len;
    }
    client_etcd_reported(cluster->client, op, &report, cluster->now);
}

static void etcd_swap(struct fake_cluster *cluster, struct etcd_op *op)
{
    void (*before)(struct fake_cluster *cluster) = etcd.before_swap;
    etcd.before_swap = NULL;
    if (before != NULL)
        before(cluster);
    bool swapped = op->revision == (etcd.value != NULL ? etcd.revision : 0);
    etcd.swaps++;
    if (swapped)
        etcd_put(op->data, op->len);
    bool lost = etcd.lose_swaps > 0;
    etcd.lose_swaps -= lost;
    etcd_report(cluster, op, lost ? KHO_EETCDUNREACHABLE : 0, true, swapped, false);
}

static bool etcd_run_ops(struct fake_cluster *cluster)
{
    struct etcd_op *op;
    bool moved = false;
    if (etcd.watch != NULL && (etcd.unreachable || etcd.ends_watch)) {
        op = etcd.watch;
        etcd.watch = NULL;
        etcd.ends_watch = false;
        etcd_report(cluster, op, 0, true, false, false);
        moved = true;
    } else if (etcd.watch != NULL && etcd.revision >= etcd.watch_from) {
        etcd.watch_from = etcd.now + 1;
        etcd_report(cluster, etcd.watch, 0, false, false, true);
        moved = true;
    }
    while ((op = client_next_etcd_op(cluster->client)) != NULL) {
        moved = true;
        assert_string_equal(op->key, "/kho/09090909090909090909090909090909/map");
        if (etcd.unreachable) {
            etcd_report(cluster, op, KHO_EETCDUNREACHABLE, true, false, false);
        } else if (etcd.refusal != 0) {
            etcd_report(cluster, op, etcd.refusal, true, false, false);
        } else if (op->kind == ETCD_OP_GET) {
            etcd.gets++;
            etcd_report(cluster, op, 0, true, false, true);
        } else if (op->kind == ETCD_OP_SWAP) {
            etcd_swap(cluster, op);
        } else if (op->revision < etcd.compacted) {
            etcd.too_old++;
            etcd_report(cluster, op, KHO_ESTALE, true, false, false);
        } else {
            etcd.watches++;
            etcd.watch = op;
            etcd.watch_from = op->revision;
        }
    }
    return moved;
}

/* Opens a client with etcd, on nodes that hold a map of epoch 3. If `kept` is set, etcd has been
 * the authority since epoch 2 and stores that map. */
static struct fake_cluster *etcd_open(bool kept)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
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
    cluster->run_etcd_ops = etcd_run_ops;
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
    assert_int_equal(
        client_collection_create_with(cluster->client,
                                      &(struct kho_collection_info){.name = name, .separator = -1},
                                      deadline_ms, done, cluster->now, NULL),
        0);
}

static int create(struct fake_cluster *cluster, const char *name)
{
    struct fake_done done;
    create_begin(cluster, name, 0, &done);
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    return done.done.status;
}

static int set_authority(struct fake_cluster *cluster, const char *authority, int force)
{
    struct kho_set_authority wanted = {.node = authority, .force = force};
    struct fake_done done = {0};
    assert_int_equal(client_set_authority(cluster->client, &wanted, 0, &done, cluster->now, NULL),
                     0);
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    return done.done.status;
}

/* Acts as another admin, who commits the next map to etcd with one more collection. */
static void another_admin_commits(struct fake_cluster *cluster)
{
    size_t len;
    struct map map = etcd_map();
    cluster->third_collection = true; /* adds the collection "young" */
    uint8_t *next = fake_map(map.epoch + 1, cluster, &len);
    etcd_put(next, len);
    free(next);
}

/* --- Rules ------------------------------------------------------------------------------------ */

/* Checks what the client decides to do about the map that it finds in etcd. The decision depends on
 * that map, and on which authority the client's current map names. */
static void test_rules(void **state)
{
    (void)state;
    static const struct {
        enum etcd_cas_goal want;
        bool overwrite_etcd;
        struct map force, there;
        bool absent;
        enum etcd_cas_verdict verdict;
    } cases[] = {
        /* A node is still the authority. Before a transfer, etcd must hold a placeholder, which is
         * a map that does not name etcd as the authority (see etcd_cas.h). */
        {ETCD_CAS_STAGE, false, {.epoch = 5}, {0}, true, ETCD_CAS_SWAP_CURRENT},
        {ETCD_CAS_STAGE, false, {.epoch = 5}, {.epoch = 2}, false, ETCD_CAS_DONE},
        {ETCD_CAS_STAGE,
         false,
         {.epoch = 5},
         {.epoch = 6, .etcd_since = 6},
         false,
         ETCD_CAS_INSTALL},
        {ETCD_CAS_STAGE,
         false,
         {.epoch = 5},
         {.epoch = 4, .etcd_since = 4},
         false,
         ETCD_CAS_REFUSE},
        {ETCD_CAS_COMMIT, false, {.epoch = 5}, {.epoch = 5}, false, ETCD_CAS_REFUSE},
        /* Only the map that transfers the authority may replace the placeholder. */
        {ETCD_CAS_SYNC,
         false,
         {.epoch = 6, .etcd_since = 6},
         {.epoch = 2},
         false,
         ETCD_CAS_SWAP_CURRENT},
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 6, .etcd_since = 6},
         {.epoch = 2},
         false,
         ETCD_CAS_SWAP_CURRENT},
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 2},
         false,
         ETCD_CAS_REFUSE},
        {ETCD_CAS_SYNC, false, {.epoch = 6, .etcd_since = 6}, {0}, true, ETCD_CAS_REFUSE},
        {ETCD_CAS_COMMIT, false, {.epoch = 6, .etcd_since = 6}, {0}, true, ETCD_CAS_REFUSE},
        {ETCD_CAS_STAGE,
         false,
         {.epoch = 9},
         {.epoch = 7, .etcd_since = 6},
         false,
         ETCD_CAS_REFUSE},
        {ETCD_CAS_STAGE,
         true,
         {.epoch = 9},
         {.epoch = 7, .etcd_since = 6},
         false,
         ETCD_CAS_SWAP_CURRENT},
        {ETCD_CAS_STAGE,
         true,
         {.epoch = 6},
         {.epoch = 7, .etcd_since = 6},
         false,
         ETCD_CAS_INSTALL},
        /* The authority is etcd. */
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 7, .etcd_since = 6},
         false,
         ETCD_CAS_SWAP_NEXT},
        {ETCD_CAS_SYNC,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 7, .etcd_since = 6},
         false,
         ETCD_CAS_DONE},
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 8, .etcd_since = 6},
         false,
         ETCD_CAS_INSTALL},
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 8},
         false,
         ETCD_CAS_INSTALL},
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 7, .etcd_since = 6, .hash = 1},
         false,
         ETCD_CAS_ADOPT},
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 6, .etcd_since = 6},
         false,
         ETCD_CAS_REFUSE}, /* restored from a backup */
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         false,
         ETCD_CAS_REFUSE}, /* another etcd */
        {ETCD_CAS_COMMIT,
         false,
         {.epoch = 7, .etcd_since = 6},
         {.cluster = {{1}}, .epoch = 7, .etcd_since = 6},
         false,
         ETCD_CAS_REFUSE},
        /* The data in etcd is permanently lost, and the admin forces the update. */
        {ETCD_CAS_COMMIT,
         true,
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         {0},
         true,
         ETCD_CAS_SWAP_NEXT},
        {ETCD_CAS_COMMIT,
         true,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 6, .etcd_since = 6},
         false,
         ETCD_CAS_SWAP_NEXT},
        {ETCD_CAS_COMMIT,
         true,
         {.epoch = 7, .etcd_since = 6},
         {.epoch = 8, .etcd_since = 6},
         false,
         ETCD_CAS_INSTALL},
        {ETCD_CAS_STAGE,
         true,
         {.epoch = 7, .etcd_since = 6, .etcd_id = 9},
         {0},
         true,
         ETCD_CAS_SWAP_CURRENT},
        {ETCD_CAS_STAGE, false, {.epoch = 7, .etcd_since = 6}, {0}, true, ETCD_CAS_REFUSE},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++)
        assert_int_equal(etcd_cas_evaluate(cases[i].want, cases[i].overwrite_etcd, &cases[i].force,
                                           cases[i].absent ? NULL : &cases[i].there, 0),
                         cases[i].verdict);
}

/* --- Changes ---------------------------------------------------------------------------------- */

/* One swap commits a change, and then all nodes receive the map. */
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

/* If another admin commits first, our change is applied on top of theirs. If both create the same
 * collection, our call reports that it exists. */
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
        etcd.before_swap = another_admin_commits;
        assert_int_equal(create(cluster, cases[i].name), cases[i].status);
        struct map map = etcd_map();
        assert_int_equal(map.epoch, cases[i].epoch);
        assert_true(map_collection_by_name(&map, "young") >= 0);
        assert_true(map_collection_by_name(&map, cases[i].name) >= 0);
        etcd_done(cluster);
    }
}

/* If the response to a swap is lost, the client recognises its own map and does not swap again. */
static void test_lost_responses(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    etcd.lose_swaps = 1;
    assert_int_equal(create(cluster, "new"), 0);
    assert_int_equal(etcd.swaps, 1);
    assert_int_equal(etcd_map().epoch, 4);
    etcd_done(cluster);
}

/* Begins a change, and runs until etcd has committed it. The response is lost, the watch ends, and
 * etcd then refuses every op. */
static void lose_swap_and_refuse(struct fake_cluster *cluster, int refusal, struct fake_done *done)
{
    etcd.lose_swaps = 1;
    create_begin(cluster, "new", 5000, done);
    while (etcd.swaps == 0)
        if (!fake_step(cluster))
            cluster->now.mono_ns += MS_NS;

    etcd.ends_watch = true;
    etcd.refusal = refusal;
}

/* A refusal is final only if the change cannot have been committed. Otherwise the client retries.
 * It either learns the outcome, or says at the deadline that the outcome is unknown. */
static void test_refusal_after_lost_response(void **state)
{
    (void)state;
    static const struct {
        int refusal;
        bool lasts;
    } cases[] = {
        {KHO_EETCDTLS, true}, {KHO_EETCDTLS, false}, {KHO_EDENIED, true}, {KHO_EDENIED, false}};

    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = etcd_open(true);
        struct fake_done done;

        /* Reads without a response leave no doubt. */
        etcd.unreachable = true;
        create_begin(cluster, "new", 5000, &done);
        fake_run(cluster, 1000, &done);
        etcd.unreachable = false;
        etcd.refusal = cases[i].refusal;
        fake_run(cluster, 1000, &done);
        assert_int_equal(done.done.status, cases[i].refusal);
        etcd.refusal = 0;

        lose_swap_and_refuse(cluster, cases[i].refusal, &done);
        fake_run(cluster, 2000, &done);
        assert_false(done.completed);

        if (!cases[i].lasts)
            etcd.refusal = 0;
        fake_run(cluster, 10000, &done);
        assert_true(done.completed);
        assert_int_equal(done.done.status, cases[i].lasts ? KHO_EETCDUNREACHABLE : 0);
        assert_int_equal(etcd_map().epoch, 4);
        etcd_done(cluster);
    }
}

/* The client retries the push to nodes that are busy storing another client's map. */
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

/* While etcd is unreachable, reads and writes work. A change fails at its deadline with the cause,
 * or succeeds if etcd returns in time. */
static void test_etcd_unreachable(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    struct fake_done waits;
    etcd.unreachable = true;
    create_begin(cluster, "never", 2000, &waits);
    fake_run(cluster, 10000, &waits);
    assert_int_equal(waits.done.status, KHO_EETCDUNREACHABLE);
    create_begin(cluster, "waits", 60000, &waits);
    fake_run(cluster, 20000, NULL);
    assert_false(waits.completed);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    etcd.unreachable = false;
    fake_run(cluster, 10000, &waits);
    assert_true(waits.completed);
    assert_int_equal(waits.done.status, 0);
    struct map map = etcd_map();
    assert_int_equal(map.epoch, 4);
    assert_true(map_collection_by_name(&map, "never") < 0);
    etcd_done(cluster);
}

/* No change is committed if etcd has lost the map, was restored from a backup, holds an invalid
 * map, or is a different cluster. An admin can force it, except for the invalid map. */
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
        assert_int_equal(set_authority(cluster, NULL, 0), KHO_EETCDMAP);
        assert_int_equal(etcd.now, now);
        if (i != 2) { /* an invalid map needs manual inspection */
            assert_int_equal(set_authority(cluster, NULL, 1), 0);
            assert_int_equal(etcd_map().etcd_id, etcd.id);
            assert_int_equal(create(cluster, "new"), 0);
            assert_int_equal(etcd_map().epoch, 5);
        }
        free(older);
        etcd_done(cluster);
    }
}

/* --- Transfer of authority -------------------------------------------------------------------- */

/* The authority moves to etcd, then to a different node, and to etcd again. Changes work at each
 * stage. */
static void test_set_authority(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(false);
    assert_int_equal(create(cluster, "one"), 0);
    assert_int_equal(etcd.gets, 0);
    assert_int_equal(set_authority(cluster, NULL, 0), 0);
    assert_true(map_in_etcd(client_map(cluster->client)));
    assert_int_equal(etcd_map().epoch, 5);
    assert_int_equal(etcd_map().etcd_since, 5);
    assert_int_equal(set_authority(cluster, NULL, 0), 0); /* repeating it is harmless */
    assert_int_equal(create(cluster, "two"), 0);
    assert_int_equal(set_authority(cluster, "nobody", 0), -ENOENT);
    assert_int_equal(set_authority(cluster, "b", 0), 0);
    assert_int_equal(etcd_map().epoch, 7);
    assert_int_equal(create(cluster, "three"), 0);
    assert_int_equal(etcd_map().epoch, 7);
    assert_int_equal(client_map(cluster->client)->authority, 1);
    assert_int_equal(set_authority(cluster, "c", 0), KHO_ENOTAUTHORITY);
    assert_int_equal(set_authority(cluster, NULL, 0), 0);
    assert_int_equal(etcd_map().epoch, 9);
    assert_int_equal(etcd_map().collection_count, 5);
    etcd_done(cluster);
}

/* If a transfer stops after the authority node has committed it but before etcd has the map, the
 * next change completes it. */
static void test_set_authority_interrupted(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(false);
    struct fake_done transfer = {0};
    struct kho_set_authority wanted = {0};
    kho_call_id call;
    assert_int_equal(
        client_set_authority(cluster->client, &wanted, 60000, &transfer, cluster->now, &call), 0);
    while (etcd.swaps == 0) /* wait for the placeholder */
        fake_step(cluster);
    etcd.unreachable = true;
    fake_run(cluster, 2000, &transfer);
    assert_false(transfer.completed);
    client_cancel(cluster->client, call, cluster->now);
    fake_run(cluster, 1000, &transfer);
    assert_int_equal(transfer.done.status, KHO_ECANCELED);
    assert_true(map_in_etcd(client_map(cluster->client)));
    struct map placeholder = etcd_map();
    assert_false(map_in_etcd(&placeholder));
    etcd.unreachable = false;
    assert_int_equal(create(cluster, "new"), 0);
    assert_int_equal(etcd_map().epoch, 5);
    assert_int_equal(etcd_map().etcd_since, 4);
    etcd_done(cluster);
}

/* --- Watch ------------------------------------------------------------------------------------ */

/* The watch brings the nodes a map that another admin committed but never pushed, while writes
 * continue. This also works after an etcd outage during which the watch's revision was
 * compacted. */
static void test_watch(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    fake_run(cluster, 3000, NULL);
    assert_int_equal(etcd.watches, 1);
    another_admin_commits(cluster);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
    fake_run(cluster, 1000, NULL);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(node_epoch(cluster, i), 4);
    assert_int_equal(client_map(cluster->client)->epoch, 4);
    etcd.unreachable = true;
    fake_run(cluster, 1000, NULL);
    assert_null(etcd.watch);
    another_admin_commits(cluster);
    another_admin_commits(cluster);
    etcd.compacted = etcd.now;
    cluster->nodes[2].down = true;
    etcd.unreachable = false;
    fake_run(cluster, 12000, NULL);
    assert_int_equal(etcd.watches, 2);
    assert_int_equal(client_map(cluster->client)->epoch, 6);
    assert_int_equal(node_epoch(cluster, 0), 6);
    etcd_done(cluster);
}

/* An outage of etcd causes one event when it begins and one when it ends. */
static void test_watch_events(void **state)
{
    (void)state;
    struct fake_cluster *cluster = etcd_open(true);
    fake_run(cluster, 3000, NULL);
    cluster->event_count = 0;
    etcd.unreachable = true;
    fake_run(cluster, 120000, NULL);
    assert_int_equal(cluster->event_count, 1);
    assert_string_equal(cluster->events[0].code, "etcd_down");
    assert_int_equal(cluster->events[0].error, KHO_EETCDUNREACHABLE);
    etcd.unreachable = false;
    fake_run(cluster, 12000, NULL);
    assert_int_equal(cluster->event_count, 2);
    assert_string_equal(cluster->events[1].code, "etcd_up");
    etcd_done(cluster);
}

/* If the watch stream ends and its revision is compacted before it resumes, the client reads the
 * current map and watches from there. */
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
    another_admin_commits(cluster);
    another_admin_commits(cluster);
    etcd.compacted = etcd.now;
    fake_run(cluster, 5000, NULL);
    assert_int_equal(etcd.too_old, 1);
    assert_int_equal(etcd.gets, gets + 1);
    assert_int_equal(etcd.watches, 2);
    assert_int_equal(client_map(cluster->client)->epoch, 5);
    another_admin_commits(cluster);
    fake_run(cluster, 3000, NULL);
    assert_int_equal(etcd.watches, 2);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(node_epoch(cluster, i), 6);
    etcd_done(cluster);
}

/* --- Memory ----------------------------------------------------------------------------------- */

/* Whichever allocation fails, a transfer of authority and a change each complete or fail, and
 * nothing leaks. */
static void test_memory(void **state)
{
    (void)state;
    bool failed = true;
    for (uint64_t n = 1; failed; n += 1 + n / 20) {
        struct fake_cluster *cluster = etcd_open(false);
        struct kho_set_authority wanted = {0};
        struct fake_done moved = {0}, made = {0};
        uint64_t from = cluster->allocations;
        cluster->fail_at = from + n;
        int rc = client_set_authority(cluster->client, &wanted, 5000, &moved, cluster->now, NULL);
        if (rc == 0)
            fake_run(cluster, 10000, &moved);
        assert_true(rc == -ENOMEM || moved.completed);
        rc = client_collection_create_with(
            cluster->client, &(struct kho_collection_info){.name = "new", .separator = -1}, 5000,
            &made, cluster->now, NULL);
        if (rc == 0)
            fake_run(cluster, 10000, &made);
        assert_true(rc == -ENOMEM || made.completed);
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
        cmocka_unit_test(test_lost_responses),
        cmocka_unit_test(test_refusal_after_lost_response),
        cmocka_unit_test(test_busy_nodes),
        cmocka_unit_test(test_etcd_unreachable),
        cmocka_unit_test(test_refused),
        cmocka_unit_test(test_set_authority),
        cmocka_unit_test(test_set_authority_interrupted),
        cmocka_unit_test(test_watch),
        cmocka_unit_test(test_watch_events),
        cmocka_unit_test(test_watch_compacted),
        cmocka_unit_test(test_memory),
    };
    return cmocka_run_group_tests_name("etcd_cas", tests, NULL, NULL);
}
