/* commit_latency_test.c: tests the buckets of a histogram and the percentile of recent commits. */
#include "tests/lib/unit.h"

#include "node/store/log/commit_latency.h"

static const uint64_t MS = 1000000, MINUTE = 60000000000;

/* A bound belongs to its bucket, and one nanosecond more belongs to the next. */
static void test_buckets(void **state)
{
    (void)state;
    for (unsigned i = 0; i + 1 < KHO_LATENCY_BUCKETS; i++) {
        struct kho_latency latency = {0};
        wire_histogram_record(&latency, kho_latency_bound_us(i) * 1000);
        wire_histogram_record(&latency, kho_latency_bound_us(i) * 1000 + 1);
        assert_true(latency.buckets[i] == 1 && latency.buckets[i + 1] == 1);
    }
    struct kho_latency latency = {0};
    wire_histogram_record(&latency, 0);
    wire_histogram_record(&latency, UINT64_MAX);
    assert_true(latency.buckets[0] == 1 && latency.buckets[KHO_LATENCY_BUCKETS - 1] == 1);
}

/* One slow commit in a hundred does not show in the percentile, but two do. Commits are forgotten
 * after two minutes, except in the total. */
static void test_percentile(void **state)
{
    (void)state;
    struct commit_latency latency = {0};
    assert_int_equal(commit_latency_p99_us(&latency), 0);
    for (int i = 0; i < 99; i++)
        commit_latency_record(&latency, MINUTE, MINUTE + MS);
    assert_int_equal(commit_latency_p99_us(&latency), 1000);
    commit_latency_record(&latency, MINUTE, MINUTE + 20000 * MS);
    assert_int_equal(commit_latency_p99_us(&latency), 1024);
    commit_latency_record(&latency, MINUTE, MINUTE + 20000 * MS);
    commit_latency_advance(&latency, 3 * MINUTE - 1);
    assert_in_range(commit_latency_p99_us(&latency), 8388608, 20000000);
    commit_latency_advance(&latency, 3 * MINUTE);
    assert_int_equal(commit_latency_p99_us(&latency), 0);
    assert_int_equal(latency.total.buckets[5], 99);
    commit_latency_record(&latency, 3 * MINUTE, 3 * MINUTE);
    assert_int_equal(commit_latency_p99_us(&latency), 1);
    commit_latency_advance(&latency, 5 * MINUTE);
    assert_int_equal(commit_latency_p99_us(&latency), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_buckets),
        cmocka_unit_test(test_percentile),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
