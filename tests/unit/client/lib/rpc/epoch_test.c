/* epoch_test.c: tests how the client handles newer and older maps, other clusters, and nodes that
 * do not match the map. */
#include <internal/base/quantities.h>

#include "tests/lib/client/fake_cluster.h"

/* A write that was sent in an older epoch may have been stored. While the new epoch refuses all
 * ballots as stale, it gets no verdict, and so ends in doubt (R8). */
static void test_stale_after_epoch_restart(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done put;
    fake_call(cluster, CLIENT_GET, "k", NULL);
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].ignore = true;
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 0, &put);
    fake_run(cluster, 30, NULL);
    for (int i = 0; i < FAKE_NODES; i++) {
        cluster->nodes[i].ignore = false;
        cluster->nodes[i].write_status = KHO_ESTALE;
        fake_node_map(cluster, i, 2);
    }
    fake_call(cluster, CLIENT_GET, "other", NULL);
    fake_run(cluster, 20000, &put);
    assert_true(put.completed);
    assert_int_equal(put.first.status, KHO_EINDOUBT);
    fake_destroy(cluster);
}

/* A node with an older map is skipped, and retried until it has the current map. */
static void test_node_behind(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 100, NULL);
    fake_node_map(cluster, 0, 2);
    fake_node_map(cluster, 1, 2);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "w");
    assert_int_equal(put.first.status, 0);
    assert_int_equal(fake_holders(cluster, "k", "w"), 2);
    fake_run(cluster, 1000, NULL);
    fake_node_map(cluster, 2, 2);
    fake_run(cluster, 1000, NULL);
    assert_int_equal(fake_holders(cluster, "k", "w"), 3);
    fake_destroy(cluster);
}

/* A client that only reads notices when two nodes with an old map have caught up. */
static void test_nodes_caught_up(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 100, NULL);
    struct fake_done verify = {0};
    fake_node_map(cluster, 0, 2);
    client_verify(cluster->client, NULL, 0, &verify, cluster->now, NULL);
    fake_run(cluster, 10, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    assert_int_equal(client_map(cluster->client)->epoch, 1);
    fake_run(cluster, 3000, NULL);
    fake_node_map(cluster, 1, 2);
    fake_node_map(cluster, 2, 2);
    fake_run(cluster, 300, NULL);
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    cluster->nodes[0].down = true;
    assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
    fake_destroy(cluster);
}

/* If no node responds, every call fails as unavailable, or at its deadline if that comes first. */
static void test_no_cluster(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct fake_done opened = {0}, put, get;
    kho_call_id call;
    for (int i = 0; i < FAKE_NODES; i++)
        cluster->nodes[i].down = true;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    assert_int_equal(client_opened(cluster->client, 0, &opened, cluster->now, &call), 0);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 0, &put);
    fake_submit(cluster, CLIENT_GET, "people", "k", NULL, NULL, 500, &get);
    fake_run(cluster, 1000, NULL);
    assert_true(get.completed);
    assert_int_equal(get.first.status, KHO_EDEADLINE);
    fake_run(cluster, 30000, &opened);
    assert_int_equal(put.first.status, KHO_EUNAVAILABLE);
    assert_int_equal(opened.done.status, -ECONNREFUSED);
    /* Nodes without a map give KHO_ENOMAP. Opening succeeds as soon as one seed has a map. */
    for (int i = 0; i < FAKE_NODES; i++) {
        cluster->nodes[i].down = false;
        free(cluster->nodes[i].map);
        cluster->nodes[i].map = NULL;
    }
    opened.completed = false;
    assert_int_equal(client_opened(cluster->client, 0, &opened, cluster->now, &call), 0);
    fake_run(cluster, 30000, &opened);
    assert_int_equal(opened.done.status, KHO_ENOMAP);
    opened.completed = false;
    assert_int_equal(client_opened(cluster->client, 0, &opened, cluster->now, &call), 0);
    fake_node_map(cluster, 2, 1);
    fake_run(cluster, 5000, &opened);
    fake_assert_succeeded(&opened);
    fake_destroy(cluster);
}

/* A client with a configured cluster id refuses the map of any other cluster, and works with its
 * own. */
static void test_named_cluster(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct map map;
    struct fake_done opened = {0}, put;
    struct fake_node *node = &cluster->nodes[0];
    uint8_t id[16];
    kho_call_id call;
    assert_int_equal(map_decode(node->map, node->map_len, &map), 0);
    memcpy(id, map.cluster.bytes, sizeof id);
    id[0] ^= 1;
    options.cluster_id = id;
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    id[0] ^= 1; /* the client has its own copy */
    assert_int_equal(client_opened(cluster->client, 0, &opened, cluster->now, &call), 0);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 0, &put);
    fake_run(cluster, 30000, &opened);
    assert_int_equal(opened.done.status, KHO_ECLUSTER);
    assert_true(put.completed);
    assert_int_equal(put.first.outcome, KHO_NOT_APPLIED);
    assert_int_equal(fake_holders(cluster, "k", "v"), 0);
    client_destroy(cluster->client);
    assert_int_equal(client_create(&options, 43, cluster->now, &cluster->client), 0);
    put = fake_call(cluster, CLIENT_PUT, "k", "v");
    assert_int_equal(put.first.status, 0);
    fake_destroy(cluster);
}

