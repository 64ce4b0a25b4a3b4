/* counters_test.c: tests that each of a client's counters follows what happens in the cluster. */
#include "tests/lib/client/fake_cluster.h"

static uint64_t counter(const struct fake_cluster *cluster, const char *prefix, const char *name)
{
    struct kho_counter counters[80];
    char wanted[sizeof counters[0].name];
    size_t count = client_counters(cluster->client, counters, KHO_COUNT_OF(counters), cluster->now);
    assert_true(count <= KHO_COUNT_OF(counters));
    snprintf(wanted, sizeof wanted, "%s%s", prefix, name);
    for (size_t i = 0; i < count; i++)
        if (strcmp(counters[i].name, wanted) == 0)
            return counters[i].value;
    fail_msg("there is no counter %s", wanted);
    return 0;
}

static void run_batch(struct fake_cluster *cluster, enum client_verb verb, const char *collection,
                      const char *keys)
{
    struct kho_item items[8] = {0};
    struct fake_done done = {0};
    kho_call_id call;
    size_t count = strlen(keys);
    for (size_t i = 0; i < count && verb != CLIENT_APPEND; i++)
        items[i] = (struct kho_item){.key = &keys[i], .key_len = 1};
    assert_int_equal(client_records(cluster->client, verb, collection, items, count, 500, &done,
                                    cluster->now, &call),
                     0);
    fake_run(cluster, 1000, &done);
    assert_true(done.completed);
}

/* A short array receives the first counters, and the result is still the number of all. */
static void test_capacity(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct kho_counter counters[2] = {[1] = {.name = "untouched"}};
    assert_int_equal(client_counters(cluster->client, NULL, 0, cluster->now), 52);
    assert_int_equal(counter(cluster, "map.", "epoch"), 0);
    fake_run(cluster, 100, NULL);
    assert_int_equal(client_counters(cluster->client, counters, 1, cluster->now), 52 + 3 * 6);
    assert_string_equal(counters[0].name, "put.calls");
    assert_string_equal(counters[1].name, "untouched");
    assert_int_equal(counter(cluster, "map.", "epoch"), 1);
    fake_destroy(cluster);
}

/* Each kind of write counts its own calls, and its records by outcome. */
static void test_write_outcomes(void **state)
{
    (void)state;
    static const char *const prefixes[] = {
        [CLIENT_PUT] = "put.", [CLIENT_DEL] = "delete.", [CLIENT_APPEND] = "append."};
    struct fake_cluster *cluster = fake_open();
    for (enum client_verb verb = CLIENT_PUT; verb <= CLIENT_APPEND; verb++) {
        cluster->nodes[0].lose_acks = cluster->nodes[1].lose_acks = false;
        run_batch(cluster, verb, "people", "abcd");
        run_batch(cluster, verb, "absent", "ab");
        cluster->nodes[0].lose_acks = cluster->nodes[1].lose_acks = true;
        run_batch(cluster, verb, "people", "a");
    }
    for (enum client_verb verb = CLIENT_PUT; verb <= CLIENT_APPEND; verb++) {
        assert_int_equal(counter(cluster, prefixes[verb], "calls"), 3);
        assert_int_equal(counter(cluster, prefixes[verb], "applied"), 4);
        assert_int_equal(counter(cluster, prefixes[verb], "not_applied"), 2);
        assert_int_equal(counter(cluster, prefixes[verb], "in_doubt"), 1);
    }
    assert_int_equal(counter(cluster, "", "writes_abandoned"), 0);
    fake_destroy(cluster);
}

/* Each kind of read counts its own calls, and its records by outcome. */
static void test_read_outcomes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    for (enum client_verb verb = CLIENT_GET; verb <= CLIENT_STAT; verb++) {
        const char *prefix = verb == CLIENT_GET ? "get." : "stat.";
        run_batch(cluster, verb, "people", "kabc");
        run_batch(cluster, verb, "absent", "ab");
        assert_int_equal(counter(cluster, prefix, "calls"), 2);
        assert_int_equal(counter(cluster, prefix, "found"), 1);
        assert_int_equal(counter(cluster, prefix, "not_found"), 3);
        assert_int_equal(counter(cluster, prefix, "failed"), 2);
    }
    fake_destroy(cluster);
}

