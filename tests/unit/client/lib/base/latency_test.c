/* latency_test.c: tests the histogram of response times: its precision, its decay and its
 * expiry. */
#include "client/lib/base/latency.h"
#include "tests/lib/unit.h"

#define MS UINT64_C(1000000)

static void add_many(struct latency *latency, uint32_t count, uint64_t took_ns, uint64_t now_ns)
{
    for (uint32_t i = 0; i < count; i++)
        latency_add(latency, took_ns, now_ns);
}

/* There is no estimate before the sixteenth sample. */
static void test_first_estimate(void **state)
{
    (void)state;
    struct latency latency = {0};
    for (uint32_t i = 1; i < LATENCY_UPDATE_INTERVAL; i++)
        assert_false(latency_add(&latency, MS, i));
    assert_int_equal(latency_p99(&latency), 0);
    assert_true(latency_add(&latency, MS, LATENCY_UPDATE_INTERVAL));
    assert_true(latency_p99(&latency) > MS);
}

/* The estimate exceeds the sampled latency, but by no more than 25 %. */
static void test_bounds(void **state)
{
    (void)state;
    for (uint64_t took = 16384; took < UINT64_C(16) << 30; took += took / 7) {
        struct latency latency = {0};
        add_many(&latency, LATENCY_UPDATE_INTERVAL, took, 1);
        assert_true(latency_p99(&latency) > took);
        assert_true(latency_p99(&latency) <= took + took / 4 + 1);
    }
    struct latency fast = {0}, slow = {0};
    add_many(&fast, LATENCY_UPDATE_INTERVAL, 0, 1);
    assert_int_equal(latency_p99(&fast), 16384);
    add_many(&slow, LATENCY_UPDATE_INTERVAL, UINT64_MAX, 1);
    assert_int_equal(latency_p99(&slow), UINT64_C(1) << 34);
}

/* The estimate ignores 1 % of slow samples, but not 2 %. */
static void test_one_in_a_hundred(void **state)
{
    (void)state;
    struct latency latency = {0};
    for (uint32_t i = 1; i <= 800; i++)
        latency_add(&latency, i % 100 == 50 ? 900 * MS : MS, 1);
    assert_in_range(latency_p99(&latency), MS, 2 * MS);
    memset(&latency, 0, sizeof latency);
    for (uint32_t i = 1; i <= 800; i++)
        latency_add(&latency, i % 50 == 25 ? 900 * MS : MS, 1);
    assert_true(latency_p99(&latency) > 900 * MS);
}

/* Old samples decay, so a node that was slow for a long time is judged by its current latency. */
static void test_decay(void **state)
{
    (void)state;
    struct latency latency = {0};
    add_many(&latency, 100000, 200 * MS, 1);
    uint32_t needed = 0;
    while (latency_p99(&latency) > 200 * MS) {
        latency_add(&latency, MS, 1);
        assert_true(++needed < 10000);
    }
    /* After 7 halvings, 1,024 samples of 200 ms are less than 1 % of the total. */
    assert_in_range(needed, 512, 7 * LATENCY_HALVED_AT);
    add_many(&latency, 64, 200 * MS, 1);
    assert_true(latency_p99(&latency) > 200 * MS);
}

/* The histogram is reset after five seconds without a sample, and no earlier. */
static void test_stale(void **state)
{
    (void)state;
    struct latency latency = {0};
    add_many(&latency, 64, 200 * MS, 1);
    struct latency kept = latency;
    add_many(&kept, LATENCY_UPDATE_INTERVAL, MS, LATENCY_STALE_NS);
    assert_true(latency_p99(&kept) > 200 * MS);
    add_many(&latency, LATENCY_UPDATE_INTERVAL - 1, MS, 1 + LATENCY_STALE_NS);
    assert_int_equal(latency_p99(&latency), 0);
    latency_add(&latency, MS, 1 + LATENCY_STALE_NS);
    assert_in_range(latency_p99(&latency), MS, 2 * MS);
}

/* A window's percentiles are at most a quarter too high, its maximum is exact, and it keeps a
 * sample until the end of the next minute. */
static void test_window(void **state)
{
    (void)state;
    const uint64_t minute = LATENCY_MINUTE_NS, ms = 1000000;
    struct latency_window window = {0};
    assert_int_equal(latency_window_percentile(&window, 99, 0), 0);
    for (uint64_t i = 1; i <= 99; i++)
        latency_window_add(&window, i * ms, 7 * minute);
    latency_window_add(&window, 30000 * ms, 7 * minute);
    assert_in_range(latency_window_percentile(&window, 50, 7 * minute), 50 * ms, 62 * ms);
    assert_in_range(latency_window_percentile(&window, 99, 7 * minute), 99 * ms, 123 * ms);
    latency_window_add(&window, 3 * ms, 8 * minute);
    assert_int_equal(latency_window_percentile(&window, 100, 9 * minute - 1), 30000 * ms);
    assert_int_equal(latency_window_percentile(&window, 100, 9 * minute), 3 * ms);
    latency_window_add(&window, 2 * ms, 9 * minute);
    assert_int_equal(latency_window_percentile(&window, 99, 10 * minute), 2 * ms);
    assert_int_equal(latency_window_percentile(&window, 99, 11 * minute), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_first_estimate),
        cmocka_unit_test(test_bounds),
        cmocka_unit_test(test_one_in_a_hundred),
        cmocka_unit_test(test_decay),
        cmocka_unit_test(test_stale),
        cmocka_unit_test(test_window),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
