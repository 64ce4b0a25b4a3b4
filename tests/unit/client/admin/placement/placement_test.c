/* placement_test.c: tests that the placement table is balanced, spread over zones and
 * deterministic. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/admin/placement/placement.h"

enum { PARTITIONS = 1024, NODES_MAX = 16 };

struct fixture {
    struct map_node nodes[NODES_MAX];
    uint32_t count;
    uint16_t table[PARTITIONS * KHO_MAP_REPLICAS_MAX];
};

/* Creates nodes of weight 100 and assigns zones round-robin, or none if `zones` is 0. */
static void fixture_nodes(struct fixture *s, uint32_t count, uint32_t zones)
{
    memset(s, 0, sizeof *s);
    s->count = count;
    for (uint32_t i = 0; i < count; i++) {
        snprintf(s->nodes[i].name, sizeof s->nodes[i].name, "n%u", i);
        s->nodes[i].weight = 100;
        s->nodes[i].state = MAP_NODE_UP;
        if (zones > 0)
            snprintf(s->nodes[i].zone, sizeof s->nodes[i].zone, "z%u", i % zones);
    }
}

static uint32_t fixture_load(const struct fixture *s, uint32_t width, uint32_t replicas,
                             uint32_t node)
{
    uint32_t load = 0;
    for (uint32_t p = 0; p < PARTITIONS; p++)
        for (uint32_t k = 0; k < replicas; k++)
            load += s->table[p * width + k] == node;
    return load;
}

static void assert_distinct(const struct fixture *s, uint32_t width)
{
    for (uint32_t p = 0; p < PARTITIONS; p++)
        for (uint32_t k = 0; k < width; k++)
            for (uint32_t j = 0; j < k; j++)
                assert_int_not_equal(s->table[p * width + k], s->table[p * width + j]);
}

/* Seven equal nodes hold nearly the same number of replicas. This also holds if only the first one
 * or two replicas of each partition are counted, as for a collection with fewer replicas. */
static void test_balanced_in_every_prefix(void **state)
{
    (void)state;
    static struct fixture s;
    fixture_nodes(&s, 7, 0);
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 3, NULL, s.table), 0);
    assert_distinct(&s, 3);
    for (uint32_t replicas = 1; replicas <= 3; replicas++)
        for (uint32_t i = 0; i < s.count; i++)
            assert_in_range(fixture_load(&s, 3, replicas, i), PARTITIONS * replicas / 7 - 3,
                            PARTITIONS * replicas / 7 + 3);
}

/* A node of double weight holds twice as many replicas. */
static void test_targets_follow_weights(void **state)
{
    (void)state;
    static struct fixture s;
    fixture_nodes(&s, 6, 0);
    s.nodes[2].weight = 200;
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 3, NULL, s.table), 0);
    uint32_t target = PARTITIONS * 3 / 7;
    for (uint32_t i = 0; i < s.count; i++) {
        uint32_t want = i == 2 ? 2 * target : target;
        assert_in_range(fixture_load(&s, 3, 3, i), want - 8, want + 8);
    }
}

/* Every partition uses all zones, whether there are two or three. */
static void test_distinct_zones_while_they_last(void **state)
{
    (void)state;
    static struct fixture s;
    for (uint32_t zones = 2; zones <= 3; zones++) {
        fixture_nodes(&s, 9, zones);
        assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 3, NULL, s.table), 0);
        assert_distinct(&s, 3);
        for (uint32_t p = 0; p < PARTITIONS; p++) {
            uint32_t seen = 0;
            for (uint32_t k = 0; k < 3; k++)
                seen |= 1u << (s.table[p * 3 + k] % zones);
            assert_int_equal(seen, (1u << zones) - 1);
        }
    }
}

/* A node shares partitions with every other node, so that the repair after its loss is spread over
 * all of them. */
