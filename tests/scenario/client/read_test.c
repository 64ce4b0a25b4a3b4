/* read_test.c: which replicas a get queries, when it hedges, and which responses count as votes. */
#include "tests/scenario/client/client_story.h"

static unsigned queries(unsigned nodes)
{
    return received(nodes, WIRE_READ) + received(nodes, WIRE_PROBE);
}

/* Counts the traffic of `count` gets, none of which may take over `limit_ms`. Returns how many have
 * taken longer than the usual 2 ms. */
static unsigned run_gets(unsigned count, uint64_t limit_ms)
{
    unsigned late = 0;
    forget_traffic();
    for (unsigned i = 0; i < count; i++) {
        struct outcome get = expect(CLIENT_GET, 0);
        assert_int_equal(get.value[0], 'v');
        assert_in_range(get.took_ms, 0, limit_ms);
        late += get.took_ms > 2;
    }
    return late;
}

/* Begins a story whose client has measured 2 ms for every node. With zones, it is in that of n0. */
static void begin_warm(uint32_t hedge_ms, uint32_t zones)
{
    struct cluster_options options = story_options();
    options.hedge_ms = hedge_ms;
    options.zones = zones;
    begin_with(options);
    delay(ALL_NODES, 2);
    run_gets(300, 2);
}

/* A get queries two of three replicas, one of them for the value, and the load is even. Adjacent
 * keys of a call are read from one replica, but a large call is spread over all. */
static void test_queries_a_majority(void **state)
{
    (void)state;
    uint8_t keys[192];
    struct kho_item items[192];
    begin_warm(50, 0);
    run_gets(300, 2);
    assert_int_equal(queries(ALL_NODES), 600);
    FOR_NODES (node, ALL_NODES)
        assert_int_equal(traffic[node].entries[WIRE_READ], 100);
    for (uint8_t i = 0; i < 192; i++) {
        keys[i] = i;
        items[i] = (struct kho_item){.key = &keys[i], .key_len = 1};
    }
    for (uint32_t count = 48; count <= 192; count += 144) {
        struct call_result call = {0};
        unsigned readers = 0;
        forget_traffic();
        story_finish(s, &call,
                     submit_records(&call, s->client, CLIENT_GET, "records", items, count, 0));
        FOR_NODES (node, ALL_NODES)
            readers += traffic[node].entries[WIRE_READ] > 0;
        assert_int_equal(readers, count == 48 ? 1 : NODES);
    }
    story_end(s);
}

/* Two replicas take turns to supply small batches. The pair changes rarely, and the load is even.
 */
static void test_small_batches_share_two_replicas(void **state)
{
    (void)state;
    enum { KEYS = 2, BATCHES = 384 };
    struct kho_item items[KEYS];
    for (unsigned i = 0; i < KEYS; i++)
        items[i] = (struct kho_item){.key = &"ab"[i], .key_len = 1};
    begin_warm(50, 0);

    unsigned supplied[NODES] = {0}, shared = 0;
    for (unsigned batch = 0; batch < BATCHES; batch += 2) {
        forget_traffic();
        for (int i = 0; i < 2; i++) {
            struct call_result call = {0};
            story_finish(s, &call,
                         submit_records(&call, s->client, CLIENT_GET, "records", items, KEYS, 0));
        }

        unsigned with_both = 0;
        FOR_NODES (node, ALL_NODES) {
            supplied[node] += traffic[node].entries[WIRE_READ];
            with_both +=
                traffic[node].entries[WIRE_READ] == KEYS && queries(1u << node) == 2 * KEYS;
        }
        shared += with_both == 2;
    }

    assert_in_range(shared, BATCHES / 2 - NODES, BATCHES / 2);
    FOR_NODES (node, ALL_NODES)
        assert_int_equal(supplied[node], BATCHES * KEYS / NODES);
    story_end(s);
}

/* The replica in the client's zone supplies the value, unless it is slow. The others vote in turn.
 */
static void test_near(void **state)
{
    (void)state;
    begin_warm(500, 3);
    run_gets(300, 2);
    assert_int_equal(received(N0, WIRE_READ), 300);
    assert_int_equal(queries(ALL_NODES), 600);
    assert_in_range(queries(N1), 90, 210);
    delay(N0, 200);
    run_gets(100, 5);
    story_run_ms(s, 300);
    run_gets(100, 2);
    assert_int_equal(received(N0, WIRE_READ), 0);
    story_end(s);
}

