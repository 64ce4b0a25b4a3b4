/* stuck_test.c: who dies in the middle of a change of the nodes doesn't hold it up for good: the
 * home becomes another one, or the change is taken back. */
#include "tests/scenario/lib/story.h"

#include <errno.h>

enum { RECORDS = 60 };

static struct story *begin(unsigned spares, uint64_t seed)
{
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 4 + spares;
    options.spares = spares;
    options.partitions = 16;
    struct story *s = story_begin(&options, seed);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    return s;
}

static int change(struct story *s, struct kho_node_change wanted)
{
    struct answer a = {0};
    wanted.struct_size = sizeof wanted;
    assert_int_equal(answer_member(&a, s->client, &wanted, 10000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    int status = a.status;
    answer_fini(&a);
    return status;
}

static int change_node(struct story *s, enum kho_node_verb verb, const char *name,
                       const char *address, bool force)
{
    return change(s, (struct kho_node_change){
                         .verb = verb, .name = name, .address = address, .force = force});
}

static int replace(struct story *s, const char *name, const char *by, const char *address)
{
    return change(s, (struct kho_node_change){
                         .verb = KHO_NODE_REPLACE, .name = name, .by = by, .address = address});
}

static uint32_t moving(const struct story *s)
{
    return client_map(s->client->client)->previous_count;
}

static void home_name(const struct story *s, struct map_node *ret)
{
    const struct map *map = client_map(s->client->client);
    map_node(map, map->home, ret);
}

/* The home is lost for good while another node drains: a new home is named. The drain would leave
 * records with fewer copies than they have, since the lost node was to get them: it waits until
 * that one is replaced, which needs no end of the drain, and then comes to its own. */
static void test_home_lost_meanwhile(void **state)
{
    (void)state;
    struct story *s = begin(1, 71);
    const struct map *map = client_map(s->client->client);
    unsigned home = map->home, drains = (home + 1) % 4;
    struct map_node lost, node, next;
    char address[32];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    map_node(map, home, &lost);
    map_node(map, drains, &node);
    map_node(map, (home + 2) % 4, &next);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, node.name, NULL, false), 0);
    assert_true(moving(s) > 0);
    assert_int_equal(replace(s, lost.name, "n4", address), KHO_EMOVING); /* it is alive */
    node_kill(&s->nodes[home]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_HOME, next.name, NULL, false), KHO_EHOMEAWAY);
    assert_int_equal(change_node(s, KHO_NODE_HOME, next.name, NULL, true), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_true(moving(s) > 0);
    /* By somebody who has to find out first that nobody answers there. */
    s->client = &s->cluster->clients[cluster_client_add(s->cluster)];
    assert_int_equal(replace(s, lost.name, "n4", address), 0);
    story_fill(s, "w", 30);
    assert_int_equal(replace(s, lost.name, "n4", address),
                     KHO_EMOVING);                             /* nothing is its any more */
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE); /* the lost one */
    assert_int_equal(moving(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, lost.name, NULL, false), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, node.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_filled(s, s->client, "w", 30);
    story_expect_verified(s);
    story_end(s);
}

/* The node that is to join dies: the old replicas aren't let go for it, and it is sent away again.
 * Meanwhile one of them may die, too. */
static void test_target_lost(void **state)
{
    (void)state;
    for (int both = 0; both < 2; both++) {
        struct story *s = begin(1, 72);
        char address[32];
        struct map_node home;
        snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
        assert_int_equal(change_node(s, KHO_NODE_ADD, "n4", address, false), 0);
        assert_true(moving(s) > 0);
        node_kill(&s->nodes[4]);
        home_name(s, &home);
        unsigned other = strcmp(home.name, "n1") == 0 ? 2 : 1;
        if (both == 1)
            node_kill(&s->nodes[other]);
        story_run_ms(s, 3000);
        assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
        assert_true(moving(s) > 0);
        struct answer a = {0};
        assert_int_equal(answer_moving(&a, s->client, 10000), 0);
        assert_true(answer_wait(&a, s->client, 60 * SIM_S));
        assert_true(a.moving.partitions_held > 0);
        if (both == 0) {
            assert_int_equal(a.moving.cause, KHO_MOVING_TARGET_AWAY);
            assert_string_equal(a.moving_node, "n4");
        }
        answer_fini(&a);
        assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n4", NULL, false), 0);
        assert_int_equal(moving(s), 0);
        assert_int_equal(map_node_by_name(client_map(s->client->client), "n4"), -1);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_put(s, "after", "it");
        if (both == 1)
            story_start(s, other);
        story_run_ms(s, 3000);
        assert_int_equal(story_repair(s, NULL), 0);
        story_expect_verified(s);
        story_end(s);
    }
}

