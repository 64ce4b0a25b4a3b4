/* completion_queue_test.c: tests how <kho/queue.h> submits, completes, cancels and closes. */
#include <internal/api/client.h>
#include <internal/proto/key.h>

#include "tests/unit/client/lib/api/queue_fixture.h"

/* --- Submitting ------------------------------------------------------------------------------- */

/* An invalid request is refused, has no completion, and does not keep its tag. */
static void invalid_requests_refused(void **state)
{
    const struct kho_item item = {.key = "k", .key_len = 1}, no_key = {.key = "k"};
    const struct kho_item too_large = {
        .key = "k", .key_len = 1, .value = value, .value_len = (16 << 20) + 1};
    const struct {
        int error;
        struct kho_request request;
    } cases[] = {
        {-EINVAL, {.tag = 0, .operation = KHO_OP_FLUSH}},
        {-EINVAL, {.tag = 1, .operation = 0}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_EVENT}},
        {-EINVAL, {.tag = 1, .operation = 100}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_FLUSH, .flags = 1u << 31}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_FLUSH, .reserved[2] = 1}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_FLUSH, .flags = KHO_REQUEST_RESOLVE}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_FLUSH, .flags = KHO_REQUEST_WAIT}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_ERASE, .collection = "c", .count = 1}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_RECEIPT_ADVANCE}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_RECEIPT_ADVANCE, .items = &item}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_PUT, .items = &item, .count = 1}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_PUT, .collection = "c", .count = 1}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_PUT, .collection = "c", .items = &item}},
        {-EINVAL,
         {.tag = 1, .operation = KHO_OP_GET, .collection = "c", .items = &item, .count = 65537}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_LIST, .collection = "c"}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_LIST, .collection = "c", .count = 65537}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_SCAN, .collection = "c"}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_COLLECTION_CREATE, .collection = NULL}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_LIST_GROUP, .collection = "c", .count = 9}},
        {-EINVAL, {.tag = 1, .operation = KHO_OP_LIST_GROUP, .collection = "c", .items = &item}},
        {KHO_EKEYSIZE,
         {.tag = 1,
          .operation = KHO_OP_LIST_GROUP,
          .collection = "c",
          .items = &no_key,
          .count = 9}},
        {KHO_EKEYSIZE,
         {.tag = 1, .operation = KHO_OP_DEL, .collection = "c", .items = &no_key, .count = 1}},
        {KHO_EVALUESIZE,
         {.tag = 1, .operation = KHO_OP_PUT, .collection = "c", .items = &too_large, .count = 1}},
        {KHO_ECOLLECTIONNAME,
         {.tag = 1, .operation = KHO_OP_STAT, .collection = "C", .items = &item, .count = 1}},
        {KHO_ECOLLECTIONNAME, {.tag = 1, .operation = KHO_OP_SCAN, .collection = "", .scan = 1}},
    };
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(cases); i++)
        if (kho_queue_submit(queue, &cases[i].request) != cases[i].error)
            fail_msg("case %zu does not fail with %s", i, kho_strerror_name(cases[i].error));
    assert_int_equal(kho_queue_submit(queue, NULL), -EINVAL);
    expect_idle();
    assert_int_equal(put(1, SMALL), 0);
}

/* An invalid actor ends its request. */
static void actor_must_be_valid(void **state)
{
    struct kho_request request = {.tag = 1, .operation = KHO_OP_FLUSH, .actor = "two\nlines"};
    (void)state;
    assert_int_equal(kho_queue_submit(queue, &request), 0);
    expect(1, -EINVAL);
}

/* A member that this library does not know is never ignored. */
static void reserved_members_must_be_zero(void **state)
{
    struct kho_item items[2] = {{.key = "a", .key_len = 1}, {.key = "b", .key_len = 1}};
    struct kho_request request = {
        .tag = 1, .operation = KHO_OP_GET, .collection = "c", .items = items, .count = 2};
    (void)state;
    for (size_t i = 0; i < KHO_COUNT_OF(items[1].reserved); i++) {
        items[1].reserved[i] = 1;
        assert_int_equal(kho_queue_submit(queue, &request), -EINVAL);
        items[1].reserved[i] = 0;
    }
    assert_int_equal(kho_queue_submit(queue, &request), 0);
}

