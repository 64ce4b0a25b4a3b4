/* rate_search_test.c: tests the syntax of a latency target, the verdict on a trial, and that the
 * search finds the limit of a simulated cluster although one trial is wrong. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "bench/util/rate_search.h"

/* A target has a percentile, '<' and a time with a unit. */
static void targets(void **state)
{
    static const char *const invalid[] = {"",         "p99",      "p99<",      "p99<5",
                                          "p99>5ms",  "p9<5ms",   "p95<5ms",   "<5ms",
                                          "p99<0ms",  "p99<-1ms", "p99<nanms", "p99<infs",
                                          "p99<5msx", "p99<ms",   "p99<=5ms",  "p9999<5ms"};
    struct latency_target t;
    (void)state;
    assert_true(latency_target_parse("p99<5ms", &t));
    assert_string_equal(t.name, "p99");
    assert_true(t.percent == 99 && t.limit_us == 5000);
    assert_true(latency_target_parse("p999 < 1.5 s", &t));
    assert_true(t.percent > 99.89 && t.percent < 99.91 && t.limit_us == 1.5e6);
    assert_true(latency_target_parse("p99.9<1ms", &t));
    assert_true(t.percent > 99.89 && t.percent < 99.91 && t.limit_us == 1000);
    assert_true(latency_target_parse("max<250us", &t));
    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++)
        assert_false(latency_target_parse(invalid[i], &t));
    assert_true(t.percent == 100 && t.limit_us == 250);
}

/* A low latency does not excuse errors, calls that never started, or a growing queue. */
static void verdicts(void **state)
{
    const struct latency_target target = {"p99", 99, 5000};
    static const struct {
        struct rate_trial trial;
        const char *failure;
    } cases[] = {
        {{.latency_us = 5000, .due = 100, .completed = 100}, "too slow"},
        {{.latency_us = 1, .due = 100, .completed = 100, .errors = 1}, "records failed"},
        {{.latency_us = 1, .due = 100, .completed = 99, .never_started = 1},
         "more calls were due than --inflight allows"},
        {{.latency_us = 1, .due = 100, .completed = 90}, "fell behind"},
        {{.latency_us = 0}, "fell behind"},
    };
    (void)state;
    assert_null(rate_trial_failure(
        &(struct rate_trial){.latency_us = 4999, .due = 100, .completed = 98}, &target));
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        assert_string_equal(rate_trial_failure(&cases[i].trial, &target), cases[i].failure);
}

/* Searches a cluster that meets the target up to `limit`. Trial number `wrong` has the opposite
 * outcome. */
static struct rate_search search(double limit, int wrong)
{
    struct rate_search s;
    rate_search_init(&s, 10000, 20, 1e6);
    for (int trial = 0; s.rate > 0; trial++) {
        assert_true(trial < 25 && s.rate >= 20 && s.rate <= 1e6);
        rate_search_record(&s, (s.rate <= limit) != (trial == wrong));
    }
    return s;
}

/* The result is within 5 % of the limit, whichever single trial is wrong. */
static void finds_the_limit(void **state)
{
    static const double limits[] = {20, 77, 2500, 9999, 10000, 34567, 999999};
    (void)state;
    for (size_t i = 0; i < sizeof limits / sizeof limits[0]; i++) {
        double found = search(limits[i], -1).met;
        assert_true(found <= limits[i] && found * 1.05 > limits[i]);
        for (int wrong = 0; wrong < 25; wrong++)
            assert_true(search(limits[i], wrong).met == found);
    }
}

/* The search ends at its bounds if no rate, or every rate, meets the target. */
static void bounds(void **state)
{
    (void)state;
    struct rate_search none = search(19, 3), all = search(1e9, 3);
    assert_true(none.met == 0 && none.missed == 20);
    assert_true(all.met == 1e6 && all.missed == 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(targets), cmocka_unit_test(verdicts),
                                       cmocka_unit_test(finds_the_limit), cmocka_unit_test(bounds)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
