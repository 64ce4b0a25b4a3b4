/* held_queue_test.c: a client learns when its callers give up, and orders held calls by that. */
#include "client/lib/base/held_queue.h"
#include "tests/lib/unit.h"

#define MS UINT64_C(1000000)

/* Returns a call with a timeout of 10 s. */
static struct call call_from(uint64_t started_ms)
{
    return (struct call){.started_ns = started_ms * MS, .deadline_ns = (started_ms + 10000) * MS};
}

static bool cancel(struct patience *patience, uint64_t started_ms, uint64_t now_ms)
{
    struct call call = call_from(started_ms);
    return patience_note_failure(patience, &call, true, now_ms * MS);
}

static uint64_t timeout_ms(const struct patience *patience, uint64_t started_ms, uint64_t now_ms)
{
    struct call call = call_from(started_ms);
    return patience_timeout_ns(patience, &call, now_ms * MS) / MS;
}

static void test_hopeless_after_half_of_the_time(void **state)
{
    (void)state;
    struct patience patience = {0};
    struct call call = call_from(0);
    assert_false(patience_is_hopeless(&patience, &call, 5000 * MS));
    assert_true(patience_is_hopeless(&patience, &call, 5000 * MS + 1));
}

/* Early cancellations say nothing about other calls. */
static void test_chance_cancellations(void **state)
{
    (void)state;
    struct patience patience = {0};
    for (uint64_t ms = 1000; ms < 2000; ms += 10)
        assert_false(cancel(&patience, ms - 10, ms));

    assert_false(patience_is_failing(&patience, 2000 * MS));
    assert_int_equal(timeout_ms(&patience, 2000, 2000), 10000);
}

/* Callers that cancel after a second count as having that deadline, until they stop. */
static void test_patience_is_learnt(void **state)
{
    (void)state;
    struct patience patience = {0};
    cancel(&patience, 10000, 11000);
    cancel(&patience, 11000, 12000);
    assert_true(patience_is_failing(&patience, 12000 * MS));
    assert_int_equal(timeout_ms(&patience, 12000, 12000), 1000);

    assert_false(patience_is_failing(&patience, 14000 * MS));
    assert_int_equal(timeout_ms(&patience, 14000, 14000), 10000);
}

static const struct call *call_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct call, link);
}

/* The oldest call is next, unless calls are failing. */
static void test_order(void **state)
{
    (void)state;
    struct call calls[] = {call_from(1000), call_from(2000), call_from(8000), call_from(9000)};
    struct patience calm = {0}, failing = {0};
    struct call expired = call_from(0);
    struct held_queue queue;
    held_queue_init(&queue);
    for (size_t i = 0; i < KHO_COUNT_OF(calls); i++)
        queue_push(&queue.fresh, &calls[i].link);
    patience_note_failure(&failing, &expired, false, 10000 * MS);

    assert_ptr_equal(held_queue_next(&queue, &calm, call_at, 10000 * MS), &calls[0].link);
    assert_ptr_equal(held_queue_next(&queue, &failing, call_at, 10000 * MS), &calls[2].link);
    assert_ptr_equal(held_queue_next(&queue, &failing, call_at, 12000 * MS), &calls[3].link);
    assert_ptr_equal(held_queue_next(&queue, &calm, call_at, 12000 * MS), &calls[0].link);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hopeless_after_half_of_the_time),
        cmocka_unit_test(test_chance_cancellations),
        cmocka_unit_test(test_patience_is_learnt),
        cmocka_unit_test(test_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
