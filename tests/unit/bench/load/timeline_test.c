/* timeline_test.c: tests that each point of a time series describes only its own interval, and the
 * rows that compare the intervals. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <math.h>

#include "bench/load/timeline.h"

static struct timeline timeline;
static struct timeline_totals totals;

static int setup(void **state)
{
    (void)state;
    timeline = (struct timeline){.points = json_array()};
    totals = (struct timeline_totals){.nodes = {.nodes = 3, .complete = true, .cpu_us = 7e6}};
    timeline_start(&timeline, &totals.nodes);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    json_decref(timeline.points);
    return 0;
}

/* Lets two seconds pass, in which `calls` calls of one record take `us` each. */
static const json_t *interval(uint64_t calls, uint64_t us)
{
    totals.seconds += 2;
    totals.records += calls;
    totals.nodes.cpu_us += 1e6;
    histogram_add(&totals.latency, us * 1000, calls);
    return timeline_add_interval(&timeline, &totals);
}

static bool near(double value, double expected)
{
    return fabs(value - expected) <= expected * 0.002;
}

/* Slow calls and errors do not show in later points, and a stall has no latency. */
static void points_are_independent(void **state)
{
    (void)state;
    totals.errors = 3;
    const json_t *slow = interval(100, 9000), *fast = interval(50, 400), *stall = interval(0, 0);
    assert_true(near(member_number(slow, "p99"), 9000) && member_number(slow, "errors") == 3);
    assert_true(near(member_number(fast, "max"), 400) && member_number(fast, "errors") == 0);
    assert_true(member_number(fast, "rate") == 25 && member_number(fast, "nodes_cores") == 0.5);
    assert_true(member_number(stall, "rate") == 0 && isnan(member_number(stall, "p99")));

    totals = (struct timeline_totals){.nodes = totals.nodes};
    timeline_start(&timeline, &totals.nodes);
    const json_t *next = interval(10, 400);
    assert_true(member_number(next, "time") == 8 && member_number(next, "rate") == 5);
}

/* The CPU time is left out if a node has restarted, or is missing at either end of an interval. */
static void nodes_that_fail(void **state)
{
    (void)state;
    totals.nodes.cpu_us = 0;
    assert_null(json_object_get(interval(1, 1), "nodes_cores"));
    totals.nodes.complete = false;
    assert_null(json_object_get(interval(1, 1), "nodes_rss"));
    totals.nodes.complete = true;
    assert_null(json_object_get(interval(1, 1), "nodes_cores"));
    assert_non_null(json_object_get(interval(1, 1), "nodes_cores"));
}

/* The rows have the median and the worst p99, the steal time during the worst, and the first and
 * the highest resident memory. */
static void rows(void **state)
{
    static const struct {
        uint64_t us;
        double resident_mb;
    } intervals[] = {{2000, 50}, {9000, 40}, {1000, 70}, {4000, 60}};
    struct report report;
    (void)state;
    for (size_t i = 0; i < sizeof intervals / sizeof intervals[0]; i++) {
        totals.nodes.resident_bytes = intervals[i].resident_mb * 1e6;
        totals.steal_seconds += (double)(i + 2);
        interval(100, intervals[i].us);
    }
    report_init(&report, "test");
    timeline_report(&timeline, &report);
    assert_true(near(report_ratio_or_value(&report, "interval.p99.median"), 3000));
    assert_true(near(report_ratio_or_value(&report, "interval.p99.worst"), 9000));
    assert_true(report_ratio_or_value(&report, "interval.steal") == 1.5);
    assert_true(report_ratio_or_value(&report, "memory.rss.first") == 50);
    assert_true(report_ratio_or_value(&report, "memory.rss.max") == 70);
    report_fini(&report);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(points_are_independent, setup, teardown),
        cmocka_unit_test_setup_teardown(nodes_that_fail, setup, teardown),
        cmocka_unit_test_setup_teardown(rows, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
