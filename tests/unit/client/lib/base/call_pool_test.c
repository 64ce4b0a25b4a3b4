/* call_pool_test.c: tests that the memory of large calls is reused within bounds, and is released
 * when the heap runs out. */
#include "tests/lib/client/fake_cluster.h"

#include "client/lib/base/call_pool.h"

enum { BYTES = 200000 };

/* A pooled block is reused for a call of similar size, but not for a larger or a much smaller
 * one. */
static void test_used_again(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct pooled_block first = call_pool_get(cluster->client, BYTES);
    call_pool_put(cluster->client, first);
    const size_t sizes[] = {BYTES + 100, BYTES * 3 / 4, first.bytes + 1, BYTES / 4};
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        struct pooled_block pooled = call_pool_get(cluster->client, sizes[i]);
        assert_int_equal(pooled.block == first.block, i < 2);
        assert_true(pooled.bytes >= sizes[i]);
        memset(pooled.block, 1, pooled.bytes);
        call_pool_put(cluster->client, pooled);
    }
    fake_destroy(cluster);
}

/* The pool keeps a bounded number of blocks, and none that is very small or very large. */
static void test_bounded(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct pooled_block taken[3 * CALL_POOL_BLOCKS_IDLE];
    uint64_t live = cluster->live;
    call_pool_put(cluster->client, call_pool_get(cluster->client, CALL_POOL_BYTES_MIN - 1));
    call_pool_put(cluster->client, call_pool_get(cluster->client, CALL_POOL_BYTES_MAX + 1));
    assert_int_equal(cluster->live, live);
    for (size_t i = 0; i < KHO_COUNT_OF(taken); i++)
        taken[i] = call_pool_get(cluster->client, BYTES);
    for (size_t i = 0; i < KHO_COUNT_OF(taken); i++)
        call_pool_put(cluster->client, taken[i]);
    assert_int_equal(cluster->live, live + CALL_POOL_BLOCKS_IDLE);
    fake_destroy(cluster);
}

/* If an allocation fails, the pool frees its blocks and retries before it reports failure. */
static void test_freed_when_out_of_memory(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    uint64_t live = cluster->live;
    call_pool_put(cluster->client, call_pool_get(cluster->client, BYTES));
    cluster->fail_at = cluster->allocations + 1;
    struct pooled_block larger = call_pool_get(cluster->client, CALL_POOL_BYTES_MAX);
    assert_non_null(larger.block);
    assert_int_equal(cluster->live, live + 1);
    cluster->fail_at = cluster->allocations + 1;
    assert_null(call_pool_get(cluster->client, BYTES).block);
    call_pool_put(cluster->client, larger);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_used_again),
        cmocka_unit_test(test_bounded),
        cmocka_unit_test(test_freed_when_out_of_memory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