/* A tag is in use from its submission until its completion has been taken. */
static void tag_in_use_until_taken(void **state)
{
    (void)state;
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(put(1, LARGE), -EEXIST);
    assert_int_equal(put(2, LARGE), -EEXIST);
    assert_int_equal(counters(UINT64_MAX, 0), 0);
    synchronize();
    assert_int_equal(counters(UINT64_MAX, 0), -EEXIST);
    expect(UINT64_MAX, 0);
    assert_int_equal(counters(UINT64_MAX, 0), 0);
}

/* Tags that differ only in their high bits stay distinct while the table grows. */
static void many_tags(void **state)
{
    (void)state;
    for (uint64_t i = 1; i <= 5000; i++)
        assert_int_equal(counters(i << 48, 0), 0);
    for (uint64_t i = 1; i <= 5000; i++)
        assert_int_equal(counters(i << 48, 0), -EEXIST);
    for (uint64_t i = 1; i <= 5000; i++)
        expect(i << 48, 0);
}

/* The queue copies a request, and a batch's status counts its failed records. */
static void request_copied(void **state)
{
    char collection[] = "c", keys[] = "abc";
    struct kho_item items[] = {{.key = keys, .key_len = 1}, {.key = keys + 1, .key_len = 2}};
    struct kho_request request = {
        .tag = 1, .operation = KHO_OP_DEL, .collection = collection, .items = items, .count = 2};
    struct kho_completion completion;
    (void)state;
    assert_int_equal(kho_queue_submit(queue, &request), 0);
    explicit_bzero(collection, sizeof collection);
    explicit_bzero(keys, sizeof keys);
    explicit_bzero(items, sizeof items);
    kho_queue_cancel(queue, 1);
    assert_int_equal(take(&completion, PATIENCE_MS), 1);
    assert_int_equal(completion.operation, KHO_OP_DEL);
    assert_int_equal(completion.status, 2);
    assert_int_equal(completion.count, 2);
    assert_int_equal(completion.records[1].outcome, KHO_NOT_APPLIED);
    assert_int_equal(completion.records[1].key_len, 2);
    assert_memory_equal(completion.records[1].key, "bc", 2);
    kho_completions_release(&completion, 1);
}

/* A submission that runs out of memory keeps neither its tag nor its room. */
static void submit_without_memory(void **state)
{
    int failures = 0, status;
    (void)state;
    do {
        allocations_until_failure = failures + 1;
        status = put(1, LARGE);
        allocations_until_failure = 0;
    } while (status == -ENOMEM && ++failures < 10);
    assert_int_equal(status, 0);
    assert_true(failures >= 2);
    expect_nothing();
}

/* --- Taking completions ----------------------------------------------------------------------- */

/* The descriptor is readable until the last completion has been taken, and then no longer. */
static void descriptor_shows_completions(void **state)
{
    struct kho_completion completion;
    (void)state;
    for (int round = 0; round < 2; round++) {
        assert_int_equal(counters(1, 0), 0);
        assert_int_equal(counters(2, 0), 0);
        assert_true(readable(PATIENCE_MS));
        synchronize();
        expect(1, 0);
        assert_true(readable(0));
        expect(2, 0);
        /* A log event may arrive at any time. */
        for (int tries = 0; readable(0); tries++) {
            assert_true(tries < 10);
            assert_int_equal(take(&completion, 0), 0);
        }
    }
}

/* kho_queue_take respects its capacity and its timeout. */
static void take_in_batches(void **state)
{
    struct kho_completion completions[4] = {0};
    (void)state;
    assert_int_equal(kho_queue_take(queue, completions, 0, 0), -EINVAL);
    assert_int_equal(kho_queue_take(queue, NULL, 1, 0), -EINVAL);
    assert_int_equal(take(completions, 5), 0);
    for (uint64_t tag = 1; tag <= 4; tag++)
        assert_int_equal(counters(tag, 0), 0);
    synchronize();
    assert_int_equal(kho_queue_take(queue, completions, 3, -1), 3);
    assert_int_equal(completions[3].operation, 0);
    assert_int_equal(take(&completions[3], 0), 1);
    kho_completions_release(completions, 4);
}