static void test_many_partners(void **state)
{
    (void)state;
    static struct fixture s;
    fixture_nodes(&s, 8, 0);
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 2, NULL, s.table), 0);
    for (uint32_t a = 0; a < s.count; a++)
        for (uint32_t b = a + 1; b < s.count; b++) {
            uint32_t together = 0;
            for (uint32_t p = 0; p < PARTITIONS; p++)
                together += (s.table[p * 2] == a && s.table[p * 2 + 1] == b) ||
                            (s.table[p * 2] == b && s.table[p * 2 + 1] == a);
            assert_in_range(together, 10, 80);
        }
}

/* The same input always gives the same table. */
static void test_same_input_same_table(void **state)
{
    (void)state;
    static struct fixture a, b;
    fixture_nodes(&a, 5, 3);
    fixture_nodes(&b, 5, 3);
    assert_int_equal(placement_balance(a.nodes, a.count, PARTITIONS, 3, NULL, a.table), 0);
    assert_int_equal(placement_balance(b.nodes, b.count, PARTITIONS, 3, NULL, b.table), 0);
    assert_memory_equal(a.table, b.table, sizeof a.table);
}

/* Nodes that are draining, out or of weight 0 get no partition. Too few remaining nodes is an
 * error. */
static void test_leaving_nodes_hold_nothing(void **state)
{
    (void)state;
    static struct fixture s;
    fixture_nodes(&s, 6, 0);
    s.nodes[0].state = MAP_NODE_DRAINING;
    s.nodes[1].state = MAP_NODE_OUT;
    s.nodes[2].weight = 0;
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 3, NULL, s.table), 0);
    for (uint32_t i = 0; i < 3; i++)
        assert_int_equal(fixture_load(&s, 3, 3, i), 0);
    s.table[0] = 77;
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 4, NULL, s.table), -EINVAL);
    /* A width or a node count that no map can have is an error too. */
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 0, NULL, s.table), -EINVAL);
    assert_int_equal(
        placement_balance(s.nodes, s.count, PARTITIONS, KHO_MAP_REPLICAS_MAX + 1, NULL, s.table),
        -EINVAL);
    assert_int_equal(placement_balance(s.nodes, UINT16_MAX, PARTITIONS, 3, NULL, s.table), -EINVAL);
    assert_int_equal(s.table[0], 77);
}

/* When the table gains a replica per partition, the new entries are assigned and almost all others
 * stay. */
static void test_empty_entries_are_assigned(void **state)
{
    (void)state;
    static struct fixture s;
    static uint16_t now[PARTITIONS * 3];
    fixture_nodes(&s, 6, 0);
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 2, NULL, s.table), 0);
    for (uint32_t p = 0; p < PARTITIONS; p++) {
        memcpy(now + (size_t)p * 3, s.table + (size_t)p * 2, 2 * sizeof *now);
        now[p * 3 + 2] = PLACEMENT_NONE;
    }
    assert_int_equal(placement_balance(s.nodes, s.count, PARTITIONS, 3, now, s.table), 0);
    assert_distinct(&s, 3);
    uint32_t moved = 0;
    for (uint32_t i = 0; i < PARTITIONS * 3; i++) {
        assert_in_range(s.table[i], 0, s.count - 1);
        moved += now[i] != PLACEMENT_NONE && s.table[i] != now[i];
    }
    assert_in_range(moved, 0, PARTITIONS / 50);
    for (uint32_t i = 0; i < s.count; i++)
        assert_in_range(fixture_load(&s, 3, 3, i), PARTITIONS / 2 - 1, PARTITIONS / 2 + 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_balanced_in_every_prefix),
        cmocka_unit_test(test_targets_follow_weights),
        cmocka_unit_test(test_distinct_zones_while_they_last),
        cmocka_unit_test(test_many_partners),
        cmocka_unit_test(test_same_input_same_table),
        cmocka_unit_test(test_leaving_nodes_hold_nothing),
        cmocka_unit_test(test_empty_entries_are_assigned),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
