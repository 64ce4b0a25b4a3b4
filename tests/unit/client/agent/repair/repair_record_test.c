/* job_test.c: tests what the repair daemon's job record says, and that it is written rarely. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/cli/health/health_store.h"
#include "client/agent/repair/record.h"

static const struct kho_repair_result progress = {.partitions = 9, .records_copied = 5};

/* Acts as the daemon does at a check, and returns true if it wrote the record. */
static bool check(struct job *job, bool accepted, uint64_t now_ms)
{
    if (!job_due(job, accepted, now_ms))
        return false;
    job->written = true;
    job->written_ms = now_ms;
    return true;
}

static void expect(const struct job *job, const char *state, const char *code, json_int_t finished)
{
    json_t *json = job_json(job, "host:1", 77);
    assert_string_equal(json_string_value(json_object_get(json, "state")), state);
    assert_string_equal(json_string_value(json_object_get(json, "code")), code);
    assert_int_equal(json_integer_value(json_object_get(json, "finished_at_ms")), finished);
    json_decref(json);
}

/* A change of state is written at once, and progress now and then. A repair that finds nothing
 * writes nothing, unless it ends a failure. */
static void test_states(void **state)
{
    struct job job = {0};
    (void)state;
    assert_true(check(&job, true, 1000));
    job_ended(&job, 0, 10);
    assert_false(check(&job, true, 2000));
    expect(&job, "idle", "OK", 0);
    job_progress(&job, &progress);
    assert_true(check(&job, true, 3000));
    expect(&job, "running", "OK", 0);
    job_progress(&job, &progress);
    assert_false(check(&job, true, 4000));
    assert_true(check(&job, true, 3000 + JOB_PROGRESS_MS));
    job_ended(&job, KHO_EDAMAGED, 20);
    assert_true(check(&job, true, 14000));
    expect(&job, "failed", "EDAMAGED", 20);
    job_ended(&job, 0, 30);
    assert_true(check(&job, true, 15000));
    expect(&job, "idle", "OK", 20);
    assert_false(check(&job, true, 14999 + HEALTH_JOB_REFRESH_MS));
    assert_true(check(&job, true, 15000 + HEALTH_JOB_REFRESH_MS));
}

/* A node refuses the record, so a repair copies it. That repair does not cause another write. */
static void test_refused(void **state)
{
    struct job job = {0};
    (void)state;
    assert_true(check(&job, false, 1000));
    job_progress(&job, &progress);
    job_ended(&job, 0, 10);
    assert_false(check(&job, false, 30000));
    assert_true(check(&job, false, 1000 + HEALTH_JOB_REFRESH_MS));
}

static json_int_t count_of(const struct job *job, const char *name)
{
    json_t *json = job_json(job, "host:1", 77);
    json_int_t count = json_integer_value(json_object_get(json, name));
    json_decref(json);
    return count;
}

/* Expiry passes that fail are counted and written at once, until one succeeds. */
static void test_expiry_failures(void **state)
{
    struct job job = {0};
    (void)state;
    job_expiry_ended(&job, 0, 6, 10);
    assert_true(check(&job, true, 1000));
    job_expiry_ended(&job, KHO_EDAMAGED, 1, 20);
    job_expiry_ended(&job, KHO_ECANCELED, 1, 30);
    job_expiry_ended(&job, KHO_EUNAVAILABLE, 1, 40);
    assert_true(check(&job, true, 2000));
    assert_int_equal(count_of(&job, "expiry_failures"), 2);
    assert_int_equal(count_of(&job, "expiry_at_ms"), 10);
    job_expiry_ended(&job, 0, 4, 50);
    assert_int_equal(count_of(&job, "expiry_failures"), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_states),
                                       cmocka_unit_test(test_refused),
                                       cmocka_unit_test(test_expiry_failures)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
