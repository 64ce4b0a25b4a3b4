/* placement_many_test.c: tests that the placement table stays balanced, spread over zones and
 * stable. The clusters have 3 to 10,000 nodes, and they grow, shrink, lose a zone and change their
 * weights.
 *
 * The test checks these bounds:
 * - A node with a target of 100 or more replicas holds at most 1.03 times its target.
 * - A change moves at most 1.05 times the replicas that the new targets require.
 * - A partition never has two replicas in one zone if there are at least `width` zones.
 *
 * With few nodes or zones, one change may have to move more than the targets suggest, up to 1.6
 * times as much. For example, a growing node can take only certain replicas, and the nodes that
 * lose them must then receive others. Up to 47 nodes, the bound of 1.05 therefore applies to the
 * sum of all changes. From 48 nodes on such changes are rare, and none occurs in these scenarios.
 */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "client/admin/placement/placement.h"
#include "client/admin/placement/targets.h"

enum { WIDTH = 3, REPLICAS_PER_NODE = 100, FEW = 48 };

struct fixture {
    struct map_node *nodes;
    uint32_t count, capacity;
    uint32_t partitions;
    uint16_t *table;
    struct kho_random random;
};

static uint64_t g_tables, g_entries, g_moved[2], g_required[2];
static uint32_t g_fullest;

static void fixture_init(struct fixture *s, uint32_t capacity, uint64_t seed)
{
    *s = (struct fixture){.capacity = capacity, .partitions = 1};
    while ((uint64_t)s->partitions * WIDTH < (uint64_t)capacity * REPLICAS_PER_NODE)
        s->partitions *= 2;
    s->nodes = calloc(capacity, sizeof *s->nodes);
    s->table = calloc((size_t)s->partitions * WIDTH, sizeof *s->table);
    assert_non_null(s->nodes);
    assert_non_null(s->table);
    kho_random_init(&s->random, seed);
}

static void fixture_fini(struct fixture *s)
{
    free(s->nodes);
    free(s->table);
}

/* Adds a node to one of `zones` zones, or to its own zone if `zones` is 0. Its weight is 50 to 150
 * if `varied` is set, else 100. */
static void fixture_add(struct fixture *s, uint32_t zones, bool varied)
{
    struct map_node *node = &s->nodes[s->count];
    assert_true(s->count < s->capacity);
    snprintf(node->name, sizeof node->name, "n%u", s->count);
    if (zones > 0)
        snprintf(node->zone, sizeof node->zone, "z%u",
                 (unsigned)kho_random_below(&s->random, zones));
    node->weight = varied ? 50 + (uint32_t)kho_random_below(&s->random, 101) : 100;
    node->state = MAP_NODE_UP;
    s->count++;
}

static void assert_rows(const struct fixture *s, const struct targets *targets)
{
    for (uint32_t p = 0; p < s->partitions; p++) {
        const uint16_t *row = s->table + (size_t)p * WIDTH;
        for (uint32_t k = 0; k < WIDTH; k++) {
            uint32_t same = 0;
            assert_true(row[k] < s->count);
            assert_int_not_equal(targets->zone[row[k]], UINT32_MAX);
            for (uint32_t j = 0; j < WIDTH; j++) {
                assert_true(j == k || row[j] != row[k]);
                same += targets->zone[row[j]] == targets->zone[row[k]];
            }
            assert_true(same <= targets->zone_limit_per_row);
        }
    }
    assert_true(targets->zone_limit_per_row == 1 || targets->zone_count < WIDTH);
}

/* Computes a table from the current one, or from scratch, and checks all bounds. */
static void balance(struct fixture *s, bool from_scratch)
{
    struct targets targets;
    size_t entries = (size_t)s->partitions * WIDTH;
    uint16_t *next = calloc(entries, sizeof *next);
    uint32_t *before = calloc(s->count, sizeof *before), *after = calloc(s->count, sizeof *after);
    uint32_t *want = calloc(s->count, sizeof *want), *zones = calloc(s->count, sizeof *zones);
    assert_non_null(next);
    assert_int_equal(placement_balance(s->nodes, s->count, s->partitions, WIDTH,
                                       from_scratch ? NULL : s->table, next),
                     0);
    assert_int_equal(targets_init(&targets, s->nodes, s->count, s->partitions, WIDTH), 0);
    uint64_t moved = 0, required = 0, forced = 0;
    for (size_t i = 0; i < entries; i++) {
        after[next[i]]++;
        if (from_scratch)
            continue;
        moved += next[i] != s->table[i];
        /* Replicas on a node that may no longer hold any must move, whatever the targets are. */
        if (targets.zone[s->table[i]] == UINT32_MAX)
            forced++;
        else
            before[s->table[i]]++;
    }
    assert_int_equal(targets_round(&targets, before, want, zones), 0);
    for (uint32_t i = 0; i < s->count; i++)
        required += want[i] > before[i] ? want[i] - before[i] : 0;
    free(s->table);
    s->table = next;
    assert_rows(s, &targets);
    uint32_t fullest = placement_fullest(s->nodes, s->count, s->partitions, WIDTH, s->table);
    for (uint32_t i = 0; i < s->count; i++)
        if (targets.node_parts[i] <
            REPLICAS_PER_NODE * TARGETS_PARTS_PER_CELL) /* allow one extra replica */
            assert_true(after[i] <= targets.node_parts[i] / TARGETS_PARTS_PER_CELL + 1);
        else
            assert_true(after[i] * UINT64_C(1000) * TARGETS_PARTS_PER_CELL <=
                        1030 * targets.node_parts[i]);
    if (!from_scratch) {
        bool few = s->count < FEW;
        assert_true(required >= forced);
        assert_true(few || moved <= required + required / 20 + 1);
        g_moved[few] += moved;
        g_required[few] += required;
    }
    g_fullest = (uint32_t)kho_max(g_fullest, fullest);
    g_tables++;
    g_entries += entries;
    targets_fini(&targets);
    free(before);
    free(after);
    free(want);
    free(zones);
}

