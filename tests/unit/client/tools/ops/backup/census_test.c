/* census_test.c: a census reports each kind of loss, and no steady load. */
#include "client/tools/ops/backup/check/census.h"
#include "tests/lib/unit.h"

#include <stdlib.h>

enum { DAY = 86400, DELETED = 0 };
enum { QUIET, VANISHED = 1, SHRUNK = 2, REPLACED = 4 };

static struct census census;
static struct census_point point;
static bool steady; /* as of the latest point */
static uint64_t start_s = 1800000000;

static int reset(void **state)
{
    (void)state;
    free(census.sample.entries);
    census = (struct census){.totals.seed = 7};
    point = (struct census_point){.threshold_percent = CENSUS_DEFAULT_PERCENT};
    return 0;
}

/* Adds the keys from `first` to before `end`, as they were written on a day. */
static void add(uint32_t first, uint32_t end, uint32_t value, uint64_t day)
{
    point.time_s = start_s + day * DAY;
    for (uint32_t key = first; key < end; key++) {
        const struct kho_result record = {.key = &key,
                                          .key_len = sizeof key,
                                          .value = &value,
                                          .value_len = sizeof value,
                                          .deleted = value == DELETED,
                                          .version = {point.time_s * 1000 << 20, 1}};
        census_add(&census, &point, &record);
        assert_true(point.sample.count <= 2 * (size_t)CENSUS_MAX);
    }
}

/* Ends the point on a day of the backup's machine, and returns its alarms. */
static int end_point(enum census_link link, uint64_t day)
{
    point.link = link;
    point.time_s = start_s + day * DAY;
    struct census_verdict verdict = census_apply(&census, &point);
    steady = verdict.steady;
    free(point.sample.entries);
    point.sample = (struct census_sample){0};
    assert_true(census.sample.count <= CENSUS_MAX);
    return verdict.vanished * VANISHED + verdict.shrunk * SHRUNK + verdict.replaced * REPLACED;
}

static void begin_with(uint32_t count)
{
    add(0, count, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 0), QUIET);
}

/* One missing record is found, although new ones outnumber it. So is a return to an old version. */
static void vanished_records(void **state)
{
    (void)state;
    begin_with(1000);
    add(0, 5, DELETED, 1);
    add(0, 5, 1, 0); /* a point can repeat a key, in any order */
    assert_int_equal(end_point(CENSUS_CHANGES, 1), QUIET);
    add(5, 1000, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 2), QUIET);
    add(6, 2000, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 3), VANISHED);
    add(6, 7, 2, 4);
    assert_int_equal(end_point(CENSUS_CHANGES, 4), QUIET);
    add(6, 2000, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 5), VANISHED);
}

/* However long a gap is, and whatever is added, it excuses only the usual deletions. */
static void gaps(void **state)
{
    (void)state;
    begin_with(10000);
    add(0, 10000, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 0), QUIET);
    add(1, 10000, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 0), VANISHED);
    add(20, 11000, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 9), VANISHED);
    for (uint32_t day = 10; day < 20; day++) {
        add((day - 9) * 20, (day - 8) * 20, DELETED, day);
        assert_int_equal(end_point(CENSUS_CHANGES, day), QUIET);
    }
    add(320, 11000, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 22), QUIET);
    add(340, 11000, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 22), VANISHED);
    add(640, 11000, 1, 0);
    assert_int_equal(end_point(CENSUS_GAP, 25), VANISHED);
}

/* A sample finds the loss of one record in 4,000, and becomes complete again once it can. */
static void large_collection(void **state)
{
    (void)state;
    begin_with(100000);
    add(100000, 400000, 1, 0);
    assert_int_equal(end_point(CENSUS_CHANGES, 0), QUIET);
    add(0, 600000, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 1), QUIET);
    add(150, 600000, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 2), VANISHED);
    add(1150, 600000, DELETED, 3);
    assert_int_equal(end_point(CENSUS_CHANGES, 3), SHRUNK);
    add(150, 1150, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 4), QUIET);
    assert_int_equal(census.sample.count, 1000);
}

/* Deletions add up, however slow they are. */
static void slow_deletion(void **state)
{
    (void)state;
    begin_with(1000);
    for (uint32_t day = 1; day <= 210; day++) {
        add(day, day + 1, DELETED, day);
        assert_int_equal(end_point(CENSUS_CHANGES, day), day == 200 ? SHRUNK : QUIET);
    }
}

