/* reachability_test.c: tests when a node counts as unreachable, and when the client queries the
 * seeds again. */
#include "tests/lib/client/fake_cluster.h"

#include "client/lib/rpc/cause.h"

static void set_mute(struct fake_cluster *cluster, bool mute)
{
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].mute = mute;
}

/* Makes all open connections silently lose data, as after a firewall's timeout. */
static void make_stale(struct fake_cluster *cluster)
{
    for (int i = 0; i < FAKE_CONNS; i++)
        if (cluster->conns[i].open)
            cluster->conns[i].stale = true;
}

/* Runs one step and returns its CONNECT ops, which the test then drives by hand. */
static size_t take_connects(struct fake_cluster *cluster, struct client_op **ret_ops)
{
    size_t count = 0;
    client_tick(cluster->client, cluster->now);
    client_step_end(cluster->client, cluster->now);
    while ((ret_ops[count] = client_next_op(cluster->client)) != NULL)
        assert_int_equal(ret_ops[count++]->kind, CLIENT_OP_CONNECT);
    return count;
}

static void expect_get_ends(struct fake_cluster *cluster, int status, uint64_t ms)
{
    uint64_t since = cluster->now.mono_ns;
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, status);
    assert_int_equal(fake_elapsed_ms(cluster, since), ms);
}

/* If a majority refuses connections, a call fails after 2 s. Nodes that hang may only be busy, so
 * the call waits for them until its deadline. */
static void test_dead_and_hung(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    fake_node_down(cluster, 1);
    fake_node_down(cluster, 2);
    expect_get_ends(cluster, KHO_EUNAVAILABLE, 2000);
    expect_get_ends(cluster, KHO_EUNAVAILABLE, 0);
    fake_destroy(cluster);

    cluster = fake_open_connected();
    set_mute(cluster, true);
    uint64_t since = cluster->now.mono_ns;
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "w").first.status, KHO_EDEADLINE);
    assert_int_equal(fake_elapsed_ms(cluster, since), CLIENT_DEADLINE_MS);
    fake_destroy(cluster);
}

/* A hung node that the others can replace is unreachable after 3 s: the client waits 2 s for a
 * response, and then 1 s for a new connection. Once a call needs the node, it is awaited again. */
static void test_hung_minority(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done get;
    cluster->nodes[2].mute = true;
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "w").first.status, 0);
    fake_run(cluster, 3010, NULL);
    assert_int_equal(endpoint_unavailable_cause(cluster->client, cluster->client->endpoints[2]),
                     -ETIMEDOUT);
    fake_node_down(cluster, 1);
    fake_submit(cluster, CLIENT_GET, "people", "k", NULL, NULL, 0, &get);
    fake_run(cluster, 6000, &get);
    assert_false(get.completed);
    cluster->nodes[2].mute = false;
    fake_run(cluster, 1000, &get);
    assert_true(get.completed);
    assert_int_equal(get.first.status, 0);
    fake_destroy(cluster);
}

/* A new client succeeds although every response takes 4 s. */
static void test_slow_nodes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done put;
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].delay_ns = 4000 * CLIENT_MS_NS;
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 30000, &put);
    fake_run(cluster, 30000, &put);
    assert_true(put.completed);
    assert_int_equal(put.first.status, 0);
    fake_destroy(cluster);
}

/* Stale connections delay a put or a status call, and fail neither. */
static void test_stale_connections(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done = {0};
    kho_call_id call;
    make_stale(cluster);
    uint64_t since = cluster->now.mono_ns;
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "w").first.status, 0);
    assert_int_equal(fake_elapsed_ms(cluster, since), 2001);
    fake_run(cluster, 100, NULL);

    make_stale(cluster);
    assert_int_equal(client_status(cluster->client, 0, &done, cluster->now, &call), 0);
    fake_run(cluster, 10000, &done);
    assert_int_equal(done.node_count, FAKE_NODES);
    for (int i = 0; i < FAKE_NODES; i++)
        assert_int_equal(done.nodes[i].status, 0);
    fake_destroy(cluster);
}

/* A call does not fail while the seeds' names take 8 s to resolve, nor while the driver then spends
 * 2 s trying addresses that do not respond. */
