/* pace_test.c: a repair copies no more a second than it may, less where nodes answer late, and
 * never stands still. */
#include "client/reconcile/throttle.h"
#include "tests/lib/unit.h"

#define MS            1000000ull
#define FULL_SPEED_MS 11000 /* until then the rate has grown to the bound */

/* Of the node that answers. */
static uint64_t best_ns;

static void begin(struct pace *pace, uint64_t bound, struct kho_now now)
{
    best_ns = 0;
    pace_init(pace, bound, now);
}

/* Copies whatever it may, `chunk` bytes at a time, for so long; returns the bytes. */
static uint64_t copy(struct pace *pace, struct kho_now *now, uint64_t ms, uint64_t chunk,
                     uint64_t answer_ns)
{
    uint64_t bytes = 0;
    for (uint64_t i = 0; i < ms; i++) {
        now->mono_ns += MS;
        pace_works(pace, *now);
        pace_serves(pace, *now);
        if (i % 10 == 0 && answer_ns != 0)
            pace_heard(pace, &best_ns, answer_ns, *now);
        if (!pace_may(pace, *now))
            continue;
        pace_took(pace, chunk);
        bytes += chunk;
    }
    return bytes;
}

static void test_bound(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    begin(&pace, 10000000, now);
    copy(&pace, &now, FULL_SPEED_MS, 100000, MS / 4);
    uint64_t bytes = copy(&pace, &now, 10000, 100000, MS / 4);
    assert_in_range(bytes, 98000000, 102000000);
    /* A pause saves up little. */
    now.mono_ns += 60000 * MS;
    bytes = copy(&pace, &now, 1000, 100000, MS / 4);
    assert_in_range(bytes, 9800000, 10600000);
}

static void test_late_answers(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    begin(&pace, 64000000, now);
    copy(&pace, &now, FULL_SPEED_MS, 100000, MS / 4);
    uint64_t fast = copy(&pace, &now, 5000, 100000, MS / 4);
    copy(&pace, &now, 1000, 100000, 20 * MS);
    uint64_t slow = copy(&pace, &now, 5000, 100000, 20 * MS);
    assert_in_range(slow, 4000000, fast / 20); /* a 64th of the bound is five millions */
    /* And up again. */
    copy(&pace, &now, FULL_SPEED_MS, 100000, MS / 4);
    assert_in_range(copy(&pace, &now, 5000, 100000, MS / 4), fast * 9 / 10, fast * 11 / 10);
}

/* Nodes that answer late above some rate are seldom asked for more, and get nearly that much. */
static void test_knee(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    enum { KNEE_ANSWERS = 4000 };
    uint32_t falls = 0;
    double sum = 0;
    begin(&pace, 64000000, now);
    for (uint32_t i = 0; i < KNEE_ANSWERS; i++) {
        double before = pace.rate;
        now.mono_ns += 10 * MS;
        pace_works(&pace, now);
        pace_serves(&pace, now);
        pace_heard(&pace, &best_ns, before > 16000000 ? 20 * MS : MS / 4, now);
        falls += pace.rate < before;
        sum += pace.rate;
    }
    assert_in_range(falls, 2, 10);
    assert_in_range((uint64_t)(sum / KNEE_ANSWERS), 12000000, 16000000);
}

/* A machine that now and then stands still by itself, while nothing is copied, is no reason to copy
 * less. */
static void test_late_by_itself(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    begin(&pace, 64000000, now);
    for (uint32_t i = 0; i < 2000; i++) {
        now.mono_ns += 5 * MS;
        pace_works(&pace, now);
        now.mono_ns += 45 * MS;
        pace_serves(&pace, now);
        pace_heard(&pace, &best_ns, i % 4 == 0 ? 40 * MS : MS / 4, now);
    }
    assert_true(pace.rate >= 64000000);
    pace_works(&pace, now);
    now.mono_ns += 45 * MS;
    pace_heard(&pace, &best_ns, 45 * MS, now); /* asked while something was */
    assert_true(pace.rate < 64000000);
}

/* A node in another city isn't late because one next door is faster. */
static void test_far_node(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    uint64_t far_ns = 0;
    begin(&pace, 64000000, now);
    for (uint32_t i = 0; i < 1000; i++) {
        now.mono_ns += 10 * MS;
        pace_works(&pace, now);
        pace_serves(&pace, now);
        pace_heard(&pace, i % 2 == 0 ? &best_ns : &far_ns, i % 2 == 0 ? MS / 5 : 15 * MS, now);
    }
    assert_true(pace.rate >= 64000000);
    pace_heard(&pace, &far_ns, 35 * MS, now);
    assert_true(pace.rate < 64000000);
}

/* Where no service asks for anything nobody minds how late answers are, until one does. */
static void test_nobody_asks(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    begin(&pace, 64000000, now);
    for (uint32_t i = 0; i < 500; i++) {
        now.mono_ns += 10 * MS;
        pace_works(&pace, now);
        pace_heard(&pace, &best_ns, i % 4 == 0 ? 20 * MS : MS / 4, now);
    }
    assert_true(pace.rate >= 64000000);
    pace_serves(&pace, now);
    pace_heard(&pace, &best_ns, 20 * MS, now);
    assert_true(pace.rate <= 32000000);
}

/* What is put on the account at once has to be earned; the moment is told. */
static void test_wake(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    begin(&pace, 64000000, now); /* begins at a 16th of it */
    assert_true(pace_may(&pace, now));
    pace_took(&pace, 4000000);
    assert_false(pace_may(&pace, now));
    uint64_t at = pace_wake_ns(&pace);
    assert_in_range(at, now.mono_ns + 999 * MS, now.mono_ns + 1001 * MS);
    now.mono_ns = at - MS;
    assert_false(pace_may(&pace, now));
    now.mono_ns = at + MS;
    assert_true(pace_may(&pace, now));
}

static void test_none(void **state)
{
    (void)state;
    struct kho_now now = {.mono_ns = 1000 * MS};
    struct pace pace;
    begin(&pace, 0, now);
    pace_took(&pace, UINT64_MAX / 2);
    pace_heard(&pace, &best_ns, 10000 * MS, now);
    assert_true(pace_may(&pace, now));
    /* A bound below the least rate is a bound all the same. */
    begin(&pace, 1000, now);
    for (int i = 0; i < 100; i++)
        pace_heard(&pace, &best_ns, 1000 * MS + (uint64_t)i * MS, now);
    assert_true(pace.rate <= 1000);
    assert_true(pace.rate > 0);
    /* A late answer never makes it faster. */
    begin(&pace, 500000, now);
    double first = pace.rate;
    pace_works(&pace, now);
    pace_heard(&pace, &best_ns, MS / 4, now);
    pace_heard(&pace, &best_ns, 20 * MS, now);
    assert_true(pace.rate <= first + 500000 / 64.0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_bound),          cmocka_unit_test(test_late_answers),
        cmocka_unit_test(test_knee),           cmocka_unit_test(test_wake),
        cmocka_unit_test(test_late_by_itself), cmocka_unit_test(test_far_node),
        cmocka_unit_test(test_nobody_asks),    cmocka_unit_test(test_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
