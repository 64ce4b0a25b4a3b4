/* rebalance_test.c: the status of a rebalance in progress: the remaining work, and what blocks
 * it. */
#include "tests/scenario/lib/story.h"

static struct story *begin_with(unsigned nodes)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.partitions = 16;
    struct story *s = story_begin(&options, 11);
    story_fill(s, "r", 60);
    story_flush(s);
    return s;
}

static struct story *begin(void)
{
    return begin_with(4);
}

static struct kho_rebalance_status rebalance_status(struct story *s)
{
    struct call_result a = {0};
    story_await(s, &a, submit_rebalance_status(&a, s->admin, 10000));
    assert_int_equal(a.status, 0);
    struct kho_rebalance_status status = a.rebalance;
    if (status.node != NULL) {
        static char name[33];
        memcpy(name, a.rebalance_node, sizeof name);
        status.node = name;
    }
    call_result_fini(&a);
    return status;
}

/* Runs a membership change and returns its status. `address` is needed only for a node that is
 * added. */
static int change_node(struct story *s, enum kho_node_verb verb, const char *name,
                       const char *address)
{
    struct kho_node_change change = {.verb = verb, .name = name, .address = address};
    return story_change(s, change);
}

/* Starts moving a node's replicas to the other nodes. */
static void drain(struct story *s, const char *name)
{
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, name, NULL), 0);
}

/* A node outside the map is contacted before it is added. It joins, receives data, drains and
 * leaves again. Adding fails if nothing responds at the address, or if the address belongs to a
 * member. */
static void test_joins(void **state)
{
    struct cluster_options options = story_options();
    char address[32], member[32];
    (void)state;
    options.nodes = 4;
    options.standbys = 1;
    options.partitions = 16;
    struct story *s = story_begin(&options, 12);
    story_fill(s, "r", 40);
    story_flush(s);
    snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
    snprintf(member, sizeof member, "n1:%u", VNET_PORT + 1u);
    node_kill(&s->nodes[3]);
    assert_int_not_equal(change_node(s, KHO_NODE_ADD, "n3", address), 0);
    node_start(&s->nodes[3]);
    assert_true(node_wait_serving(&s->nodes[3], 60 * SIM_S));
    assert_int_not_equal(change_node(s, KHO_NODE_ADD, "n3", member), 0);
    assert_int_equal(change_node(s, KHO_NODE_ADD, "n3", address), 0);
    /* Reads and writes use both placements, although the new node has no data yet. */
    story_expect_filled(s, s->client, "r", 40);
    story_fill(s, "s", 40);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(rebalance_status(s).partitions, 0);
    story_expect_filled(s, s->client, "s", 40);
    drain(s, "n3");
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n3", NULL), 0);
    story_expect_filled(s, s->client, "s", 40);
    story_expect_verified(s);
    story_end(s);
}

/* An idle client knows that two replicas of a key are down, but not that they have been removed.
 * Its get fetches the new map, and succeeds. */
static void test_idle_client_with_removed_replicas(void **state)
{
    struct cluster_options options = story_options();
    (void)state;
    options.nodes = 7;
    options.clients = 2;
    options.partitions = 16;
    struct story *s = story_begin(&options, 13);
    struct sim_client *idle = &s->cluster->clients[1];
    struct node *gone[2];
    for (uint32_t k = 0, count = 0; count < 2; k++) {
        uint32_t node = cluster_map_replica(&options, raw_partition(s->cluster, "k"), k);
        if (node != 0) /* the map authority stays */
            gone[count++] = &s->nodes[node];
    }
    story_put(s, "k", "value");
    for (int i = 0; i < 2; i++)
        vnet_block(s->cluster->net, idle->index, gone[i]->index, true, true);
    assert_int_equal(story_read(s, idle, CLIENT_GET, "k", 20000).status, KHO_EUNAVAILABLE);
    for (int i = 0; i < 2; i++) {
        drain(s, gone[i]->name);
        assert_int_equal(story_repair(s, NULL), 0);
        assert_int_equal(change_node(s, KHO_NODE_REMOVE, gone[i]->name, NULL), 0);
        node_kill(gone[i]);
    }
    story_run_ms(s, 20000);
    assert_int_equal(story_read(s, idle, CLIENT_GET, "k", 20000).status, 0);
    story_end(s);
}

