/* placement_head_test.c: tests that the first three columns of a wider table are spread over the
 * zones and balanced by themselves, since a collection with three replicas uses only those. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/admin/placement/placement.h"

enum { NODES_MAX = 32, PARTITIONS = 256, ROUNDS_MAX = 4, SEEDS = 96 };

static struct {
    struct map_node nodes[NODES_MAX];
    uint32_t count, width;
    uint16_t table[PARTITIONS * KHO_MAP_REPLICAS_MAX];
} g;

/* Adds a node for each letter, which names its zone. */
static void add(const char *zones)
{
    for (; *zones != '\0'; zones++)
        g.nodes[g.count++] =
            (struct map_node){.weight = 100, .state = MAP_NODE_UP, .shards = 2, .zone = {*zones}};
}

static void create(const char *zones, uint32_t width)
{
    memset(&g, 0, sizeof g);
    g.width = width;
    add(zones);
    assert_int_equal(placement_balance(g.nodes, g.count, PARTITIONS, width, NULL, g.table), 0);
}

/* Orders each row without regard to the zones, as release 0.6.0 did. */
static void shuffle_columns(void)
{
    struct kho_random random;
    kho_random_init(&random, g.count);
    for (uint32_t i = 0; i < PARTITIONS * g.width; i++) {
        uint32_t other = i - (uint32_t)kho_random_below(&random, i % g.width + 1);
        uint16_t node = g.table[i];
        g.table[i] = g.table[other];
        g.table[other] = node;
    }
}

/* Runs rounds until the table no longer changes, and returns their number. In each, a row has no
 * node twice, and a node that stays keeps its column. In the end, no draining node is left. */
static uint32_t rebalance(void)
{
    uint16_t next[KHO_COUNT_OF(g.table)] = {0};
    uint32_t rounds = 0;
    for (;; rounds++) {
        assert_in_range(rounds, 0, ROUNDS_MAX);
        assert_int_equal(placement_balance(g.nodes, g.count, PARTITIONS, g.width, g.table, next),
                         0);
        if (memcmp(next, g.table, sizeof next) == 0)
            break;
        for (uint32_t i = 0; i < PARTITIONS * g.width; i++)
            for (uint32_t j = i - i % g.width; j < i - i % g.width + g.width; j++)
                assert_true(i == j || (next[i] != next[j] && next[i] != g.table[j]));
        memcpy(g.table, next, sizeof next);
    }
    for (uint32_t i = 0; i < PARTITIONS * g.width; i++)
        assert_int_equal(g.nodes[g.table[i]].state, MAP_NODE_UP);
    return rounds;
}

/* Returns the number of rows whose first `width` columns have more than `limit` nodes of one zone.
 */
static uint32_t crowded_rows(uint32_t width, uint32_t limit)
{
    uint32_t rows = 0;
    for (size_t row = 0; row < PARTITIONS; row++) {
        uint8_t counts[256] = {0};
        bool is_crowded = false;
        for (uint32_t k = 0; k < width; k++)
            is_crowded |= ++counts[(uint8_t)g.nodes[g.table[row * g.width + k]].zone[0]] > limit;
        rows += is_crowded;
    }
    return rows;
}

/* Checks that the heads are spread, and that no node has more than `percent` of its share of them.
 */
static void assert_heads_good(uint32_t percent)
{
    uint16_t heads[PARTITIONS * 3];
    for (uint32_t i = 0; i < PARTITIONS * 3; i++)
        heads[i] = g.table[i / 3 * g.width + i % 3];
    assert_int_equal(crowded_rows(3, 1), 0);
    assert_in_range(placement_fullest(g.nodes, g.count, PARTITIONS, 3, heads), 990, percent * 10);
    assert_in_range(placement_fullest(g.nodes, g.count, PARTITIONS, g.width, g.table), 990, 1030);
}

/* A new table spreads every prefix of its rows, and needs no rebalance. */
static void test_new_tables(void **state)
{
    (void)state;
    static const char *const layouts[] = {"xxxyyyz", "xxxyyyzzz", "wwxxyyzz", "xxxxyyyyzzzz"};
    for (uint32_t i = 0; i < KHO_COUNT_OF(layouts); i++)
        for (uint32_t width = 5; width <= 7; width++) {
            create(layouts[i], width);
            assert_heads_good(104);
            assert_int_equal(rebalance(), 0);
            assert_int_equal(i > 0 ? crowded_rows(5, 2) : 0, 0);
        }
    create("xxyy", 3);
    assert_int_equal(crowded_rows(2, 1), 0);
}

/* The heads stay spread while a cluster grows, and while it shrinks until every node is in every
 * row. They also stay balanced if each zone has the same part of a row. */
static void test_growing_and_shrinking(void **state)
{
    (void)state;
    for (uint32_t width = 5; width <= 6; width++) {
        const uint32_t percent = width == 6 ? 115 : 170;
        create(width == 6 ? "xxyyzz" : "xxyyz", width);
        for (const char *zone = "zxyzxyz"; *zone != '\0'; zone++) {
            add((char[]){*zone, '\0'});
            assert_int_equal(rebalance(), 1);
            assert_heads_good(percent);
        }
        for (uint32_t n = g.count - 1; n >= width; n--) {
            g.nodes[n].state = MAP_NODE_DRAINING;
            rebalance();
            assert_heads_good(percent);
        }
    }
}

/* A rebalance mends the rows of an older release. If it has no node to spare, it changes nothing
 * until the smallest zone gets one. */
static void test_mending(void **state)
{
    (void)state;
    static const char *const layouts[] = {"xxyyzz", "xxxyyzz", "xxxyyyzzz", "wwxxyyzz"};
    for (uint32_t i = 0; i < KHO_COUNT_OF(layouts); i++) {
        create(layouts[i], 5);
        shuffle_columns();
        assert_true(crowded_rows(3, 1) > PARTITIONS / 4);
        rebalance();
        assert_heads_good(115);
        assert_int_equal(crowded_rows(5, 2), 0);
    }

    create("xxyyz", 5);
    shuffle_columns();
    assert_int_equal(rebalance(), 0);
    add("z");
    rebalance();
    assert_heads_good(115);
}

/* Whatever the nodes, the rows and the changes are, the rounds come to an end. */
static void test_rounds_end(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < SEEDS; seed++) {
        struct kho_random random;
        char zones[NODES_MAX] = "";
        kho_random_init(&random, seed);
        uint32_t width = 4 + seed % 4, count = width + 2 + (uint32_t)kho_random_below(&random, 4);
        for (uint32_t n = 0; n < count; n++)
            zones[n] = (char)('a' + kho_random_below(&random, 2 + seed / 4 % 4));
        create(zones, width);
        shuffle_columns();
        for (uint32_t step = 0; step < 4; step++) {
            struct map_node *node = &g.nodes[kho_random_below(&random, count)];
            if (step % 2 == 0)
                node->state = MAP_NODE_DRAINING;
            else if (seed % 3 == 0)
                node->weight *= 3;
            else if (seed % 3 == 1)
                node->zone[0] = (char)('a' + kho_random_below(&random, 4));
            else
                node->machine = g.nodes[0].machine = 1;
            rebalance();
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_new_tables),
        cmocka_unit_test(test_growing_and_shrinking),
        cmocka_unit_test(test_mending),
        cmocka_unit_test(test_rounds_end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
