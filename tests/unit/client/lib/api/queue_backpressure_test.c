/* queue_backpressure_test.c: tests how the requests of <kho/queue.h> wait for room. */
#include "tests/unit/client/lib/api/queue_fixture.h"

/* --- The line --------------------------------------------------------------------------------- */

/* Turns come in the order of submission, and a small request does not overtake a large one. */
static void line_keeps_order(void **state)
{
    (void)state;
    assert_int_equal(put(1, MEDIUM), 0);
    assert_int_equal(put(2, MEDIUM), 0);
    assert_int_equal(put(3, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(put(4, SMALL), KHO_QUEUE_WAITING);
    assert_int_equal(put(5, MEDIUM), KHO_QUEUE_WAITING);
    kho_queue_cancel(queue, 1);
    expect(1, KHO_ECANCELED);
    expect_nothing();
    kho_queue_cancel(queue, 2);
    expect(2, KHO_ECANCELED);
    expect(3, KHO_EBUSY);
    expect(4, KHO_EBUSY);
    expect_nothing();
    assert_int_equal(put(4, SMALL), 0);
    assert_int_equal(put(3, LARGE), 0);
    kho_queue_cancel(queue, 3);
    expect(3, KHO_ECANCELED);
    expect(5, KHO_EBUSY);
}

static int delete_keys(uint64_t tag, size_t count)
{
    struct kho_item items[200];
    for (size_t i = 0; i < count; i++)
        items[i] = (struct kho_item){.key = "key", .key_len = 3};
    return kho_queue_submit(queue, &(struct kho_request){.tag = tag,
                                                         .operation = KHO_OP_DEL,
                                                         .collection = "c",
                                                         .items = items,
                                                         .count = count});
}

/* Deletes wait only for the room of other deletes, because puts may wait for compaction (R4). */
static void deletes_have_their_own_line(void **state)
{
    (void)state;
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(delete_keys(3, 200), 0);
    assert_int_equal(delete_keys(4, 200), KHO_QUEUE_WAITING);

    kho_queue_cancel(queue, 3);
    expect(3, KHO_ECANCELED);
    expect(4, KHO_EBUSY);
    expect_nothing();
    assert_int_equal(delete_keys(4, 200), 0);
}

/* Reserved room belongs to its request, and only once its KHO_EBUSY has been taken. */
static void reservation_holds_room(void **state)
{
    (void)state;
    offer_room();
    assert_int_equal(put(2, LARGE), -EEXIST);
    expect(2, KHO_EBUSY);
    assert_int_equal(put(3, MEDIUM), KHO_QUEUE_WAITING);
    assert_int_equal(put(2, OVERSIZED), -EEXIST);
    assert_int_equal(put(2, LARGE), 0);
    assert_int_equal(put(2, LARGE), -EEXIST);
    expect_nothing();
}

/* A private request gets its turn through kho_queue_wait. */
static void private_request_in_line(void **state)
{
    struct kho_completion completion;
    (void)state;
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put_with(2, LARGE, KHO_REQUEST_PRIVATE, 0), KHO_QUEUE_WAITING);
    assert_int_equal(kho_queue_wait(queue, 2, 0, &completion), -ETIMEDOUT);
    kho_queue_cancel(queue, 1);
    assert_int_equal(kho_queue_wait(queue, 2, -1, &completion), 0);
    assert_int_equal(status_of(&completion), KHO_EBUSY);
    assert_int_equal(kho_queue_wait(queue, 2, -1, &completion), -EINVAL);
    assert_int_equal(put_with(2, LARGE, KHO_REQUEST_PRIVATE, 0), 0);
    expect(1, KHO_ECANCELED);
    expect_nothing();
}

/* A deadline ends a wait in line, even behind a request with a later deadline. */
static void deadline_in_line(void **state)
{
    (void)state;
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(put_with(3, LARGE, 0, 1), KHO_QUEUE_WAITING);
    assert_int_equal(put_with(4, LARGE, 0, 50), KHO_QUEUE_WAITING);
    expect(3, KHO_EDEADLINE);
    expect(4, KHO_EDEADLINE);
    expect_nothing();
}

/* Leaves a LARGE reservation for the tag 2 that expires soon. On a stalled machine the deadline
 * may pass too early, so this tries again with a longer one. */
static void reserve_briefly(uint32_t deadline_ms)
{
    struct kho_completion completion;
    for (;; deadline_ms *= 2) {
        assert_int_equal(put(1, LARGE), 0);
        assert_int_equal(put_with(2, LARGE, KHO_REQUEST_PRIVATE, deadline_ms), KHO_QUEUE_WAITING);
        kho_queue_cancel(queue, 1);
        expect(1, KHO_ECANCELED);
        assert_int_equal(kho_queue_wait(queue, 2, -1, &completion), 0);
        if (status_of(&completion) == KHO_EBUSY)
            return;
    }
}

/* A forgotten reservation ends at its deadline without a completion, and frees its room and tag. */
static void reservation_expires(void **state)
{
    (void)state;
    reserve_briefly(100);
    assert_int_equal(put_with(3, LARGE, KHO_REQUEST_BLOCK, 0), 0);
    expect_nothing();
    assert_int_equal(counters(2, 0), 0);
}

/* A request that is submitted again keeps its original deadline. */
static void original_deadline_applies(void **state)
{
    struct kho_completion completion;
    (void)state;
    reserve_briefly(2000); /* if it expired before the next line, the put would be a new request */
    assert_int_equal(put(2, LARGE), 0);
    assert_int_equal(take(&completion, PATIENCE_MS), 1);
    assert_true(kho_error_is_retryable(status_of(&completion)));
}

/* --- Blocking submissions --------------------------------------------------------------------- */

static pthread_t blocked;
static int blocked_status;

static void *blocked_main(void *arg)
{
    (void)arg;
    blocked_status = put_with(2, LARGE, KHO_REQUEST_BLOCK, 0);
    return NULL;
}

/* Starts a thread that submits the tag 2 behind the tag 1, and returns once it is in line. */
static void blocked_start(void)
{
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(pthread_create(&blocked, NULL, blocked_main, NULL), 0);
    for (int status = 0; status != KHO_QUEUE_WAITING; usleep(1000)) {
        status = put(3, SMALL); /* it fits unless the line is occupied */
        kho_queue_cancel(queue, 3);
        expect(3, KHO_ECANCELED);
    }
}

static int blocked_join(void)
{
    pthread_join(blocked, NULL);
    return blocked_status;
}

/* A blocked submission proceeds when there is room, although nobody takes completions. */
static void block_until_room(void **state)
{
    (void)state;
    blocked_start();
    kho_queue_cancel(queue, 1);
    assert_int_equal(blocked_join(), 0);
    kho_queue_cancel(queue, 2);
    expect(1, KHO_ECANCELED);
    expect(2, KHO_ECANCELED);
    expect_idle();
}

/* A blocked submission that fails returns the error, and has no completion. */
static void block_fails(void **state)
{
    (void)state;
    blocked_start();
    kho_queue_cancel(queue, 2);
    assert_int_equal(blocked_join(), KHO_ECANCELED);
    assert_int_equal(put_with(2, LARGE, KHO_REQUEST_BLOCK, 5), KHO_EDEADLINE);
    kho_queue_cancel(queue, 1);
    expect(1, KHO_ECANCELED);
    expect_idle();
    blocked_start();
    kho_queue_shutdown(queue);
    assert_int_equal(blocked_join(), KHO_ECLOSED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(line_keeps_order),
        TEST(deletes_have_their_own_line),
        TEST(reservation_holds_room),
        TEST(private_request_in_line),
        TEST(deadline_in_line),
        TEST(reservation_expires),
        TEST(original_deadline_applies),
        TEST(block_until_room),
        TEST(block_fails),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
