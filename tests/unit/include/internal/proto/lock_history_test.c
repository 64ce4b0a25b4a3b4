/* lock_history_test.c: compares a lock's history with every small timeline of that lock (R20). No
 * real erasure may be doubted, and no entry may erase a record that was never free. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <internal/proto/lock_history.h>

enum { STEPS = 7, PERIOD_MAX = 4 };

static uint64_t ms_of(unsigned step)
{
    return UINT64_C(1800000000000) + step * UINT64_C(1000);
}

/* The lock is periods[t] seconds long from just before the time t. */
static void timeline_check(const uint32_t periods[STEPS], struct kho_lock_history history)
{
    for (unsigned born = 0; born < STEPS; born++) {
        bool was_free = false;
        for (unsigned time = born + 1; time < STEPS; time++)
            was_free |= periods[time - 1] > 0 && born + periods[time - 1] <= time;

        for (unsigned time = born; time < STEPS; time++) {
            const bool is_real = born + periods[time] <= time;
            const bool counts = born + periods[STEPS - 1] <= time ||
                                lock_history_has_gap(history, ms_of(born), ms_of(time));
            if (is_real || !was_free)
                assert_int_equal(counts, is_real);
        }
    }
}

static unsigned timelines_check(uint32_t periods[STEPS], unsigned time,
                                struct kho_lock_history history)
{
    if (time == STEPS) {
        timeline_check(periods, history);
        return 1;
    }

    unsigned count = 0;
    const uint32_t before = time > 0 ? periods[time - 1] : 0;
    for (periods[time] = before; periods[time] <= PERIOD_MAX; periods[time]++) {
        const bool changes = time > 0 && periods[time] != before;
        count +=
            timelines_check(periods, time + 1,
                            changes ? lock_history_extend(history, before, ms_of(time)) : history);
    }
    return count;
}

static void the_gaps_are_those_of_the_timeline(void **state)
{
    uint32_t periods[STEPS];
    (void)state;
    assert_int_equal(timelines_check(periods, 0, (struct kho_lock_history){0}), 330);
}

static void a_clock_that_is_behind_closes_no_gap(void **state)
{
    const struct kho_lock_history first =
        lock_history_extend((struct kho_lock_history){0}, 0, ms_of(5));
    const struct lock_history second = lock_history_decode(lock_history_extend(first, 1, ms_of(2)));
    (void)state;
    assert_int_equal(second.began_ms, ms_of(5));
    assert_int_equal(second.changed_ms, ms_of(5));
    assert_int_equal(second.lapsed_ms, ms_of(4));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_gaps_are_those_of_the_timeline),
        cmocka_unit_test(a_clock_that_is_behind_closes_no_gap),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