/* The sum of latencies covers the client's lifetime, and the percentiles only the last minutes. */
static void test_latency(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    cluster->client->hedge_ns = CLIENT_NEVER; /* so that each get takes exactly one round trip */
    for (int call = 0; call < 100; call++) {
        for (int i = 0; i < FAKE_NODES; i++)
            cluster->nodes[i].delay_ns = (call < 98 ? 1 : call == 98 ? 10 : 40) * CLIENT_MS_NS;
        fake_call(cluster, CLIENT_GET, "k", NULL);
        fake_run(cluster, 100, NULL);
    }
    assert_in_range(counter(cluster, "get.", "latency_p50_us"), 1000, 1250);
    assert_in_range(counter(cluster, "get.", "latency_p99_us"), 10000, 12500);
    assert_int_equal(counter(cluster, "get.", "latency_max_us"), 40000);
    assert_in_range(counter(cluster, "node.a.", "read_p99_us"), 1000, 40000);
    fake_run(cluster, 120000, NULL);
    assert_int_equal(counter(cluster, "get.", "latency_max_us"), 0);
    assert_int_equal(counter(cluster, "node.a.", "read_p99_us"), 0);
    assert_int_equal(counter(cluster, "get.", "latency_sum_us"), 148000);
    fake_destroy(cluster);
}

/* Reads count the requests that they hedge, the records that they rewrite, and the damage they
 * see. */
static void test_reads_that_need_help(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    fake_put_on_node(cluster, 0, "rare", "v", 9);
    fake_node_down(cluster, 2);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "rare", NULL).first.status, 0);
    assert_int_equal(counter(cluster, "", "cas.rewrites"), 1);
    assert_int_equal(counter(cluster, "", "hedges"), 0);

    cluster->nodes[2].down = false;
    fake_run(cluster, 3000, NULL);
    cluster->nodes[1].values_lost = true;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_true(counter(cluster, "node.b.", "damaged_responses") > 0);
    assert_int_equal(counter(cluster, "node.a.", "damaged_responses"), 0);

    cluster->nodes[1].mute = true;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(counter(cluster, "", "hedges"), 1);
    fake_destroy(cluster);
}

/* A write's bytes are in flight, then retained for a dead node, and then abandoned. The node's
 * counters follow its death and return. */
static void test_lagging_node(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done;
    assert_int_equal(counter(cluster, "node.c.", "connected"), 1);
    fake_node_down(cluster, 2);
    fake_submit(cluster, CLIENT_PUT, "people", "key", "value", NULL, 5000, &done);
    assert_int_equal(counter(cluster, "", "inflight_bytes"), 8);
    fake_run(cluster, 1000, NULL);
    assert_int_equal(counter(cluster, "", "inflight_bytes"), 0);
    assert_int_equal(counter(cluster, "", "retained_bytes"), 8);
    assert_int_equal(counter(cluster, "node.c.", "connected"), 0);
    assert_int_equal(counter(cluster, "node.c.", "unreachable"), 0);

    fake_run(cluster, 5000, NULL);
    assert_int_equal(counter(cluster, "", "retained_bytes"), 0);
    assert_int_equal(counter(cluster, "", "writes_abandoned"), 1);
    assert_int_equal(counter(cluster, "node.c.", "unreachable"), 1);
    assert_int_equal(counter(cluster, "node.c.", "reconnects"), 0);

    cluster->nodes[2].down = false;
    cluster->nodes[2].write_status = KHO_ENOSPACE;
    fake_run(cluster, 3000, NULL);
    run_batch(cluster, CLIENT_PUT, "people", "abc");
    fake_run(cluster, 100, NULL);
    assert_int_equal(counter(cluster, "node.c.", "connected"), 1);
    assert_int_equal(counter(cluster, "node.c.", "unreachable"), 0);
    assert_int_equal(counter(cluster, "node.c.", "reconnects"), 1);
    assert_int_equal(counter(cluster, "node.c.", "writes_refused"), 3);
    assert_int_equal(counter(cluster, "", "writes_abandoned"), 4);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_capacity),
        cmocka_unit_test(test_write_outcomes),
        cmocka_unit_test(test_read_outcomes),
        cmocka_unit_test(test_latency),
        cmocka_unit_test(test_reads_that_need_help),
        cmocka_unit_test(test_lagging_node),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
