/* map_update_test.c: tests the result of a map update if another admin's newer map reaches the
 * nodes first. It also tests readmission, and an address change of the map authority, and calls
 * whose map is replaced while they wait. */
#include <internal/base/quantities.h>

#include "client/admin/repair/repair_state.h"
#include "client/lib/map/map_update_internal.h"
#include "tests/lib/client/fake_cluster.h"

static uint64_t node_epoch(const struct fake_cluster *cluster, int node)
{
    return kho_load64(cluster->nodes[node].map + 24);
}

static bool named(const struct fake_cluster *cluster, const char *collection)
{
    return map_collection_by_name(client_map(cluster->client), collection) >= 0;
}

/* Runs until the first `count` nodes hold the map of epoch 2, and no further. */
static void run_to_next(struct fake_cluster *cluster, int count)
{
    int have = 0;
    while (have < count) {
        if (!fake_step(cluster))
            cluster->now.mono_ns += MS_NS;
        for (have = 0; have < count && node_epoch(cluster, have) == 2;)
            have++;
    }
}

/* Runs until the authority has committed epoch 2, and then gives all nodes a map of epoch 3. */
static void overtake(struct fake_cluster *cluster)
{
    run_to_next(cluster, 1);
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 3);
}

static void create_begin(struct fake_cluster *cluster, struct fake_done *done)
{
    fake_call(cluster, CLIENT_GET, "k", NULL);
    assert_int_equal(client_collection_create_with(
                         cluster->client,
                         &(struct kho_collection_info){.name = "young", .separator = -1}, 0, done,
                         cluster->now, NULL),
                     0);
}

/* Another admin's map replaces the client's map before the client has finished pushing it. If the
 * same node committed both maps, the newer one was derived from the client's. The client's change
 * therefore succeeds, and is not repeated even if the other admin reverted it. */
static void test_overtaken(void **state)
{
    (void)state;
    for (int taken_back = 0; taken_back < 2; taken_back++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done = {0};
        create_begin(cluster, &done);
        cluster->third_collection = taken_back == 0;
        overtake(cluster);
        fake_run(cluster, 60000, &done);
        fake_assert_succeeded(&done);
        assert_int_equal(client_map(cluster->client)->epoch, 3);
        assert_int_equal(named(cluster, "young"), taken_back == 0);
        fake_destroy(cluster);
    }
}

/* The other admin's newer map need not be derived from the client's map. Another node may have
 * committed it (for example, because the authority was presumed lost), or the nodes may hold
 * conflicting maps. The client then repeats its change, but only if the newer map lacks it. */
static void test_passed_over(void **state)
{
    (void)state;
    static const struct {
        bool there, forked;
        uint64_t epoch;
    } cases[] = {{true, false, 3}, {false, false, 4}, {true, true, 3}, {false, true, 4}};
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done = {0};
        create_begin(cluster, &done);
        cluster->authority = cases[i].forked ? 0 : 1;
        cluster->third_collection = cases[i].there;
        overtake(cluster);
        if (cases[i].forked)
            fake_node_map(cluster, 2, 2);
        fake_run(cluster, 60000, &done);
        fake_assert_succeeded(&done);
        assert_int_equal(client_map(cluster->client)->epoch, cases[i].epoch);
        assert_true(named(cluster, "young"));
        fake_destroy(cluster);
    }
}

/* A readmission succeeds even if its final map push finds that a node has another admin's newer
 * map, or is busy storing one. */
static void test_readmitted(void **state)
{
    (void)state;
    for (int busy = 0; busy < 2; busy++) {
        struct fake_cluster *cluster = fake_open();
        struct fake_done done = {0};
        fake_call(cluster, CLIENT_GET, "k", NULL);
        memset(cluster->nodes[1].incarnation.bytes, 99, 16);
        cluster->nodes[1].durable = 0;
        fake_disconnect(cluster, 1);
        assert_int_equal(client_readmit(cluster->client, "b", 0, &done, cluster->now, NULL), 0);
        run_to_next(cluster, FAKE_NODES);
        assert_false(done.completed);
        if (busy != 0)
            cluster->busy_pushes = FAKE_NODES;
        else
            fake_node_map(cluster, 2, 3);
        fake_run(cluster, 60000, &done);
        fake_assert_succeeded(&done);
        assert_int_equal(cluster->busy_pushes, 0);
        fake_destroy(cluster);
    }
}

