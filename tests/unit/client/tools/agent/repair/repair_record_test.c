/* repair_record_test.c: tests what the repair daemon's job record says, and that it is written
 * rarely. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/tools/agent/repair/status_record.h"

static const struct kho_repair_result progress = {.partitions = 9, .records_copied = 5};

/* Acts as the daemon does at a check, and returns true if it wrote the record. */
static bool check(struct record *record, bool accepted, uint64_t now_ms)
{
    if (!record_due(record, accepted, now_ms))
        return false;
    record->written = true;
    record->written_ms = now_ms;
    return true;
}

static void expect(const struct record *record, const char *state, const char *code,
                   uint64_t finished)
{
    struct repair_record stored = record_get(record, "host:1", 77);
    assert_string_equal(job_state_names[stored.state], state);
    assert_string_equal(stored.code, code);
    assert_int_equal(stored.finished_at_ms, finished);
}

/* A change of state is written at once, and progress now and then. A repair that finds nothing
 * writes nothing, unless it ends a failure. */
static void test_states(void **state)
{
    struct record record = {0};
    (void)state;
    assert_true(check(&record, true, 1000));
    record_ended(&record, 0, 10);
    assert_false(check(&record, true, 2000));
    expect(&record, "idle", "OK", 0);
    record_progress(&record, &progress, 0);
    assert_true(check(&record, true, 3000));
    expect(&record, "running", "OK", 0);
    record_progress(&record, &progress, 0);
    assert_false(check(&record, true, 4000));
    assert_true(check(&record, true, 3000 + RECORD_PROGRESS_MS));
    record_ended(&record, KHO_EDAMAGED, 20);
    assert_true(check(&record, true, 14000));
    expect(&record, "failed", "EDAMAGED", 20);
    record_ended(&record, 0, 30);
    assert_true(check(&record, true, 15000));
    expect(&record, "idle", "OK", 20);
    assert_false(check(&record, true, 14999 + HEALTH_JOB_REFRESH_MS));
    assert_true(check(&record, true, 15000 + HEALTH_JOB_REFRESH_MS));
}

/* A node refuses the record, so a repair copies it. That repair does not cause another write. */
static void test_refused(void **state)
{
    struct record record = {0};
    (void)state;
    assert_true(check(&record, false, 1000));
    record_progress(&record, &progress, 0);
    record_ended(&record, 0, 10);
    assert_false(check(&record, false, 30000));
    assert_true(check(&record, false, 1000 + HEALTH_JOB_REFRESH_MS));
}

/* Expiry passes that fail are counted and written at once, until one succeeds. */
static void test_expiry_failures(void **state)
{
    struct record record = {0};
    (void)state;
    record_expiry_ended(&record, 0, 6, 10);
    assert_true(check(&record, true, 1000));
    record_expiry_ended(&record, KHO_EDAMAGED, 1, 20);
    record_expiry_ended(&record, KHO_ECANCELED, 1, 30);
    record_expiry_ended(&record, KHO_EUNAVAILABLE, 1, 40);
    assert_true(check(&record, true, 2000));
    assert_int_equal(record_get(&record, "host:1", 77).expiry_failures, 2);
    assert_int_equal(record_get(&record, "host:1", 77).expiry_at_ms, 10);
    record_expiry_ended(&record, 0, 4, 50);
    assert_int_equal(record_get(&record, "host:1", 77).expiry_failures, 0);
}

/* A pass that a restart has interrupted after a failure ends as a failure, and the next does not.
 */
static void test_resumed_pass_keeps_its_failure(void **state)
{
    struct record before = {0}, after = {0};
    (void)state;
    record_pass_reached(&before.counts.sweep, 7, &(struct kho_cursor){{1}}, 10);
    record_pass_reached(&before.counts.expiry, 7, &(struct kho_cursor){{1}}, 10);
    before.counts.sweep.failed = before.counts.expiry.failed = true;
    const struct repair_record stored = record_get(&before, "holder", 20);
    char *text = repair_record_encode(&stored);
    record_inherit(&after, text, strlen(text));
    free(text);

    for (uint64_t pass = 0; pass < 2; pass++) {
        record_sweep_ended(&after, &(struct sweep_result){.collections = 1}, 30);
        record_expiry_ended(&after, 0, 0, 30);
        assert_int_equal(after.counts.sweep_failures, 1 - pass);
        assert_int_equal(after.counts.expiry_failures, 1 - pass);
        assert_int_equal(after.counts.sweep_at_ms, 30 * pass);
        assert_int_equal(after.counts.expiry_at_ms, 30 * pass);
    }
}

/* A sweep that cannot start keeps the position of the interrupted one. */
static void test_sweep_fails_to_start(void **state)
{
    struct record record = {0};
    (void)state;
    record_pass_reached(&record.counts.sweep, 7, &(struct kho_cursor){{1}}, 10);
    record_sweep_ended(&record, &(struct sweep_result){.status = KHO_EDEADLINE}, 20);
    assert_int_equal(record.counts.sweep.begun_at_ms, 10);
    assert_int_equal(record.counts.sweep_failures, 1);
    record_sweep_ended(&record, &(struct sweep_result){.collections = 1}, 30);
    assert_int_equal(record.counts.sweep.begun_at_ms, 0);
}

/* The remaining time follows from the rate that the running repair has reached. */
static void test_remaining_time(void **state)
{
    struct record record = {0};
    const struct kho_repair_result third = {.partitions = 9, .partitions_done = 3};
    (void)state;
    for (uint64_t begun_ms = 5000; begun_ms < 200000; begun_ms += 100000) {
        record_progress(&record, &progress, begun_ms);
        assert_int_equal(record.counts.seconds_left, 0);
        record_progress(&record, &third, begun_ms + 30000);
        assert_int_equal(record.counts.seconds_left, 60);
        record_ended(&record, 0, 1);
        assert_int_equal(record.counts.seconds_left, 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_states),
                                       cmocka_unit_test(test_remaining_time),
                                       cmocka_unit_test(test_refused),
                                       cmocka_unit_test(test_expiry_failures),
                                       cmocka_unit_test(test_resumed_pass_keeps_its_failure),
                                       cmocka_unit_test(test_sweep_fails_to_start)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
