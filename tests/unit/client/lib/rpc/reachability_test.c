/* reachability_test.c: tests when a node counts as unreachable, and when the client queries the
 * seeds again. */
#include <internal/base/quantities.h>

#include "tests/lib/client/fake_cluster.h"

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
        cluster->now.mono_ns += 30000 * MS_NS;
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_stale_connections),
        cmocka_unit_test(test_slow_resolution),
        cmocka_unit_test(test_paused_client),
        cmocka_unit_test(test_seeds_are_queried_again),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