/* Expiry may empty a collection, but neither a shorter retention nor a fast clock excuses that. */
static void expiry(void **state)
{
    (void)state;
    point.settings.retention_s = 10 * DAY;
    begin_with(1000);
    add(0, 300, DELETED, 11);
    assert_int_equal(end_point(CENSUS_CHANGES, 1), SHRUNK);
    point.settings.retention_s = 1;
    add(300, 1000, 1, 0);
    assert_int_equal(end_point(CENSUS_COMPLETE, 2), QUIET);
    add(300, 600, DELETED, 3);
    assert_int_equal(end_point(CENSUS_CHANGES, 3), SHRUNK);
    add(600, 1000, DELETED, 10);
    assert_int_equal(end_point(CENSUS_CHANGES, 10), QUIET);
}

/* Junk is noticed under the old keys and under new ones, even if the records were touched first. */
static void junk(void **state)
{
    (void)state;
    begin_with(1000);
    add(0, 1000, 1, 40);
    assert_int_equal(end_point(CENSUS_CHANGES, 40), QUIET);
    add(0, 500, 2, 41);
    assert_int_equal(end_point(CENSUS_CHANGES, 41), REPLACED);
    add(500, 1000, DELETED, 42);
    add(1000, 1500, 2, 42);
    assert_int_equal(end_point(CENSUS_CHANGES, 42), REPLACED);
}

/* A load that replaces every record once per period raises no alarm, whatever the period is. */
static void steady_load(void **state)
{
    static const uint32_t periods[] = {1, 5, 20, 50};
    for (size_t i = 0; i < sizeof periods / sizeof *periods; i++) {
        uint32_t daily = 1000 / periods[i];
        reset(state);
        begin_with(1000);
        for (uint32_t day = 1; day <= 200; day++) {
            add((day - 1) * daily, day * daily, DELETED, day);
            add(1000 + (day - 1) * daily, 1000 + day * daily, 1, day);
            assert_int_equal(end_point(CENSUS_CHANGES, day), QUIET);
        }
    }
}

/* The time between a write and its point must not count for both the old value and the new one. */
static void writes_long_before_their_points(void **state)
{
    (void)state;
    begin_with(100);
    for (uint32_t day = 2; day <= 400; day += 2) {
        add(0, 50, day, day - 1);
        add(25 * day, 25 * day + 50, DELETED, day - 1);
        add(25 * day + 50, 25 * day + 100, 1, day - 1);
        assert_int_equal(end_point(CENSUS_CHANGES, day), QUIET);
        assert_true(census.totals.turnover < DAY);
    }
}

/* A gap excuses a queue's daily work. An unusual backlog that is gone looks like a loss. */
static void exemption_across_gaps(void **state)
{
    (void)state;
    point.threshold_percent = CENSUS_EXEMPT;
    begin_with(100);
    for (uint32_t day = 1; day <= 3; day++) {
        add((day - 1) * 100, day * 100, DELETED, day);
        add(day * 100, (day + 1) * 100, 1, day);
        assert_int_equal(end_point(CENSUS_CHANGES, day), QUIET);
    }
    assert_int_equal(end_point(CENSUS_GAP, 4), QUIET);

    add(1000, 2000, 1, 5);
    assert_int_equal(end_point(CENSUS_CHANGES, 5), QUIET);
    assert_int_equal(end_point(CENSUS_GAP, 6), VANISHED);
}

/* Only a successor may have older versions, and even it must have the records. */
static void older_versions_across_gaps(void **state)
{
    (void)state;
    point.threshold_percent = CENSUS_EXEMPT;
    begin_with(1000);

    add(0, 1000, 2, 3);
    assert_int_equal(end_point(CENSUS_CHANGES, 3), QUIET);
    add(0, 1, 1, 2);
    add(1, 1000, 2, 3);
    assert_int_equal(end_point(CENSUS_GAP, 4), VANISHED);

    add(0, 1000, 1, 2);
    assert_int_equal(end_point(CENSUS_SUCCESSOR, 5), QUIET);
    assert_int_equal(end_point(CENSUS_SUCCESSOR, 6), VANISHED);
}

