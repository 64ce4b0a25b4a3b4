/* queue_backpressure_test.c: tests how the requests of <kho/queue.h> wait for room. */
#include "tests/unit/client/lib/api/queue_fixture.h"

#include <internal/base/object_access.h>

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

/* Submits a delete or an erasure of `count` times the same key. */
static int remove_with(uint64_t tag, int operation, const char *collection, const char *key,
                       size_t count)
{
    struct kho_item items[200];
    for (size_t i = 0; i < count; i++)
        items[i] = (struct kho_item){.key = key, .key_len = strlen(key)};
    return kho_queue_submit(queue, &(struct kho_request){.tag = tag,
                                                         .operation = operation,
                                                         .collection = collection,
                                                         .items = items,
                                                         .count = count});
}

/* Submits a delete of a key that put() does not write. */
static int delete_keys(uint64_t tag, size_t count)
{
    return remove_with(tag, KHO_OP_DEL, "c", "other", count);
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

/* The ways to remove the record that put() writes. */
static const struct removal {
    int operation;
    const char *key;
} removals[] = {{KHO_OP_DEL, "key"}, {KHO_OP_ERASE, "key"}, {KHO_OP_ERASE_GROUPS, "k"}};

static int submit_removal(uint64_t tag, const struct removal *removal, const char *collection)
{
    return remove_with(tag, removal->operation, collection, removal->key, 1);
}

static void cancel(uint64_t tag)
{
    kho_queue_cancel(queue, tag);
    expect(tag, KHO_ECANCELED);
}

/* A removal gets its turn only once a waiting put of its key has been accepted. Otherwise the
 * record would come back. The same key in another collection does not wait. */
static void removals_follow_the_puts_of_their_keys(void **state)
{
    (void)state;
    for (const struct removal *r = removals; r < removals + KHO_COUNT_OF(removals); r++) {
        assert_int_equal(put(1, LARGE), 0);
        assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
        assert_int_equal(submit_removal(3, r, "d"), 0);
        cancel(3);
        assert_int_equal(submit_removal(3, r, "c"), KHO_QUEUE_WAITING);

        cancel(1);
        expect(2, KHO_EBUSY);
        expect_nothing();
        assert_int_equal(put(2, LARGE), 0);
        expect(3, KHO_EBUSY);
        assert_int_equal(submit_removal(3, r, "c"), 0);
        cancel(2);
        cancel(3);
    }
}

/* A put that has room is not passed either, but one that has ended holds up nothing. */
static void removals_follow_reserved_puts(void **state)
{
    (void)state;
    offer_room();
    expect(2, KHO_EBUSY);
    assert_int_equal(submit_removal(3, &removals[0], "c"), KHO_QUEUE_WAITING);
    kho_queue_cancel(queue, 2);
    expect(3, KHO_EBUSY);
}

/* A put does not pass a waiting removal of its key, which would then remove the newer record. */
static void puts_follow_the_removals_of_their_keys(void **state)
{
    (void)state;
    for (const struct removal *r = removals; r < removals + KHO_COUNT_OF(removals); r++) {
        assert_int_equal(delete_keys(1, 200), 0);
        assert_int_equal(delete_keys(2, 200), KHO_QUEUE_WAITING);
        assert_int_equal(put(4, SMALL), 0);
        cancel(4);
        assert_int_equal(submit_removal(3, r, "c"), KHO_QUEUE_WAITING);
        assert_int_equal(put(4, SMALL), KHO_QUEUE_WAITING);

        cancel(2);
        expect(3, KHO_EBUSY);
        expect_nothing();
        assert_int_equal(submit_removal(3, r, "c"), 0);
        expect(4, KHO_EBUSY);
        assert_int_equal(put(4, SMALL), 0);
        cancel(1);
        cancel(3);
        cancel(4);
    }
}

/* An erasure names an object, and follows the puts of that object's records. */
static void erasures_follow_the_puts_of_their_objects(void **state)
{
    (void)state;
    const struct kho_item chunk = {
        .key = "key/\377upload", .key_len = 11, .value = "1", .value_len = 1};
    const struct kho_request request = {.tag = 3,
                                        .operation = KHO_OP_PUT,
                                        .flags = REQUEST_OBJECT_RECORDS,
                                        .collection = "objects",
                                        .items = &chunk,
                                        .count = 1};
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(kho_queue_submit(queue, &request), KHO_QUEUE_WAITING);
    assert_int_equal(remove_with(4, KHO_OP_ERASE, "objects", "other", 1), 0);
    assert_int_equal(remove_with(5, KHO_OP_ERASE, "objects", "key", 1), KHO_QUEUE_WAITING);
}

/* Submits a batch of writes of the keys that are the numbers from `first` on. */
static int write_range(uint64_t tag, int operation, uint32_t first, uint32_t count)
{
    static uint32_t keys[1000];
    static struct kho_item items[1000];
    for (uint32_t i = 0; i < count; i++) {
        keys[i] = first + i;
        items[i] = (struct kho_item){.key = &keys[i], .key_len = sizeof keys[i]};
    }
    return kho_queue_submit(
        queue,
        &(struct kho_request){
            .tag = tag, .operation = operation, .collection = "c", .items = items, .count = count});
}

/* However many keys wait, a delete waits for each of them, and for no other. */
static void only_the_same_keys_wait(void **state)
{
    (void)state;
    assert_int_equal(put(1, LARGE), 0);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(write_range(10 + i, KHO_OP_PUT, i * 1000, 1000), KHO_QUEUE_WAITING);

    for (uint32_t key = 0; key < 20000; key += 499) {
        assert_int_equal(write_range(2, KHO_OP_DEL, key, 1), KHO_QUEUE_WAITING);
        cancel(2);
    }
    assert_int_equal(write_range(2, KHO_OP_DEL, 20000, 1000), 0);
}

/* A delete that waits for a put holds up no other delete. It gets its turn after its own put. */
static void deletes_pass_a_blocked_delete(void **state)
{
    (void)state;
    assert_int_equal(put(1, OVERSIZED), 0);
    assert_int_equal(write_range(2, KHO_OP_PUT, 0, 200), KHO_QUEUE_WAITING);
    assert_int_equal(write_range(3, KHO_OP_PUT, 200, 200), KHO_QUEUE_WAITING);
    assert_int_equal(write_range(4, KHO_OP_DEL, 200, 1), KHO_QUEUE_WAITING);
    assert_int_equal(write_range(5, KHO_OP_DEL, 0, 1), KHO_QUEUE_WAITING);
    assert_int_equal(write_range(6, KHO_OP_DEL, 0, 1), KHO_QUEUE_WAITING);
    assert_int_equal(delete_keys(7, 1), 0);

    cancel(1);
    expect(2, KHO_EBUSY);
    assert_int_equal(write_range(2, KHO_OP_PUT, 0, 200), 0);
    expect(5, KHO_EBUSY);
    expect(6, KHO_EBUSY);
    expect_nothing();

    cancel(3);
    expect(4, KHO_EBUSY);
}

/* A delete that waits for a put ends at its deadline. */
static void blocked_delete_expires(void **state)
{
    (void)state;
    const struct kho_request request = {.tag = 3,
                                        .operation = KHO_OP_DEL,
                                        .deadline_ms = 1,
                                        .collection = "c",
                                        .items = &(struct kho_item){.key = "key", .key_len = 3},
                                        .count = 1};
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(kho_queue_submit(queue, &request), KHO_QUEUE_WAITING);
    expect(3, KHO_EDEADLINE);
}

/* No put delays a change of the map or the rest of an erasure (R4). The same goes for the requests
 * for the map, which precede an erasure of groups and the delete of an object. */
static void map_and_receipts_pass_puts(void **state)
{
    (void)state;
    static const int operations[] = {KHO_OP_COLLECTION_CREATE, KHO_OP_RECEIPT_ADVANCE,
                                     KHO_OP_CONNECT, KHO_OP_COLLECTIONS,
                                     KHO_OP_COLLECTIONS_GRANTED};
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);

    const struct kho_item receipt = {.value = value, .value_len = SMALL};
    for (size_t i = 0; i < KHO_COUNT_OF(operations); i++) {
        const struct kho_request request = {
            .tag = 3 + i, .operation = operations[i], .collection = "d", .items = &receipt};
        assert_int_equal(kho_queue_submit(queue, &request), 0);
    }
}

/* A flush does not pass a waiting delete. */
static void flush_follows_deletes(void **state)
{
    (void)state;
    const struct kho_request flush = {.tag = 3, .operation = KHO_OP_FLUSH};
    assert_int_equal(delete_keys(1, 200), 0);
    assert_int_equal(delete_keys(2, 200), KHO_QUEUE_WAITING);
    assert_int_equal(kho_queue_submit(queue, &flush), KHO_QUEUE_WAITING);
    cancel(2);
    expect(3, KHO_EBUSY);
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
        TEST(removals_follow_the_puts_of_their_keys),
        TEST(removals_follow_reserved_puts),
        TEST(puts_follow_the_removals_of_their_keys),
        TEST(erasures_follow_the_puts_of_their_objects),
        TEST(only_the_same_keys_wait),
        TEST(deletes_pass_a_blocked_delete),
        TEST(blocked_delete_expires),
        TEST(map_and_receipts_pass_puts),
        TEST(flush_follows_deletes),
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
