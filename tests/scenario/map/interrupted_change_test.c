/* interrupted_change_test.c: a node that dies during a membership change does not block it
 * permanently. Another node becomes the map authority, or the change is rolled back. */
#include "tests/scenario/map/forged_map.h"

#include "client/lib/map/signing.h"
#include <errno.h>

enum { RECORDS = 60 };

static struct story *begin(unsigned standbys, uint64_t seed)
{
    struct cluster_options options = story_options();
    options.nodes = 4 + standbys;
    options.standbys = standbys;
    options.partitions = 16;
    struct story *s = story_begin(&options, seed);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    return s;
}

static int change_node(struct story *s, enum kho_node_verb verb, const char *name,
                       const char *address, bool force)
{
    return story_change(s, (struct kho_node_change){
                               .verb = verb, .name = name, .address = address, .force = force});
}

static int replace(struct story *s, const char *name, const char *by, const char *address)
{
    return story_change(
        s, (struct kho_node_change){
               .verb = KHO_NODE_REPLACE, .name = name, .replacement = by, .address = address});
}

static uint32_t partitions_rebalancing(const struct story *s)
{
    return client_map(s->admin->client)->previous_count;
}

static void authority_node(const struct story *s, struct map_node *ret)
{
    const struct map *map = client_map(s->admin->client);
    map_node(map, map->authority, ret);
}

/* The map authority is permanently lost while another node drains, and an admin names a new one.
 * The lost node was to receive replicas, so finishing the drain would reduce the number of copies.
 * The drain therefore waits until the lost node is replaced, which is allowed during the drain, and
 * then finishes. */
static void test_authority_lost_during_drain(void **state)
{
    (void)state;
    struct story *s = begin(1, 71);
    const struct map *map = client_map(s->admin->client);
    unsigned authority = map->authority, drains = (authority + 1) % 4;
    struct map_node lost, node, next;
    char address[32];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    map_node(map, authority, &lost);
    map_node(map, drains, &node);
    map_node(map, (authority + 2) % 4, &next);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, node.name, NULL, false), 0);
    assert_true(partitions_rebalancing(s) > 0);
    /* The authority is still alive, so replacing it during the drain is refused. */
    assert_int_equal(replace(s, lost.name, "n4", address), KHO_EREBALANCING);
    node_kill(&s->nodes[authority]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_SET_AUTHORITY, next.name, NULL, false),
                     KHO_EAUTHORITYUNREACHABLE);
    assert_int_equal(change_node(s, KHO_NODE_SET_AUTHORITY, next.name, NULL, true), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_true(partitions_rebalancing(s) > 0);
    /* Use a new client, which must first discover that the lost node does not respond. */
    s->admin = story_add_admin(s);
    assert_int_equal(replace(s, lost.name, "n4", address), 0);
    story_fill(s, "w", 30);
    assert_int_equal(replace(s, lost.name, "n4", address),
                     /* A repeat is refused: the lost node has no replicas left. */
                     KHO_EREBALANCING);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE); /* the lost node is unreachable */
    assert_int_equal(partitions_rebalancing(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, lost.name, NULL, false), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, node.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_filled(s, s->client, "w", 30);
    story_expect_verified(s);
    story_end(s);
}

/* A joining node dies. The old replicas are kept, and the node can be removed again. This also
 * works if one of the old replicas dies meanwhile. */
