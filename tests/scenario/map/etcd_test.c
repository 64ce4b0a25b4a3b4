/* etcd_test.c: map changes with etcd as the map authority. */
#include "tests/scenario/lib/story.h"

#include <internal/proto/map.h>

static struct story *begin(unsigned nodes, uint64_t seed)
{
    struct cluster_options options = story_options();
    options.nodes = nodes;
    options.etcd = true;
    return story_begin(&options, seed);
}

static int wait_status(struct sim_client *sim_client, struct call_result *a, int rc)
{
    assert_int_equal(rc, 0);
    assert_true(call_result_wait(a, sim_client, 60 * SIM_S));
    int status = a->status;
    call_result_fini(a);
    return status;
}

static int set_authority(struct sim_client *sim_client, const char *authority)
{
    struct call_result a = {0};
    return wait_status(sim_client, &a, submit_set_authority(&a, sim_client, authority, 10000));
}

static int create_collection(struct sim_client *sim_client, const char *collection)
{
    struct call_result a = {0};
    return wait_status(sim_client, &a, submit_collection_create(&a, sim_client, collection, 10000));
}

/* Makes a node the map authority, and kills that node while the change is in flight to etcd. */
static int set_authority_of_dying_node(struct story *s, struct sim_client *sim_client,
                                       unsigned node)
{
    struct call_result a = {0};
    char authority[8];
    snprintf(authority, sizeof authority, "n%u", node);
    assert_int_equal(submit_set_authority(&a, sim_client, authority, 10000), 0);
    while (!vetcd_swap_in_flight(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    node_kill(&s->nodes[node]);
    return wait_status(sim_client, &a, 0);
}

static struct map etcd_map(const struct story *s)
{
    struct map map;
    size_t len;
    const uint8_t *value = vetcd_value(s->cluster->etcd, &len);
    assert_non_null(value);
    assert_int_equal(map_decode(value, len, &map), 0);
    return map;
}

/* Two admins make concurrent changes while etcd is slow. Both changes are committed, one after the
 * other. Then a node becomes the authority again and commits the next change. */
static void test_two_admins(void **state)
{
    (void)state;
    struct story *s = begin(3, 4);
    struct sim_client *other = story_add_admin(s);
    struct call_result a = {0}, b = {0};
    assert_int_equal(set_authority(s->admin, NULL), 0);
    vetcd_faults(s->cluster->etcd)->slow_response = 500000;
    assert_int_equal(submit_collection_create(&a, s->admin, "one", 60000), 0);
    assert_int_equal(submit_collection_create(&b, other, "two", 60000), 0);
    assert_int_equal(wait_status(s->admin, &a, 0), 0);
    assert_int_equal(wait_status(other, &b, 0), 0);
    struct map map = etcd_map(s);
    assert_true(map_collection_by_name(&map, "one") >= 0);
    assert_true(map_collection_by_name(&map, "two") >= 0);
    vetcd_heal(s->cluster->etcd);
    assert_int_equal(set_authority(other, "n1"), 0);
    assert_int_equal(create_collection(s->admin, "three"), 0);
    map = etcd_map(s);
    assert_int_equal(map_collection_by_name(&map, "three"), -1);
    story_end(s);
}

/* The authority node hands its role to etcd just before both other nodes die. The call fails,
 * however often it is repeated, until a majority of the nodes have the map. */
static void test_set_authority_without_majority(void **state)
{
    (void)state;
    struct story *s = begin(3, 5);
    struct call_result first = {0};
    int submitted = submit_set_authority(&first, s->admin, NULL, 10000);
    while (!map_in_etcd(shard_map(s->nodes[0].shards[0].shard)))
        assert_true(sim_step(&s->sim));
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    assert_int_equal(story_finish(s, &first, submitted), KHO_EUNAVAILABLE);
    assert_int_equal(set_authority(s->admin, NULL), KHO_EUNAVAILABLE);
    struct map map = etcd_map(s);
    assert_true(map_in_etcd(&map));
    story_start(s, 1);
    story_run_ms(s, 3000);
    assert_int_equal(set_authority(s->admin, NULL), 0);
    assert_int_equal(node_stat(&s->nodes[1], STAT_epoch), map.epoch);
    story_end(s);
}

/* The former authority is down when etcd hands the authority back to it. It starts with a map that
 * names etcd, receives the newest map, and commits the next change. */
static void test_former_authority_returns(void **state)
{
    (void)state;
    struct story *s = begin(3, 1);
    assert_int_equal(set_authority(s->admin, NULL), 0);
    assert_int_equal(create_collection(s->admin, "one"), 0);
    assert_int_equal(set_authority_of_dying_node(s, s->admin, 0), 0);
    story_start(s, 0);
    assert_int_equal(create_collection(s->admin, "two"), 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), client_map(s->admin->client)->epoch);
    story_end(s);
}

/* A node is reinitialised and readmitted, but gets no map, because both it and the admin's client
 * crash as soon as etcd has committed the readmission. The node is later made the map authority,
 * and is down again when etcd commits that. After its restart it receives the newest map and
 * commits the next change. */
static void test_authority_without_map(void **state)
{
    (void)state;
    struct story *s = begin(3, 2);
    struct sim_client *admin = s->admin, *other = story_add_admin(s);
    struct call_result a = {0};
    assert_int_equal(set_authority(other, NULL), 0);
    story_wipe(s, 0);
    uint64_t epoch = etcd_map(s).epoch;
    assert_int_equal(submit_readmit(&a, admin, "n0", 10000), 0);
    while (etcd_map(s).epoch == epoch)
        assert_true(sim_step(&s->sim));
    sim_client_crash(admin);
    node_kill(&s->nodes[0]);
    call_result_fini(&a);
    story_run_ms(s, 5000); /* the other client learns of the new map from its etcd watch */
    story_start(s, 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), 0);
    assert_int_equal(set_authority_of_dying_node(s, other, 0), 0);
    story_run_ms(s, 10000); /* all attempts to push the map to it have ended */
    story_start(s, 0);
    assert_int_equal(create_collection(other, "one"), 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), client_map(other->client)->epoch);
    story_end(s);
}

