/* relay_test.c: clients relay committed maps, and only those, to nodes that missed a map change.
 * The tests also cover interrupted changes, and admins with outdated maps. */
#include "tests/scenario/map/forged_map.h"

#include <internal/proto/map.h>

static struct story *begin(unsigned nodes, bool etcd)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.etcd = etcd;
    struct story *s = story_begin(&options, 1);
    story_fill(s, "a", 20);
    story_flush(s);
    return s;
}

static uint64_t epoch_of(struct story *s, unsigned node)
{
    return node_stat(&s->nodes[node], STAT_epoch);
}

static void clients_crash(struct story *s)
{
    sim_client_crash(s->client);
    sim_client_crash(s->admin);
}

/* Leaves a new admin as the only client. */
static void admin_restart(struct story *s)
{
    clients_crash(s);
    story_run_ms(s, 1000);
    sim_client_start(s->admin);
}

/* A new client reads the old records and writes new ones. */
static void expect_service(struct story *s)
{
    clients_crash(s);
    story_run_ms(s, 1000);
    sim_client_start(s->client);
    story_expect_filled(s, s->client, "a", 20);
    story_fill(s, "b", 20);
}

static void move_to_etcd(struct story *s)
{
    struct call_result a = {0};
    assert_int_equal(story_finish(s, &a, submit_set_authority(&a, s->admin, NULL, 10000)), 0);
}

/* Creates a collection, and kills the admin as soon as `node` has the new map. The other nodes
 * hang until then, and are restarted. */
static void create_reaches_only(struct story *s, unsigned node)
{
    struct call_result a = {0};
    uint64_t epoch = epoch_of(s, node);
    assert_int_equal(story_finish(s, &a, submit_map_push(&a, s->admin, 10000)), 0); /* connects */
    for (unsigned i = 0; i < s->cluster->options.nodes; i++)
        if (i != node)
            node_pause(&s->nodes[i], 60 * SIM_S);
    a = (struct call_result){0};
    assert_int_equal(submit_collection_create(&a, s->admin, "more", 10000), 0);
    while (epoch_of(s, node) == epoch)
        assert_true(sim_step(&s->sim));
    clients_crash(s);
    call_result_fini(&a);
    for (unsigned i = 0; i < s->cluster->options.nodes; i++)
        if (i != node)
            node_kill(&s->nodes[i]);
    for (unsigned i = 0; i < s->cluster->options.nodes; i++)
        if (i != node)
            story_start(s, i);
}

/* Gives one node a map with this epoch, term and authority, as an interrupted admin would. The term
 * is the epoch of the latest forced map in the map's history, or 1 if there was none. A map whose
 * term equals its epoch is therefore a forced map. */
static void inject_map(struct story *s, unsigned node, uint64_t epoch, uint32_t term,
                       uint16_t authority)
{
    size_t len;
    uint8_t *map = cluster_map_make(s->cluster, epoch, &len);
    kho_store16(map + 68, authority);
    kho_store32(map + 124, term);
    assert_int_equal(map_sign(&s->cluster->admin.crypto, map, len), 0);
    assert_int_equal(raw_map_push(&s->nodes[node], map, len), 0);
    free(map);
}

/* n2 is down during a map change, and restarts with the old map. Then n0 or n1, depending on the
 * run, dies before any client has contacted n2. A new client must relay the map to n2, and can then
 * read and write. */
static void test_missed_change(void **state)
{
    (void)state;
    for (unsigned run = 0; run < 4; run++) {
        bool etcd = run >= 2;
        struct story *s = begin(3, etcd);
        if (etcd)
            move_to_etcd(s);
        node_kill(&s->nodes[2]);
        assert_int_equal(story_create(s, "more"), 0);
        clients_crash(s);
        story_start(s, 2);
        assert_int_equal(epoch_of(s, 2), etcd ? 2 : 1);
        node_kill(&s->nodes[run % 2]);
        /* The new client cannot use etcd, and must not need it. */
        s->cluster->options.clients_without_etcd = 1;
        expect_service(s);
        assert_int_equal(epoch_of(s, 2), etcd ? 3 : 2);
        story_end(s);
    }
}

/* While n2 is down, n1 needs five seconds to store a map. The calls wait for it. */
static void test_needed_node_stores_map_slowly(void **state)
{
    (void)state;
    struct story *s = begin(3, false);
    create_reaches_only(s, 0);
    node_kill(&s->nodes[2]);
    vdisk_faults(s->nodes[1].disk)->hung_until_ns = s->sim.now_ns + 5 * SIM_S;
    sim_client_start(s->client);
    story_expect_filled(s, s->client, "a", 20);
    story_end(s);
}