/* After a burst of completions, the queue waits for a burst of requests that never comes. */
static void lone_request_after_burst(void **state)
{
    (void)state;
    for (int round = 0; round < 10; round++) {
        for (uint64_t tag = 1; tag <= TAGS; tag++)
            assert_int_equal(counters(tag, 0), 0);
        for (uint64_t tag = 1; tag <= TAGS; tag++)
            expect(tag, 0);
        assert_int_equal(counters(1, 0), 0);
        expect(1, 0);
    }
}

/* A private completion goes only to kho_queue_wait, and any other only to kho_queue_take. */
static void private_completions(void **state)
{
    struct kho_completion completion;
    (void)state;
    assert_int_equal(put_with(1, SMALL, KHO_REQUEST_PRIVATE, 0), 0);
    assert_int_equal(put(2, SMALL), 0);
    assert_int_equal(kho_queue_wait(queue, 1, 0, &completion), -ETIMEDOUT);
    assert_int_equal(kho_queue_wait(queue, 1, 5, &completion), -ETIMEDOUT);
    assert_int_equal(kho_queue_wait(queue, 1, 0, NULL), -EINVAL);
    assert_int_equal(kho_queue_wait(queue, 2, 0, &completion), -EINVAL);
    assert_int_equal(kho_queue_wait(queue, 3, 0, &completion), -EINVAL);
    kho_queue_cancel(queue, 1);
    kho_queue_cancel(queue, 2);
    expect(2, KHO_ECANCELED);
    expect_nothing();
    assert_int_equal(kho_queue_wait(queue, 1, -1, &completion), 0);
    assert_int_equal(status_of(&completion), KHO_ECANCELED);
    assert_int_equal(kho_queue_wait(queue, 1, 0, &completion), -EINVAL);
}

/* Returns the result of waiting for the tag 1, and then ends the other thread's wait. */
static void *wait_and_cancel(void *arg)
{
    struct kho_completion completion;
    int status = kho_queue_wait(queue, 1, -1, &completion);
    *(int *)arg = status == 0 ? status_of(&completion) : status;
    kho_queue_cancel(queue, 1);
    return NULL;
}

/* Only one thread at a time can wait for a tag. */
static void second_waiter_refused(void **state)
{
    pthread_t thread;
    int ours, theirs;
    (void)state;
    assert_int_equal(put_with(1, SMALL, KHO_REQUEST_PRIVATE, 0), 0);
    assert_int_equal(pthread_create(&thread, NULL, wait_and_cancel, &theirs), 0);
    wait_and_cancel(&ours);
    pthread_join(thread, NULL);
    assert_int_equal(kho_min(ours, theirs), KHO_ECANCELED);
    assert_int_equal(kho_max(ours, theirs), -EINVAL);
}

/* --- Cancellation ----------------------------------------------------------------------------- */

/* Every operation that waits for the cluster can be cancelled, and ends by its deadline. */
static void every_operation_ends(void **state)
{
    const struct kho_item item = {.key = "0123456789abcdef", .key_len = 16};
    struct kho_completion completion;
    (void)state;
    for (int operation = KHO_OP_PUT; operation <= KHO_OP_COLLECTIONS; operation++) {
        struct kho_request request = {.tag = 1,
                                      .operation = operation,
                                      .collection = "c",
                                      .items = &item,
                                      .count = 1,
                                      .scan = 7};
        if (operation == KHO_OP_FLUSH)
            continue; /* it has no writes to wait for */
        assert_int_equal(kho_queue_submit(queue, &request), 0);
        expect_nothing();
        kho_queue_cancel(queue, 1);
        kho_queue_cancel(queue, 1);
        expect(1, KHO_ECANCELED);
        request.deadline_ms = 5;
        assert_int_equal(kho_queue_submit(queue, &request), 0);
        assert_int_equal(take(&completion, PATIENCE_MS), 1);
        assert_int_equal(completion.operation, operation);
        assert_true(kho_error_is_retryable(status_of(&completion)));
    }
    expect_idle();
}

/* A flush waits for an earlier write, and can be cancelled without it. */
static void cancel_flush(void **state)
{
    (void)state;
    assert_int_equal(put(1, SMALL), 0);
    assert_int_equal(
        kho_queue_submit(queue, &(struct kho_request){.tag = 2, .operation = KHO_OP_FLUSH}), 0);
    expect_nothing();
    kho_queue_cancel(queue, 2);
    expect(2, KHO_ECANCELED);
    expect_nothing();
}