/* The client does not use a node with a wrong incarnation or a rolled-back log. With two such
 * nodes, calls fail immediately as unavailable. */
static void test_wrong_incarnation_and_rollback(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 100, NULL);
    memset(cluster->nodes[0].incarnation.bytes, 99, 16);
    fake_disconnect(cluster, 0);
    struct fake_done put = fake_call(cluster, CLIENT_PUT, "k", "w");
    assert_int_equal(put.first.status, 0);
    fake_run(cluster, 500, NULL);
    assert_int_equal(cluster->client->endpoints[0]->sessions[0]->error, KHO_EINCARNATION);
    assert_int_equal(fake_holders(cluster, "k", "w"), 2);
    cluster->nodes[1].durable = 1;
    fake_disconnect(cluster, 1);
    fake_run(cluster, 300, NULL); /* after 500 ms, a call would wait for the seeds */
    assert_int_equal(cluster->client->endpoints[1]->sessions[0]->error, KHO_EROLLEDBACK);
    uint64_t since = cluster->now.mono_ns;
    put = fake_call(cluster, CLIENT_PUT, "k", "x");
    assert_int_equal(put.first.status, KHO_EUNAVAILABLE);
    assert_int_equal(fake_elapsed_ms(cluster, since), 0);
    fake_destroy(cluster);
}

/* A new client starts with an outdated map, in which a name belongs to another collection. Its
 * first writes still go, in order, to the collection that has the name in the current map. Later, a
 * write fails if the name passes to another collection. */
static void test_first_map_names_another_collection(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done first, second;
    fake_outdated_first_map(cluster);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 0, &first);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "w", NULL, 0, &second);
    fake_run(cluster, 5000, &second);
    assert_true(first.completed && second.completed);
    assert_int_equal(first.first.status, 0);
    assert_int_equal(second.first.status, 0);
    assert_in_range(fake_holders(cluster, "k", "w"), 2, 3);

    cluster->names_swapped = true;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 3);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "x").first.status, KHO_ECOLLECTIONGONE);
    fake_destroy(cluster);
}

/* The client gets the newer map from a readmitted node even if no other node responds. */
static void test_readmitted_alone(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_node_down(cluster, 1);
    fake_node_down(cluster, 2);
    fake_run(cluster, 5000, NULL);
    memset(cluster->nodes[0].incarnation.bytes, 99, 16);
    fake_node_map(cluster, 0, 2);
    cluster->nodes[0].durable = 0;
    fake_disconnect(cluster, 0);
    fake_run(cluster, 1000, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    fake_destroy(cluster);
}

/* One node was readmitted in a map that is newer than the client's. The client adopts that map from
 * it without waiting for the slower nodes. If they turn out to have the older map, the client
 * returns to their epoch and stays there. */
static void test_readmitted_node_responds_first(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    memset(cluster->nodes[0].incarnation.bytes, 99, 16);
    fake_node_map(cluster, 0, 2);
    cluster->nodes[0].durable = 0;
    cluster->nodes[1].delay_ns = cluster->nodes[2].delay_ns = 200 * MS_NS;
    fake_disconnect(cluster, 0);
    fake_run(cluster, 100, NULL);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "w").first.status, 0);
    for (int i = 0; i < 100; i++) {
        fake_run(cluster, 50, NULL);
        assert_int_equal(client_map(cluster->client)->epoch, 1);
    }
    fake_destroy(cluster);
}

/* A call that finds a majority of readmitted nodes waits for their newer map instead of failing. */
static void test_call_waits_for_readmitted_majority(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    fake_call(cluster, CLIENT_PUT, "k", "v");
    for (int i = 0; i < FAKE_NODES; i++)
        memset(cluster->nodes[i].incarnation.bytes, 90 + i, 16);
    for (int i = 0; i < FAKE_NODES; i++) {
        fake_node_map(cluster, i, 2);
        cluster->nodes[i].durable = 0;
        cluster->nodes[i].delay_ns = 200 * MS_NS;
        fake_disconnect(cluster, i);
    }
    assert_int_equal(fake_call(cluster, CLIENT_PUT, "k", "w").first.status, 0);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_stale_after_epoch_restart),
        cmocka_unit_test(test_node_behind),
        cmocka_unit_test(test_nodes_caught_up),
        cmocka_unit_test(test_no_cluster),
        cmocka_unit_test(test_named_cluster),
        cmocka_unit_test(test_wrong_incarnation_and_rollback),
        cmocka_unit_test(test_first_map_names_another_collection),
        cmocka_unit_test(test_readmitted_alone),
        cmocka_unit_test(test_readmitted_node_responds_first),
        cmocka_unit_test(test_call_waits_for_readmitted_majority),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
