/* period_test.c: tests that a period of years never ends before its anniversary. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <time.h>

#include <cmocka.h>

#include <internal/base/period.h>

static void years_end_within_a_day_after_the_anniversary(void **state)
{
    (void)state;
    for (int years = 1; years <= 70; years++)
        for (int month = 0; month < 48; month++) {
            struct tm written = {.tm_year = 125, .tm_mon = month, .tm_mday = 1};
            struct tm anniversary = {.tm_year = 125 + years, .tm_mon = month, .tm_mday = 1};
            const uint64_t needed_s = (uint64_t)(timegm(&anniversary) - timegm(&written));
            assert_in_range(period_ms((uint64_t)years * PERIOD_YEAR_S) / 1000, needed_s,
                            needed_s + PERIOD_DAY_S);
        }
}

static void other_periods_are_exact(void **state)
{
    static const uint64_t periods_s[] = {0, 1, 6 * 3600, 90 * PERIOD_DAY_S, 3653 * PERIOD_DAY_S};
    (void)state;
    for (size_t i = 0; i < sizeof periods_s / sizeof *periods_s; i++)
        assert_int_equal(period_ms(periods_s[i]), periods_s[i] * 1000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(years_end_within_a_day_after_the_anniversary),
        cmocka_unit_test(other_periods_are_exact),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
