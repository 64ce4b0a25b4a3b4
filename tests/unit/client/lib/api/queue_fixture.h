/* queue_fixture.h: a completion queue without a cluster, for the tests of <kho/queue.h>.
 *
 * The seed accepts connections and never responds. A request with a deadline of a day therefore
 * stays in flight until the test cancels it, so no test depends on timing. Each test must leave
 * nothing on the heap. tests/system/cli/queue_test.py covers what needs real nodes.
 *
 * If KHO_TEST_RELAY names the program kho-relay, each queue uses a host relay. */
#ifndef KHO_TESTS_UNIT_CLIENT_LIB_API_QUEUE_FIXTURE_H
#define KHO_TESTS_UNIT_CLIENT_LIB_API_QUEUE_FIXTURE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <arpa/inet.h>
#include <cmocka.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <internal/api/client.h>
#include <internal/base/base.h>

/* The queue has room for 100,000 bytes: two requests with a MEDIUM value, or one that is LARGE. */
enum { SMALL = 10, MEDIUM = 40000, LARGE = 90000, OVERSIZED = 200000 };
enum { TAGS = 1000, TAG_SYNC = TAGS + 1, PATIENCE_MS = 60000 };

static int seed;
static struct kho_queue *queue;
static pid_t host_relay;    /* or 0 */
static const char *polling; /* the value of that option */
static const uint8_t value[OVERSIZED];

/* --- The heap --------------------------------------------------------------------------------- */

static atomic_long heap_count;
static _Thread_local long own_allocations;
/* These affect only the thread that sets them, and only once. */
static _Thread_local int allocations_until_failure;
static _Thread_local void (*while_copying)(void);

static inline void *heap_allocate(size_t size, void *arg)
{
    void (*action)(void) = while_copying;
    (void)arg;
    if (allocations_until_failure > 0 && --allocations_until_failure == 0)
        return NULL;
    if (action != NULL && size >= MEDIUM) {
        while_copying = NULL;
        action();
    }
    heap_count++;
    own_allocations++;
    return malloc(size);
}

static inline void heap_release(void *memory, void *arg)
{
    (void)arg;
    heap_count -= memory != NULL;
    free(memory);
}

/* --- Helpers ---------------------------------------------------------------------------------- */

/* Makes the queue's host relay exit as soon as the queue has closed. */
static inline void relay_dismiss(void)
{
    struct kho_completion done;
    assert_int_equal(
        kho_queue_call(queue, &(struct kho_request){.operation = KHO_OP_COUNTERS}, &done), 0);
    const struct kho_counter *pid = &done.counters[done.count - 2];
    assert_string_equal(pid->name, "relay.pid");
    host_relay = (pid_t)pid->value;
    assert_int_equal(kill(host_relay, SIGTERM), 0);
    kho_completions_release(&done, 1);
}

/* If the test has an initial state, the seed refuses connections, so calls fail at once. */
static inline int setup(void **state)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof address;
    char cluster[32];
    seed = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(seed, (struct sockaddr *)&address, len), 0);
    assert_true(*state != NULL || listen(seed, 100) == 0);
    assert_int_equal(getsockname(seed, (struct sockaddr *)&address, &len), 0);
    snprintf(cluster, sizeof cluster, "127.0.0.1:%u", ntohs(address.sin_port));
    assert_int_equal(prctl(PR_SET_CHILD_SUBREAPER, 1), 0); /* for teardown() */
    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", cluster);
    kho_options_set(options, "deadline_ms", "86400000");
    kho_options_set(options, "unavailable_after_ms", *state != NULL ? "1" : "86400000");
    kho_options_set(options, "inflight_bytes_max", "100000");
    kho_options_set(options, "relay", getenv("KHO_TEST_RELAY"));
    kho_options_set(options, "polling", polling);
    kho_options_set_heap(options, &(struct kho_heap){heap_allocate, heap_release, NULL});
    int error = kho_queue_open(options, &queue);
    kho_options_destroy(options);
    if (error == 0 && getenv("KHO_TEST_RELAY") != NULL)
        relay_dismiss();
    return error;
}