/* The only replica that an idle client knows has been removed, and an empty node responds at its
 * address. The client's next call fetches the new map, and succeeds. */
static void call_with_reinitialised_replica(enum client_verb verb)
{
    struct cluster_options options = story_options();
    char key[16];
    unsigned number = 0;
    options.replicas = 1;
    options.clients = 2;
    options.partitions = 16;
    options.has_separator = true;
    struct story *s = story_begin(&options, 13);
    struct sim_client *idle = &s->cluster->clients[1];
    do
        snprintf(key, sizeof key, "k%u", number++);
    while (cluster_map_replica(&options, raw_partition(s->cluster, key), 0) != 2);
    assert_int_equal(story_write(s, idle, CLIENT_PUT, key, "value", NULL, 0).status, 0);
    story_fill(s, "r", 40);
    story_expect_filled(s, idle, "r", 40); /* it is now connected to all nodes */
    story_run_ms(s, 20000);
    drain(s, "n2");
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n2", NULL), 0);
    node_kill(&s->nodes[2]);
    node_wipe(&s->nodes[2]);
    node_start(&s->nodes[2]);
    story_run_ms(s, 1000);
    const struct kho_item item = {.key = key, .key_len = strlen(key)};
    struct call_result call = {0};
    struct kho_feed *feed;
    assert_int_equal(
        client_feed_open(idle->client, "records", NULL, (struct kho_feed_options){0}, &feed), 0);
    if (verb == CLIENT_FEED)
        submit_feed(&call, idle, feed, 0);
    else if (verb == CLIENT_LIST)
        submit_list_group(&call, idle, "records", key, NULL, NULL, 10, 0, 0);
    else
        submit_records(&call, idle, verb, "records", &item, 1, 0);
    assert_true(call_result_wait(&call, idle, 60 * SIM_S));
    assert_int_equal(call.status, 0);
    assert_true(verb == CLIENT_FEED || (call.count == 1 && call.results[0].status == 0));
    call_result_fini(&call);
    story_end(s);
}

static void test_idle_client_with_reinitialised_replica(void **state)
{
    (void)state;
    call_with_reinitialised_replica(CLIENT_GET);
    call_with_reinitialised_replica(CLIENT_PUT);
    call_with_reinitialised_replica(CLIENT_LIST);
    call_with_reinitialised_replica(CLIENT_FEED);
}

/* A node is removed while it is down, and then runs again with its old map. A new client gets that
 * map from it. Of the three replicas of a key in that map, one is the removed node, one is lost,
 * and only one has the current map. The client adopts that map at once, instead of waiting
 * until the lost node counts as unreachable. */
static void test_first_map_from_removed_node(void **state)
{
    (void)state;
    struct story *s = begin();
    const struct cluster_options *options = &s->cluster->options;
    char key[16];
    unsigned number = 0;
    do /* find a key whose replicas are n1, n2 and n3 */
        snprintf(key, sizeof key, "k%u", number++);
    while (cluster_map_replica(options, raw_partition(s->cluster, key), 0) != 1);
    node_kill(&s->nodes[3]);
    drain(s, "n3");
    (void)story_repair(s, NULL); /* it moves the replicas, but reports that n3 is down */
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n3", NULL), 0);
    story_run_ms(s, 1000);
    sim_client_crash(s->client);
    story_start(s, 3);
    assert_int_equal(node_stat(&s->nodes[3], STAT_epoch), 1);
    node_power_cut(&s->nodes[1]);
    snprintf(s->cluster->seeds, sizeof s->cluster->seeds, "n3:%u", VNET_PORT + 3u);
    sim_client_start(s->client);
    assert_int_equal(story_write(s, s->client, CLIENT_PUT, key, "value", NULL, 1000).status, 0);
    story_expect(s, key, "value");
    story_end(s);
}

