/* hedge_test.c: tests the budget and the delay of hedges, by setting them and by stretching the
 * client's steps. */
#include "tests/lib/client/fake_cluster.h"

#include <errno.h>

#include <internal/base/quantities.h>

#define MS MS_NS

static struct fake_cluster *open_with(uint32_t hedge_ms)
{
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    options.hedge_ms = hedge_ms;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    return cluster;
}

static void delay_all(struct fake_cluster *cluster, uint64_t delay_ns)
{
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].delay_ns = delay_ns;
}

static uint32_t queries_received(const struct fake_cluster *cluster)
{
    uint32_t sum = 0;
    for (int i = 0; i < FAKE_NODES; i++)
        sum += cluster->nodes[i].reads + cluster->nodes[i].probes;
    return sum;
}

/* Runs one get, which must find the value, and returns its duration. */
static uint64_t get_ns(struct fake_cluster *cluster)
{
    uint64_t since = cluster->now.mono_ns;
    struct fake_done get = fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(get.first.status, 0);
    assert_memory_equal(get.first_value, "v", 1);
    return cluster->now.mono_ns - since;
}

/* Returns a cluster that holds the record, with a client that has measured 2 ms for every node. */
static struct fake_cluster *warm(uint32_t hedge_ms)
{
    struct fake_cluster *cluster = open_with(hedge_ms);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
    fake_run(cluster, 100, NULL);
    delay_all(cluster, 2 * MS);
    for (int i = 0; i < 300; i++)
        assert_int_equal(get_ns(cluster), 2 * MS);
    return cluster;
}

/* Runs `rounds` rounds of `at_once` concurrent gets, which must all succeed. */
static void get_many(struct fake_cluster *cluster, uint32_t rounds, uint32_t at_once)
{
    struct fake_done done[64];
    for (uint32_t round = 0; round < rounds; round++) {
        for (uint32_t i = 0; i < at_once; i++) {
            fake_submit(cluster, CLIENT_GET, "people", "k", NULL, NULL, 0, &done[i]);
            fake_step(cluster);
        }
        for (uint32_t i = 0; i < at_once; i++) {
            fake_run(cluster, 20000, &done[i]);
            assert_true(done[i].completed);
            assert_int_equal(done[i].first.status, 0);
        }
    }
}

/* If all nodes are slow at once, the hedge budget limits hedges to one read in twenty. */
static void test_overload(void **state)
{
    (void)state;
    struct fake_cluster *cluster = warm(500);
    delay_all(cluster, 400 * MS);
    /* With a full budget, every late read is hedged. */
    uint32_t before = queries_received(cluster);
    get_many(cluster, 1, 50);
    fake_run(cluster, 1000, NULL);
    assert_true(queries_received(cluster) - before > 2 * 50 + 25);
    /* With an empty budget, few are. The test keeps the hedge delays at their old values. */
    uint64_t after_ns[REPLICA_OP_KINDS];
    memcpy(after_ns, cluster->client->hedge_after_ns, sizeof after_ns);
    cluster->client->hedge_budget = 0;
    before = queries_received(cluster);
    for (int round = 0; round < 10; round++) {
        memcpy(cluster->client->hedge_after_ns, after_ns, sizeof after_ns);
        get_many(cluster, 1, 50);
    }
    fake_run(cluster, 1000, NULL);
    assert_in_range(queries_received(cluster) - before, 2 * 500 + 10, 2 * 500 + 500 / 20);
    fake_destroy(cluster);
}

/* The hedge delay follows the latency if all nodes become slower or faster. */
static void test_bound_follows(void **state)
{
    (void)state;
    struct fake_cluster *cluster = warm(500);
    delay_all(cluster, 20 * MS);
    get_many(cluster, 60, 20);
    assert_in_range(cluster->client->hedge_after_ns[REPLICA_OP_READ], 20 * MS, 26 * MS);
    assert_in_range(cluster->client->hedge_after_ns[REPLICA_OP_PROBE], 20 * MS, 26 * MS);
    delay_all(cluster, 100000);
    get_many(cluster, 900, 20);
    /* The hedge delay is at least 1 ms, even if responses take 0.1 ms. */
    assert_true(cluster->client->hedge_after_ns[REPLICA_OP_READ] < MS);
    cluster->nodes[2].delay_ns = 300 * MS;
    for (int i = 0; i < 12; i++)
        assert_true(get_ns(cluster) <= MS + UINT64_C(200000));
    fake_destroy(cluster);
}

/* A read from a silent node is hedged after hedge_ms even with an empty budget. The node is then
 * avoided until it responds on a new connection. */
static void test_silent_node(void **state)
{
    (void)state;
    struct fake_cluster *cluster = warm(50);
    struct fake_node *silent = &cluster->nodes[2];
    silent->mute = true;
    for (int i = 0; i < 6; i++) {
        cluster->client->hedge_budget = 0;
        assert_true(get_ns(cluster) <= 54 * MS);
    }
    for (int i = 0; i < 50; i++)
        assert_int_equal(get_ns(cluster), 2 * MS);
    uint32_t hellos = silent->hellos, before = silent->reads;
    fake_run(cluster, 2500, NULL);
    silent->mute = false;
    fake_run(cluster, 4000, NULL);
    assert_true(silent->hellos > hellos);
    for (int i = 0; i < 30; i++)
        assert_int_equal(get_ns(cluster), 2 * MS);
    assert_true(silent->reads > before);
    fake_destroy(cluster);
}

/* A slow step causes no hedge, because the delay counts from when the request was sent. */
static void test_long_step(void **state)
{
    (void)state;
    struct fake_cluster *cluster = warm(500);
    struct client_op *op;
    struct fake_done get;
    uint32_t before = queries_received(cluster);
    fake_submit(cluster, CLIENT_GET, "people", "k", NULL, NULL, 0, &get);
    client_step_end(cluster->client, cluster->now);
    cluster->now.mono_ns += 300 * MS;
    while ((op = client_next_op(cluster->client)) != NULL)
        fake_op(cluster, op);
    client_tick(cluster->client, cluster->now);
    fake_run(cluster, 1000, &get);
    assert_true(get.completed);
    assert_int_equal(queries_received(cluster) - before, 2);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_overload),
        cmocka_unit_test(test_bound_follows),
        cmocka_unit_test(test_silent_node),
        cmocka_unit_test(test_long_step),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
