/* lanes_test.c: tests how lanes share threads, report to their supervisor, and stop. */
#include "client/tools/ops/cluster/lanes.h"
#include "tests/lib/unit.h"

#include <errno.h>

enum { COUNT = 8 };

/* Only the supervisor may touch these. */
static _Thread_local uint64_t g_records, g_warnings;

static void warning_cb(void *arg, const char *message)
{
    (void)arg, (void)message;
    g_warnings++;
}

static void progress_cb(void *arg, const struct ops_progress *progress)
{
    (void)arg;
    if (progress != NULL)
        g_records = progress->records;
}

static bool until_the_others_end(void *arg)
{
    (void)arg;
    return g_records < COUNT - 1;
}

/* Lane 0 stalls until it is stopped. The others return the status at `arg`. */
static int work(struct lane *lane, void *arg, struct ops_error *error)
{
    while (lane->index == 0 && lane_proceeds(lane))
        uv_sleep(1);
    if (lane->index == 0)
        return ops_fail(error, KHO_ECANCELED, "stopped");
    ops_warn(&lane->observer, "a warning");
    ops_progress(&lane->observer, &(struct ops_progress){.records = 1});
    return ops_fail(error, *(int *)arg, "lane %u", lane->index);
}

static int run_with(int status, struct ops_error *error)
{
    const struct ops_observer observer = {.warning = warning_cb, .progress = progress_cb};
    struct lanes lanes = {.count = COUNT,
                          .threads = 2,
                          .work = work,
                          .proceed = until_the_others_end,
                          .arg = &status,
                          .observer = &observer,
                          .progress = {.what = "test"}};
    g_records = g_warnings = 0;
    return lanes_run(&lanes, error);
}

/* All other lanes end while one is stalled, and the supervisor gets their reports. */
static void test_stalled_lane_stops_no_other(void **state)
{
    (void)state;
    assert_int_equal(run_with(0, NULL), KHO_ECANCELED);
    assert_int_equal(g_records, COUNT - 1);
    assert_int_equal(g_warnings, COUNT - 1);
}

/* A failure stops the running lanes, starts no further one, and is the job's error. */
static void test_first_failure_ends_the_job(void **state)
{
    struct ops_error error;
    (void)state;
    assert_int_equal(run_with(-ENOSPC, &error), -ENOSPC);
    assert_string_equal(error.message, "lane 1");
    assert_int_equal(g_records, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_stalled_lane_stops_no_other),
        cmocka_unit_test(test_first_failure_ends_the_job),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