/* Kills a node, and moves its replicas to the other nodes. */
static void kill_and_drain(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    drain(s, s->nodes[node].name);
    (void)story_repair(s, NULL); /* it moves the replicas, but reports that the node is down */
}

/* Has a new client put each of several keys as its first call. The nodes below `slow` miss its
 * first attempt to connect, which delays them by a second, so another seed supplies the first map.
 */
static void expect_first_puts(struct story *s, unsigned slow)
{
    for (unsigned number = 0; number < 20; number++) {
        char key[16];
        snprintf(key, sizeof key, "k%u", number);
        sim_client_crash(s->client);
        story_run_ms(s, 100);
        for (unsigned i = 0; i < slow; i++)
            if (s->nodes[i].up)
                node_pause(&s->nodes[i], 100 * SIM_MS);
        sim_client_start(s->client);
        uint32_t deadline_ms = slow > 0 ? 1500 : 1000;
        struct outcome put = story_write(s, s->client, CLIENT_PUT, key, "value", NULL, deadline_ms);
        assert_int_equal(put.status, 0);
    }
}

/* Two removed nodes run with old maps, and one member is lost. The removed nodes are the only
 * seeds. They never get the current map, so the client does not wait until most nodes have it. */
static void test_two_removed_seeds(void **state)
{
    (void)state;
    struct story *s = begin_with(5);
    kill_and_drain(s, 4);
    kill_and_drain(s, 3);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n3", NULL), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n4", NULL), 0);
    story_run_ms(s, 1000);
    sim_client_crash(s->client);
    story_start(s, 3);
    story_start(s, 4);
    node_power_cut(&s->nodes[1]);
    snprintf(s->cluster->seeds, sizeof s->cluster->seeds, "n3:%u,n4:%u", VNET_PORT + 3u,
             VNET_PORT + 4u);
    expect_first_puts(s, 0);
    story_end(s);
}

/* A removed node is the fastest seed. In its map, the other replicas of some keys have been removed
 * and reinitialised, so only the slower seeds can supply the current map. One member is lost. */
static void test_fastest_seed_is_removed(void **state)
{
    (void)state;
    struct story *s = begin_with(6);
    for (unsigned node = 5; node >= 3; node--) {
        kill_and_drain(s, node);
        assert_int_equal(change_node(s, KHO_NODE_REMOVE, s->nodes[node].name, NULL), 0);
    }
    story_run_ms(s, 1000);
    sim_client_crash(s->client);
    node_wipe(&s->nodes[3]);
    node_wipe(&s->nodes[4]);
    for (unsigned node = 3; node < 6; node++)
        story_start(s, node);
    node_power_cut(&s->nodes[1]);
    expect_first_puts(s, 3);
    story_end(s);
}

/* Two seeds accept the connection and never respond. The client does not keep its seeds open. */
static void test_silent_seeds_are_closed(void **state)
{
    (void)state;
    struct story *s = begin_with(6);
    sim_client_crash(s->client);
    for (unsigned node = 4; node < 6; node++) {
        s->nodes[node].accepts_paused = true;
        node_pause(&s->nodes[node], 600 * SIM_S);
    }
    sim_client_start(s->client);
    while (client_map(s->client->client) == NULL)
        story_run_ms(s, 1);
    assert_non_null(s->client->client->seeds);
    story_run_ms(s, s->client->client->unavailable_after_ns / SIM_MS + 2000);
    assert_null(s->client->client->seeds);
    story_end(s);
}

static void test_progress(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_rebalance_status before = rebalance_status(s);
    assert_int_equal(before.partitions, 0);
    assert_int_equal(before.records, 0);
    drain(s, "n3");
    struct kho_rebalance_status begun = rebalance_status(s);
    assert_in_range(begun.partitions, 1, 16);
    assert_in_range(begun.records, 10, 60);
    assert_true(begun.records_left == begun.records && begun.bytes_left == begun.bytes);
    assert_true(begun.bytes >= begun.records * 64);
    assert_int_equal(begun.cause, KHO_REBALANCE_NOT_BLOCKED);
    assert_non_null(begun.node); /* the first node that lacks records */
    assert_true(begun.partitions_complete < begun.partitions);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(rebalance_status(s).partitions, 0);
    story_expect_verified(s);
    story_end(s);
}