/* If an outdated map lists the node that is to be readmitted, the client checks with the other
 * nodes before it trusts that map. */
static void test_old_map(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done done = {0};
    fake_call(cluster, CLIENT_GET, "k", NULL);
    for (int i = 0; i < FAKE_NODES; i += 2) {
        fake_node_map(cluster, i, 2);
        fake_disconnect(cluster, i);
    }
    assert_int_equal(client_readmit(cluster->client, "b", 0, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    assert_int_equal(done.done.status, -EALREADY);
    assert_int_equal(client_map(cluster->client)->epoch, 2);
    fake_destroy(cluster);
}

/* A data directory with old data is not readmitted as a new one, because its records may have been
 * deleted and their tombstones purged. */
static void test_old_directory(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done done = {0};
    fake_call(cluster, CLIENT_GET, "k", NULL);
    memset(cluster->nodes[1].incarnation.bytes, 99, 16);
    fake_disconnect(cluster, 1);
    assert_int_equal(client_readmit(cluster->client, "b", 0, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    assert_int_equal(done.done.status, KHO_EINCARNATION);
    fake_destroy(cluster);
}

/* A map push without a change also retries busy nodes. */
static void test_pushed_to_busy_nodes(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done done = {0};
    fake_call(cluster, CLIENT_GET, "k", NULL);
    cluster->busy_pushes = FAKE_NODES + 1;
    assert_int_equal(client_map_push(cluster->client, 0, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    fake_assert_succeeded(&done);
    assert_int_equal(cluster->busy_pushes, 0);
    fake_destroy(cluster);
}

/* The map authority commits its own address change, which the client sends to the new address. */
static void test_authority_changes_address(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct fake_done done = {0};
    struct kho_node_change change = {
        .verb = KHO_NODE_SET_ADDRESS, .name = "a", .address = "node-a:7100"};
    struct map_node authority;
    fake_call(cluster, CLIENT_GET, "k", NULL);
    cluster->nodes[0].port = 7100;
    fake_disconnect(cluster, 0);
    fake_run(cluster, 5000, NULL);
    assert_int_equal(
        client_change_membership(cluster->client, &change, 0, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    fake_assert_succeeded(&done);
    map_node(client_map(cluster->client), 0, &authority);
    assert_int_equal(authority.port, 7100);
    assert_int_equal(client_map(cluster->client)->authority, 0);
    fake_call(cluster, CLIENT_PUT, "k", "v");
    fake_run(cluster, 1000, NULL);
    assert_int_equal(fake_holders(cluster, "k", "v"), FAKE_NODES);
    fake_destroy(cluster);
}

/* Gives a new map to the client only. */
static void install(struct fake_cluster *cluster, uint64_t epoch)
{
    size_t len = 0;
    uint8_t *map = fake_map(epoch, cluster, &len);
    int rc = routing_map_install(cluster->client, map, len, cluster->now);
    free(map);
    assert_int_equal(rc, 1);
}

/* A check for rollbacks starts again if a new map ends its requests. */
static void test_rollback_check_restarts(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct fake_done done = {0};
    cluster->nodes[1].mute = true;
    assert_int_equal(client_rollback_status(cluster->client, 5000, &done, cluster->now, NULL), 0);
    fake_run(cluster, 50, &done);
    for (int i = 0; i < FAKE_NODES; i++)
        fake_node_map(cluster, i, 2);
    install(cluster, 2);
    fake_run(cluster, 50, &done);
    assert_false(done.completed);
    cluster->nodes[1].mute = false;
    fake_run(cluster, 1000, &done);
    fake_assert_succeeded(&done);
    fake_destroy(cluster);
}

static void store_status(struct client *client, struct map_update *update, int status,
                         struct kho_now now)
{
    (void)client, (void)now;
    *(int *)update->owner = status;
}

static void ignore_wake(struct client *client, struct map_update *update)
{
    (void)client, (void)update;
}

static int make_b_authority(struct client *client, struct map_update *update,
                            struct map_update_parts *parts)
{
    (void)update;
    parts->parts.authority = 1;
    return client->map.authority == 1 ? -EALREADY : 0;
}

/* Starts an update that replaces the lost authority "a". */
static void force_begin(struct fake_cluster *cluster, struct map_update *update)
{
    update->edit = make_b_authority;
    update->end = store_status;
    update->wake = ignore_wake;
    update->deadline_ns = cluster->now.mono_ns + 60000 * MS_NS;
    update->lost_authority = 0;
    assert_int_equal(map_update_start(cluster->client, update, cluster->now), 0);
}

/* A forced map is not handed over if another map has arrived while it was spread. */
static void test_spread_overtaken(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    int status = 1;
    struct map_update update = {.owner = &status};
    force_begin(cluster, &update);
    while (update.phase != MAP_UPDATE_SPREAD)
        assert_true(fake_step(cluster));
    install(cluster, 3);
    fake_run(cluster, 50, NULL);
    assert_int_equal(update.phase, MAP_UPDATE_PAUSE);
    assert_int_equal(node_epoch(cluster, 1), 1);
    map_update_stop(cluster->client, &update);
    fake_destroy(cluster);
}

/* Lost nodes have no vote on a map, even if a newer map no longer lists them. */
static void test_lost_nodes_replaced(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    int status = 1;
    struct map_update update = {.owner = &status, .lost_names = "c"};
    cluster->authority = 1;
    install(cluster, 2);
    for (int i = 0; i < FAKE_NODES; i += 2) {
        fake_node_down(cluster, i);
        cluster->nodes[i].incarnation.bytes[0] = 99;
    }
    fake_run(cluster, 5000, NULL);
    cluster->nodes[1].mute = true;
    force_begin(cluster, &update);
    for (int i = 0; i < 300 && update.push.waiting > 1; i++)
        fake_run(cluster, 10, NULL);
    assert_int_equal(update.push.waiting, 1);
    install(cluster, 3);
    cluster->nodes[1].mute = false;
    fake_run(cluster, 50, NULL);
    assert_int_equal(status, 0);
    fake_destroy(cluster);
}

/* A repair that fails to raise the epoch restarts if the nodes have changed in the meantime. */
static void test_failed_raise_restarts_repair(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open_connected();
    struct client *client = cluster->client;
    cluster->names_swapped = true;
    fake_node_map(cluster, 2, 1); /* a conflict, which needs a new epoch */
    assert_int_equal(client_repair(client, NULL, NULL, cluster->now, NULL), 0);
    struct repair *repair = KHO_CONTAINER_OF(client->calls.prev, struct repair, call.link);
    repair->next_witness_ns = CLIENT_NEVER;
    while (repair->phase != REPAIR_RAISE)
        assert_true(fake_step(cluster));
    repair->loss_unrecorded = true;
    cluster->nodes[2].incarnation.bytes[0] = 99;
    install(cluster, 2);
    map_update_end(client, &repair->change, KHO_EUNAVAILABLE, cluster->now);
    assert_int_equal(repair->phase, REPAIR_WAIT);
    assert_false(repair->loss_unrecorded); /* or the same update could fail again and again */
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_overtaken),
        cmocka_unit_test(test_passed_over),
        cmocka_unit_test(test_readmitted),
        cmocka_unit_test(test_old_directory),
        cmocka_unit_test(test_old_map),
        cmocka_unit_test(test_pushed_to_busy_nodes),
        cmocka_unit_test(test_authority_changes_address),
        cmocka_unit_test(test_rollback_check_restarts),
        cmocka_unit_test(test_spread_overtaken),
        cmocka_unit_test(test_lost_nodes_replaced),
        cmocka_unit_test(test_failed_raise_restarts_repair),
    };
    return cmocka_run_group_tests_name("map_update", tests, NULL, NULL);
}
