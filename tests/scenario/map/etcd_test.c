/* etcd_test.c: changes that etcd decides. */
#include "tests/scenario/lib/story.h"

#include <proto/map.h>

static struct story *begin(unsigned nodes, uint64_t seed)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = nodes;
    options.clients = 2;
    options.etcd = true;
    return story_begin(&options, seed);
}

static int ended(struct client_end *end, struct answer *a, int rc)
{
    assert_int_equal(rc, 0);
    assert_true(answer_wait(a, end, 60 * SIM_S));
    int status = a->status;
    answer_fini(a);
    return status;
}

static int decide(struct client_end *end, const char *home)
{
    struct answer a = {0};
    return ended(end, &a, answer_move(&a, end, home, 10000));
}

static int make(struct client_end *end, const char *collection)
{
    struct answer a = {0};
    return ended(end, &a, answer_collection_create(&a, end, collection, 10000));
}

/* The same for a node that dies at that moment. */
static int decide_dying(struct story *s, struct client_end *end, unsigned node)
{
    struct answer a = {0};
    char home[8];
    snprintf(home, sizeof home, "n%u", node);
    assert_int_equal(answer_move(&a, end, home, 10000), 0);
    while (!vetcd_swapping(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    node_kill(&s->nodes[node]);
    return ended(end, &a, 0);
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

/* Two admins at once, whose requests are slow: each change is decided, one on top of the other. The
 * office goes back to a node, which decides the next. */
static void test_two_admins(void **state)
{
    (void)state;
    struct story *s = begin(3, 4);
    struct client_end *other = &s->cluster->clients[1];
    struct answer a = {0}, b = {0};
    assert_int_equal(decide(s->client, NULL), 0);
    vetcd_faults(s->cluster->etcd)->slow = 500000;
    assert_int_equal(answer_collection_create(&a, s->client, "one", 60000), 0);
    assert_int_equal(answer_collection_create(&b, other, "two", 60000), 0);
    assert_int_equal(ended(s->client, &a, 0), 0);
    assert_int_equal(ended(other, &b, 0), 0);
    struct map map = etcd_map(s);
    assert_true(map_collection_by_name(&map, "one") >= 0);
    assert_true(map_collection_by_name(&map, "two") >= 0);
    vetcd_heal(s->cluster->etcd);
    assert_int_equal(decide(other, "n1"), 0);
    assert_int_equal(make(s->client, "three"), 0);
    map = etcd_map(s);
    assert_int_equal(map_collection_by_name(&map, "three"), -1);
    story_end(s);
}

/* Only the home is there when it hands over: the move isn't done, however often it is asked for,
 * until most nodes have the map. */
static void test_move_without_majority(void **state)
{
    (void)state;
    struct story *s = begin(3, 5);
    node_kill(&s->nodes[1]);
    node_kill(&s->nodes[2]);
    assert_int_equal(decide(s->client, NULL), KHO_EUNAVAILABLE);
    assert_int_equal(decide(s->client, NULL), KHO_EUNAVAILABLE);
    struct map map = etcd_map(s);
    assert_true(map_in_etcd(&map));
    story_start(s, 1);
    story_run_ms(s, 3000);
    assert_int_equal(decide(s->client, NULL), 0);
    assert_int_equal(node_stat(&s->nodes[1], STAT_epoch), map.epoch);
    story_end(s);
}

/* The former home is down when etcd gives the office back to it. It comes up with a map in which
 * etcd decides, is brought the newest, and decides. */
static void test_home_again(void **state)
{
    (void)state;
    struct story *s = begin(3, 1);
    assert_int_equal(decide(s->client, NULL), 0);
    assert_int_equal(make(s->client, "one"), 0);
    assert_int_equal(decide_dying(s, s->client, 0), 0);
    story_start(s, 0);
    assert_int_equal(make(s->client, "two"), 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), client_map(s->client->client)->epoch);
    story_end(s);
}

/* So does one whose folder was made anew and that was let in, but never heard of it, since it went
 * down, and the admin died, at that moment. */
static void test_home_without_map(void **state)
{
    (void)state;
    struct story *s = begin(3, 2);
    struct client_end *admin = s->client, *other = &s->cluster->clients[1];
    struct answer a = {0};
    assert_int_equal(decide(other, NULL), 0);
    node_kill(&s->nodes[0]);
    node_wipe(&s->nodes[0]);
    story_start(s, 0);
    uint64_t epoch = etcd_map(s).epoch;
    assert_int_equal(answer_readmit(&a, admin, "n0", 10000), 0);
    while (etcd_map(s).epoch == epoch)
        assert_true(sim_step(&s->sim));
    client_end_crash(admin);
    node_kill(&s->nodes[0]);
    answer_fini(&a);
    story_run_ms(s, 5000); /* the other client watches etcd */
    story_start(s, 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), 0);
    assert_int_equal(decide_dying(s, other, 0), 0);
    story_run_ms(s, 10000); /* nobody brings it the map any more */
    story_start(s, 0);
    assert_int_equal(make(other, "one"), 0);
    assert_int_equal(node_stat(&s->nodes[0], STAT_epoch), client_map(other->client)->epoch);
    story_end(s);
}

/* A node is removed, the answer is lost, and another admin's change goes on top: whoever asks again
 * finds the node gone, by his own work. */
static void test_removed_by_oneself(void **state)
{
    (void)state;
    struct story *s = begin(4, 3);
    struct client_end *admin = s->client, *other = &s->cluster->clients[1];
    struct kho_node_change change = {
        .struct_size = sizeof change, .verb = KHO_NODE_DRAIN, .name = "n3"};
    struct answer a = {0};
    assert_int_equal(decide(admin, NULL), 0);
    assert_int_equal(ended(admin, &a, answer_member(&a, admin, &change, 10000)), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    change.verb = KHO_NODE_REMOVE;
    assert_int_equal(answer_member(&a, admin, &change, 10000), 0);
    while (!vetcd_swapping(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    vetcd_faults(s->cluster->etcd)->lost = 1000000;
    while (vetcd_swapping(s->cluster->etcd))
        assert_true(sim_step(&s->sim));
    vetcd_faults(s->cluster->etcd)->lost = 0;
    struct map map = etcd_map(s);
    assert_int_equal(map_node_by_name(&map, "n3"), -1);
    assert_int_equal(make(other, "one"), 0);
    assert_false(a.done);
    assert_int_equal(ended(admin, &a, 0), 0);
    story_end(s);
}

/* An admin has etcd decide; before he hears that all nodes know it, another has a node decide
 * again. Neither is told that etcd has lost anything. */
static void test_given_back_meanwhile(void **state)
{
    (void)state;
    struct story *s = begin(3, 5);
    struct answer there = {0};
    node_kill(&s->nodes[2]); /* which is waited for, a little */
    assert_int_equal(answer_move(&there, s->client, NULL, 10000), 0);
    while (client_map(s->client->client) == NULL || !map_in_etcd(client_map(s->client->client)))
        assert_true(sim_step(&s->sim));
    assert_int_equal(decide(s->client, "n1"), 0);
    assert_int_equal(ended(s->client, &there, 0), 0);
    assert_false(map_in_etcd(client_map(s->client->client)));
    assert_int_equal(make(s->client, "one"), 0);
    story_end(s);
}

/* Nobody gets the office who isn't there to take it: no change could be decided then. */
static void test_home_is_away(void **state)
{
    (void)state;
    struct story *s = begin(3, 9);
    assert_int_equal(decide(s->client, NULL), 0);
    node_kill(&s->nodes[2]);
    story_run_ms(s, 3000);
    assert_int_equal(decide(s->client, "n2"), KHO_EUNAVAILABLE);
    assert_true(map_in_etcd(client_map(s->client->client)));
    assert_int_equal(make(s->client, "one"), 0);
    story_start(s, 2);
    assert_int_equal(decide(s->client, "n2"), 0);
    assert_int_equal(make(s->client, "two"), 0);
    story_end(s);
}

/* Etcd gives the office back to a node, and the only admin dies before any node hears of it. Who
 * finds that in etcd later brings it to them, though his own change comes to nothing. */
static void test_given_back_unheard(void **state)
{
    (void)state;
    struct story *s = begin(3, 8);
    struct client_end *admin = s->client;
    struct answer a = {0};
    assert_int_equal(decide(admin, NULL), 0);
    client_end_crash(&s->cluster->clients[1]);
    uint64_t epoch = etcd_map(s).epoch;
    assert_int_equal(answer_move(&a, admin, "n1", 10000), 0);
    while (etcd_map(s).epoch == epoch)
        assert_true(sim_step(&s->sim));
    client_end_crash(admin);
    answer_fini(&a);
    client_end_start(admin);
    assert_int_equal(decide(admin, "n2"), KHO_ENOTHOME);
    story_run_ms(s, 10000);
    for (unsigned i = 0; i < 3; i++)
        assert_int_equal(node_stat(&s->nodes[i], STAT_epoch), epoch + 1);
    story_end(s);
}

/* The site's power goes right after etcd took an admin's change, which he is told. When the nodes
 * are back they get its map, though etcd has nothing new to say. */
static void test_owed(void **state)
{
    (void)state;
    struct story *s = begin(3, 6);
    struct answer a = {0};
    assert_int_equal(decide(s->client, NULL), 0);
    client_end_crash(&s->cluster->clients[1]);
    uint64_t epoch = etcd_map(s).epoch;
    assert_int_equal(answer_collection_create(&a, s->client, "one", 5000), 0);
    while (etcd_map(s).epoch == epoch)
        assert_true(sim_step(&s->sim));
    for (unsigned i = 0; i < 3; i++)
        node_kill(&s->nodes[i]);
    assert_int_not_equal(ended(s->client, &a, 0), 0);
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
        cmocka_unit_test(test_move_without_majority),
        cmocka_unit_test(test_home_again),
        cmocka_unit_test(test_home_without_map),
        cmocka_unit_test(test_removed_by_oneself),
        cmocka_unit_test(test_given_back_meanwhile),
        cmocka_unit_test(test_home_is_away),
        cmocka_unit_test(test_given_back_unheard),
        cmocka_unit_test(test_owed),
    };
    return cmocka_run_group_tests_name("etcd", tests, NULL, NULL);
}
