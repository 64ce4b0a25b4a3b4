/* locate_test.c: tests that the client names the nodes that it cannot reach, finds nodes whose
 * address has changed, and records only addresses that can work. */
#include "tests/lib/client/fake_cluster.h"

static struct fake_cluster *open_cluster(void)
{
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 1000, NULL);
    return cluster;
}

static void restart_at(struct fake_cluster *cluster, int node, uint16_t port)
{
    cluster->nodes[node].port = port;
    fake_disconnect(cluster, node);
}

static void locate(struct fake_cluster *cluster, const char *addresses)
{
    struct fake_done done = {0};
    assert_int_equal(client_locate(cluster->client, addresses, 0, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    fake_assert_succeeded(&done);
}

static int move(struct fake_cluster *cluster, const char *name, const char *address)
{
    struct fake_done done = {0};
    struct kho_node_change change = {
        .verb = KHO_NODE_SET_ADDRESS, .name = name, .address = address};
    int status = client_change_membership(cluster->client, &change, 0, &done, cluster->now, NULL);
    if (status != 0)
        return status;
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    return done.done.status;
}

static size_t errors_of(struct fake_cluster *cluster, struct kho_peer_error errors[FAKE_NODES])
{
    return client_peer_errors(cluster->client, errors, FAKE_NODES, cluster->now);
}

/* A refusing node and a silent node are each reported with their name, address and cause. */
static void test_causes(void **state)
{
    struct kho_peer_error errors[FAKE_NODES];
    struct fake_cluster *cluster = open_cluster();
    (void)state;
    assert_int_equal(errors_of(cluster, errors), 0);
    fake_node_down(cluster, 1);
    cluster->nodes[2].mute = true;
    fake_disconnect(cluster, 2);
    fake_call(cluster, CLIENT_GET, "k", NULL);
    fake_run(cluster, 10000, NULL);
    assert_int_equal(client_peer_errors(cluster->client, NULL, 0, cluster->now), 2);
    assert_int_equal(errors_of(cluster, errors), 2);
    assert_string_equal(errors[0].name, "b");
    assert_string_equal(errors[0].address, "node-b:7001");
    assert_int_equal(errors[0].cause, -ECONNREFUSED);
    assert_string_equal(errors[1].name, "c");
    assert_int_equal(errors[1].cause, -ETIMEDOUT);
    fake_destroy(cluster);
}

/* All nodes change their address, and two of them swap ports. The client finds them and records the
 * new addresses, that of the map authority last. */
static void test_all_move(void **state)
{
    struct kho_peer_error errors[FAKE_NODES];
    struct fake_cluster *cluster = open_cluster();
    (void)state;
    uint64_t epoch = client_map(cluster->client)->epoch;
    restart_at(cluster, 0, 7100);
    restart_at(cluster, 1, 7002);
    restart_at(cluster, 2, 7001);
    fake_run(cluster, 5000, NULL);
    locate(cluster, "node-a:7100");
    assert_int_equal(errors_of(cluster, errors), 3);
    assert_string_equal(errors[0].address, "node-a:7000");
    assert_string_equal(errors[0].found_at, "node-a:7100");
    assert_int_equal(errors[0].cause, -ECONNREFUSED);
    assert_string_equal(errors[1].found_at, "node-c:7002");
    assert_int_equal(errors[1].cause, KHO_EINCARNATION);
    assert_string_equal(errors[2].found_at, "node-b:7001");
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    assert_int_equal(client_map(cluster->client)->epoch, epoch);
    assert_int_equal(move(cluster, "b", "node-c:7002"), 0);
    assert_int_equal(move(cluster, "c", "node-b:7001"), 0);
    assert_int_equal(move(cluster, "a", "node-a:7100"), 0);
    assert_int_equal(client_map(cluster->client)->epoch, epoch + 3);
    assert_int_equal(errors_of(cluster, errors), 0);
    fake_destroy(cluster);
}

/* An address change is refused if the address cannot work. A long host name is accepted. */
static void test_refused_moves(void **state)
{
    char name[120] = "";
    struct fake_cluster *cluster = open_cluster();
    (void)state;
    uint64_t epoch = client_map(cluster->client)->epoch;
    assert_int_equal(move(cluster, "b", "0.0.0.0:7001"), KHO_EADDRESS);
    assert_int_equal(move(cluster, "b", "127.0.0.1:7001"), KHO_EADDRESS);
    assert_int_equal(move(cluster, "b", "node-b:9"), -ECONNREFUSED);
    memset(name, 'x', 65);
    strcat(name, ":7001");
    assert_int_equal(client_map(cluster->client)->epoch, epoch);
    assert_int_equal(move(cluster, "b", name), 0);
    fake_destroy(cluster);
}

/* Whichever allocation fails, the call ends and nothing leaks. */
static void test_no_memory(void **state)
{
    (void)state;
    for (int status = -ENOMEM, n = 1; status != 0; n++) {
        struct fake_cluster *cluster = open_cluster();
        struct fake_done done = {0};
        restart_at(cluster, 0, 7100);
        fake_run(cluster, 5000, NULL);
        cluster->fail_at = cluster->allocations + (unsigned)n;
        status = client_locate(cluster->client, "node-a:7100", 0, &done, cluster->now, NULL);
        if (status == 0) {
            fake_run(cluster, 60000, &done);
            assert_true(done.completed);
            status = done.done.status;
        }
        assert_true(status == 0 || status == -ENOMEM);
        if (cluster->allocations >= cluster->fail_at)
            status = -ENOMEM;
        fake_destroy(cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_causes),
        cmocka_unit_test(test_all_move),
        cmocka_unit_test(test_refused_moves),
        cmocka_unit_test(test_no_memory),
    };
    return cmocka_run_group_tests_name("locate", tests, NULL, NULL);
}
