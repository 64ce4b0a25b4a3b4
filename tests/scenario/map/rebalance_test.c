/* moving_test.c: what a change of the layout has still to do, and what holds it up, told while it
 * is under way. */
#include "tests/scenario/lib/story.h"

static struct story *begin(void)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 4;
    options.partitions = 16;
    struct story *s = story_begin(&options, 11);
    story_fill(s, "r", 60);
    story_flush(s);
    return s;
}

static struct kho_moving moving(struct story *s)
{
    struct answer a = {0};
    assert_int_equal(answer_moving(&a, s->client, 10000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    struct kho_moving told = a.moving;
    if (told.node != NULL) {
        static char name[33];
        memcpy(name, a.moving_node, sizeof name);
        told.node = name;
    }
    answer_fini(&a);
    return told;
}

/* `address`: of a node that is added. */
static int change_node(struct story *s, enum kho_node_verb verb, const char *name,
                       const char *address)
{
    struct answer a = {0};
    struct kho_node_change change = {
        .struct_size = sizeof change, .verb = verb, .name = name, .address = address};
    assert_int_equal(answer_member(&a, s->client, &change, 10000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    int status = a.status;
    answer_fini(&a);
    return status;
}

/* A node's records go to the others. */
static void drain(struct story *s, const char *name)
{
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, name, NULL), 0);
}

/* A machine that no map names is visited first: it joins, fills up, drains and leaves again. Nobody
 * is at another address, and who belongs to the cluster can't join it. */
static void test_joins(void **state)
{
    struct cluster_options options;
    char address[32], member[32];
    (void)state;
    cluster_options_init(&options);
    options.nodes = 4;
    options.spares = 1;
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
    /* Reads and writes ask both layouts, in which the new one has nothing yet. */
    story_expect_filled(s, s->client, "r", 40);
    story_fill(s, "s", 40);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(moving(s).partitions, 0);
    story_expect_filled(s, s->client, "s", 40);
    drain(s, "n3");
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n3", NULL), 0);
    story_expect_filled(s, s->client, "s", 40);
    story_expect_verified(s);
    story_end(s);
}

static void test_progress(void **state)
{
    (void)state;
    struct story *s = begin();
    struct kho_moving before = moving(s);
    assert_int_equal(before.partitions, 0);
    assert_int_equal(before.records, 0);
    drain(s, "n3");
    struct kho_moving begun = moving(s);
    assert_in_range(begun.partitions, 1, 16);
    assert_in_range(begun.records, 10, 60);
    assert_true(begun.records_left == begun.records && begun.bytes_left == begun.bytes);
    assert_true(begun.bytes >= begun.records * 64);
    assert_int_equal(begun.cause, KHO_MOVING_GOES);
    assert_non_null(begun.node); /* who lacks something first */
    assert_true(begun.partitions_whole < begun.partitions);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(moving(s).partitions, 0);
    story_expect_verified(s);
    story_end(s);
}

/* With the node that drains another one is away: of some partitions one old replica is left, from
 * which alone nothing may be copied. */
static void test_held_up(void **state)
{
    (void)state;
    struct story *s = begin();
    drain(s, "n3");
    node_kill(&s->nodes[3]);
    node_kill(&s->nodes[1]);
    story_run_ms(s, 3000);
    struct kho_moving held = moving(s);
    assert_in_range(held.partitions_held, 1, held.partitions);
    assert_int_equal(held.cause, KHO_MOVING_SOURCE_AWAY);
    assert_non_null(held.node);
    assert_true(strcmp(held.node, "n1") == 0 || strcmp(held.node, "n3") == 0);
    assert_true(held.partition < 16);
    story_start(s, 1);
    story_start(s, 3);
    story_run_ms(s, 3000);
    assert_int_equal(moving(s).cause, KHO_MOVING_GOES);
    assert_int_equal(moving(s).partitions_held, 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(moving(s).partitions, 0);
    story_end(s);
}

/* A source that is damaged gives no vote. */
static void test_damaged(void **state)
{
    (void)state;
    struct story *s = begin();
    drain(s, "n3");
    node_kill(&s->nodes[3]);
    for (int i = 0; i < 20; i++)
        damage_flip(&s->sim, &s->sim.dice, s->nodes[0].disk);
    node_kill(&s->nodes[0]);
    story_start(s, 0);
    story_run_ms(s, 3000);
    struct kho_moving held = moving(s);
    assert_in_range(held.partitions_held, 1, held.partitions);
    assert_int_equal(held.cause, KHO_MOVING_SOURCE_DAMAGED);
    assert_string_equal(held.node, "n0");
    story_end(s);
}

/* The home of the map is drained, by an admin who has just come and knows nobody else yet. */
static void test_home_drained(void **state)
{
    (void)state;
    struct story *s = begin();
    s->client = &s->cluster->clients[cluster_client_add(s->cluster)];
    drain(s, "n0");
    assert_true(client_map(s->client->client)->home != 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", 60);
    story_end(s);
}

/* The value of one record is rotten on each of its replicas: it can't be moved, and is named. */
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
    while (!damage_rot(&s->sim, s->nodes[3].disk, value, sizeof value));
    for (unsigned i = 0; i < 3; i++)
        damage_rot(&s->sim, s->nodes[i].disk, value, sizeof value);
    snprintf(key, sizeof key, "r%u", lost);
    assert_int_equal(story_read(s, s->client, CLIENT_GET, key, 5000).status, KHO_EDAMAGED);
    drain(s, "n3");
    struct kho_moving held = moving(s);
    assert_int_equal(held.cause, KHO_MOVING_RECORD_LOST);
    assert_int_equal(held.version.counter, story_probe(s, 3, key).version.counter);
    assert_non_null(held.node);
    assert_true(held.partitions_held >= 1);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_joins),        cmocka_unit_test(test_progress),
        cmocka_unit_test(test_held_up),      cmocka_unit_test(test_damaged),
        cmocka_unit_test(test_home_drained), cmocka_unit_test(test_lost_record),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
