/* availability_test.c: tests the counts of partitions and the tolerated failures on small maps. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "client/admin/placement/availability.h"

enum { NODES = 6, SHARDS = 2, PARTITIONS = 4, WIDTH = 5 };
#define FULL (ABILITY_ALL & ~ABILITY_WRITE)

struct fixture {
    uint8_t bytes[4096];
    struct map map;
    struct availability_shard shards[NODES][SHARDS];
    struct availability_node nodes[NODES];
    struct kho_node_health health[NODES];
};

/* Builds a healthy cluster with three replicas, in which every partition is on the nodes 0 to 4, in
 * that order. Its one collection has `replicas` replicas. If `rebalancing` is set, partition 0 is
 * moving from node 5 to node 2. */
static void make(struct fixture *f, uint8_t replicas, bool rebalancing)
{
    static const uint16_t previous[WIDTH] = {0, 1, 5, 3, 4};
    struct map_node nodes[NODES] = {0};
    struct map_collection collection = {
        .name = "c", .id = 1, .replicas = replicas, .separator = KHO_NO_SEPARATOR, .since = 1};
    uint16_t table[PARTITIONS * WIDTH];
    uint32_t since[PARTITIONS * WIDTH] = {0};
    uint8_t row[64] = {0};
    memset(f, 0, sizeof *f);
    for (uint32_t i = 0; i < NODES; i++) {
        nodes[i] =
            (struct map_node){.port = 1, .shards = SHARDS, .weight = 1, .state = MAP_NODE_UP};
        snprintf(nodes[i].name, sizeof nodes[i].name, "n%u", i);
        snprintf(nodes[i].address, sizeof nodes[i].address, "h%u", i);
        nodes[i].incarnation.bytes[0] = (uint8_t)(i + 1);
        f->shards[i][0].abilities = f->shards[i][1].abilities = ABILITY_ALL;
        f->nodes[i] = (struct availability_node){f->shards[i], SHARDS, i, i, false};
    }
    for (uint32_t i = 0; i < PARTITIONS * WIDTH; i++)
        table[i] = (uint16_t)(i % WIDTH);
    for (uint32_t k = 0; k < WIDTH; k++)
        kho_store16(row + 4 + k * 2, previous[k]);
    struct map_parts parts = {.cluster = {{1}},
                              .epoch = 2,
                              .partitions = PARTITIONS,
                              .replicas = 3,
                              .width = WIDTH,
                              .node_count = NODES,
                              .nodes = nodes,
                              .collection_count = 1,
                              .collections = &collection,
                              .table = table,
                              .since = since,
                              .previous = row,
                              .previous_count = rebalancing};
    assert_true(map_size(&parts) <= sizeof f->bytes);
    map_encode(&parts, f->bytes);
    assert_int_equal(map_decode(f->bytes, map_size(&parts), &f->map), 0);
}

static void set(struct fixture *f, unsigned node, unsigned abilities)
{
    f->shards[node][0].abilities = f->shards[node][1].abilities = (uint8_t)abilities;
}

/* Checks the numbers of unreadable and unwritable partitions, and returns the report. */
static struct kho_health_report expect(struct fixture *f, unsigned unreadable, unsigned unwritable)
{
    struct kho_health_report report;
    static uint8_t unavailable[KHO_PARTITIONS_MAX / 8];
    int bits = 0;
    availability_compute(&f->map, f->nodes, &report, f->health, unavailable);
    for (size_t i = 0; i < sizeof unavailable; i++)
        bits += __builtin_popcount(unavailable[i]);
    assert_int_equal(bits, report.partitions_unavailable);
    assert_int_equal(report.partitions_unreadable, unreadable);
    assert_int_equal(report.partitions_unwritable, unwritable);
    assert_int_equal(availability_complete(&f->map, f->nodes), unreadable + unwritable == 0);
    return report;
}

/* Nodes fail one after the other. No replica of an unavailable partition is safe to stop. */
static void test_failures(void **state)
{
    struct fixture f;
    (void)state;
    make(&f, 3, false);
    struct kho_health_report report = expect(&f, 0, 0);
    assert_true(report.node_failures_tolerated == 1 && report.zone_failures_tolerated == 1);
    assert_true(report.partitions_short == 0 && report.copies_min == 3);
    assert_true(f.health[0].safe_to_stop && f.health[0].can_read && f.health[0].can_write);
    assert_true(f.health[2].partitions == PARTITIONS && f.health[3].partitions == 0);
    set(&f, 0, 0);
    report = expect(&f, 0, 0);
    assert_true(report.node_failures_tolerated == 0 && report.partitions_short == PARTITIONS);
    assert_true(report.copies_min == 2 && report.copies_wanted == 3);
    assert_int_equal(report.partitions_worst, PARTITIONS);
    assert_true(f.health[0].safe_to_stop && !f.health[1].safe_to_stop && !f.health[0].can_read);
    set(&f, 1, 0);
    f.nodes[3].stopping = true;
    assert_int_equal(expect(&f, PARTITIONS, PARTITIONS).partitions_lost_if_stopped, 0);
    assert_true(!f.health[0].safe_to_stop && !f.health[2].safe_to_stop && f.health[3].safe_to_stop);
    f.nodes[2].stopping = true;
    assert_int_equal(expect(&f, PARTITIONS, PARTITIONS).partitions_lost_if_stopped, PARTITIONS);
}

/* If two replicas share a zone, the cluster tolerates the failure of a node but not of a zone.
 * The same holds for a machine. */
