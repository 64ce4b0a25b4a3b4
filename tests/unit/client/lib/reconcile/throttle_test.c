/* throttle_test.c: tests that a repair stays within its rate limit, slows down if nodes respond
 * late, and never stops completely. */
#include "client/lib/reconcile/throttle.h"
#include "tests/lib/unit.h"

#define MS            1000000ull
#define FULL_SPEED_MS 11000 /* time for the rate to reach the limit */

/* The lowest latency measured for the simulated node. */
static uint64_t best_ns;

static void begin(struct throttle *throttle, uint64_t bound, struct kho_now now)
{
    best_ns = 0;
    throttle_init(throttle, bound, now);
}

/* Copies `chunk` bytes whenever the throttle allows it, for `ms` milliseconds. Returns the bytes
 * copied. */
static uint64_t copy(struct throttle *throttle, struct kho_now *now, uint64_t ms, uint64_t chunk,
                     uint64_t latency_ns)
{
    uint64_t bytes = 0;
    for (uint64_t i = 0; i < ms; i++) {
        now->mono_ns += MS;
        throttle_note_work(throttle, *now);
        throttle_note_traffic(throttle, *now);
        if (i % 10 == 0 && latency_ns != 0)
            throttle_note_latency(throttle, &best_ns, latency_ns, *now);
        if (!throttle_allows(throttle, *now))
            continue;
        throttle_charge(throttle, chunk);
        bytes += chunk;
    }
    return bytes;
}

/* The rate settles at the limit. */
static void test_bound(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    begin(&throttle, 10000000, now);
    copy(&throttle, &now, FULL_SPEED_MS, 100000, MS / 4);
    uint64_t bytes = copy(&throttle, &now, 10000, 100000, MS / 4);
    assert_in_range(bytes, 98000000, 102000000);
    /* A pause allows only a small burst afterwards. */
    now.mono_ns += 60000 * MS;
    bytes = copy(&throttle, &now, 1000, 100000, MS / 4);
    assert_in_range(bytes, 9800000, 10600000);
}

/* Late responses lower the rate, but not below a minimum. */
static void test_late_responses(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    begin(&throttle, 64000000, now);
    copy(&throttle, &now, FULL_SPEED_MS, 100000, MS / 4);
    uint64_t fast = copy(&throttle, &now, 5000, 100000, MS / 4);
    copy(&throttle, &now, 1000, 100000, 20 * MS);
    uint64_t slow = copy(&throttle, &now, 5000, 100000, 20 * MS);
    /* The minimum rate is 1/64 of the limit, which is 5 MB in these 5 s. */
    assert_in_range(slow, 4000000, fast / 20);
    /* The rate recovers when responses are fast again. */
    copy(&throttle, &now, FULL_SPEED_MS, 100000, MS / 4);
    assert_in_range(copy(&throttle, &now, 5000, 100000, MS / 4), fast * 9 / 10, fast * 11 / 10);
}

/* If nodes become slow above some rate, the throttle stays just below that rate and seldom exceeds
 * it. */
static void test_knee(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    enum { KNEE_RESPONSES = 4000 };
    uint32_t falls = 0;
    double sum = 0;
    begin(&throttle, 64000000, now);
    for (uint32_t i = 0; i < KNEE_RESPONSES; i++) {
        double before = throttle.rate;
        now.mono_ns += 10 * MS;
        throttle_note_work(&throttle, now);
        throttle_note_traffic(&throttle, now);
        throttle_note_latency(&throttle, &best_ns, before > 16000000 ? 20 * MS : MS / 4, now);
        falls += throttle.rate < before;
        sum += throttle.rate;
    }
    assert_in_range(falls, 2, 10);
    assert_in_range((uint64_t)(sum / KNEE_RESPONSES), 12000000, 16000000);
}

