/* placement_servers_test.c: tests that placement keeps replicas on different machines, whatever the
 * zones say, and that it balances the shards of each node. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/admin/placement/domain.h"
#include "client/admin/placement/placement.h"
#include "client/admin/placement/targets.h"

enum { NODES_MAX = 256, CELLS_MAX = KHO_PARTITIONS_MAX * KHO_MAP_REPLICAS_MAX };

static struct {
    struct map_node nodes[NODES_MAX];
    uint32_t count, partitions, width;
    bool placed;
    uint16_t table[CELLS_MAX];
} g;

static void cluster_init(uint32_t partitions, uint32_t width)
{
    memset(&g, 0, sizeof g);
    g.partitions = partitions;
    g.width = width;
}

static struct map_node *add(uint64_t machine, const char *zone, uint16_t shards)
{
    struct map_node *node = &g.nodes[g.count++];
    *node = (struct map_node){
        .weight = 100, .state = MAP_NODE_UP, .machine = machine, .shards = shards};
    snprintf(node->zone, sizeof node->zone, "%s", zone);
    return node;
}

/* Computes the next table for `nodes`, and returns how many replicas it copies. */
static uint32_t compute(const struct map_node *nodes, uint16_t *ret_table)
{
    const uint16_t *current = g.placed ? g.table : NULL;
    uint32_t moved = 0;
    assert_int_equal(placement_balance(nodes, g.count, g.partitions, g.width, current, ret_table),
                     0);
    for (uint32_t i = 0; g.placed && i < g.partitions * g.width; i++)
        moved += ret_table[i] != g.table[i];
    return moved;
}

/* Replaces the table, and checks that another computation would change nothing. Only mending the
 * head of a wide table may take further rounds. Returns how many replicas are copied. */
static uint32_t rebalance(void)
{
    static uint16_t next[CELLS_MAX];
    uint32_t moved = compute(g.nodes, next);
    memcpy(g.table, next, sizeof next);
    g.placed = true;
    for (uint32_t round = 1; round < 4 && g.width > HEAD_WIDTH; round++) {
        moved += compute(g.nodes, next);
        memcpy(g.table, next, sizeof next);
    }
    assert_int_equal(compute(g.nodes, next), 0);
    return moved;
}

/* Returns the most replicas of one partition on one machine, or in one zone. */
static uint32_t most_together(bool zone)
{
    uint32_t most = 0;
    for (uint32_t i = 0; i < g.partitions * g.width; i++) {
        const struct map_node *node = &g.nodes[g.table[i]];
        uint32_t together = 0;
        for (uint32_t k = 0; k < g.width; k++) {
            const struct map_node *other = &g.nodes[g.table[i - i % g.width + k]];
            together +=
                zone ? strcmp(node->zone, other->zone) == 0 : node->machine == other->machine;
        }
        most = (uint32_t)kho_max(most, together);
    }
    return most;
}

/* Checks that each node is within one replica of its target, and that no shard exceeds 1.1 times
 * its part of that target, rounded up. */
static void assert_balanced(void)
{
    struct targets targets;
    assert_int_equal(targets_init(&targets, g.nodes, g.count, g.partitions, g.width), 0);
    for (uint32_t n = 0; n < g.count; n++) {
        uint32_t loads[256] = {0}, load = 0, shards = g.nodes[n].shards;
        uint64_t unit = 10 * TARGETS_PARTS_PER_CELL * shards, parts = targets.node_parts[n];
        for (uint32_t i = 0; i < g.partitions * g.width; i++)
            loads[i / g.width % shards] += g.table[i] == n;
        for (uint32_t shard = 0; shard < shards; shard++) {
            if (loads[shard] > (11 * parts + unit - 1) / unit)
                fail_msg("%u nodes, %u replicas: shard %u of %u of node %u holds %u partitions",
                         g.count, g.width, shard, shards, n, loads[shard]);
            load += loads[shard];
        }
        assert_in_range(load, parts / TARGETS_PARTS_PER_CELL, parts / TARGETS_PARTS_PER_CELL + 1);
    }
    targets_fini(&targets);
}

/* --- Machines --------------------------------------------------------------------------------- */

/* Random machines with random disks get zones that are missing, too few or contradictory. No
 * machine holds more replicas of a partition than it must, also after a drain. */
static void test_machines_with_any_zones(void **state)
{
    (void)state;
    static const char *const zones[] = {"", "x", "y", "z"};
    for (uint32_t seed = 0; seed < 24; seed++) {
        struct kho_random random;
        uint32_t width = seed % 2 == 0 ? 3 : 5, machines = width + seed % 5;
        kho_random_init(&random, seed);
        cluster_init(512, width);
        for (uint32_t machine = 1; machine <= machines; machine++) {
            for (uint64_t disks = 1 + kho_random_below(&random, 5); disks > 0; disks--)
                add(machine, zones[kho_random_below(&random, 1 + seed / 2 % 4)], 1);
            if (machine < width)
                continue;
            rebalance();
            assert_int_equal(most_together(false), 1);
            assert_balanced();
        }
        for (uint32_t n = 0; machines > width && g.nodes[n].machine == 1; n++)
            g.nodes[n].state = MAP_NODE_DRAINING;
        rebalance();
        assert_int_equal(most_together(false), 1);
        assert_balanced();
    }
}

