/* observe_test.c: a client's counters follow what happens in the cluster, and it logs each change
 * of state once, and nothing else. */
#include "tests/scenario/client/client_story.h"

static struct kho_event events[32];
static unsigned event_count;

#define expect_counter(name, value) assert_int_equal(story_counter(s->client, name), value)

static void keep_event(const struct sim_client *sim_client, const struct kho_event *event)
{
    assert_true(event_count < KHO_COUNT_OF(events));
    if (sim_client == s->client)
        events[event_count++] = *event;
}

static void begin_logging(uint32_t shards)
{
    struct cluster_options options = story_options();
    options.shards = shards;
    begin_with(options);
    s->cluster->on_client_event = keep_event;
    event_count = 0;
}

/* Checks and removes the oldest event, whose message must contain `words`. */
static void take(const char *code, int level, const char *node, int error, const char *words)
{
    assert_string_equal(event_count > 0 ? events[0].code : "none", code);
    assert_int_equal(events[0].level, level);
    assert_string_equal(events[0].node, node);
    assert_int_equal(events[0].error, error);
    assert_non_null(strstr(events[0].message, words));
    memmove(events, events + 1, --event_count * sizeof events[0]);
}

static void end_logging(void)
{
    assert_string_equal(event_count > 0 ? events[0].code : "none", "none");
    story_end(s);
}

static void put_for_seconds(int count)
{
    for (int i = 0; i < count; i++) {
        expect(CLIENT_PUT, 0);
        story_run_ms(s, 1000);
    }
}

/* A healthy client reports only its maps. A brief disconnection and the close are not events. A
 * short array receives the first counters, and each node of the map adds six. */
static void test_healthy(void **state)
{
    (void)state;
    struct kho_counter two[2] = {[1] = {.name = "untouched"}};
    begin_logging(1);
    story_restart_client(s);
    struct kho_now start = sim_client_now(s->client);
    assert_int_equal(client_counters(s->client->client, NULL, 0, start), 54);
    expect_counter("map.epoch", 0);
    put_for_seconds(1);
    assert_in_range(events[0].time_ms, start.wall_ms, start.wall_ms + 1);
    take("map_changed", KHO_EVENT_INFO, "", 0, "the client uses the cluster map of epoch 1");
    assert_int_equal(client_counters(s->client->client, two, 1, sim_client_now(s->client)),
                     54 + 3 * 6);
    assert_string_equal(two[0].name, "put.calls");
    assert_string_equal(two[1].name, "untouched");
    disconnect(N1);
    push_map(ALL_NODES, 2);
    put_for_seconds(3);
    take("map_changed", KHO_EVENT_INFO, "", 0, "the client uses the cluster map of epoch 2");
    expect_counter("map.epoch", 2);
    close_client();
    story_run_ms(s, 5000);
    end_logging();
}

/* Each verb counts its own calls. The simulator itself checks the counters of their outcomes. The
 * sum of latencies covers the client's lifetime, and the percentiles only the last minutes. */
static void test_calls_and_latency(void **state)
{
    (void)state;
    static const char *const names[] = {"put.calls", "delete.calls", "append.calls", "get.calls",
                                        "stat.calls"};
    struct cluster_options options = story_options();
    options.hedge_ms = UINT32_MAX; /* so that each get takes exactly one round trip */
    begin_with(options);
    for (int call = 0; call < 100; call++) {
        delay(ALL_NODES, call < 98 ? 1 : call == 98 ? 10 : 40);
        expect(CLIENT_GET, 0);
        story_run_ms(s, 100);
    }
    assert_in_range(story_counter(s->client, "get.latency_p50_us"), 1000, 1280);
    assert_in_range(story_counter(s->client, "get.latency_p99_us"), 10000, 12500);
    assert_in_range(story_counter(s->client, "get.latency_max_us"), 40000, 40050);
    assert_in_range(story_counter(s->client, "node.n0.read_p99_us"), 990, 40050);
    story_run_ms(s, 120000);
    expect_counter("get.latency_max_us", 0);
    expect_counter("node.n0.read_p99_us", 0);
    assert_in_range(story_counter(s->client, "get.latency_sum_us"), 148000, 151000);
    story_restart_client(s);
    for (enum client_verb verb = CLIENT_PUT; verb <= CLIENT_STAT; verb++) {
        story_call(s, verb, verb == CLIENT_APPEND ? NULL : "k", "v");
        expect_counter(names[verb - CLIENT_PUT], 1);
    }
    story_end(s);
}

/* A write's bytes are in flight, then retained for a dead node, and then abandoned. The outage
 * causes two events, however long it lasts and however many shards the node has. */
static void test_node_down_and_up(void **state)
{
    (void)state;
    struct call_result put;
    begin_logging(2);
    story_fill(s, "r", 16);
    story_flush(s);
    kill_nodes(N1);
    story_submit(s, &put, CLIENT_PUT, "key", "value", 5000);
    expect_counter("inflight_bytes", 8);
    story_outcome(s, &put);
    story_run_ms(s, 1000);
    expect_counter("inflight_bytes", 0);
    expect_counter("retained_bytes", 8);
    expect_counter("node.n1.connected", 0);
    expect_counter("node.n1.unreachable", 0);
    story_run_ms(s, 100000);
    expect_counter("retained_bytes", 0);
    expect_counter("writes_abandoned", 1);
    expect_counter("node.n1.unreachable", 1);
    expect_counter("node.n1.reconnects", 0);
    take("node_down", KHO_EVENT_WARNING, "n1", -ECONNREFUSED,
         "node n1 at n1:7001 is unreachable: Connection refused");
    take("writes_abandoned", KHO_EVENT_WARNING, "n1", 0, "did not reach node n1");
    start_nodes(N1);
    story_run_ms(s, 3000);
    take("node_up", KHO_EVENT_INFO, "n1", 0, "node n1 at n1:7001 is reachable again");
    expect_counter("node.n1.connected", 1);
    expect_counter("node.n1.unreachable", 0);
    expect_counter("node.n1.reconnects", 2);
    end_logging();
}

