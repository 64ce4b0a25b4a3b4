/* placement_memory_test.c: tests that a failed allocation leaves the output table unchanged. The
 * linker redirects malloc() and calloc() to the wrappers below. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/admin/placement/placement.h"

enum { PARTITIONS = 64, NODES = 5, WIDTH = 3 };

/* Allocation number `fail_at` fails, unless that is 0. */
static uint32_t allocations, fail_at;

void *__real_malloc(size_t size);
void *__real_calloc(size_t count, size_t size);
void *__wrap_malloc(size_t size);
void *__wrap_calloc(size_t count, size_t size);

void *__wrap_malloc(size_t size)
{
    return ++allocations == fail_at ? NULL : __real_malloc(size);
}

void *__wrap_calloc(size_t count, size_t size)
{
    return ++allocations == fail_at ? NULL : __real_calloc(count, size);
}

static void nodes_make(struct map_node *nodes)
{
    memset(nodes, 0, NODES * sizeof *nodes);
    for (uint32_t i = 0; i < NODES; i++) {
        nodes[i].weight = 1;
        nodes[i].state = MAP_NODE_UP;
    }
}

/* Fails each allocation of a computation once. The leak checker of the test build verifies that all
 * other memory is freed. */
static void each_fails(const uint16_t *now)
{
    static uint16_t table[PARTITIONS * WIDTH], before[PARTITIONS * WIDTH];
    struct map_node nodes[NODES];
    int rc = -ENOMEM;
    nodes_make(nodes);
    memset(before, 0x5A, sizeof before);
    for (uint32_t n = 1; rc != 0; n++) {
        memcpy(table, before, sizeof table);
        allocations = 0;
        fail_at = n;
        rc = placement_balance(nodes, NODES, PARTITIONS, WIDTH, now, table);
        fail_at = 0;
        if (rc == 0) {
            assert_true(allocations < n && n > 5);
            assert_memory_not_equal(table, before, sizeof table);
        } else {
            assert_int_equal(rc, -ENOMEM);
            assert_memory_equal(table, before, sizeof table);
        }
    }
}

/* Computing a first table fails cleanly without memory. */
static void test_no_memory_for_a_first_table(void **state)
{
    (void)state;
    each_fails(NULL);
}

/* Rebalancing an existing table fails cleanly without memory. */
static void test_no_memory_for_a_change(void **state)
{
    (void)state;
    static uint16_t now[PARTITIONS * WIDTH];
    for (uint32_t i = 0; i < PARTITIONS * WIDTH; i++)
        now[i] = (uint16_t)(i % WIDTH);
    each_fails(now);
}

/* placement_fullest() returns 0 if an allocation fails. */
static void test_no_memory_to_find_the_fullest(void **state)
{
    (void)state;
    static uint16_t table[PARTITIONS * WIDTH];
    struct map_node nodes[NODES];
    nodes_make(nodes);
    assert_int_equal(placement_balance(nodes, NODES, PARTITIONS, WIDTH, NULL, table), 0);
    uint32_t fullest = placement_fullest(nodes, NODES, PARTITIONS, WIDTH, table);
    assert_in_range(fullest, 1000, 1100);
    for (uint32_t n = 1;; n++) {
        allocations = 0;
        fail_at = n;
        uint32_t found = placement_fullest(nodes, NODES, PARTITIONS, WIDTH, table);
        fail_at = 0;
        if (allocations < n) {
            assert_int_equal(found, fullest);
            break;
        }
        assert_int_equal(found, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_no_memory_for_a_first_table),
        cmocka_unit_test(test_no_memory_for_a_change),
        cmocka_unit_test(test_no_memory_to_find_the_fullest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