/* The draining node and another one are down. Some partitions have only one old replica left, which
 * is not enough to copy from. */
static void test_blocked(void **state)
{
    (void)state;
    struct story *s = begin();
    drain(s, "n3");
    node_kill(&s->nodes[3]);
    node_kill(&s->nodes[1]);
    story_run_ms(s, 3000);
    struct kho_rebalance_status blocked = rebalance_status(s);
    assert_in_range(blocked.partitions_blocked, 1, blocked.partitions);
    assert_int_equal(blocked.cause, KHO_REBALANCE_SOURCE_UNREACHABLE);
    assert_non_null(blocked.node);
    assert_true(strcmp(blocked.node, "n1") == 0 || strcmp(blocked.node, "n3") == 0);
    assert_true(blocked.partition < 16);
    story_start(s, 1);
    story_start(s, 3);
    story_run_ms(s, 3000);
    assert_int_equal(rebalance_status(s).cause, KHO_REBALANCE_NOT_BLOCKED);
    assert_int_equal(rebalance_status(s).partitions_blocked, 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(rebalance_status(s).partitions, 0);
    story_end(s);
}

/* A node is drained and goes down, and another old replica is damaged. That replica does not vote,
 * so the status reports the rebalance as blocked and names the damaged node. */
static void test_damaged(void **state)
{
    (void)state;
    struct story *s = begin();
    drain(s, "n3");
    node_kill(&s->nodes[3]);
    for (int i = 0; i < 20; i++)
        damage_flip(&s->sim, &s->sim.rng, s->nodes[0].disk);
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    story_run_ms(s, 3000);
    struct kho_rebalance_status blocked = rebalance_status(s);
    assert_in_range(blocked.partitions_blocked, 1, blocked.partitions);
    assert_int_equal(blocked.cause, KHO_REBALANCE_SOURCE_DAMAGED);
    assert_string_equal(blocked.node, "n0");
    story_end(s);
}

/* A new client, which has no connections yet, drains the node that is the map authority. Another
 * node becomes the authority. */
static void test_authority_drained(void **state)
{
    (void)state;
    struct story *s = begin();
    s->admin = story_add_admin(s);
    drain(s, "n0");
    assert_true(client_map(s->admin->client)->authority != 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", 60);
    story_end(s);
}

/* One value is corrupt on all its replicas. The record cannot be moved, and the status names its
 * version. */
static void test_lost_record(void **state)
{
    (void)state;
    struct story *s = begin();
    unsigned lost = 0;
    uint8_t value[64];
    char key[16];
    story_run_ms(s, 300);
    do
        story_fill_value("r", ++lost, value);
    while (!story_corrupt(s, s->nodes[3].disk, value, sizeof value));
    for (unsigned i = 0; i < 3; i++)
        story_corrupt(s, s->nodes[i].disk, value, sizeof value);
    snprintf(key, sizeof key, "r%u", lost);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, key, 5000).status, KHO_EDAMAGED);
    drain(s, "n3");
    struct kho_rebalance_status blocked = rebalance_status(s);
    assert_int_equal(blocked.cause, KHO_REBALANCE_RECORD_LOST);
    assert_int_equal(blocked.version.counter, story_probe(s, 3, key).version.counter);
    assert_non_null(blocked.node);
    assert_true(blocked.partitions_blocked >= 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_joins),
        cmocka_unit_test(test_idle_client_with_removed_replicas),
        cmocka_unit_test(test_idle_client_with_reinitialised_replica),
        cmocka_unit_test(test_first_map_from_removed_node),
        cmocka_unit_test(test_two_removed_seeds),
        cmocka_unit_test(test_fastest_seed_is_removed),
        cmocka_unit_test(test_silent_seeds_are_closed),
        cmocka_unit_test(test_progress),
        cmocka_unit_test(test_blocked),
        cmocka_unit_test(test_damaged),
        cmocka_unit_test(test_authority_drained),
        cmocka_unit_test(test_lost_record),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
