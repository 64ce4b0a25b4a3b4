/* spare_test.c: the blocks of large calls are used again, within bounds, and cost nobody memory
 * that is needed. */
#include "tests/lib/client/fake_cluster.h"

#include "client/base/call_pool.h"

enum { BYTES = 200000 };

/* A block serves the next call of about its size, but no larger and no far smaller one. */
static void test_used_again(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct spare first = spare_take(cluster->client, BYTES);
    spare_give(cluster->client, first);
    const size_t sizes[] = {BYTES + 100, BYTES * 3 / 4, first.bytes + 1, BYTES / 4};
    for (size_t i = 0; i < KHO_COUNT_OF(sizes); i++) {
        struct spare spare = spare_take(cluster->client, sizes[i]);
        assert_int_equal(spare.block == first.block, i < 2);
        assert_true(spare.bytes >= sizes[i]);
        memset(spare.block, 1, spare.bytes);
        spare_give(cluster->client, spare);
    }
    fake_destroy(cluster);
}

/* Of many that come back a few stay, and none that is very small or very large. */
static void test_bounded(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    struct spare taken[3 * SPARES_MAX];
    uint64_t live = cluster->live;
    spare_give(cluster->client, spare_take(cluster->client, SPARE_BYTES_MIN - 1));
    spare_give(cluster->client, spare_take(cluster->client, SPARE_BYTES_MAX + 1));
    assert_int_equal(cluster->live, live);
    for (size_t i = 0; i < KHO_COUNT_OF(taken); i++)
        taken[i] = spare_take(cluster->client, BYTES);
    for (size_t i = 0; i < KHO_COUNT_OF(taken); i++)
        spare_give(cluster->client, taken[i]);
    assert_int_equal(cluster->live, live + SPARES_MAX);
    fake_destroy(cluster);
}

/* A heap that has nothing gets what is kept before a call is refused. */
static void test_given_up_in_need(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_open();
    uint64_t live = cluster->live;
    spare_give(cluster->client, spare_take(cluster->client, BYTES));
    cluster->fail_at = cluster->allocations + 1;
    struct spare larger = spare_take(cluster->client, SPARE_BYTES_MAX);
    assert_non_null(larger.block);
    assert_int_equal(cluster->live, live + 1);
    cluster->fail_at = cluster->allocations + 1;
    assert_null(spare_take(cluster->client, BYTES).block);
    spare_give(cluster->client, larger);
    fake_destroy(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_used_again),
        cmocka_unit_test(test_bounded),
        cmocka_unit_test(test_given_up_in_need),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