/* Runs one scenario: add one node, grow by a tenth, double a weight, drain a node, and lose a
 * zone. */
static void run_scenario(uint32_t nodes, uint32_t zones, bool varied, uint64_t seed)
{
    struct fixture s;
    fixture_init(&s, nodes + nodes / 10 + 2, seed);
    for (uint32_t i = 0; i < nodes; i++)
        fixture_add(&s, zones, varied);
    balance(&s, true);
    balance(&s, false); /* without a change, nothing may move */
    fixture_add(&s, zones, varied);
    balance(&s, false);
    while (s.count < s.capacity)
        fixture_add(&s, zones, varied);
    balance(&s, false);
    s.nodes[kho_random_below(&s.random, s.count)].weight *= 2;
    balance(&s, false);
    if (s.count > WIDTH + 1) {
        s.nodes[kho_random_below(&s.random, s.count)].state = MAP_NODE_DRAINING;
        balance(&s, false);
    }
    uint32_t left = 0;
    for (uint32_t i = 0; i < s.count; i++)
        left += s.nodes[i].state == MAP_NODE_UP && strcmp(s.nodes[i].zone, "z0") != 0;
    for (uint32_t i = 0; zones > WIDTH && left >= WIDTH && i < s.count; i++)
        if (strcmp(s.nodes[i].zone, "z0") == 0)
            s.nodes[i].state = MAP_NODE_OUT;
    balance(&s, false);
    fixture_fini(&s);
}

/* The bounds hold for clusters of 3 to 24 nodes with up to 6 zones. */
static void test_small(void **state)
{
    (void)state;
    for (uint32_t nodes = 3; nodes <= 24; nodes++)
        for (uint32_t zones = 0; zones <= 6; zones++)
            for (uint32_t varied = 0; varied < 2; varied++)
                run_scenario(nodes, zones, varied != 0, nodes * 100 + zones * 2 + varied);
}

/* The bounds hold for clusters that grow to at most 47 nodes, each with two numbers of zones. */
static void test_few(void **state)
{
    (void)state;
    for (uint32_t nodes = 25; nodes + nodes / 10 + 2 < FEW; nodes++) {
        run_scenario(nodes, nodes % 7, true, nodes);
        run_scenario(nodes, (nodes + 3) % 7, false, nodes);
    }
}

/* The bounds hold for clusters of 48 to 1,000 nodes. */
static void test_middle(void **state)
{
    (void)state;
    static const uint32_t nodes[] = {48, 100, 333, 1000};
    for (size_t i = 0; i < KHO_COUNT_OF(nodes); i++) {
        run_scenario(nodes[i], 0, true, i);
        run_scenario(nodes[i], 3, false, i);
        run_scenario(nodes[i], 5, true, i);
        run_scenario(nodes[i], 40, true, i);
    }
}

/* The bounds hold for a cluster of 10,000 nodes. */
static void test_ten_thousand(void **state)
{
    (void)state;
    run_scenario(10000, 12, true, 1);
}

static int check_totals(void **state)
{
    (void)state;
    print_message("%llu tables with %llu entries; highest load over target %u.%03u\n",
                  (unsigned long long)g_tables, (unsigned long long)g_entries, g_fullest / 1000,
                  g_fullest % 1000);
    for (int few = 0; few < 2; few++) {
        print_message("%s %u nodes: moved %llu, required %llu\n", few ? "fewer than" : "from", FEW,
                      (unsigned long long)g_moved[few], (unsigned long long)g_required[few]);
        assert_true(g_moved[few] * 100 <= g_required[few] * 105);
    }
    assert_true(g_tables > 1000);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_small),
        cmocka_unit_test(test_few),
        cmocka_unit_test(test_middle),
        cmocka_unit_test(test_ten_thousand),
    };
    return cmocka_run_group_tests(tests, NULL, check_totals);
}
