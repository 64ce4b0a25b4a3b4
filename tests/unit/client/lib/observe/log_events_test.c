/* log_events_test.c: tests that a client logs each change of state once, and nothing else. */
#include "tests/lib/client/fake_cluster.h"

/* Asserts that the oldest event has these properties, and removes it. */
static struct kho_event take(struct fake_cluster *cluster, const char *code, int level,
                             const char *node, int error)
{
    assert_in_range(cluster->event_count, 1, FAKE_EVENTS);
    struct kho_event event = cluster->events[0];
    memmove(cluster->events, cluster->events + 1, --cluster->event_count * sizeof event);
    assert_string_equal(event.code, code);
    assert_int_equal(event.level, level);
    assert_string_equal(event.node, node);
    assert_int_equal(event.error, error);
    return event;
}

static void finish(struct fake_cluster *cluster)
{
    assert_int_equal(cluster->event_count, 0);
    fake_destroy(cluster);
}

static void put_many(struct fake_cluster *cluster, int count)
{
    for (int i = 0; i < count; i++) {
        fake_call(cluster, CLIENT_PUT, "k", "v");
        fake_run(cluster, 1000, NULL);
    }
}

/* A healthy client reports only its maps. A brief disconnection and the close are not events. */
static void test_healthy(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    uint64_t start_ms = cluster->now.wall_ms;
    put_many(cluster, 1);
    struct kho_event event = take(cluster, "map_changed", KHO_EVENT_INFO, "", 0);
    assert_string_equal(event.message, "the client uses the cluster map of epoch 1");
    assert_int_equal(event.time_ms, start_ms);

    fake_disconnect(cluster, 1);
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 2);
    put_many(cluster, 3);
    event = take(cluster, "map_changed", KHO_EVENT_INFO, "", 0);
    assert_string_equal(event.message, "the client uses the cluster map of epoch 2");

    client_close(cluster->client, NULL, cluster->now);
    fake_run(cluster, 5000, NULL);
    assert_true(client_closed(cluster->client));
    finish(cluster);
}

/* A node's outage causes two events, however long it lasts and however many shards the node has. */
static void test_node_down_and_up(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    cluster->shards = 2;
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 2);
    for (char key[] = "a"; key[0] <= 'p'; key[0]++)
        fake_call(cluster, CLIENT_PUT, key, "v");
    fake_run(cluster, 100, NULL);
    take(cluster, "map_changed", KHO_EVENT_INFO, "", 0);

    fake_node_down(cluster, 1);
    fake_run(cluster, 100000, NULL);
    struct kho_event event = take(cluster, "node_down", KHO_EVENT_WARNING, "b", -ECONNREFUSED);
    assert_string_equal(event.message, "node b at node-b:7001 is unreachable: Connection refused");
    cluster->nodes[1].down = false;
    fake_run(cluster, 3000, NULL);
    event = take(cluster, "node_up", KHO_EVENT_INFO, "b", 0);
    assert_string_equal(event.message, "node b at node-b:7001 is reachable again");
    finish(cluster);
}

/* The outage of a node ends with an event even if a new map has replaced the node. */
static void test_node_readmitted(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    cluster->nodes[1].incarnation.bytes[0] ^= 1;
    fake_disconnect(cluster, 1);
    fake_run(cluster, 3000, NULL);
    take(cluster, "node_down", KHO_EVENT_WARNING, "b", KHO_EINCARNATION);
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 2);
    put_many(cluster, 3);
    take(cluster, "map_changed", KHO_EVENT_INFO, "", 0);
    take(cluster, "node_up", KHO_EVENT_INFO, "b", 0);
    finish(cluster);
}

/* A node that fails every six seconds is reported at most twice per minute. The last event tells
 * its final state. */
