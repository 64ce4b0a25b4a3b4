/* late_key_test.c: the rules for an overloaded key cost other writes little, although some callers
 * of their client give up (R18). All times are virtual. */
#include "tests/scenario/client/client_story.h"

enum { PROMPT_MS = 100, PATIENT_MS = 10000 };

/* Lets a get of another key time out. The client then expects failures for two seconds. */
static void begin_failing(void)
{
    struct call_result get;
    begin();
    mute(ALL_NODES);
    story_submit(s, &get, CLIENT_GET, "other", NULL, 1000);
    assert_int_equal(story_outcome(s, &get).status, KHO_EDEADLINE);
    heal();
    story_run_ms(s, 50);
}

/* Submits a put of "k" and another behind it, and returns the status of the first. */
static int put_with_prompt_successor(enum kho_condition condition)
{
    const struct kho_item item = {.key = "k", .key_len = 1, .condition = condition};
    struct call_result first = {0}, second;
    assert_int_equal(submit_records(&first, s->client, CLIENT_PUT, "records", &item, 1, PATIENT_MS),
                     0);
    story_submit(s, &second, CLIENT_PUT, "k", "second", PATIENT_MS);

    struct outcome outcome = story_outcome(s, &second);
    assert_int_equal(outcome.status, 0);
    assert_in_range(outcome.took_ms, 0, PROMPT_MS);
    return story_outcome(s, &first).status;
}

static void test_false_condition_blocks_no_key(void **state)
{
    (void)state;
    begin_failing();
    assert_int_not_equal(put_with_prompt_successor(KHO_IF_ABSENT), 0);
    story_end(s);
}

/* The key's version is ahead of the clock, so the first ballot is too low. */
static void test_one_lost_ballot_blocks_no_key(void **state)
{
    (void)state;
    begin_failing();
    plant(ALL_NODES, "k", "ahead", 500);
    assert_int_equal(put_with_prompt_successor(KHO_ALWAYS), 0);
    story_end(s);
}

/* Callers keep cancelling after 200 ms, so a patient write is taken for one of theirs, and loses
 * its turn. It ends soon, and is never applied. */
static void test_skipped_write_ends_soon(void **state)
{
    (void)state;
    struct call_result impatient, patient, last;
    begin();
    mute(ALL_NODES);
    story_submit(s, &impatient, CLIENT_GET, "other", NULL, PATIENT_MS);
    story_run_ms(s, 200);
    story_cancel(s, &impatient);
    assert_int_equal(story_outcome(s, &impatient).status, KHO_ECANCELED);

    story_submit(s, &impatient, CLIENT_PUT, "k", "impatient", PATIENT_MS);
    story_submit(s, &patient, CLIENT_PUT, "k", "patient", PATIENT_MS);
    story_submit(s, &last, CLIENT_PUT, "k", "last", PATIENT_MS);
    story_run_ms(s, 200);
    story_cancel(s, &impatient);
    assert_int_equal(story_outcome(s, &impatient).status, KHO_ECANCELED);
    heal();

    struct outcome skipped = story_outcome(s, &patient);
    assert_in_range(skipped.took_ms, 200, 400);
    assert_int_equal(skipped.status, KHO_EUNAVAILABLE);
    assert_int_equal(skipped.outcome, KHO_NOT_APPLIED);
    assert_non_null(strstr(skipped.detail, "skipped"));
    assert_int_equal(story_outcome(s, &last).status, 0);
    story_expect(s, "k", "last");
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_false_condition_blocks_no_key),
        cmocka_unit_test(test_one_lost_ballot_blocks_no_key),
        cmocka_unit_test(test_skipped_write_ends_soon),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