/* An exempt collection may be emptied and replaced, but its records must not vanish. */
static void exemption(void **state)
{
    (void)state;
    point.threshold_percent = CENSUS_EXEMPT;
    begin_with(1000);
    assert_int_equal(end_point(CENSUS_CHANGES, 40), QUIET);
    add(0, 1000, 2, 40);
    assert_int_equal(end_point(CENSUS_CHANGES, 40), QUIET);
    add(100, 1000, DELETED, 41);
    assert_int_equal(end_point(CENSUS_CHANGES, 41), QUIET);
    assert_true(steady);

    add(1, 100, 2, 40);
    assert_int_equal(end_point(CENSUS_COMPLETE, 42), VANISHED);

    point.threshold_percent = CENSUS_DEFAULT_PERCENT;
    add(1, 2, DELETED, 43);
    assert_int_equal(end_point(CENSUS_CHANGES, 43), QUIET);
}

/* With a complete sample, a threshold is exact. A slow loss is dated near its beginning. */
static void exact_thresholds(void **state)
{
    static const unsigned percents[] = {1, 7, 50, 99};
    for (size_t i = 0; i < sizeof percents / sizeof *percents; i++) {
        uint32_t limit = 5 * percents[i];
        reset(state);
        point.threshold_percent = percents[i];
        begin_with(500);

        for (uint32_t day = 1; day <= limit; day++) {
            add(day, day + 1, DELETED, day);
            assert_int_equal(end_point(CENSUS_CHANGES, day), day == limit ? SHRUNK : QUIET);
            assert_true(!steady || day <= limit / 10 || day == limit);
        }
    }
}

/* New records do not hide the sudden deletion of old ones from a low threshold. */
static void junk_at_one_percent(void **state)
{
    (void)state;
    point.threshold_percent = 1;
    begin_with(1000);
    assert_int_equal(end_point(CENSUS_CHANGES, 40), QUIET);

    add(0, 20, DELETED, 40);
    add(1000, 1020, 2, 40);
    assert_int_equal(end_point(CENSUS_CHANGES, 40), REPLACED);
}

enum { SPARSEST = 2 * CENSUS_MAX + 5000 }; /* the sample of so many records has just been halved */

/* Whichever records a sample has, it tells a loss of 1 % from one of 0.7 %. */
static void sampled_loss_of_one_percent(void **state)
{
    (void)state;
    point.threshold_percent = 1;
    begin_with(SPARSEST);

    for (uint32_t first = 0, day = 1; day <= 20; day++) {
        uint32_t left = SPARSEST - first, most = first + left / 1000 * 7, all = first + left / 100;
        add(first, most, DELETED, day);
        assert_int_equal(end_point(CENSUS_CHANGES, day), QUIET);
        add(most, all, DELETED, day);
        assert_int_equal(end_point(CENSUS_CHANGES, day), SHRUNK);
        first = all;
    }
}

/* The noise of a sample does not add up to 1 %, even if all records come and go many times. */
static void sampled_churn_at_one_percent(void **state)
{
    (void)state;
    const uint32_t daily = SPARSEST / 25;
    point.threshold_percent = 1;
    begin_with(SPARSEST);

    for (uint32_t first = 0, day = 1; day <= 250; day++, first += daily) {
        point.sample.shift = census.sample.shift; /* this only saves time */
        add(first, first + daily, DELETED, day);
        add(SPARSEST + first, SPARSEST + first + daily, 1, day);
        assert_int_equal(end_point(CENSUS_CHANGES, day), QUIET);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(vanished_records, reset),
        cmocka_unit_test_setup(gaps, reset),
        cmocka_unit_test_setup(large_collection, reset),
        cmocka_unit_test_setup(slow_deletion, reset),
        cmocka_unit_test_setup(expiry, reset),
        cmocka_unit_test_setup(junk, reset),
        cmocka_unit_test_setup(steady_load, reset),
        cmocka_unit_test_setup(writes_long_before_their_points, reset),
        cmocka_unit_test_setup(exemption_across_gaps, reset),
        cmocka_unit_test_setup(older_versions_across_gaps, reset),
        cmocka_unit_test_setup(exemption, reset),
        cmocka_unit_test_setup(exact_thresholds, reset),
        cmocka_unit_test_setup(junk_at_one_percent, reset),
        cmocka_unit_test_setup(sampled_loss_of_one_percent, reset),
        cmocka_unit_test_setup(sampled_churn_at_one_percent, reset),
    };
    return cmocka_run_group_tests(tests, NULL, reset);
}