static void test_target_lost(void **state)
{
    (void)state;
    for (int both = 0; both < 2; both++) {
        struct story *s = begin(1, 72);
        char address[32];
        struct map_node authority;
        snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
        assert_int_equal(change_node(s, KHO_NODE_ADD, "n4", address, false), 0);
        assert_true(partitions_rebalancing(s) > 0);
        node_kill(&s->nodes[4]);
        authority_node(s, &authority);
        unsigned other = strcmp(authority.name, "n1") == 0 ? 2 : 1;
        if (both == 1)
            node_kill(&s->nodes[other]);
        story_run_ms(s, 3000);
        assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
        assert_true(partitions_rebalancing(s) > 0);
        struct call_result a = {0};
        story_await(s, &a, submit_rebalance_status(&a, s->admin, 10000));
        assert_true(a.rebalance.partitions_blocked > 0);
        if (both == 0) {
            assert_int_equal(a.rebalance.cause, KHO_REBALANCE_TARGET_UNREACHABLE);
            assert_string_equal(a.rebalance_node, "n4");
        }
        call_result_fini(&a);
        assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n4", NULL, false), 0);
        assert_int_equal(partitions_rebalancing(s), 0);
        assert_int_equal(map_node_by_name(client_map(s->admin->client), "n4"), -1);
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

/* The replacement for a lost node is down while all other nodes are intact. The rebalance waits for
 * it instead of finishing with one copy fewer. */
static void test_replacement_unreachable(void **state)
{
    (void)state;
    struct story *s = begin(1, 78);
    char address[32];
    struct map_node authority;
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    authority_node(s, &authority);
    unsigned lost = strcmp(authority.name, "n1") == 0 ? 2 : 1;
    char name[8];
    snprintf(name, sizeof name, "n%u", lost);
    node_kill(&s->nodes[lost]);
    assert_int_equal(replace(s, name, "n4", address), 0);
    node_kill(&s->nodes[4]);
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_true(partitions_rebalancing(s) > 0);
    struct call_result a = {0};
    story_await(s, &a, submit_rebalance_status(&a, s->admin, 10000));
    assert_int_equal(a.rebalance.cause, KHO_REBALANCE_TARGET_UNREACHABLE);
    assert_string_equal(a.rebalance_node, "n4");
    call_result_fini(&a);
    story_start(s, 4);
    story_run_ms(s, 3000);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE); /* the lost node is unreachable */
    assert_int_equal(partitions_rebalancing(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Two nodes of a zone are permanently lost, and the first one's replicas are assigned to the
 * second. Draining the second as well moves them to live nodes. */
static void test_both_lost(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = 8;
    options.zones = 3;
    options.partitions = 16;
    struct story *s = story_begin(&options, 79);
    struct map_node authority, first, second;
    story_fill(s, "r", RECORDS);
    story_flush(s);
    authority_node(s, &authority);
    const struct map *map = client_map(s->admin->client);
    int lost[2], count = 0;
    for (uint32_t i = 0; i < map->node_count && count < 2; i++) {
        map_node(map, i, &first);
        if (strcmp(first.zone, authority.zone) != 0 &&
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
    assert_true(partitions_rebalancing(s) > 0);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, second.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE);
    assert_int_equal(partitions_rebalancing(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, first.name, NULL, false), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, second.name, NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* A node is lost and replaced after a read has found corruption on another node. The damaged node
 * still reports the state of the collections that are not affected, including empty ones, so the
 * rebalance can finish. */
static void test_corruption_while_replacing(void **state)
{
    (void)state;
    struct story *s = begin(1, 73);
    char address[32];
    uint8_t value[64];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    for (unsigned i = 0; i < 4; i++) { /* a restart empties the caches */
        node_kill(&s->nodes[i]);
        story_start(s, i);
    }
    story_run_ms(s, 3000);
    for (unsigned i = 0; i < RECORDS; i++) {
        story_fill_value("r", i, value);
        if (story_corrupt(s, s->nodes[1].disk, value, sizeof value))
            break;
    }
    for (unsigned round = 0; round < 50 && node_stat(&s->nodes[1], STAT_damage_markers) == 0;
         round++) {
        story_restart_client(s); /* a new client may prefer other replicas */
        story_expect_filled(s, s->client, "r", RECORDS);
    }
    assert_int_equal(node_stat(&s->nodes[1], STAT_damage_markers), 1);
    node_kill(&s->nodes[3]);
    assert_int_equal(replace(s, "n3", "n4", address), 0);
    assert_int_equal(story_repair(s, NULL), KHO_EUNAVAILABLE); /* the lost node is unreachable */
    assert_int_equal(partitions_rebalancing(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_REMOVE, "n3", NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* A drain in progress is rolled back, and the records written meanwhile are preserved. */
static void test_undrained_meanwhile(void **state)
{
    (void)state;
    struct story *s = begin(0, 73);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    assert_true(partitions_rebalancing(s) > 0);
    story_fill(s, "w", 30);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n2", NULL, false), KHO_EREBALANCING);
    assert_int_equal(change_node(s, KHO_NODE_UNDRAIN, "n2", NULL, false), KHO_EREBALANCING);
    assert_int_equal(change_node(s, KHO_NODE_UNDRAIN, "n3", NULL, false), 0);
    assert_int_equal(partitions_rebalancing(s), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_filled(s, s->client, "w", 30);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Rolls back a drain. Returns the reported number of partitions that still have to move. */
static uint32_t undrain(struct story *s, const char *name)
{
    struct call_result a = {0};
    struct kho_node_change wanted = {.verb = KHO_NODE_UNDRAIN, .name = name};
    story_await(s, &a, submit_node_change(&a, s->admin, &wanted, 10000));
    assert_int_equal(a.status, 0);
    assert_int_equal(partitions_rebalancing(s), 0);
    uint32_t left = a.node_change.partitions_left;
    call_result_fini(&a);
    return left;
}

/* A node's zone is changed, which starts a rebalance. Another node goes down, is drained, returns,
 * and is undrained. The undrain rolls back the moves of both the drain and the zone change. It must
 * report the moves of the zone change as still to be done, and a new rebalance makes them.
 * (Simulator seed 3010416 found this case.) */
static void test_two_changes_rolled_back(void **state)
{
    (void)state;
    struct story *s = begin(0, 73);
    struct kho_node_change zone = {.verb = KHO_NODE_SET, .name = "n1", .zone = "x"};
    assert_int_equal(story_change(s, zone), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    assert_int_equal(undrain(s, "n3"), 0);
    zone.name = "n2";
    assert_int_equal(story_change(s, zone), 0);
    uint32_t rows = partitions_rebalancing(s);
    assert_true(rows > 0);
    node_kill(&s->nodes[3]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    story_start(s, 3);
    story_run_ms(s, 3000);
    assert_int_equal(undrain(s, "n3"), rows);
    assert_int_equal(change_node(s, KHO_NODE_REBALANCE, NULL, NULL, false), 0);
    assert_int_equal(partitions_rebalancing(s), rows);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* A drained node gets its target number of replicas if it is added again, and also if it replaces a
 * lost node. */
static void test_drained_node_added_again(void **state)
{
    (void)state;
    for (int replaces = 0; replaces < 2; replaces++) {
        struct story *s = begin(0, 80);
        struct map_node authority;
        char address[32], name[16];
        authority_node(s, &authority);
        unsigned drained = strcmp(authority.name, "n3") == 0 ? 2 : 3, lost = drained - 1;
        lost -= strcmp(authority.name, s->nodes[lost].name) == 0;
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
            assert_int_equal(change_node(s, KHO_NODE_REBALANCE, NULL, NULL, false), 0);
            assert_int_equal(change_node(s, KHO_NODE_REMOVE, name, NULL, false), 0);
            assert_int_equal(story_repair(s, NULL), 0);
        }
        assert_true(node_stat(&s->nodes[drained], STAT_records) > 0);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_expect_verified(s);
        story_end(s);
    }
}

/* Undraining a node that has finished draining cannot roll back another node's change. */
static void test_other_change_not_rolled_back(void **state)
{
    (void)state;
    struct story *s = begin(1, 77);
    char address[32];
    snprintf(address, sizeof address, "n4:%u", VNET_PORT + 4u);
    assert_int_equal(change_node(s, KHO_NODE_DRAIN, "n3", NULL, false), 0);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(partitions_rebalancing(s), 0);
    assert_int_equal(change_node(s, KHO_NODE_ADD, "n4", address, false), 0);
    uint32_t partitions = partitions_rebalancing(s);
    assert_true(partitions > 0);
    assert_int_equal(change_node(s, KHO_NODE_UNDRAIN, "n3", NULL, false), KHO_EREBALANCING);
    assert_int_equal(partitions_rebalancing(s), partitions);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

static void wipe(struct story *s, unsigned node)
{
    story_wipe(s, node);
    story_run_ms(s, 3000);
}

/* Two of three data directories are lost at once, including that of the map authority. Both nodes
 * are readmitted, and an admin accepts the third node's data as complete. */
static void test_authority_and_another_wiped(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 74);
    struct kho_repair_options accept = {.accept_loss = 1};
    struct map_node node;
    story_fill(s, "r", RECORDS);
    story_flush(s);
    unsigned authority = client_map(s->admin->client)->authority, other = (authority + 1) % 3;
    wipe(s, authority);
    wipe(s, other);
    for (unsigned i = 0; i < 2; i++) {
        map_node(client_map(s->admin->client), i == 0 ? authority : other, &node);
        assert_int_equal(story_readmit(s, node.name), 0);
    }
    assert_int_equal(story_repair(s, NULL), KHO_EOVERLAP);
    struct call_result a = {0};
    assert_int_equal(story_finish(s, &a, submit_repair_with(&a, s->admin, &accept)), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* A wiped node is readmitted. The other nodes go down when only the map authority has the new map,
 * so no epoch has a majority. After they restart, repeating the command pushes the map to them.
 * (Simulator seed 4004117 found this case.) */
static void test_readmit_interrupted(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 74);
    struct call_result a = {0};
    story_fill(s, "r", RECORDS);
    story_flush(s);
    const struct map *map = client_map(s->admin->client);
    unsigned authority = map->authority, wiped = (authority + 1) % 3, other = (authority + 2) % 3;
    uint64_t epoch = map->epoch;
    wipe(s, wiped);
    assert_int_equal(submit_readmit(&a, s->admin, s->nodes[wiped].name, 3000), 0);
    while (shard_map(s->nodes[authority].shards[0].shard)->epoch == epoch && !a.done)
        cluster_run(s->cluster, SIM_MS / 1000);
    node_kill(&s->nodes[wiped]);
    node_kill(&s->nodes[other]);
    assert_int_not_equal(story_finish(s, &a, 0), 0);
    sim_client_restart_as(s->admin, s->admin->crypto);
    story_restart_client(s); /* a client that has written would relay the map */
    story_start(s, wiped);
    story_start(s, other);
    story_run_ms(s, 3000);
    assert_null(shard_map(s->nodes[wiped].shards[0].shard));
    for (int again = 0; again < 2; again++) {
        assert_int_equal(story_readmit(s, s->nodes[wiped].name), again ? -EALREADY : 0);
    }
    story_expect_filled(s, s->client, "r", RECORDS);
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_verified(s);
    story_end(s);
}

/* Two of three machines are permanently lost, and new machines at other addresses take their names.
 * Setting the same address again succeeds, but another node's address is refused. */
static void test_new_addresses(void **state)
{
    (void)state;
    struct cluster_options options = story_insecure_options(); /* no names in certificates */
    struct kho_repair_options accept = {.accept_loss = 1};
    struct map_node authority, node;
    char address[32];
    options.nodes = 5;
    options.standbys = 2;
    struct story *s = story_begin(&options, 75);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    authority_node(s, &authority);
    unsigned standby = 3;
    /* An empty machine cannot take the name of a node that still responds. */
    map_node(client_map(s->admin->client), 0, &node);
    snprintf(address, sizeof address, "n%u:%u", standby, VNET_PORT + standby);
    assert_int_equal(change_node(s, KHO_NODE_SET_ADDRESS, node.name, address, false), -EBUSY);
    for (unsigned i = 0; i < 3; i++)
        if (i != client_map(s->admin->client)->authority)
            node_kill(&s->nodes[i]);
    story_run_ms(s, 3000);
    for (unsigned i = 0; i < 3; i++) {
        map_node(client_map(s->admin->client), i, &node);
        if (strcmp(node.name, authority.name) == 0)
            continue;
        snprintf(address, sizeof address, "n%u:%u", standby, VNET_PORT + standby);
        standby++;
        assert_int_equal(change_node(s, KHO_NODE_SET_ADDRESS, node.name, address, false), 0);
    }
    /* The node already has this address. */
    assert_int_equal(change_node(s, KHO_NODE_SET_ADDRESS, node.name, address, false), 0);
    assert_int_equal(change_node(s, KHO_NODE_SET_ADDRESS, authority.name, address, false), -EEXIST);
    struct call_result a = {0};
    assert_int_equal(story_finish(s, &a, submit_repair_with(&a, s->admin, &accept)), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

static unsigned map_conflicts(struct story *s)
{
    struct call_result a = {0};
    unsigned count = 0;
    story_await(s, &a, submit_status(&a, s->admin, 10000));
    for (size_t i = 0; i < a.count; i++)
        count += a.nodes[i].map_conflict != 0;
    call_result_fini(&a);
    return count;
}

/* Two of three machines are permanently lost, including the map authority. Forcing a new authority
 * needs responses from the other nodes, so it fails until the admin declares them lost. New
 * machines at other addresses then take their names, and all records are readable. */
static void test_new_addresses_with_lost_authority(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct kho_repair_options accept = {.accept_loss = 1};
    struct map_node nodes[3];
    char address[32];
    options.nodes = 5;
    options.standbys = 2;
    struct story *s = story_begin(&options, 76);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    uint32_t authority = client_map(s->admin->client)->authority, left = (authority + 2) % 3;
    for (unsigned i = 0; i < 3; i++) {
        map_node(client_map(s->admin->client), i, &nodes[i]);
        if (i != left)
            node_kill(&s->nodes[i]);
    }
    story_run_ms(s, 3000);
    struct kho_node_change wanted = {
        .verb = KHO_NODE_SET_AUTHORITY, .name = nodes[left].name, .force = true};
    assert_int_not_equal(story_change(s, wanted), 0);
    char lost[72];
    snprintf(lost, sizeof lost, "%s,%s", nodes[authority].name, nodes[(authority + 1) % 3].name);
    wanted.lost = lost;
    assert_int_equal(story_change(s, wanted), 0);
    assert_int_equal(story_change(s, wanted), 0); /* repeating the change succeeds */
    for (unsigned i = 0, standby = 3; i < 3; i++) {
        if (i == left)
            continue;
        snprintf(address, sizeof address, "n%u:%u", standby, VNET_PORT + standby);
        story_certify(s, standby++, nodes[i].name);
        assert_int_equal(change_node(s, KHO_NODE_SET_ADDRESS, nodes[i].name, address, false), 0);
    }
    struct call_result a = {0};
    assert_int_equal(story_finish(s, &a, submit_repair_with(&a, s->admin, &accept)), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* Two admins force two different authorities at the same time. Whichever wins, all nodes end up
 * with the same map, and clients continue. */
static void test_two_forced_authorities(void **state)
{
    (void)state;
    for (uint64_t seed = 80; seed < 104; seed++) {
        struct story *s = story_begin(NULL, seed);
        struct call_result calls[2];
        struct map_node nodes[2];
        memset(calls, 0, sizeof calls);
        story_fill(s, "r", 5);
        story_flush(s);
        uint32_t authority = client_map(s->admin->client)->authority;
        struct sim_client *clients[2] = {s->admin, story_add_admin(s)};
        story_run_ms(s, 1000);
        node_kill(&s->nodes[authority]);
        story_run_ms(s, 3000);
        for (uint32_t i = 0; i < 2; i++) {
            map_node(client_map(s->admin->client), (authority + 1 + i) % 3, &nodes[i]);
            const struct kho_node_change wanted = {
                .verb = KHO_NODE_SET_AUTHORITY, .name = nodes[i].name, .force = true};
            assert_int_equal(submit_node_change(&calls[i], clients[i], &wanted, 20000), 0);
        }
        for (uint32_t i = 0; i < 2; i++)
            assert_true(call_result_wait(&calls[i], clients[i], 60 * SIM_S));
        assert_true(calls[0].status == 0 || calls[1].status == 0);
        call_result_fini(&calls[0]);
        call_result_fini(&calls[1]);
        story_run_ms(s, 2000);
        assert_int_equal(map_conflicts(s), 0);
        story_fill(s, "w", 5);
        story_expect_filled(s, s->client, "r", 5);
        story_end(s);
    }
}

/* A map authority that was presumed lost returns and commits a different map with the same epoch.
 * The node status shows the conflict, and a repair resolves it. */
static void test_replaced_authority_returns(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 76);
    struct map_node next;
    story_fill(s, "r", 10);
    unsigned authority = client_map(s->admin->client)->authority;
    map_node(client_map(s->admin->client), (authority + 1) % 3, &next);
    node_kill(&s->nodes[authority]);
    story_run_ms(s, 3000);
    assert_int_equal(change_node(s, KHO_NODE_SET_AUTHORITY, next.name, NULL, true), 0);
    story_expect_filled(s, s->client, "r", 10);
    node_kill(&s->nodes[(authority + 1) % 3]);
    node_kill(&s->nodes[(authority + 2) % 3]);
    /* Block the clients from the old authority, because they would relay the new map to it. */
    vnet_block(s->cluster->net, s->client->index, authority, true, true);
    vnet_block(s->cluster->net, s->admin->index, authority, true, true);
    story_start(s, authority);
    struct sim_client *other = story_add_admin(s);
    struct call_result a = {0};
    assert_int_equal(submit_collection_create(&a, other, "second", 5000), 0);
    assert_true(call_result_wait(&a, other, 60 * SIM_S));
    assert_int_equal(a.status, KHO_EUNAVAILABLE);
    call_result_fini(&a);
    assert_int_equal(node_stat(&s->nodes[authority], STAT_epoch), 1); /* R16.7 */
    /* An admin that had heard a majority before the forced change could still commit there. */
    size_t len;
    uint8_t *map = cluster_map_make(s->cluster, client_map(s->admin->client)->epoch, &len);
    assert_int_equal(raw_map_push(&s->nodes[authority], map, len), 0);
    free(map);
    vnet_block(s->cluster->net, s->client->index, authority, true, false);
    vnet_block(s->cluster->net, s->admin->index, authority, true, false);
    story_start(s, (authority + 1) % 3);
    story_start(s, (authority + 2) % 3);
    story_run_ms(s, 6000);
    assert_int_equal(map_conflicts(s), 1);
    story_fill(s, "meanwhile", 10); /* the old authority refuses these writes */
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(map_conflicts(s), 0);
    story_expect_filled(s, s->client, "r", 10);
    story_expect_verified(s);
    story_end(s);
}

/* A client gets its first map from a node that was paused, so the map is outdated. It names an
 * authority that has been replaced and wiped since. The client must learn the current authority
 * from the other nodes. */
static void test_old_map(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct story *s = story_begin(&options, 78);
    struct sim_client *late = story_add_admin(s);
    struct call_result a = {0};
    sim_client_crash(late);
    node_pause(&s->nodes[2], 600 * SIM_S);
    assert_int_equal(change_node(s, KHO_NODE_SET_AUTHORITY, "n1", NULL, false), 0);
    wipe(s, 0);
    node_pause(&s->nodes[2], 0);
    for (int inwards = 0; inwards < 2; inwards++)
        vnet_block(s->cluster->net, late->index, 1, inwards == 1, true);
    sim_client_start(late);
    while (client_map(late->client) == NULL)
        assert_true(sim_step(&s->sim));
    assert_int_equal(client_map(late->client)->authority, 0);
    for (int inwards = 0; inwards < 2; inwards++)
        vnet_block(s->cluster->net, late->index, 1, inwards == 1, false);
    assert_int_equal(submit_collection_create(&a, late, "late", 10000), 0);
    assert_true(call_result_wait(&a, late, 60 * SIM_S));
    assert_int_equal(a.status, 0);
    call_result_fini(&a);
    story_end(s);
}

/* A large rebalance runs in rounds, because the map cannot hold both placements of all partitions.
 * One round fills the map almost completely, but must leave space for nodes and collections that
 * are added meanwhile. */
static void test_full_round_leaves_space(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    options.nodes = 6;
    options.standbys = 2;
    options.partitions = 8192;
    struct story *s = story_begin(&options, 79);
    struct call_result a = {0};
    struct kho_node_change add = {.verb = KHO_NODE_ADD, .name = "n4", .address = "n4:7004"};
    assert_int_equal(story_change(s, add), 0);
    assert_true(client_map(s->admin->client)->length > KHO_MAP_SIZE_MAX - MAP_RESERVE_BYTES - 4096);
    assert_int_equal(story_finish(s, &a, submit_collection_create(&a, s->admin, "second", 5000)),
                     0);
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
    assert_int_equal(partitions_rebalancing(s),
                     12); /* a quarter of 16 partitions times 3 replicas */
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_authority_lost_during_drain),
        cmocka_unit_test(test_target_lost),
        cmocka_unit_test(test_replacement_unreachable),
        cmocka_unit_test(test_both_lost),
        cmocka_unit_test(test_drained_node_added_again),
        cmocka_unit_test(test_corruption_while_replacing),
        cmocka_unit_test(test_undrained_meanwhile),
        cmocka_unit_test(test_two_changes_rolled_back),
        cmocka_unit_test(test_other_change_not_rolled_back),
        cmocka_unit_test(test_authority_and_another_wiped),
        cmocka_unit_test(test_readmit_interrupted),
        cmocka_unit_test(test_new_addresses),
        cmocka_unit_test(test_new_addresses_with_lost_authority),
        cmocka_unit_test(test_two_forced_authorities),
        cmocka_unit_test(test_old_map),
        cmocka_unit_test(test_drained_node_replaced),
        cmocka_unit_test(test_replaced_authority_returns),
        cmocka_unit_test(test_full_round_leaves_space),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