/* The node that takes a lost one's place is away when all others are whole: the change waits for
 * it, rather than to end with a copy fewer. */
static void test_replacing_away(void **state)
{
    (void)state;
    struct story *s = begin(1, 78);
    char address[32];
    struct map_node home;
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    home_name(s, &home);
    unsigned lost = strcmp(home.name, "n1") == 0 ? 2 : 1;
    char name[8];
    snprintf(name, sizeof name, "n%u", lost);
    node_kill(&s->nodes[lost]);
    assert_int_equal(replace(s, name, "n4", address), 0);
    node_kill(&s->nodes[4]);
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_true(moving(s) > 0);
    struct answer a = {0};
    assert_int_equal(answer_moving(&a, s->client, 10000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_equal(a.moving.cause, KHO_MOVING_TARGET_AWAY);
    assert_string_equal(a.moving_node, "n4");
    answer_fini(&a);
    story_start(s, 4);
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE); /* the lost one */
    assert_int_equal(moving(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Two nodes of a zone are lost for good, and what the first one had is to go to the second:
 * draining that, too, lets it go to who is alive. */
static void test_both_lost(void **state)
{
    (void)state;
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 8;
    options.zones = 3;
    options.partitions = 16;
    struct story *s = story_begin(&options, 79);
    struct map_node home, first, second;
    story_fill(s, "r", RECORDS);
    story_flush(s);
    home_name(s, &home);
    const struct map *map = client_map(s->client->client);
    int lost[2], count = 0;
    for (uint32_t i = 0; i < map->node_count && count < 2; i++) {
        map_node(map, i, &first);
        if (strcmp(first.zone, home.zone) != 0 &&
            (count == 0 || strcmp(first.zone, second.zone) == 0)) {
            lost[count++] = (int)i;
            second = first;
        }
    }
    assert_int_equal(count, 2);
    map_node(map, (uint32_t)lost[0], &first);
    node_kill(&s->nodes[lost[0]]);
    node_kill(&s->nodes[lost[1]]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, first.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_true(moving(s) > 0);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, second.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_int_equal(moving(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, first.name, NULL, false), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, second.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* A node is lost and replaced, and another one has found rot while it was up: it still tells what
 * there is of the other collections, the empty ones, too. */
static void test_rot_while_replacing(void **state)
{
    (void)state;
    struct story *s = begin(1, 73);
    char address[32];
    uint8_t value[64];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    for (unsigned i = 0; i < 4; i++) { /* a start empties the caches */
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    story_run_ms(s, 3000);
    for (unsigned i = 0; i < RECORDS; i++) {
        story_fill_value("r", i, value);
        if (damage_rot(&s->sim, s->nodes[1].disk, value, sizeof value))
            break;
    }
    for (unsigned round = 0; round < 50 && node_stat(&s->nodes[1], STAT_episodes) == 0; round++) {
        client_end_crash(s->client); /* a new client may prefer other replicas */
        client_end_start(s->client);
        story_expect_filled(s, s->client, "r", RECORDS);
    }
    assert_int_equal(node_stat(&s->nodes[1], STAT_episodes), 1);
    node_kill(&s->nodes[3]);
    assert_int_equal(replace(s, "n3", "n4", address), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE); /* the lost one */
    assert_int_equal(moving(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n3", NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* A drain is taken back while it is under way, with what was written meanwhile. */
static void test_undrained_meanwhile(void **state)
{
    (void)state;
    struct story *s = begin(0, 73);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    assert_true(moving(s) > 0);
    story_fill(s, "w", 30);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n2", NULL, false), KHO_EMOVING);
    assert_int_equal(change_node(s, KHO_NODE_UNDRAIN, "n2", NULL, false), KHO_EMOVING);
    assert_int_equal(change_node(s, KHO_NODE_UNDRAIN, "n3", NULL, false), 0);
    assert_int_equal(moving(s), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_filled(s, s->client, "w", 30);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Takes a drain back; how many partitions are said to be left. */
static uint32_t undrain(struct story *s, const char *name)
{
    struct answer a = {0};
    struct kho_node_change wanted = {
        .struct_size = sizeof wanted, .verb = KHO_NODE_UNDRAIN, .name = name};
    assert_int_equal(answer_member(&a, s->client, &wanted, 10000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    assert_int_equal(moving(s), 0);
    uint32_t left = a.member.partitions_left;
    answer_fini(&a);
    return left;
}

/* A change of a zone waits for a node that is away, which is drained, comes back and may stay. That
 * takes the rows of both changes back: those of the first are told as left (seed 3010416). */
static void test_two_taken_back(void **state)
{
    (void)state;
    struct story *s = begin(0, 73);
    struct kho_node_change zone = {.verb = KHO_NODE_SET, .name = "n1", .zone = "x"};
    assert_int_equal(change(s, zone), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    assert_int_equal(undrain(s, "n3"), 0);
    zone.name = "n2";
    assert_int_equal(change(s, zone), 0);
    uint32_t rows = moving(s);
    assert_true(rows > 0);
    node_kill(&s->nodes[3]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    story_start(s, 3);
    story_run_ms(s, 3000);
    assert_int_equal(undrain(s, "n3"), rows);
    assert_int_equal(change_node(s, KHO_NODE_BALANCE, NULL, NULL, false), 0);
    assert_int_equal(moving(s), rows);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* A node that is drained and added again takes its share, as one that takes a lost one's place
 * does.
 */
static void test_drained_comes_again(void **state)
{
    (void)state;
    for (int replaces = 0; replaces < 2; replaces++) {
        struct story *s = begin(0, 80);
        struct map_node home;
        char address[32], name[16];
        home_name(s, &home);
        unsigned drained = strcmp(home.name, "n3") == 0 ? 2 : 3, lost = drained - 1;
        lost -= strcmp(home.name, s->nodes[lost].name) == 0;
        snprintf(address, sizeof address, "%s:%u", s->nodes[drained].name, VNET_PORT + drained);
        snprintf(name, sizeof name, "%s", s->nodes[lost].name);
        assert_int_equal(change_node(s, KHO_NODE_DRAIN, s->nodes[drained].name, NULL, false), 0);
        assert_int_equal(story_repair(s, NULL), 0);
        assert_int_equal(node_stat(&s->nodes[drained], STAT_records), 0);
        if (replaces == 0) {
            assert_int_equal(change_node(s, KHO_NODE_ADD, s->nodes[drained].name, address, false),
                             0);
            assert_int_equal(story_repair(s, NULL), 0);
        } else {
            node_kill(&s->nodes[lost]);
            story_run_ms(s, 3000);
            assert_int_equal(replace(s, name, s->nodes[drained].name, address), 0);
            assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
            assert_int_equal(change_node(s, KHO_NODE_BALANCE, NULL, NULL, false), 0);
            assert_int_equal(change_node(s, KHO_NODE_REMOVE, name, NULL, false), 0);
            assert_int_equal(story_repair(s, NULL), 0);
        }
        assert_true(node_stat(&s->nodes[drained], STAT_records) > 0);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_expect_verified(s);
        story_end(s);
    }
}

/* Who has drained already can't take back what is about another. */
static void test_not_taken_back(void **state)
{
    (void)state;
    struct story *s = begin(1, 77);
    char address[32];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(moving(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_ADD, "n4", address, false), 0);
    uint32_t partitions = moving(s);
    assert_true(partitions > 0);
    assert_int_equal(change_node(s, KHO_NODE_UNDRAIN, "n3", NULL, false), KHO_EMOVING);
    assert_int_equal(moving(s), partitions);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

static void wipe(struct story *s, unsigned node)
{
    node_kill(&s->nodes[node]);
    node_wipe(&s->nodes[node]);
    story_start(s, node);
    story_run_ms(s, 3000);
}

/* Two of three folders are gone at once, the home's with them: both nodes are let in again, and
 * what the third has is accepted as all there is. */
static void test_home_and_another_emptied(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 74);
    struct kho_repair_options accept = {.accept_loss = 1};
    struct map_node node;
    story_fill(s, "r", RECORDS);
    story_flush(s);
    unsigned home = client_map(s->client->client)->home, other = (home + 1) % 3;
    wipe(s, home);
    wipe(s, other);
    for (unsigned i = 0; i < 2; i++) {
        struct answer a = {0};
        map_node(client_map(s->client->client), i == 0 ? home : other, &node);
        assert_int_equal(answer_readmit(&a, s->client, node.name, 20000), 0);
        assert_true(answer_wait(&a, s->client, 60 * SIM_S));
        assert_int_equal(a.status, 0);
        answer_fini(&a);
    }
    assert_int_equal(story_repair(s, NULL), KHO_EOVERLAP);
    struct answer a = {0};
    assert_int_equal(answer_repair_with(&a, s->client, &accept), 0);
    assert_true(answer_wait(&a, s->client, 600 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* The power fails when the home alone has the map of a readmit: no epoch has a majority. The same
 * command brings it to the others (seed 4004117). */
static void test_readmit_interrupted(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 74);
    struct answer a = {0};
    story_fill(s, "r", RECORDS);
    story_flush(s);
    const struct map *map = client_map(s->client->client);
    unsigned home = map->home, wiped = (home + 1) % 3, other = (home + 2) % 3;
    uint64_t epoch = map->epoch;
    wipe(s, wiped);
    assert_int_equal(answer_readmit(&a, s->client, s->nodes[wiped].name, 3000), 0);
    while (shard_map(s->nodes[home].shards[0].shard)->epoch == epoch && !a.done)
        cluster_run(s->cluster, SIM_MS / 1000);
    node_kill(&s->nodes[wiped]);
    node_kill(&s->nodes[other]);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_not_equal(a.status, 0);
    answer_fini(&a);
    client_end_crash(s->client); /* a client that has written would relay the map */
    client_end_start(s->client);
    story_start(s, wiped);
    story_start(s, other);
    story_run_ms(s, 3000);
    assert_null(shard_map(s->nodes[wiped].shards[0].shard));
    for (int again = 0; again < 2; again++) {
        assert_int_equal(answer_readmit(&a, s->client, s->nodes[wiped].name, 20000), 0);
        assert_true(answer_wait(&a, s->client, 60 * SIM_S));
        assert_int_equal(a.status, again ? -EALREADY : 0);
        answer_fini(&a);
    }
    story_expect_filled(s, s->client, "r", RECORDS);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Two of three machines are gone for good, and others stand elsewhere in their names. Then a
 * machine moves with its folder. */
static void test_machines_elsewhere(void **state)
{
    (void)state;
    struct cluster_options options;
    struct kho_repair_options accept = {.accept_loss = 1};
    struct map_node home, node;
    char address[32];
    cluster_options_init(&options);
    options.nodes = 5;
    options.spares = 2;
    struct story *s = story_begin(&options, 75);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    home_name(s, &home);
    unsigned spare = 3;
    /* While it answers, an empty one doesn't take its name. */
    map_node(client_map(s->client->client), 0, &node);
    snprintf(address, sizeof address, "n%u:%u", spare, VNET_PORT + spare);
    assert_int_equal(change_node(s, KHO_NODE_MOVE, node.name, address, false), -EBUSY);
    for (unsigned i = 0; i < 3; i++)
        if (i != client_map(s->client->client)->home)
            node_kill(&s->nodes[i]);
    story_run_ms(s, 3000);
    for (unsigned i = 0; i < 3; i++) {
        map_node(client_map(s->client->client), i, &node);
        if (strcmp(node.name, home.name) == 0)
            continue;
        snprintf(address, sizeof address, "n%u:%u", spare, VNET_PORT + spare);
        spare++;
        assert_int_equal(change_node(s, KHO_NODE_MOVE, node.name, address, false), 0);
    }
    assert_int_equal(change_node(s, KHO_NODE_MOVE, node.name, address, false), 0); /* it is there */
    assert_int_equal(change_node(s, KHO_NODE_MOVE, home.name, address, false), -EEXIST);
    struct answer a = {0};
    assert_int_equal(answer_repair_with(&a, s->client, &accept), 0);
    assert_true(answer_wait(&a, s->client, 600 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

static unsigned forked(struct story *s)
{
    struct answer a = {0};
    unsigned count = 0;
    assert_int_equal(answer_status(&a, s->client, 10000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    for (size_t i = 0; i < a.count; i++)
        count += a.nodes[i].forked != 0;
    answer_fini(&a);
    return count;
}

/* So it is where the home is among the lost: an admin says so, and names the others, who else would
 * have to be heard. */
static void test_home_elsewhere(void **state)
{
    (void)state;
    struct cluster_options options;
    struct kho_repair_options accept = {.accept_loss = 1};
    struct map_node nodes[3];
    char address[32];
    cluster_options_init(&options);
    options.nodes = 5;
    options.spares = 2;
    struct story *s = story_begin(&options, 76);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    uint32_t home = client_map(s->client->client)->home, left = (home + 2) % 3;
    for (unsigned i = 0; i < 3; i++) {
        map_node(client_map(s->client->client), i, &nodes[i]);
        if (i != left)
            node_kill(&s->nodes[i]);
    }
    story_run_ms(s, 3000);
    struct kho_node_change wanted = {
        .verb = KHO_NODE_HOME, .name = nodes[left].name, .force = true};
    assert_int_not_equal(change(s, wanted), 0);
    char lost[72];
    snprintf(lost, sizeof lost, "%s,%s", nodes[home].name, nodes[(home + 1) % 3].name);
    wanted.lost = lost;
    assert_int_equal(change(s, wanted), 0);
    assert_int_equal(change(s, wanted), 0); /* it is so already */
    for (unsigned i = 0, spare = 3; i < 3; i++) {
        if (i == left)
            continue;
        snprintf(address, sizeof address, "n%u:%u", spare, VNET_PORT + spare);
        spare++;
        assert_int_equal(change_node(s, KHO_NODE_MOVE, nodes[i].name, address, false), 0);
    }
    struct answer a = {0};
    assert_int_equal(answer_repair_with(&a, s->client, &accept), 0);
    assert_true(answer_wait(&a, s->client, 600 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* Two admins name two new homes at the same moment: whoever wins, all nodes hold one map in the
 * end, and services go on. */
static void test_two_new_homes(void **state)
{
    (void)state;
    for (uint64_t seed = 80; seed < 104; seed++) {
        struct story *s = story_begin(NULL, seed);
        struct answer answers[2];
        struct map_node nodes[2];
        memset(answers, 0, sizeof answers);
        story_fill(s, "r", 5);
        story_flush(s);
        uint32_t home = client_map(s->client->client)->home;
        struct client_end *ends[2] = {s->client,
                                      &s->cluster->clients[cluster_client_add(s->cluster)]};
        story_run_ms(s, 1000);
        node_kill(&s->nodes[home]);
        story_run_ms(s, 3000);
        for (uint32_t i = 0; i < 2; i++) {
            map_node(client_map(s->client->client), (home + 1 + i) % 3, &nodes[i]);
            const struct kho_node_change wanted = {.struct_size = sizeof wanted,
                                                   .verb = KHO_NODE_HOME,
                                                   .name = nodes[i].name,
                                                   .force = true};
            assert_int_equal(answer_member(&answers[i], ends[i], &wanted, 20000), 0);
        }
        for (uint32_t i = 0; i < 2; i++)
            assert_true(answer_wait(&answers[i], ends[i], 60 * SIM_S));
        assert_true(answers[0].status == 0 || answers[1].status == 0);
        answer_fini(&answers[0]);
        answer_fini(&answers[1]);
        story_run_ms(s, 2000);
        assert_int_equal(forked(s), 0);
        story_fill(s, "w", 5);
        story_expect_filled(s, s->client, "r", 5);
        story_end(s);
    }
}

/* A home that was taken for lost comes back and decides another map of the same epoch: the status
 * of the nodes shows it, and a repair ends it. */
static void test_home_comes_back(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 76);
    struct map_node next;
    story_fill(s, "r", 10);
    unsigned home = client_map(s->client->client)->home;
    map_node(client_map(s->client->client), (home + 1) % 3, &next);
    node_kill(&s->nodes[home]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_HOME, next.name, NULL, true), 0);
    node_kill(&s->nodes[(home + 1) % 3]);
    node_kill(&s->nodes[(home + 2) % 3]);
    vnet_block(s->cluster->net, s->client->index, home, true, true); /* or it relays its map */
    story_start(s, home);
    struct client_end *other = &s->cluster->clients[cluster_client_add(s->cluster)];
    struct answer a = {0};
    for (int i = 0; i < 2; i++) { /* the forced change took two epochs */
        assert_int_equal(answer_collection_create(&a, other, i == 0 ? "second" : "third", 5000), 0);
        assert_true(answer_wait(&a, other, 60 * SIM_S));
        assert_int_not_equal(a.status, 0); /* no majority, but the old home has it */
        answer_fini(&a);
    }
    vnet_block(s->cluster->net, s->client->index, home, true, false);
    story_start(s, (home + 1) % 3);
    story_start(s, (home + 2) % 3);
    story_run_ms(s, 6000);
    assert_int_equal(forked(s), 1);
    story_fill(s, "meanwhile", 10); /* which the home refuses */
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(forked(s), 0);
    story_expect_filled(s, s->client, "r", 10);
    story_expect_verified(s);
    story_end(s);
}

/* A client hears of the cluster from a node that slept. In its map another node decides, which is
 * one with an empty folder by now: the others tell who does. */
static void test_old_map(void **state)
{
    (void)state;
    struct cluster_options options;
    cluster_options_init(&options);
    options.clients = 2;
    struct story *s = story_begin(&options, 78);
    struct client_end *late = &s->cluster->clients[1];
    struct answer a = {0};
    client_end_crash(late);
    node_sleep(&s->nodes[2], 600 * SIM_S);
    assert_int_equal(change_node(s, KHO_NODE_HOME, "n1", NULL, false), 0);
    wipe(s, 0);
    node_sleep(&s->nodes[2], 0);
    for (int inwards = 0; inwards < 2; inwards++)
        vnet_block(s->cluster->net, 1, 1, inwards == 1, true);
    client_end_start(late);
    while (client_map(late->client) == NULL)
        assert_true(sim_step(&s->sim));
    assert_int_equal(client_map(late->client)->home, 0);
    for (int inwards = 0; inwards < 2; inwards++)
        vnet_block(s->cluster->net, 1, 1, inwards == 1, false);
    assert_int_equal(answer_collection_create(&a, late, "late", 10000), 0);
    assert_true(answer_wait(&a, late, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
    story_end(s);
}

/* A round of a change fills the map, but not to the last byte: nodes and collections may come
 * meanwhile. */
static void test_beside_a_full_round(void **state)
{
    (void)state;
    struct cluster_options options;
    cluster_options_init(&options);
    options.nodes = 6;
    options.spares = 2;
    options.partitions = 8192;
    struct story *s = story_begin(&options, 79);
    struct answer a = {0};
    struct kho_node_change add = {.verb = KHO_NODE_ADD, .name = "new", .address = "n4:7004"};
    assert_int_equal(change(s, add), 0);
    assert_true(client_map(s->client->client)->length > KHO_MAP_SIZE_MAX - 4096);
    assert_int_equal(answer_collection_create(&a, s->client, "second", 5000), 0);
    assert_true(answer_wait(&a, s->client, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    answer_fini(&a);
    story_end(s);
}

/* A node that replaces a drained node gets its target number of replicas instead of none. */
static void test_drained_node_replaced(void **state)
{
    (void)state;
    struct story *s = begin(1, 90);
    char address[32];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n2", NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(replace(s, "n2", "n4", address), 0);
    assert_int_equal(moving(s), 12); /* a quarter of 16 partitions times 3 replicas */
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_home_lost_meanwhile),
        cmocka_unit_test(test_target_lost),
        cmocka_unit_test(test_replacing_away),
        cmocka_unit_test(test_both_lost),
        cmocka_unit_test(test_drained_comes_again),
        cmocka_unit_test(test_rot_while_replacing),
        cmocka_unit_test(test_undrained_meanwhile),
        cmocka_unit_test(test_two_taken_back),
        cmocka_unit_test(test_not_taken_back),
        cmocka_unit_test(test_home_and_another_emptied),
        cmocka_unit_test(test_readmit_interrupted),
        cmocka_unit_test(test_machines_elsewhere),
        cmocka_unit_test(test_home_elsewhere),
        cmocka_unit_test(test_two_new_homes),
        cmocka_unit_test(test_old_map),
        cmocka_unit_test(test_drained_node_replaced),
        cmocka_unit_test(test_home_comes_back),
        cmocka_unit_test(test_beside_a_full_round),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