static void fill_disk(struct story *s, unsigned node)
{
    struct vdisk *disk = s->nodes[node].disk;
    vdisk_faults(disk)->space_max = vdisk_space_used(disk) + s->cluster->options.reserve_bytes / 4;
}

/* n2 cannot vote because it awaits its rebuild, or cannot write because it is full. One or two
 * nodes then need five seconds to store a map, so that n0 and n1 serve different epochs. Reads and
 * writes wait until they agree. */
static void test_slow_map_while_the_third_replica_cannot_help(void **state)
{
    (void)state;
    for (unsigned run = 0; run < 6; run++) {
        unsigned slow_count = 1 + run % 2;
        struct story *s = story_begin(NULL, 1 + run);
        story_put(s, "key", "value");
        story_flush(s);

        if (run < 4) {
            story_wipe(s, 2);
            assert_int_equal(story_readmit(s, "n2"), 0);
        } else {
            fill_disk(s, 2);
        }
        story_run_ms(s, 10000);
        story_expect(s, "key", "value");

        const struct map *map = shard_map(s->nodes[0].shards[0].shard);
        size_t len = map->length;
        uint8_t *next = story_forge_map(s, map, map->epoch + 1, map->watermark);
        for (unsigned node = 1; node <= slow_count; node++)
            vdisk_faults(s->nodes[node].disk)->hung_until_ns = s->sim.now_ns + 5 * SIM_S;
        assert_int_equal(raw_map_push(&s->nodes[0], next, len), 0);
        free(next);

        struct outcome outcome =
            run < 2 ? story_read(s, s->client, CLIENT_GET, "key", 30000)
                    : story_write(s, s->client, CLIENT_PUT, "key", "later", NULL, 30000);
        assert_int_equal(outcome.status, 0);
        assert_in_range(outcome.took_ms, 4900, 6500);
        story_end(s);
    }
}

/* The admin is killed when only one node has the committed map. Then one node dies, a different one
 * in each run. A new client can still read and write. */
static void test_interrupted_change(void **state)
{
    (void)state;
    for (unsigned run = 0; run < 6; run++) {
        bool etcd = run >= 3;
        struct story *s = begin(3, etcd);
        if (etcd)
            move_to_etcd(s);
        create_reaches_only(s, etcd ? 1 : 0);
        node_kill(&s->nodes[run % 3]);
        s->cluster->options.clients_without_etcd = 1;
        expect_service(s);
        story_end(s);
    }
}

/* Of five nodes, only n0 has the committed map, and n1 dies. A partition with replicas on both n0
 * and n1 then has one live replica in each epoch, which is no quorum. A new client must relay the
 * map to the other nodes, and can then read and write. */
static void test_interrupted_change_of_five(void **state)
{
    (void)state;
    struct story *s = begin(5, false);
    create_reaches_only(s, 0);
    node_kill(&s->nodes[1]);
    expect_service(s);
    for (unsigned i = 2; i < 5; i++)
        assert_int_equal(epoch_of(s, i), 2);
    story_end(s);
}

/* Only n2 holds a forced map (one that replaces the authority), so that map is not committed.
 * Clients do not relay it while n0 and n1 form a quorum in the old epoch. Once one of them dies,
 * writes need n2, and the client relays the map to the survivor. */
static void test_uncommitted_map(void **state)
{
    (void)state;
    for (unsigned dead = 0; dead < 2; dead++) {
        struct story *s = begin(3, false);
        inject_map(s, 2, 2, 2, 1);
        expect_service(s);
        story_run_ms(s, 10000);
        assert_int_equal(epoch_of(s, 0), 1);
        assert_int_equal(epoch_of(s, 1), 1);
        node_kill(&s->nodes[dead]);
        story_fill(s, "c", 20);
        assert_int_equal(epoch_of(s, 1 - dead), 2);
        story_end(s);
    }
}

static int collect_submit(struct story *s, unsigned node, struct call_result *result)
{
    struct kho_audit_request request = {.first = 1};
    memcpy(request.incarnation, s->nodes[node].incarnation.bytes, sizeof request.incarnation);
    return submit_audit(result, s->client, &request, 5000);
}

static int collect(struct story *s, unsigned node)
{
    struct call_result result = {0};
    return story_finish(s, &result, collect_submit(s, node, &result));
}

/* Starts a secured cluster whose client is an auditor, and gives only n2 a forced map. */
static struct story *begin_with_node_ahead(const struct map **ret_forced)
{
    struct cluster_options options = story_options();
    static struct fake_crypto auditor;
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    struct story *s = story_begin(&options, 1);
    const struct kho_security_change add = {.action = KHO_SECURITY_ADD_AUDITOR, .auditor = "court"};
    assert_int_equal(story_security_change(s->admin, add), 0);
    story_run_ms(s, 1000);
    fake_crypto_init(&auditor, KHO_ROLE_AUDITOR, "court", 0);
    sim_client_restart_as(s->client, &auditor.crypto);
    for (unsigned node = 0; node < 3; node++)
        assert_int_equal(collect(s, node), 0);