/* A get from a slow node is hedged after the usual latency of the other nodes, long before
 * hedge_ms. The node is then avoided. However long it was slow, one or two tries show that it has
 * recovered. */
static void test_slow_node(void **state)
{
    (void)state;
    begin_warm(500, 0);
    delay(N1, 200);
    assert_true(run_gets(100, 5) >= 16);
    story_run_ms(s, 300);
    run_gets(100, 2);
    assert_int_equal(queries(N1), 0);
    run_gets(4000, 5);
    story_run_ms(s, 300);
    delay(N1, 2);
    for (int i = 0; i < 2; i++) {
        story_run_ms(s, 2000);
        run_gets(100, 2);
    }
    run_gets(300, 2);
    assert_int_equal(queries(N1), 200);
    story_end(s);
}

/* A hedge_ms of UINT32_MAX disables hedging, so a get sends one READ, however slow the node is. */
static void test_hedging_disabled(void **state)
{
    (void)state;
    begin_warm(UINT32_MAX, 0);
    delay(N0, 1500);
    assert_int_equal(run_gets(6, 1500), 2);
    story_run_ms(s, 2000);
    assert_int_equal(received(ALL_NODES, WIRE_READ), 6);
    story_end(s);
}

/* If the two queried replicas disagree, the third decides. If that is down, a get or a stat first
 * rewrites the newer value or tombstone, whichever replica has it. */
static void test_votes_differ(void **state)
{
    (void)state;
    begin();
    for (unsigned run = 0; run < 4 * NODES; run++) {
        unsigned ahead = 1u << run % NODES, other = 1u << (run + 1) % NODES;
        const char *value = run / NODES % 2 == 0 ? "new" : NULL;
        plant(ALL_NODES & ~other, "k", "v", 20000);
        for (int i = 0; i < NODES; i++)
            story_expect(s, "k", "v");
        plant(ALL_NODES, "k", "v", 20000);
        uint64_t counter = plant(ahead, "k", value, 20000);
        run_gets(NODES, 2);
        kill_nodes(other);
        assert_int_equal(
            expect(run < 2 * NODES ? CLIENT_GET : CLIENT_STAT, value != NULL ? 0 : KHO_ENOTFOUND)
                .version.counter,
            counter);
        assert_int_equal(holders("k", counter) | other, N0 | N1 | N2);
        start_nodes(other);
        story_run_ms(s, 30000);
        assert_int_equal(story_repair(s, NULL), 0); /* an unconfirmed replica outvotes nothing */
    }
    story_end(s);
}

/* If a queried replica is damaged, the third is queried at once. A replica that is suspect or
 * reports the key as unknown has no vote, so calls fail if another one is down (R2, R3). */
static void test_no_vote(void **state)
{
    (void)state;
    for (enum defect defect = 0; defect < DEFECTS; defect++) {
        begin();
        damage(N1, defect);
        delay(ALL_NODES, 2);
        run_gets(12, 4);
        story_expect(s, "nobody", NULL);
        kill_nodes(N2);
        expect(CLIENT_GET, defect == VALUE_LOST ? 0 : KHO_EUNAVAILABLE);
        expect(CLIENT_PUT, defect == VALUE_LOST ? 0 : KHO_EUNAVAILABLE);
        story_end(s);
    }
}

/* All three replicas are a quorum, even if they are suspect (R3). */
static void test_all_suspect(void **state)
{
    (void)state;
    begin();
    damage(ALL_NODES, SUSPECT);
    story_expect(s, "k", "v");
    story_put(s, "k", "w");
    story_expect(s, "k", "w");
    story_end(s);
}

/* A large value is read once although it is late, but a silent node is still replaced. */
static void test_large_values(void **state)
{
    (void)state;
    begin_warm(50, 0);
    story_put(s, "large", text(KHO_FRAME_MAX, false));
    assert_int_equal(story_call(s, CLIENT_GET, "large", NULL).status, 0);
    delay(ALL_NODES, 20);
    forget_traffic();
    for (unsigned i = 0; i < 6; i++)
        assert_int_equal(story_call(s, CLIENT_GET, "large", NULL).status, 0);
    assert_int_equal(received(ALL_NODES, WIRE_READ), 6);
    FOR_NODES (node, ALL_NODES) {
        mute(N0); /* the source rotates, so n0 is that of one get */
        assert_in_range(story_call(s, CLIENT_GET, "large", NULL).took_ms, 20, 200);
        heal();
        story_run_ms(s, 1000);
    }
    story_end(s);
}

/* A node whose disk hangs still answers probes, but does not keep a large value waiting for long.
 */