static void test_flapping_node(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    for (int round = 0; round < 8; round++) {
        fake_node_down(cluster, 1);
        fake_run(cluster, 3000, NULL);
        cluster->nodes[1].down = false;
        fake_run(cluster, 3000, NULL);
    }
    for (int i = 0; i < 2; i++) {
        take(cluster, "node_down", KHO_EVENT_WARNING, "b", -ECONNREFUSED);
        take(cluster, "node_up", KHO_EVENT_INFO, "b", 0);
    }
    fake_node_down(cluster, 1);
    fake_run(cluster, 5000, NULL);
    assert_int_equal(cluster->event_count, 0);
    fake_run(cluster, 30000, NULL);
    take(cluster, "node_down", KHO_EVENT_WARNING, "b", -ECONNREFUSED);
    finish(cluster);
}

/* Refusals that continue for minutes are reported once per reason, and so are the writes that the
 * node misses. Both are reported again if they return after a quiet minute. */
static void test_refused_writes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    cluster->nodes[2].write_status = KHO_ENOSPACE;
    put_many(cluster, 150);
    struct kho_event event =
        take(cluster, "node_refuses_writes", KHO_EVENT_WARNING, "c", KHO_ENOSPACE);
    assert_non_null(strstr(event.message, "node c at node-c:7002 refuses writes: the node's disk"));
    event = take(cluster, "writes_abandoned", KHO_EVENT_WARNING, "c", 0);
    assert_non_null(strstr(event.message, "did not reach node c"));

    cluster->nodes[2].write_status = KHO_EFULL;
    put_many(cluster, 2);
    take(cluster, "node_refuses_writes", KHO_EVENT_WARNING, "c", KHO_EFULL);
    cluster->nodes[2].write_status = KHO_EREADONLY;
    put_many(cluster, 2);
    take(cluster, "node_refuses_writes", KHO_EVENT_WARNING, "c", KHO_EREADONLY);

    fake_run(cluster, 60000, NULL);
    put_many(cluster, 2);
    take(cluster, "node_refuses_writes", KHO_EVENT_WARNING, "c", KHO_EREADONLY);
    take(cluster, "writes_abandoned", KHO_EVENT_WARNING, "c", 0);
    finish(cluster);
}

/* A write that a closing client abandons in its last step is still reported. */
static void test_abandoned_at_close(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done;
    fake_node_down(cluster, 0);
    fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 500, &done);
    client_close(cluster->client, NULL, cluster->now);
    fake_run(cluster, 1000, NULL);
    assert_true(client_closed(cluster->client));
    take(cluster, "writes_abandoned", KHO_EVENT_WARNING, "a", 0);
    finish(cluster);
}

/* A series of writes in doubt causes one event. */
static void test_in_doubt(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done;
    cluster->nodes[1].lose_acks = cluster->nodes[2].lose_acks = true;
    for (int i = 0; i < 10; i++) {
        fake_submit(cluster, CLIENT_PUT, "people", "k", "v", NULL, 100, &done);
        fake_run(cluster, 1000, &done);
        assert_int_equal(done.first.outcome, KHO_IN_DOUBT);
    }
    take(cluster, "writes_in_doubt", KHO_EVENT_ERROR, "", KHO_EINDOUBT);
    finish(cluster);
}

/* Reads that succeed in spite of a damaged replica report it once, whatever the damage is. */
static void test_damaged_replica(void **state)
{
    (void)state;
    for (int damage = 0; damage < 3; damage++) {
        struct fake_cluster *cluster = fake_open_connected();
        cluster->nodes[0].values_lost = damage == 0;
        cluster->nodes[0].corrupt = damage == 1;
        cluster->nodes[0].unknown = damage == 2;
        for (int i = 0; i < 20; i++)
            assert_int_equal(fake_call(cluster, CLIENT_GET, "k", NULL).first.status, 0);
        take(cluster, "replica_damaged", KHO_EVENT_WARNING, "a", KHO_EDAMAGED);
        finish(cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_healthy),         cmocka_unit_test(test_node_down_and_up),
        cmocka_unit_test(test_node_readmitted), cmocka_unit_test(test_flapping_node),
        cmocka_unit_test(test_refused_writes),  cmocka_unit_test(test_abandoned_at_close),
        cmocka_unit_test(test_in_doubt),        cmocka_unit_test(test_damaged_replica),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