static inline void cancel_all_and_destroy(void)
{
    for (uint64_t tag = 1; tag <= TAGS; tag++)
        kho_queue_cancel(queue, tag);
    kho_queue_destroy(queue);
    queue = NULL;
}

static inline int teardown(void **state)
{
    (void)state;
    cancel_all_and_destroy();
    close(seed);
    assert_int_equal(atomic_exchange(&heap_count, 0), 0);

    /* A relay has no standard error, so only its exit status shows a crash or a sanitizer's report.
     */
    int status = 0;
    if (host_relay != 0)
        assert_int_equal(waitpid(host_relay, &status, 0), host_relay);
    host_relay = 0;
    assert_int_equal(status, 0);
    return 0;
}

static inline int put_with(uint64_t tag, size_t size, unsigned flags, uint32_t deadline_ms)
{
    struct kho_item item = {.key = "key", .key_len = 3, .value = value, .value_len = size};
    return kho_queue_submit(queue, &(struct kho_request){.tag = tag,
                                                         .operation = KHO_OP_PUT,
                                                         .flags = flags,
                                                         .deadline_ms = deadline_ms,
                                                         .collection = "c",
                                                         .items = &item,
                                                         .count = 1});
}

static inline int put(uint64_t tag, size_t size)
{
    return put_with(tag, size, 0, 0);
}

/* Submits a request that ends at once, even without a cluster. */
static inline int counters(uint64_t tag, unsigned flags)
{
    return kho_queue_submit(
        queue, &(struct kho_request){.tag = tag, .operation = KHO_OP_COUNTERS, .flags = flags});
}

/* Takes one completion and skips log events. Returns as kho_queue_take does. */
static inline int take(struct kho_completion *ret, int timeout_ms)
{
    int count;
    while ((count = kho_queue_take(queue, ret, 1, timeout_ms)) == 1 &&
           ret->operation == KHO_OP_EVENT)
        kho_completions_release(ret, 1);
    return count;
}

/* Releases a completion, and returns its status or that of its first record. */
static inline int status_of(struct kho_completion *completion)
{
    int status = completion->status > 0 ? completion->records[0].status : completion->status;
    kho_completions_release(completion, 1);
    return status;
}

/* Asserts that the next completion has this tag and status. */
#define expect(expected_tag, expected_status)                                                      \
    do {                                                                                           \
        struct kho_completion next;                                                                \
        assert_int_equal(take(&next, PATIENCE_MS), 1);                                             \
        assert_int_equal(next.tag, expected_tag);                                                  \
        assert_int_equal(status_of(&next), expected_status);                                       \
    } while (0)

/* Returns after the client's thread has started everything that was accepted earlier. */
static inline void synchronize(void)
{
    struct kho_completion completion;
    assert_int_equal(counters(TAG_SYNC, KHO_REQUEST_PRIVATE), 0);
    assert_int_equal(kho_queue_wait(queue, TAG_SYNC, -1, &completion), 0);
    assert_int_equal(status_of(&completion), 0);
}

static inline void expect_nothing(void)
{
    struct kho_completion completion;
    synchronize();
    assert_int_equal(take(&completion, 0), 0);
}

/* Asserts that no room has been lost: a request above the limit fits only into an idle queue. */
static inline void expect_idle(void)
{
    expect_nothing();
    assert_int_equal(put(TAGS, OVERSIZED), 0);
    kho_queue_cancel(queue, TAGS);
    expect(TAGS, KHO_ECANCELED);
}

/* Leaves a LARGE request with the tag 2 whose KHO_EBUSY completion has not been taken. */
static inline void offer_room(void)
{
    assert_int_equal(put(1, LARGE), 0);
    assert_int_equal(put(2, LARGE), KHO_QUEUE_WAITING);
    kho_queue_cancel(queue, 1);
    expect(1, KHO_ECANCELED);
}

static inline bool readable(int timeout_ms)
{
    return poll(&(struct pollfd){.fd = kho_queue_fd(queue), .events = POLLIN}, 1, timeout_ms) == 1;
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

#endif