/* A cancellation affects neither a request that has ended nor the next user of its tag. */
static void cancel_too_late(void **state)
{
    (void)state;
    kho_queue_cancel(queue, 0);
    assert_int_equal(counters(1, 0), 0);
    synchronize();
    kho_queue_cancel(queue, 1);
    expect(1, 0);
    kho_queue_cancel(queue, 1);
    assert_int_equal(put(1, SMALL), 0);
    synchronize();
    expect_nothing();
}

static void cancel_first(void)
{
    kho_queue_cancel(queue, 1);
}

/* A cancellation is not lost if it arrives while the request is being copied. */
static void cancel_while_copying(void **state)
{
    (void)state;
    while_copying = cancel_first;
    assert_int_equal(put(1, LARGE), 0);
    expect(1, KHO_ECANCELED);
    expect_idle();
}

/* Cancelling the front of the line lets a smaller request behind it through. */
static void cancel_in_line(void **state)
{
    (void)state;
    assert_int_equal(put(1, MEDIUM), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    assert_int_equal(put(3, SMALL), KHO_QUEUE_WAITING);
    kho_queue_cancel(queue, 2);
    expect(2, KHO_ECANCELED);
    expect(3, KHO_EBUSY);
}

/* A cancellation replaces a KHO_EBUSY completion that has not been taken. */
static void cancel_offered(void **state)
{
    (void)state;
    offer_room();
    kho_queue_cancel(queue, 2);
    expect(2, KHO_ECANCELED);
    expect_idle();
}

/* After KHO_EBUSY, a cancellation frees the room and the tag without another completion. */
static void cancel_reserved(void **state)
{
    (void)state;
    offer_room();
    expect(2, KHO_EBUSY);
    kho_queue_cancel(queue, 2);
    expect_idle();
    assert_int_equal(put(2, SMALL), 0);
}

static int scan_page(uint64_t tag, uint64_t scan)
{
    return kho_queue_submit(
        queue, &(struct kho_request){
                   .tag = tag, .operation = KHO_OP_SCAN, .collection = "c", .scan = scan});
}

/* A scan has one page in flight at a time, which closing the scan cancels. */
static void scan_close_cancels_page(void **state)
{
    (void)state;
    assert_int_equal(scan_page(1, 7), 0);
    assert_int_equal(scan_page(2, 8), 0);
    assert_int_equal(scan_page(3, 7), 0);
    expect(3, -EALREADY);
    kho_queue_scan_close(queue, 9);
    kho_queue_scan_close(queue, 7);
    expect(1, KHO_ECANCELED);
    expect_nothing();
}

/* Closing a scan also cancels a page in line, which would otherwise open the scan again. */
static void scan_close_cancels_page_in_line(void **state)
{
    (void)state;
    assert_int_equal(put(1, OVERSIZED), 0);
    assert_int_equal(scan_page(2, 7), KHO_QUEUE_WAITING);
    assert_int_equal(scan_page(3, 8), KHO_QUEUE_WAITING);
    assert_int_equal(put(4, SMALL), KHO_QUEUE_WAITING);
    kho_queue_scan_close(queue, 0);
    kho_queue_scan_close(queue, 7);
    kho_queue_cancel(queue, 1);
    expect(2, KHO_ECANCELED);
    expect(1, KHO_ECANCELED);
    kho_queue_scan_close(queue, 8); /* its page has been offered room */
    expect(3, KHO_ECANCELED);
    expect(4, KHO_EBUSY);
}

/* --- Closing ---------------------------------------------------------------------------------- */

/* A shutdown fails the line and new requests. Accepted requests continue, and can be cancelled. */
static void shutdown_drains(void **state)
{
    struct kho_completion completion;
    (void)state;
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    kho_queue_shutdown(queue);
    kho_queue_shutdown(queue);
    assert_int_equal(counters(3, 0), KHO_ECLOSED);
    expect(2, KHO_ECLOSED);
    assert_int_equal(take(&completion, 20), 0);
    kho_queue_cancel(queue, 1);
    expect(1, KHO_ECANCELED);
    assert_int_equal(take(&completion, -1), KHO_ECLOSED);
    assert_true(readable(PATIENCE_MS));
    assert_int_equal(take(&completion, 0), KHO_ECLOSED);
    kho_queue_scan_close(queue, 1);
}

/* A shutdown withdraws room that has been offered. */
static void shutdown_while_offered(void **state)
{
    (void)state;
    offer_room();
    kho_queue_shutdown(queue);
    expect(2, KHO_ECLOSED);
}

static void shutdown_and_drain(void)
{
    struct kho_completion completion;
    kho_queue_shutdown(queue);
    assert_int_equal(take(&completion, -1), KHO_ECLOSED);
}

/* A request is refused if the client closes while the request is being copied. */
static void shutdown_while_copying(void **state)
{
    (void)state;
    while_copying = shutdown_and_drain;
    assert_int_equal(put(1, LARGE), KHO_ECLOSED);
}

/* Destroying a queue frees open scans, reservations, the line and completions of both kinds. */
static void destroy_frees_everything(void **state)
{
    (void)state;
    offer_room();
    expect(2, KHO_EBUSY);
    assert_int_equal(counters(3, 0), 0);
    assert_int_equal(counters(4, KHO_REQUEST_PRIVATE), 0);
    assert_int_equal(put_with(5, SMALL, 0, 20), 0);
    assert_int_equal(scan_page(6, 7), 0);
    assert_int_equal(put(7, LARGE), KHO_QUEUE_WAITING);
    kho_queue_cancel(queue, 6);
    kho_queue_destroy(queue);
    queue = NULL;
    assert_int_equal(heap_count, 0);
}

/* A completion stays valid after its queue is gone, and may be released twice. */
static void completion_outlives_queue(void **state)
{
    struct kho_completion completion;
    (void)state;
    assert_int_equal(put(1, SMALL), 0);
    kho_queue_cancel(queue, 1);
    assert_int_equal(take(&completion, PATIENCE_MS), 1);
    cancel_all_and_destroy();
    assert_true(heap_count > 0);
    assert_memory_equal(completion.records[0].key, "key", 3);
    kho_completions_release(&completion, 1);
    assert_int_equal(completion.count, 0);
    assert_null(completion.records);
    kho_completions_release(&completion, 1);
    kho_completions_release(&(struct kho_completion){0}, 1);
}

static bool child_is_refused(void)
{
    struct kho_completion completion;
    bool refused = put(3, SMALL) == KHO_EFORKED && kho_queue_fd(queue) == KHO_ECLOSED &&
                   take(&completion, -1) == KHO_ECLOSED &&
                   kho_queue_wait(queue, 1, -1, &completion) == KHO_ECLOSED;
    kho_queue_scan_close(queue, 1);
    kho_queue_shutdown(queue);
    cancel_all_and_destroy();
    return refused;
}

/* A forked child can neither use its parent's queue nor disturb it. */
static void fork_refused(void **state)
{
    int status;
    (void)state;
    assert_int_equal(put_with(1, SMALL, KHO_REQUEST_PRIVATE, 0), 0);
    assert_int_equal(counters(2, 0), 0);
    assert_true(readable(PATIENCE_MS));
    pid_t pid = fork();
    if (pid == 0)
        _exit(child_is_refused() ? 0 : 1);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    assert_true(readable(0));
    expect(2, 0);
}

/* --- Many threads ----------------------------------------------------------------------------- */

enum { SUBMITTERS = 4, TAKERS = 2, ROUNDS = 1000 };

static atomic_uint_fast64_t last_tag;
/* For each tag, the submissions that promised a completion minus the completions. */
static atomic_int owed[SUBMITTERS * ROUNDS + 1];
static atomic_int unexpected;

static void crowd_submit(uint64_t tag, unsigned flags)
{
    int status = put_with(tag, tag % 5 == 0 ? MEDIUM : SMALL, flags, 1 + tag % 20);
    owed[tag] += status >= 0;
    unexpected +=
        status < 0 && status != KHO_EDEADLINE && status != KHO_ECANCELED && status != KHO_ECLOSED;
}

static void *submitter_main(void *arg)
{
    (void)arg;
    for (int i = 0; i < ROUNDS; i++) {
        uint64_t tag = ++last_tag;
        crowd_submit(tag, tag % 7 == 0 ? KHO_REQUEST_BLOCK : 0);
        kho_queue_cancel(queue, last_tag - tag % 16);
    }
    return NULL;
}

static void *taker_main(void *arg)
{
    struct kho_completion completion;
    (void)arg;
    while (take(&completion, -1) == 1) {
        owed[completion.tag]--;
        if (status_of(&completion) == KHO_EBUSY && completion.tag % 11 != 0)
            crowd_submit(completion.tag, 0);
    }
    return NULL;
}

/* Threads submit, cancel and take at once, while deadlines pass and the queue shuts down. Each
 * submission that was not refused gets exactly one completion. */
static void many_threads(void **state)
{
    pthread_t threads[SUBMITTERS + TAKERS];
    (void)state;
    for (int i = 0; i < SUBMITTERS + TAKERS; i++)
        assert_int_equal(
            pthread_create(&threads[i], NULL, i < SUBMITTERS ? submitter_main : taker_main, NULL),
            0);
    while (last_tag < SUBMITTERS * ROUNDS * 9 / 10)
        usleep(1000);
    kho_queue_shutdown(queue);
    for (int i = 0; i < SUBMITTERS + TAKERS; i++)
        pthread_join(threads[i], NULL);
    assert_int_equal(unexpected, 0);
    for (size_t tag = 0; tag < KHO_COUNT_OF(owed); tag++)
        assert_int_equal(owed[tag], 0);
}

/* Submits a delete with a token in the format of token.c. */
static void resolve(uint64_t tag, uint32_t deadline_ms)
{
    struct kho_token token = {{'k', 'h', 'o', 'T', 3, 1, 0, 0, 1}};
    struct key_hash hash = key_hash(0, "key", 3, XXH3_64bits("c", 1));
    kho_store64(token.bytes + 24, hash.low);
    kho_store32(token.bytes + 32, (uint32_t)hash.high);
    kho_store64(token.bytes + 56, XXH3_64bits(token.bytes, 56));
    const struct kho_item item = {.key = "key", .key_len = 3, .token = &token};
    const struct kho_request request = {tag,         KHO_OP_DEL,        KHO_REQUEST_RESOLVE,
                                        deadline_ms, .collection = "c", .items = &item,
                                        .count = 1};
    assert_int_equal(kho_queue_submit(queue, &request), 0);
}

/* A token is presented again and again, until the deadline, a cancellation or the shutdown. */
static void test_resolve(void **state)
{
    (void)state;
    resolve(1, 0);
    resolve(2, 0);
    for (uint64_t attempts = 0; attempts < 6; usleep(1000)) {
        struct kho_completion done;
        expect_nothing();
        kho_queue_call(queue, &(struct kho_request){.operation = KHO_OP_COUNTERS}, &done);
        for (size_t i = 0; i < done.count; i++)
            if (strcmp(done.counters[i].name, "delete.in_doubt") == 0)
                attempts = done.counters[i].value;
        kho_completions_release(&done, 1);
    }
    resolve(3, 1000);
    expect(3, KHO_EINDOUBT);
    kho_queue_cancel(queue, 1);
    expect(1, KHO_EINDOUBT);
    kho_queue_shutdown(queue);
    expect(2, KHO_EINDOUBT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_prestate_setup_teardown(test_resolve, setup, teardown, &seed),
        TEST(invalid_requests_refused),
        TEST(reserved_members_must_be_zero),
        TEST(tag_in_use_until_taken),
        TEST(many_tags),
        TEST(request_copied),
        TEST(submit_without_memory),
        TEST(descriptor_shows_completions),
        TEST(take_in_batches),
        TEST(lone_request_after_burst),
        TEST(private_completions),
        TEST(second_waiter_refused),
        TEST(every_operation_ends),
        TEST(cancel_flush),
        TEST(cancel_too_late),
        TEST(cancel_while_copying),
        TEST(cancel_in_line),
        TEST(cancel_offered),
        TEST(cancel_reserved),
        TEST(scan_close_cancels_page),
        TEST(scan_close_cancels_page_in_line),
        TEST(shutdown_drains),
        TEST(shutdown_while_offered),
        TEST(shutdown_while_copying),
        TEST(destroy_frees_everything),
        TEST(completion_outlives_queue),
        TEST(actor_must_be_valid),
        TEST(fork_refused),
        TEST(many_threads),

    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
