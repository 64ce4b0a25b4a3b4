/* thresholds_test.c: the most specific rule applies, and a mistaken one is refused. */
#include "client/tools/ops/backup/check/thresholds.h"
#include "tests/lib/unit.h"

#include "client/tools/ops/backup/check/census.h"

static unsigned percent_of(const char *rules, const char *name)
{
    struct thresholds thresholds;
    assert_int_equal(thresholds_parse(rules, &thresholds, NULL), 0);
    unsigned percent = thresholds_percent(&thresholds, name);
    thresholds_fini(&thresholds);
    return percent;
}

/* The order of the rules does not matter, and none of them exempts a hold. */
static void most_specific_rule(void **state)
{
    (void)state;
    static const char *const orders[] = {"*=exempt, tax*=99%, tax=1%", "tax=1%,tax*=99%,*=exempt"};
    for (size_t i = 0; i < sizeof orders / sizeof *orders; i++) {
        assert_int_equal(percent_of(orders[i], "tax"), 1);
        assert_int_equal(percent_of(orders[i], "taxes"), 99);
        assert_int_equal(percent_of(orders[i], "ta"), CENSUS_EXEMPT);
        assert_int_equal(percent_of(orders[i], "kho.hold.case.1"), CENSUS_DEFAULT_PERCENT);
    }

    assert_int_equal(percent_of("", "tax"), CENSUS_DEFAULT_PERCENT);
    assert_int_equal(percent_of("tax=1%", "taxes"), CENSUS_DEFAULT_PERCENT);
}

/* No mistake selects a threshold silently. */
static void mistakes(void **state)
{
    (void)state;
    static const char *const texts[] = {"a",     "a=",     "=1%",    "a=1",       "a=%",
                                        "a=0%",  "a=100%", "a=-1%",  "a=0.5%",    "a=1%x",
                                        "a=off", "A=1%",   "a*b=1%", "a=1%,a=2%", "kho.*=exempt"};
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        struct thresholds thresholds;
        assert_int_equal(thresholds_parse(texts[i], &thresholds, NULL), OPS_EUSAGE);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(most_specific_rule),
        cmocka_unit_test(mistakes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