/* A node is removed, etcd's response is lost, and another admin's change follows. The retry finds
 * the node gone, recognises its own change and succeeds. */
static void test_remove_with_lost_response(void **state)
{
    (void)state;
    struct story *s = begin(4, 3);
    struct sim_client *admin = s->admin, *other = story_add_admin(s);
    struct kho_node_change change = {.verb = KHO_NODE_DRAIN, .name = "n3"};
    struct call_result a = {0};
    assert_int_equal(set_authority(admin, NULL), 0);
    assert_int_equal(wait_status(admin, &a, submit_node_change(&a, admin, &change, 10000)), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    change.verb = KHO_NODE_REMOVE;
    assert_int_equal(submit_node_change(&a, admin, &change, 10000), 0);
    while (!vetcd_swap_in_flight(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    vetcd_faults(s->cluster->etcd)->response_lost = 1000000;
    while (vetcd_swap_in_flight(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    vetcd_faults(s->cluster->etcd)->response_lost = 0;
    struct map map = etcd_map(s);
    assert_int_equal(map_node_by_name(&map, "n3"), -1);
    assert_int_equal(create_collection(other, "one"), 0);
    assert_false(a.done);
    assert_int_equal(wait_status(admin, &a, 0), 0);
    story_end(s);
}

/* An admin makes etcd the authority. Before all nodes have confirmed that, a second call makes a
 * node the authority again. Neither call reports that etcd has lost the map. */
static void test_authority_changed_concurrently(void **state)
{
    (void)state;
    struct story *s = begin(3, 5);
    struct call_result to_etcd = {0};
    node_kill(&s->nodes[2]); /* the first call waits briefly for this node */
    assert_int_equal(submit_set_authority(&to_etcd, s->admin, NULL, 10000), 0);
    while (client_map(s->admin->client) == NULL || !map_in_etcd(client_map(s->admin->client)))
        assert_true(sim_step(&s->sim));
    assert_int_equal(set_authority(s->admin, "n1"), 0);
    assert_int_equal(wait_status(s->admin, &to_etcd, 0), 0);
    assert_false(map_in_etcd(client_map(s->admin->client)));
    assert_int_equal(create_collection(s->admin, "one"), 0);
    story_end(s);
}

/* An unreachable node cannot become the map authority, because no change could be committed
 * afterwards. */
static void test_new_authority_unreachable(void **state)
{
    (void)state;
    struct story *s = begin(3, 9);
    assert_int_equal(set_authority(s->admin, NULL), 0);
    node_kill(&s->nodes[2]);
    story_run_ms(s, 3000);
    assert_int_equal(set_authority(s->admin, "n2"), KHO_EUNAVAILABLE);
    assert_true(map_in_etcd(client_map(s->admin->client)));
    assert_int_equal(create_collection(s->admin, "one"), 0);
    story_start(s, 2);
    assert_int_equal(set_authority(s->admin, "n2"), 0);
    assert_int_equal(create_collection(s->admin, "two"), 0);
    story_end(s);
}

/* etcd hands the authority back to a node, and the only admin dies before any node has that map. A
 * later admin finds the map in etcd and pushes it to the nodes, although that admin's own change
 * fails. */
static void test_interrupted_switch_from_etcd(void **state)
{
    (void)state;
    struct story *s = begin(3, 8);
    struct sim_client *admin = s->admin;
    struct call_result a = {0};
    assert_int_equal(set_authority(admin, NULL), 0);
    sim_client_crash(s->client);
    uint64_t epoch = etcd_map(s).epoch;
    assert_int_equal(submit_set_authority(&a, admin, "n1", 10000), 0);
    while (etcd_map(s).epoch == epoch)
        assert_true(sim_step(&s->sim));
    sim_client_crash(admin);
    call_result_fini(&a);
    sim_client_start(admin);
    assert_int_equal(set_authority(admin, "n2"), KHO_ENOTAUTHORITY);
    story_run_ms(s, 10000);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(node_stat(&s->nodes[i], STAT_epoch), epoch + 1);
    story_end(s);
}

/* All nodes go down right after etcd has committed a change, and the admin gets an error. When the
 * nodes return, the client must push the map to them, although no new etcd event prompts it. */
static void test_map_pushed_after_outage(void **state)
{
    (void)state;
    struct story *s = begin(3, 6);
    struct call_result a = {0};
    assert_int_equal(set_authority(s->admin, NULL), 0);
    sim_client_crash(s->client);
    uint64_t epoch = etcd_map(s).epoch;
    assert_int_equal(submit_collection_create(&a, s->admin, "one", 5000), 0);
    while (etcd_map(s).epoch == epoch)
        assert_true(sim_step(&s->sim));
    for (unsigned i = 0; i < 3; i++)
        node_kill(&s->nodes[i]);
    assert_int_not_equal(wait_status(s->admin, &a, 0), 0);
    for (unsigned i = 0; i < 3; i++)
        story_start(s, i);
    story_run_ms(s, 10000);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(node_stat(&s->nodes[i], STAT_epoch), epoch + 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_two_admins),
        cmocka_unit_test(test_set_authority_without_majority),
        cmocka_unit_test(test_former_authority_returns),
        cmocka_unit_test(test_authority_without_map),
        cmocka_unit_test(test_remove_with_lost_response),
        cmocka_unit_test(test_authority_changed_concurrently),
        cmocka_unit_test(test_new_authority_unreachable),
        cmocka_unit_test(test_interrupted_switch_from_etcd),
        cmocka_unit_test(test_map_pushed_after_outage),
    };
    return cmocka_run_group_tests_name("etcd", tests, NULL, NULL);
}