/* Latency spikes that occur while nothing is being copied do not lower the rate. */
static void test_late_by_itself(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    begin(&throttle, 64000000, now);
    for (uint32_t i = 0; i < 2000; i++) {
        now.mono_ns += 5 * MS;
        throttle_note_work(&throttle, now);
        now.mono_ns += 45 * MS;
        throttle_note_traffic(&throttle, now);
        throttle_note_latency(&throttle, &best_ns, i % 4 == 0 ? 40 * MS : MS / 4, now);
    }
    assert_true(throttle.rate >= 64000000);
    throttle_note_work(&throttle, now);
    now.mono_ns += 45 * MS;
    throttle_note_latency(&throttle, &best_ns, 45 * MS, now); /* this request overlapped a copy */
    assert_true(throttle.rate < 64000000);
}

/* Each node's latency is compared with the lowest that was measured for that node, so a distant
 * node does not count as late. */
static void test_far_node(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    uint64_t far_ns = 0;
    begin(&throttle, 64000000, now);
    for (uint32_t i = 0; i < 1000; i++) {
        now.mono_ns += 10 * MS;
        throttle_note_work(&throttle, now);
        throttle_note_traffic(&throttle, now);
        throttle_note_latency(&throttle, i % 2 == 0 ? &best_ns : &far_ns,
                              i % 2 == 0 ? MS / 5 : 15 * MS, now);
    }
    assert_true(throttle.rate >= 64000000);
    throttle_note_latency(&throttle, &far_ns, 35 * MS, now);
    assert_true(throttle.rate < 64000000);
}

/* Late responses lower the rate only while applications are using the cluster. */
static void test_no_application_load(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    begin(&throttle, 64000000, now);
    for (uint32_t i = 0; i < 500; i++) {
        now.mono_ns += 10 * MS;
        throttle_note_work(&throttle, now);
        throttle_note_latency(&throttle, &best_ns, i % 4 == 0 ? 20 * MS : MS / 4, now);
    }
    assert_true(throttle.rate >= 64000000);
    throttle_note_traffic(&throttle, now);
    throttle_note_latency(&throttle, &best_ns, 20 * MS, now);
    assert_true(throttle.rate <= 32000000);
}

/* After a large copy, the throttle blocks for the corresponding time and reports when that ends. */
static void test_wake(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    begin(&throttle, 64000000, now); /* the initial rate is 1/16 of the limit */
    assert_true(throttle_allows(&throttle, now));
    throttle_charge(&throttle, 4000000);
    assert_false(throttle_allows(&throttle, now));
    uint64_t at = throttle_wake_ns(&throttle);
    assert_in_range(at, now.mono_ns + 999 * MS, now.mono_ns + 1001 * MS);
    now.mono_ns = at - MS;
    assert_false(throttle_allows(&throttle, now));
    now.mono_ns = at + MS;
    assert_true(throttle_allows(&throttle, now));
}

/* A limit of 0 disables the throttle, and very low limits are respected. */
static void test_none(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct throttle throttle;
    begin(&throttle, 0, now);
    throttle_charge(&throttle, UINT64_MAX / 2);
    throttle_note_latency(&throttle, &best_ns, 10000 * MS, now);
    assert_true(throttle_allows(&throttle, now));
    /* A limit below the minimum rate still applies. */
    begin(&throttle, 1000, now);
    for (int i = 0; i < 100; i++)
        throttle_note_latency(&throttle, &best_ns, 1000 * MS + (uint64_t)i * MS, now);
    assert_true(throttle.rate <= 1000);
    assert_true(throttle.rate > 0);
    /* A late response never increases the rate. */
    begin(&throttle, 500000, now);
    double first = throttle.rate;
    throttle_note_work(&throttle, now);
    throttle_note_latency(&throttle, &best_ns, MS / 4, now);
    throttle_note_latency(&throttle, &best_ns, 20 * MS, now);
    assert_true(throttle.rate <= first + 500000 / 64.0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_bound),
        cmocka_unit_test(test_late_responses),
        cmocka_unit_test(test_knee),
        cmocka_unit_test(test_wake),
        cmocka_unit_test(test_late_by_itself),
        cmocka_unit_test(test_far_node),
        cmocka_unit_test(test_no_application_load),
        cmocka_unit_test(test_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