static void test_large_value_on_a_hung_disk(void **state)
{
    struct call_result gets[NODES];
    (void)state;
    begin_warm(50, 0);
    story_put(s, "large", text(KHO_FRAME_MAX, false));
    assert_int_equal(story_call(s, CLIENT_GET, "large", NULL).status, 0);
    story_put(s, "cold", text(2 * KHO_FRAME_MAX, false));
    story_flush(s);
    vdisk_faults(s->nodes[0].disk)->hung_until_ns = s->sim.now_ns + 3 * SIM_S;
    FOR_NODES (node, ALL_NODES) {
        story_submit(s, &gets[node], CLIENT_GET, "cold", NULL, 0);
        story_run_ms(s, 1);
    }
    for (unsigned i = 0; i < 300; i++)
        assert_int_equal(story_call(s, CLIENT_STAT, "absent", NULL).status, KHO_ENOTFOUND);
    FOR_NODES (node, ALL_NODES) {
        assert_true(gets[node].done);
        assert_int_equal(story_outcome(s, &gets[node]).status, 0);
    }
    story_end(s);
}

/* Two replicas lack the newest version, and the network has become so slow that every READ is
 * hedged. Hedges between those two must not keep a get from asking one of the others. */
static void test_hedges_between_outdated_replicas(void **state)
{
    struct cluster_options options = story_options();
    (void)state;
    options.nodes = options.replicas = 7;
    options.net.delay_ns = 20;
    s = story_begin(&options, 1);
    story_put(s, "k", "old");
    story_flush(s);
    FOR_NODES (node, N1 | N2)
        node_kill(&s->nodes[node]);
    story_put(s, "k", "new");
    story_restart_client(s);
    FOR_NODES (node, N1 | N2)
        story_start(s, node);
    node_kill(&s->nodes[6]); /* so that gets probe all other replicas at once */
    story_run_ms(s, 3000);
    vnet_options(s->cluster->net)->distance_ns = 6 * SIM_MS;
    for (unsigned i = 0; i < 1000; i++) /* the client learns the usual latency */
        story_expect(s, "absent", NULL);
    vnet_options(s->cluster->net)->distance_ns = 10 * SIM_MS;
    for (unsigned i = 0; i < 10; i++) {
        struct outcome outcome = story_call(s, CLIENT_GET, "k", NULL);
        assert_int_equal(outcome.status, 0);
        assert_memory_equal(outcome.value, "new", 3);
        assert_in_range(outcome.took_ms, 20, 100);
    }
    story_end(s);
}

/* The disk of one replica hangs, and the hedge goes to one whose value is outdated or lost. The get
 * must go on to the third. */
static void test_hedge_brings_no_value(void **state)
{
    (void)state;
    for (unsigned run = 0; run < 2 * NODES; run++) {
        bool outdated = run < NODES;
        begin_warm(50, outdated ? 3 : 0); /* with zones, hedges prefer n0 */
        plant(ALL_NODES, "cold", "first", 1000);
        if (outdated)
            plant(N1 | N2, "cold", "newer", 2000);
        else
            assert_true(story_corrupt(s, s->nodes[0].disk, "first", 5));
        run_gets(run % NODES, 2); /* rotates the source */
        vdisk_faults(s->nodes[1].disk)->hung_until_ns = s->sim.now_ns + 60 * SIM_S;
        struct outcome get = story_call(s, CLIENT_GET, "cold", NULL);
        assert_int_equal(get.status, 0);
        assert_memory_equal(get.value, outdated ? "newer" : "first", 5);
        assert_in_range(get.took_ms, 2, 50);
        story_end(s);
    }
}

/* One intact value is enough. */
static void test_last_value(void **state)
{
    (void)state;
    begin();
    damage(N0 | N1, VALUE_LOST);
    run_gets(6, 2);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_queries_a_majority),
        cmocka_unit_test(test_small_batches_share_two_replicas),
        cmocka_unit_test(test_near),
        cmocka_unit_test(test_slow_node),
        cmocka_unit_test(test_hedging_disabled),
        cmocka_unit_test(test_votes_differ),
        cmocka_unit_test(test_no_vote),
        cmocka_unit_test(test_all_suspect),
        cmocka_unit_test(test_hedges_between_outdated_replicas),
        cmocka_unit_test(test_hedge_brings_no_value),
        cmocka_unit_test(test_last_value),
        cmocka_unit_test(test_large_values),
        cmocka_unit_test(test_large_value_on_a_hung_disk),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