    struct map base = *shard_map(s->nodes[0].shards[0].shard);
    base.bytes = memcpy(bytes, base.bytes, base.length);
    kho_store16(bytes + 68, 1);
    kho_store32(bytes + 124, (uint32_t)base.epoch + 1);
    const struct map *forced =
        forge(&base, (struct forgery){.signer = &s->cluster->admin, .epochs = 1});
    assert_int_equal(raw_map_push(&s->nodes[2], forced->bytes, forced->length), 0);
    *ret_forced = forced;
    return s;
}

/* n0 and n1 go on serving while only n2 holds a forced map. An auditor must be able to collect
 * their logs, or those would fill up and stop the service. */
static void test_auditor_follows_majority(void **state)
{
    (void)state;
    const struct map *forced;
    struct story *s = begin_with_node_ahead(&forced);
    for (unsigned round = 0; round < 5; round++) {
        assert_int_equal(collect(s, 2), KHO_EUNAVAILABLE);
        assert_int_equal(collect(s, 0), 0);
        assert_int_equal(collect(s, 1), 0);
    }
    assert_int_equal(epoch_of(s, 0), forced->epoch - 1);
    assert_int_equal(epoch_of(s, 2), forced->epoch);
    story_end(s);
}

/* The first node to get a new map does not count as unreachable while the others get it. */
static void test_auditor_waits_for_map(void **state)
{
    (void)state;
    const struct map *forced;
    struct call_result result = {0};
    struct story *s = begin_with_node_ahead(&forced);
    int submitted = collect_submit(s, 2, &result);
    story_run_ms(s, 200);
    for (unsigned node = 0; node < 2; node++)
        assert_int_equal(raw_map_push(&s->nodes[node], forced->bytes, forced->length), 0);
    assert_int_equal(story_finish(s, &result, submitted), 0);
    story_end(s);
}

/* An admin was interrupted while forcing n1 to be the authority, and only n3 has that map. Three of
 * the five nodes are down, and they might hold a competing forced map. n1 would start to commit
 * changes as soon as it had the map. So neither a client nor an admin tool may give it the map
 * until n1 would complete a majority that holds it. That happens once n4 has restarted. */
static void test_new_authority_is_last(void **state)
{
    (void)state;
    struct story *s = begin(5, false);
    struct call_result a = {0}, b = {0};
    inject_map(s, 3, 2, 2, 1);
    for (unsigned i = 0; i < 5; i += 2)
        node_kill(&s->nodes[i]);
    assert_int_equal(story_finish(s, &a, submit_map_refresh(&a, s->admin, 10000)), 0);
    assert_int_equal(client_map(s->admin->client)->epoch, 2);
    assert_int_equal(story_finish(s, &b, submit_map_push(&b, s->admin, 10000)), KHO_EUNAVAILABLE);
    story_run_ms(s, 5000);
    assert_int_equal(epoch_of(s, 1), 1);
    story_start(s, 4);
    story_run_ms(s, 5000);
    assert_int_equal(epoch_of(s, 4), 2);
    assert_int_equal(epoch_of(s, 1), 2);
    story_end(s);
}

/* The map authority commits a map that no other node gets, and is replaced by force. When it
 * returns, it receives the new authority's map and votes again. */
static void test_old_authority_returns(void **state)
{
    (void)state;
    struct story *s = begin(3, false);
    struct call_result a = {0};
    struct kho_node_change change = {.verb = KHO_NODE_SET_AUTHORITY, .name = "n1", .force = 1};
    create_reaches_only(s, 0);
    node_kill(&s->nodes[0]);
    admin_restart(s);
    assert_int_equal(story_finish(s, &a, submit_node_change(&a, s->admin, &change, 20000)), 0);
    clients_crash(s);
    story_start(s, 0);
    node_kill(&s->nodes[1]);
    expect_service(s);
    assert_int_equal(epoch_of(s, 0), 3);
    assert_int_equal(shard_map(s->nodes[0].shards[0].shard)->authority, 1);
    story_end(s);
}

/* n0 was replaced as the authority but kept committing maps, so its map has a higher epoch but an
 * older term (see inject_map()). Clients must not relay that map to the other nodes. */
