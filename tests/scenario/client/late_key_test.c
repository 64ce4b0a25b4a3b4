/* late_key_test.c: the rules for an overloaded key cost other writes little, although some callers
 * of their client give up (R18). All times are virtual. */
#include "client/lib/kv/replica/congestion.h"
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
    story_submit(s, &last, CLIENT_DEL, "k", NULL, PATIENT_MS); /* a put would supersede it */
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
    story_expect(s, "k", NULL);
    story_end(s);
}

/* Limits the windows of writes for five seconds, as a queue at each shard would. */
static void limit_windows(void)
{
    struct client *client = s->client->client;
    uint64_t now_ns = sim_client_now(s->client).mono_ns;
    FOR_NODES (node, ALL_NODES) {
        struct congestion_window *window =
            &client->endpoints[node]->sessions[0]->windows[TRAFFIC_WRITES];
        window->limit = WINDOW_OPEN_BYTES;
        window->limited_until_ns = now_ns + KHO_OVERLOAD_KEPT_NS;
        held_key_ops_note_window(&client->held, window, now_ns);
    }
}

/* A write gets its turn with less than half of its time left. It starts at once, because holding it
 * would block the next write of its key too. */
static void test_late_write_blocks_no_key(void **state)
{
    (void)state;
    struct call_result slow, late, next;
    begin_failing();
    mute(ALL_NODES);
    story_submit(s, &slow, CLIENT_PUT, "k", "slow", PATIENT_MS);
    story_submit(s, &late, CLIENT_PUT, "k", "late", 1000);
    story_submit(s, &next, CLIENT_PUT, "k", "next", PATIENT_MS);
    story_run_ms(s, 600);
    limit_windows();
    heal();

    assert_int_equal(story_outcome(s, &slow).status, 0);
    assert_int_equal(story_outcome(s, &late).status, 0);
    assert_in_range(story_outcome(s, &next).took_ms, 600, 600 + PROMPT_MS);
    story_end(s);
}

/* A key's pause delays its next write, although no call waits any more. Other keys are not delayed.
 */
static void test_pause_outlasts_its_call(void **state)
{
    (void)state;
    struct call_result first;
    begin();
    story_put(s, "k", "old");

    struct client *client = s->client->client;
    story_submit(s, &first, CLIENT_PUT, "k", "first", PATIENT_MS);
    const struct kv_call *call = KHO_CONTAINER_OF(client->calls.prev, struct kv_call, call.link);
    uint64_t id = key_op_busy_id(&call->key_ops[0]);
    assert_int_equal(story_outcome(s, &first).status, 0);
    busy_keys_enter(&client->busy_keys, id)->resume_ns =
        sim_client_now(s->client).mono_ns + 500 * SIM_MS;

    struct call_result paused, other;
    story_submit(s, &paused, CLIENT_PUT, "k", "paused", PATIENT_MS);
    story_submit(s, &other, CLIENT_PUT, "other", "other", PATIENT_MS);
    assert_in_range(story_outcome(s, &other).took_ms, 0, PROMPT_MS);
    assert_in_range(story_outcome(s, &paused).took_ms, 499, 500 + PROMPT_MS);
    story_expect(s, "k", "paused");
    story_end(s);
}

/* Beside a feed, a write gets the lead of its windows, unless its key has other writers. */
static void test_busy_key_gets_no_lead(void **state)
{
    (void)state;
    struct call_result put;
    begin();
    mute(ALL_NODES);
    story_submit(s, &put, CLIENT_PUT, "k", "slow", PATIENT_MS);
    story_run_ms(s, 1);

    struct client *client = s->client->client;
    struct kho_now now = sim_client_now(s->client);
    const struct kv_call *call = KHO_CONTAINER_OF(client->calls.prev, struct kv_call, call.link);
    const struct key_op *key_op = &call->key_ops[0];
    struct congestion_window *window = &key_op->replica_ops[0].session->windows[TRAFFIC_WRITES];
    window->fenced_until_ns = now.mono_ns + SIM_S;
    window->sampled_ns = now.mono_ns;
    window->lead_ns = 500 * SIM_MS;
    assert_int_equal(congestion_lead_ns(client, key_op, now), 500 * SIM_MS);

    busy_keys_enter(&client->busy_keys, key_op_busy_id(key_op))->resume_ns = now.mono_ns;
    assert_int_equal(congestion_lead_ns(client, key_op, now), 0);

    heal();
    assert_int_equal(story_outcome(s, &put).status, 0);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_false_condition_blocks_no_key),
        cmocka_unit_test(test_one_lost_ballot_blocks_no_key),
        cmocka_unit_test(test_skipped_write_ends_soon),
        cmocka_unit_test(test_late_write_blocks_no_key),
        cmocka_unit_test(test_pause_outlasts_its_call),
        cmocka_unit_test(test_busy_key_gets_no_lead),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