/* An idle client gets the new map from a readmitted node, and reports the end of its outage. */
static void test_node_readmitted(void **state)
{
    (void)state;
    begin_logging(1);
    story_wipe(s, 1);
    story_run_ms(s, 3000);
    take("node_down", KHO_EVENT_WARNING, "n1", KHO_EINCARNATION, "");
    assert_int_equal(story_readmit(s, "n1"), 0);
    story_run_ms(s, 3000);
    take("map_changed", KHO_EVENT_INFO, "", 0, "epoch 2");
    assert_int_equal(story_repair(s, NULL), 0);
    put_for_seconds(3);
    story_flush(s);
    while (event_count > 1)
        take("map_changed", KHO_EVENT_INFO, "", 0, "");
    take("node_up", KHO_EVENT_INFO, "n1", 0, "");
    end_logging();
}

/* A node that fails every six seconds is reported at most twice per minute. The last event tells
 * its final state. */
static void test_flapping_node(void **state)
{
    (void)state;
    begin_logging(1);
    for (int round = 0; round < 8; round++) {
        kill_nodes(N1);
        story_run_ms(s, 3000);
        start_nodes(N1);
        story_run_ms(s, 3000);
    }
    for (int i = 0; i < 2; i++) {
        take("node_down", KHO_EVENT_WARNING, "n1", -ECONNREFUSED, "");
        take("node_up", KHO_EVENT_INFO, "n1", 0, "");
    }
    kill_nodes(N1);
    story_run_ms(s, 5000);
    assert_int_equal(event_count, 0);
    story_run_ms(s, 30000);
    take("node_down", KHO_EVENT_WARNING, "n1", -ECONNREFUSED, "");
    end_logging();
}

/* Refusals that continue for minutes are reported once, and so are the writes that the node misses.
 * Both are reported again if they return after a quiet minute. */
static void test_refused_writes(void **state)
{
    (void)state;
    begin_logging(1);
    fill_disks(N2);
    for (int round = 1; round <= 2; round++) {
        put_for_seconds(150);
        take("node_refuses_writes", KHO_EVENT_WARNING, "n2", KHO_ENOSPACE,
             "node n2 at n2:7002 refuses writes: the node's disk");
        take("writes_abandoned", KHO_EVENT_WARNING, "n2", 0, "did not reach node n2");
        expect_counter("node.n2.writes_refused", 150 * round);
        expect_counter("writes_abandoned", 150 * round);
        story_run_ms(s, 60000);
    }
    end_logging();
}

/* A series of writes in doubt causes one event, and none of them counts as abandoned. A write that
 * a closing client abandons in its last step is still reported. */
static void test_in_doubt_and_abandoned(void **state)
{
    (void)state;
    begin_logging(1);
    for (int i = 0; i < 10; i++) {
        losing_acks = N1 | N2;
        assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "w", NULL, 100).outcome,
                         KHO_IN_DOUBT);
        heal();
        story_run_ms(s, 100);
    }
    take("writes_in_doubt", KHO_EVENT_ERROR, "", KHO_EINDOUBT, "");
    expect_counter("writes_abandoned", 0);
    kill_nodes(N0);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, "k", "w", NULL, 500).status, 0);
    close_client();
    story_run_ms(s, 1000);
    assert_true(client_closed(s->client->client));
    take("writes_abandoned", KHO_EVENT_WARNING, "n0", 0, "");
    end_logging();
}

/* Gets that succeed in spite of a damaged replica count its responses, and report it once. */
static void test_damaged_replica(void **state)
{
    (void)state;
    for (enum defect defect = VALUE_LOST; defect <= UNKNOWN; defect++) {
        begin_logging(1);
        damage(N0, defect);
        for (int i = 0; i < 20; i++)
            expect(CLIENT_GET, 0);
        take("replica_damaged", KHO_EVENT_WARNING, "n0", KHO_EDAMAGED, "");
        assert_true(story_counter(s->client, "node.n0.damaged_responses") > 0);
        expect_counter("node.n1.damaged_responses", 0);
        end_logging();
    }
}

/* Gets count the requests that they hedge, and the records that they rewrite. */
static void test_hedges_and_rewrites(void **state)
{
    (void)state;
    begin();
    mute(N1);
    for (int i = 0; i < NODES; i++)
        assert_in_range(expect(CLIENT_GET, 0).took_ms, 0, 60);
    expect_counter("hedges", 1);
    kill_nodes(N1);
    plant(N0, "rare", "v", 0);
    story_expect(s, "rare", "v");
    expect_counter("cas.rewrites", 1);
    expect_counter("hedges", 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_healthy),
        cmocka_unit_test(test_calls_and_latency),
        cmocka_unit_test(test_node_down_and_up),
        cmocka_unit_test(test_node_readmitted),
        cmocka_unit_test(test_flapping_node),
        cmocka_unit_test(test_refused_writes),
        cmocka_unit_test(test_in_doubt_and_abandoned),
        cmocka_unit_test(test_damaged_replica),
        cmocka_unit_test(test_hedges_and_rewrites),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