static void test_shared_zone(void **state)
{
    struct fixture f;
    (void)state;
    make(&f, 3, false);
    f.nodes[2].zone = f.nodes[0].zone;
    struct kho_health_report report = expect(&f, 0, 0);
    assert_true(report.node_failures_tolerated == 1 && report.zone_failures_tolerated == 0);
    assert_true(report.machine_failures_tolerated == 1 && report.partitions_sharing_machine == 0);
    assert_int_equal(report.partitions_sharing_zone, PARTITIONS);
    f.nodes[2].machine = f.nodes[0].machine;
    report = expect(&f, 0, 0);
    assert_true(report.node_failures_tolerated == 1 && report.machine_failures_tolerated == 0);
    assert_int_equal(report.partitions_sharing_machine, PARTITIONS);
    assert_true(f.health[0].shares_machine && !f.health[1].shares_machine);
}

/* A fault affects only the partitions of its shard, and a marker only its own partition. */
static void test_shards_and_markers(void **state)
{
    static const uint8_t partition_2[] = {1 << 2};
    struct fixture f;
    (void)state;
    make(&f, 3, false);
    f.shards[1][0].marked = partition_2;
    assert_int_equal(expect(&f, 0, 0).partitions_short, 1);
    set(&f, 0, 0);
    expect(&f, 0, 0);
    f.shards[1][0].unknown = partition_2;
    expect(&f, 1, 1);
    assert_true(!f.health[1].can_read && f.health[1].can_write);
    f.shards[2][1].abilities = FULL;
    assert_int_equal(expect(&f, 1, 3).partitions_unavailable, 3);
}

/* An intact replica must remain, although damaged ones still vote. */
static void test_intact_copy(void **state)
{
    static const uint8_t partition_2[] = {1 << 2};
    struct fixture f;
    (void)state;
    make(&f, 3, false);
    f.nodes[2].stopping = true;
    assert_int_equal(expect(&f, 0, 0).partitions_single_if_stopped, 0);
    f.shards[0][0].marked = partition_2;
    assert_int_equal(expect(&f, 0, 0).partitions_single_if_stopped, 1);
    f.shards[1][0].marked = partition_2;
    struct kho_health_report report = expect(&f, 0, 0);
    assert_true(report.partitions_lost_if_stopped == 1 && report.node_failures_tolerated == 0);
    assert_true(f.health[0].safe_to_stop && !f.health[2].safe_to_stop);
    set(&f, 2, 0);
    report = expect(&f, 1, 0);
    assert_true(report.partitions_damaged == 1 && report.partitions_worst == 1);
    assert_true(report.partitions_short == PARTITIONS && report.copies_min == 0);
    set(&f, 0, 0);
    assert_int_equal(expect(&f, PARTITIONS, PARTITIONS).partitions_damaged, 0);
}

/* Suspect replicas serve as long as all replicas respond (R3). */
static void test_suspects(void **state)
{
    struct fixture f;
    (void)state;
    make(&f, 3, false);
    set(&f, 0, ABILITY_ALL & ~ABILITY_VOTE);
    set(&f, 1, ABILITY_ALL & ~ABILITY_VOTE);
    expect(&f, 0, 0);
    assert_false(f.health[0].safe_to_stop);
    set(&f, 0, 0);
    expect(&f, PARTITIONS, PARTITIONS);
}

/* A put cannot rely on a replica whose clock is far behind. */
static void test_clock_behind(void **state)
{
    struct fixture f;
    (void)state;
    make(&f, 3, false);
    set(&f, 0, ABILITY_ALL & ~(ABILITY_PROMISE | ABILITY_WRITE));
    set(&f, 1, FULL);
    expect(&f, 0, PARTITIONS);
    assert_false(f.health[1].safe_to_stop);
    set(&f, 1, 0);
    expect(&f, 0, PARTITIONS);
}

/* A collection with its own number of replicas has its own quorums. */
static void test_replica_counts(void **state)
{
    struct fixture f;
    (void)state;
    make(&f, 1, false);
    assert_int_equal(expect(&f, 0, 0).node_failures_tolerated, 0);
    assert_true(!f.health[0].safe_to_stop && f.health[1].safe_to_stop);
    set(&f, 0, 0);
    struct kho_health_report report = expect(&f, PARTITIONS, PARTITIONS);
    assert_true(report.copies_min == 0 && report.copies_wanted == 1);
    /* With two replicas, a get needs only one vote, but both must have the record. */
    make(&f, 2, false);
    set(&f, 1, 0);
    expect(&f, PARTITIONS, PARTITIONS);
    make(&f, 5, false);
    set(&f, 3, 0);
    set(&f, 4, 0);
    report = expect(&f, 0, 0);
    assert_true(report.copies_min == 3 && report.copies_wanted == 5);
    assert_true(report.node_failures_tolerated == 0 && f.health[4].partitions == PARTITIONS);
}

/* A rebalancing partition needs its quorums in both placements (R5). */
static void test_rebalancing(void **state)
{
    struct fixture f;
    (void)state;
    make(&f, 3, true);
    set(&f, 5, 0);
    assert_int_equal(expect(&f, 0, 0).partitions_short, 1);
    assert_true(f.health[5].partitions == 1 && f.health[2].safe_to_stop);
    set(&f, 0, 0);
    expect(&f, 1, 1);
    /* A get must rewrite the record, because the joining replica lacks it. */
    set(&f, 5, ABILITY_ALL);
    set(&f, 2, FULL);
    expect(&f, 1, PARTITIONS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_failures),           cmocka_unit_test(test_shared_zone),
        cmocka_unit_test(test_shards_and_markers), cmocka_unit_test(test_suspects),
        cmocka_unit_test(test_clock_behind),       cmocka_unit_test(test_replica_counts),
        cmocka_unit_test(test_rebalancing),        cmocka_unit_test(test_intact_copy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