static void test_slow_resolution(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct client_op *ops[FAKE_NODES + 1];
    struct fake_done put;
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 60000, &put);
    assert_int_equal(take_connects(cluster, ops), FAKE_NODES);
    for (int i = 0; i < FAKE_NODES; i++)
        ops[i]->attempt_ns = UINT64_MAX;
    fake_run(cluster, 8000, &put);
    for (int address = 0; address < 8; address++) {
        for (int i = 0; i < FAKE_NODES; i++)
            ops[i]->attempt_ns = cluster->now.mono_ns;
        fake_run(cluster, 250, &put);
    }
    assert_false(put.completed);
    for (int i = 0; i < FAKE_NODES; i++)
        fake_op(cluster, ops[i]);
    fake_run(cluster, 1, &put);
    assert_true(put.completed);
    assert_int_equal(put.first.status, 0);
    fake_destroy(cluster);
}

/* A call survives a 30 s pause of the whole machine, in any state of the sessions. The nodes resume
 * shortly after the client. */
static void test_paused_client(void **state)
{
    (void)state;
    for (int phase = 0; phase < 3; phase++) {
        struct fake_cluster *cluster = fake_open_connected();
        struct fake_done put;
        set_mute(cluster, true);
        for (int i = 0; phase > 0 && i < FAKE_NODES; i++) {
            fake_disconnect(cluster, i);
            cluster->nodes[i].down = phase == 2;
        }
        fake_submit(cluster, CLIENT_PUT, "people", "k", "w", NULL, 60000, &put);
        fake_run(cluster, 100, &put);
        cluster->now.mono_ns += 30000 * CLIENT_MS_NS;
        fake_run(cluster, 1500, &put);
        assert_false(put.completed);
        set_mute(cluster, false);
        for (int i = 0; i < FAKE_NODES; i++)
            cluster->nodes[i].down = false;
        fake_run(cluster, 1000, &put);
        assert_true(put.completed);
        assert_int_equal(put.first.status, 0);
        fake_destroy(cluster);
    }
}

/* If all nodes change their addresses, the client finds them through its seed. It refuses the seed
 * while a node of another cluster has that address. */
static void test_seeds_are_queried_again(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    options.cluster = "seed:7100";
    cluster->nodes[0].port = 7100;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);

    cluster->port_offset = 100;
    for (int i = 0; i < FAKE_NODES; i++) {
        cluster->nodes[i].port = (uint16_t)(7100 + i);
        fake_node_map(cluster, i, 2);
        fake_disconnect(cluster, i);
    }
    cluster->nodes[0].map[8] ^= 1; /* the cluster id in its HELLO */
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, KHO_EUNAVAILABLE);
    assert_int_equal(cluster->client->seeds[0]->sessions[0]->error, KHO_ECLUSTER);
    assert_int_equal(client_map(cluster->client)->epoch, 1);

    cluster->nodes[0].map[8] ^= 1;
    fake_run(cluster, 2000, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    assert_null(cluster->client->seeds);
    fake_destroy(cluster);
}

/* If a collection can spare no replica, its calls wait for a slow node. That holds even if calls on
 * another collection have already given up on the node. */
static void test_slow_node_with_two_replicas(void **state)
{
    (void)state;
    for (int run = 0; run < 2 * FAKE_NODES; run++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done put;
        cluster->two_replicas = true;
        for (int i = 0; i < FAKE_NODES; i++)
            fake_node_map(cluster, i, 1);
        assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "v").first.status, 0);
        cluster->nodes[run / 2].mute = true;
        assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "w").first.status, 0);
        fake_run(cluster, run % 2 * 4000, NULL);
        fake_submit(cluster, CLIENT_PUT, "events", "k", "v", NULL, 0, &put);
        fake_run(cluster, 5000, &put);
        set_mute(cluster, false);
        fake_run(cluster, 1000, &put);
        assert_true(put.completed);
        assert_int_equal(put.first.status, 0);
        fake_destroy(cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_dead_and_hung),
        cmocka_unit_test(test_stale_connections),
        cmocka_unit_test(test_slow_resolution),
        cmocka_unit_test(test_paused_client),
        cmocka_unit_test(test_seeds_are_queried_again),
        cmocka_unit_test(test_hung_minority),
        cmocka_unit_test(test_slow_nodes),
        cmocka_unit_test(test_slow_node_with_two_replicas),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