static void test_old_authority_is_not_reinstated(void **state)
{
    (void)state;
    struct story *s = begin(3, false);
    inject_map(s, 1, 3, 2, 1);
    inject_map(s, 2, 3, 2, 1);
    inject_map(s, 0, 4, 1, 0);
    expect_service(s);
    story_run_ms(s, 10000);
    assert_int_equal(epoch_of(s, 1), 3);
    assert_int_equal(epoch_of(s, 2), 3);
    story_end(s);
}

/* A refresh finds a map that only the authority has, and fails if the authority is unreachable. */
static void test_refresh(void **state)
{
    (void)state;
    struct story *s = begin(3, true);
    struct call_result a = {0}, b = {0}, c = {0}, d = {0};
    inject_map(s, 0, 2, 1, 0);
    assert_int_equal(story_finish(s, &a, submit_map_refresh(&a, s->admin, 10000)), 0);
    assert_int_equal(client_map(s->admin->client)->epoch, 2);
    node_kill(&s->nodes[0]);
    assert_int_equal(story_finish(s, &b, submit_map_refresh(&b, s->admin, 10000)),
                     KHO_EAUTHORITYUNREACHABLE);
    story_start(s, 0);
    story_run_ms(s, 3000);
    move_to_etcd(s);

    assert_int_equal(submit_collection_create(&c, s->admin, "more", 10000), 0);
    while (!vetcd_swap_in_flight(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    admin_restart(s);
    call_result_fini(&c);
    assert_int_equal(epoch_of(s, 0), 3);
    assert_int_equal(story_finish(s, &d, submit_map_refresh(&d, s->admin, 10000)), 0);
    assert_int_equal(client_map(s->admin->client)->epoch, 4);
    story_end(s);
}

/* A write reaches only n0, and a get starts that may learn of this version from n0. Each run wipes
 * n0 once, after N simulator steps, for 60 values of N. The get must always succeed. If n0 is wiped
 * too early to deliver the value, the get returns the older version from the other two replicas. */
static void test_read_outlives_its_source(void **state)
{
    (void)state;
    struct kho_item item = {.key = "k", .key_len = 1};
    unsigned restarted = 0;
    for (unsigned steps = 0; steps < 300; steps += 5) {
        struct story *s = story_begin(NULL, 1);
        struct call_result a = {0};
        struct raw raw;
        struct wire_header header;
        const uint8_t *body;
        uint8_t bytes[512];
        struct outcome put = story_write(s, s->client, CLIENT_PUT, "k", "old", NULL, 0);
        story_flush(s);
        struct record record = {.collection = 1,
                                .key_len = 1,
                                .version = {.counter = put.version.counter + 1, .writer = 9},
                                .raw_len = 3,
                                .stored_len = 3,
                                .hash = content_hash("new", 3),
                                .key = (const uint8_t *)"k",
                                .value = (const uint8_t *)"new"};
        assert_int_equal(raw_open(&raw, &s->nodes[0], &s->cluster->id, 0), 0);
        raw_send(&raw, WIRE_WRITE, 0, 1, raw.hello.epoch, raw.hello.map_hash, bytes,
                 record_encode(&record, bytes));
        assert_int_equal(raw_receive(&raw, &header, &body), 0);
        raw_close(&raw);
        node_pause(&s->nodes[2], 500 * SIM_MS); /* so that the read depends on n0 */
        assert_int_equal(submit_records(&a, s->client, CLIENT_GET, "records", &item, 1, 0), 0);
        for (unsigned i = 0; i < steps && !a.done; i++)
            assert_true(sim_step(&s->sim));
        node_kill(&s->nodes[0]);
        node_wipe(&s->nodes[0]);
        node_start(&s->nodes[0]);
        story_await(s, &a, 0);
        assert_int_equal(a.results[0].status, 0);
        restarted += a.results[0].version.counter == put.version.counter;
        call_result_fini(&a);
        story_end(s);
    }
    assert_in_range(restarted, 1, 59);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_missed_change),
        cmocka_unit_test(test_needed_node_stores_map_slowly),
        cmocka_unit_test(test_slow_map_while_the_third_replica_cannot_help),
        cmocka_unit_test(test_interrupted_change),
        cmocka_unit_test(test_interrupted_change_of_five),
        cmocka_unit_test(test_uncommitted_map),
        cmocka_unit_test(test_auditor_follows_majority),
        cmocka_unit_test(test_auditor_waits_for_map),
        cmocka_unit_test(test_new_authority_is_last),
        cmocka_unit_test(test_old_authority_returns),
        cmocka_unit_test(test_old_authority_is_not_reinstated),
        cmocka_unit_test(test_refresh),
        cmocka_unit_test(test_read_outlives_its_source),
    };
    return cmocka_run_group_tests_name("relay", tests, NULL, NULL);
}