/* With too few machines or zones, each holds as few replicas of a partition as possible. */
static void test_too_few(void **state)
{
    (void)state;
    cluster_init(1024, 5);
    for (uint32_t i = 0; i < 12; i++)
        add(1 + i / 4, "x", 1);
    rebalance();
    assert_int_equal(most_together(false), 2);
    assert_balanced();
    cluster_init(1024, 3);
    for (uint32_t i = 0; i < 16; i++)
        add(1 + i / 4, i < 8 ? "x" : "y", 1);
    rebalance();
    assert_true(most_together(false) == 1 && most_together(true) == 2);
    assert_balanced();
}

/* If all nodes report one machine, their host addresses decide, unless those are equal too. */
static void test_one_reported_machine(void **state)
{
    (void)state;
    struct domain at[4];
    cluster_init(1, 3);
    strcpy(add(7, "", 1)->address, "10.0.0.1");
    strcpy(add(7, "y", 1)->address, "10.0.0.2");
    strcpy(add(7, "x", 1)->address, "10.0.0.1");
    strcpy(add(7, "y", 1)->address, "10.0.0.3");
    assert_true(domains_find(g.nodes, 4, at));
    assert_true(at[1].machine == 1 && at[2].machine == 0 && at[3].machine == 3);
    assert_true(at[2].zone == 0 && at[3].zone == 1);
    assert_string_equal(at[0].zone_name, "x");
    g.nodes[1].machine = 8;
    assert_false(domains_find(g.nodes, 4, at));
    assert_true(at[3].machine == 0 && at[3].zone == 0);
    for (uint32_t i = 0; i < 4; i++) {
        g.nodes[i].machine = 0;
        strcpy(g.nodes[i].address, "10.0.0.1");
    }
    assert_true(domains_find(g.nodes, 4, at));
    assert_true(at[2].machine == 2 && at[2].zone == 2 && at[3].zone == 1);
}

/* --- Shards ----------------------------------------------------------------------------------- */

static uint64_t g_moved, g_moved_without_shards;

/* Rebalances, and compares the copying with that of a placement that ignores shards. */
static void rebalance_and_compare(void)
{
    static struct map_node unsharded[NODES_MAX];
    static uint16_t table[CELLS_MAX];
    for (uint32_t n = 0; n < g.count; n++) {
        unsharded[n] = g.nodes[n];
        unsharded[n].shards = 1;
    }
    uint32_t plain = compute(unsharded, table), moved = rebalance();
    assert_balanced();
    assert_true(moved <= plain + plain / 8);
    g_moved += moved;
    g_moved_without_shards += plain;
}

static void add_in_zones(uint32_t count, uint32_t zones, uint16_t shards)
{
    for (uint32_t i = 0; i < count; i++) {
        char zone[16] = "";
        if (zones > 0)
            snprintf(zone, sizeof zone, "z%u", g.count % zones);
        add(0, zone, shards);
    }
}

/* The shards are balanced at creation, and after nodes are added and drained. A single change
 * copies at most 1/8 more than it would without shards, and all together at most 1 % more. */
static void test_shards(void **state)
{
    (void)state;
    static const uint32_t sizes[] = {3, 6, 9, 12, 24, 48, 96, 150};
    static const uint16_t shard_counts[] = {2, 6, 16, 64};
    for (uint32_t i = 0; i < KHO_COUNT_OF(sizes) * KHO_COUNT_OF(shard_counts) * 2; i++) {
        uint32_t size = sizes[i / 8], zones = i % 2 * 3, step = zones > 0 ? zones : 1;
        uint16_t shards = shard_counts[i / 2 % 4];
        cluster_init(size == 48 ? 8192 : size == 9 ? 1024 : 4096, size == 12 ? 5 : 3);
        add_in_zones(size, zones, shards);
        rebalance_and_compare();
        for (uint32_t steps = 1; steps <= 2; steps++) {
            add_in_zones(steps * step, zones, shards);
            rebalance_and_compare();
        }
        for (uint32_t n = 0; n < 2 * step; n++) {
            g.nodes[n].state = MAP_NODE_DRAINING;
            if ((n + 1) % step == 0)
                rebalance_and_compare();
        }
    }
    print_message("copied %llu replicas, and %llu without shards\n", (unsigned long long)g_moved,
                  (unsigned long long)g_moved_without_shards);
    assert_true(g_moved * 100 <= g_moved_without_shards * 101);
}

/* The nodes may have different numbers of shards, and share machines. */
static void test_mixed_shards(void **state)
{
    (void)state;
    cluster_init(4096, 3);
    for (uint32_t i = 0; i < 24; i++) {
        add(1 + i / 4, "", (uint16_t)(1 + i % 5 * 4));
        if (i % 4 != 3 || i < 11)
            continue;
        rebalance();
        assert_balanced();
        assert_int_equal(most_together(false), 1);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_machines_with_any_zones),
        cmocka_unit_test(test_too_few),
        cmocka_unit_test(test_one_reported_machine),
        cmocka_unit_test(test_shards),
        cmocka_unit_test(test_mixed_shards),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
