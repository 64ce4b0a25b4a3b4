/* queue_fallback_test.c: tests that a queue loses no request and no memory when it falls back from
 * a stopped host relay to its own client. KHO_TEST_RELAY must name the program kho-relay. */
#include "tests/unit/client/lib/api/queue_fixture.h"

enum { THREADS = 4, ROUNDS = 100 };

/* Returns the relay's pid, or 0 after the fallback. A stopped relay delays it by a few seconds. */
static pid_t relay_pid(void)
{
    struct kho_completion done;
    const struct kho_request request = {.operation = KHO_OP_COUNTERS, .deadline_ms = 10'000};
    KHO_ASSERT(kho_queue_call(queue, &request, &done) == 0);
    pid_t pid = 0;
    for (size_t i = 0; i < done.count; i++)
        if (strcmp(done.counters[i].name, "relay.pid") == 0)
            pid = (pid_t)done.counters[i].value;
    kho_completions_release(&done, 1);
    return pid;
}

static atomic_uint rounds_relayed;

/* Submits and cancels puts, until it has done so for a while after the fallback. */
static void *putter_main(void *arg)
{
    uint64_t tag = *(const uint64_t *)arg;
    for (int rounds_after = 0; rounds_after < ROUNDS;) {
        struct kho_completion done;
        KHO_ASSERT(put_with(tag, SMALL, KHO_REQUEST_PRIVATE, 0) == 0);
        bool is_relayed = relay_pid() != 0;
        kho_queue_cancel(queue, tag);
        KHO_ASSERT(kho_queue_wait(queue, tag, -1, &done) == 0);

        /* A put is not repeated if a later one has ended in the relay. */
        int status = status_of(&done);
        KHO_ASSERT(status == KHO_ECANCELED || status == KHO_EUNAVAILABLE);
        rounds_relayed += is_relayed;
        rounds_after += !is_relayed;
    }
    return nullptr;
}

/* Several threads use the queue before, during and after the fallback. */
static void threads_continue(void **state)
{
    (void)state;
    pthread_t threads[THREADS];
    uint64_t tags[THREADS];
    pid_t relay = relay_pid();
    assert_true(relay > 0);
    for (int i = 0; i < THREADS; i++) {
        tags[i] = (uint64_t)i + 1;
        assert_int_equal(pthread_create(&threads[i], nullptr, putter_main, &tags[i]), 0);
    }

    while (rounds_relayed < ROUNDS)
        usleep(1000);
    assert_int_equal(kill(relay, SIGSTOP), 0);
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], nullptr);
    assert_int_equal(kill(relay, SIGCONT), 0);
    expect_idle();
}

/* The own client takes over each kind of request, and the queue reports the fallback once. */
static void requests_are_taken_over(void **state)
{
    (void)state;
    const struct kho_item item = {.key = "k", .key_len = 1}, items[] = {item, item, item};
    const struct kho_request requests[] = {
        {.tag = 1, .operation = KHO_OP_GET, .collection = "c", .items = items, .count = 3},
        {.tag = 2, .operation = KHO_OP_DEL, .collection = "c", .items = items, .count = 1},
        {.tag = 3, .operation = KHO_OP_SCAN, .collection = "c", .scan = 1},
        {.tag = 4, .operation = KHO_OP_FEED, .collection = "c", .scan = 2, .actor = "Lan"},
        {.tag = 5, .operation = KHO_OP_COLLECTIONS_GRANTED},
        {.tag = 6, .operation = KHO_OP_CONNECT}};
    for (size_t i = 0; i < KHO_COUNT_OF(requests); i++)
        assert_int_equal(kho_queue_submit(queue, &requests[i]), 0);
    pid_t relay = relay_pid();
    assert_true(relay > 0);
    assert_int_equal(kill(relay, SIGSTOP), 0);
    assert_int_equal(relay_pid(), 0);
    assert_int_equal(kill(relay, SIGCONT), 0);

    int reports = 0;
    for (struct kho_completion done; kho_queue_take(queue, &done, 1, 0) == 1;) {
        assert_int_equal(done.operation, KHO_OP_EVENT);
        reports += strncmp(done.event->code, "relay_", 6) == 0;
        assert_string_not_equal(done.event->code, "relay_lost");
        kho_completions_release(&done, 1);
    }
    assert_int_equal(reports, 1);

    for (size_t i = 0; i < KHO_COUNT_OF(requests); i++) {
        kho_queue_cancel(queue, requests[i].tag);
        expect(requests[i].tag, KHO_ECANCELED);
    }
    expect_idle();
}

int main(void)
{
    const struct CMUnitTest tests[] = {TEST(threads_continue), TEST(requests_are_taken_over)};
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
