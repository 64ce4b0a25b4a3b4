/* queue_caller_test.c: tests how callers borrow a queue's loop, and how its thread takes it back.
 *
 * The client allocates a call in the thread that runs its loop, so the heap shows which one that
 * is. The seed never responds, and a call therefore ends only by a deadline or a cancellation. */
#include <ucontext.h>

#include "tests/unit/client/lib/api/queue_fixture.h"

enum { WAITS = KHO_REQUEST_PRIVATE | KHO_REQUEST_WAIT, SMALL_STACK = 96 << 10 };

static int get_with(uint64_t tag, unsigned flags, uint32_t deadline_ms)
{
    const struct kho_item item = {.key = "key", .key_len = 3};
    return kho_queue_submit(queue, &(struct kho_request){.tag = tag,
                                                         .operation = KHO_OP_GET,
                                                         .flags = flags,
                                                         .deadline_ms = deadline_ms,
                                                         .collection = "c",
                                                         .items = &item,
                                                         .count = 1});
}

/* Returns the status of a private request, or the error of the wait. */
static int wait_for(uint64_t tag, int timeout_ms)
{
    struct kho_completion completion;
    int error = kho_queue_wait(queue, tag, timeout_ms, &completion);
    return error != 0 ? error : status_of(&completion);
}

/* Makes a blocking call, and returns true if this thread has allocated its results. */
static bool call_runs_here(void)
{
    KHO_ASSERT(counters(TAGS, WAITS) == 0);
    long before = own_allocations;
    KHO_ASSERT(wait_for(TAGS, -1) == 0);
    return own_allocations > before;
}

/* Makes calls until one runs in this thread. The queue's thread may have work of its own first. */
static void await_loop(void)
{
    for (int calls = 0; !call_runs_here(); calls++)
        assert_true(calls < 100000);
}

/* A lone caller runs the loop, also after a pause and after requests that have overlapped. */
static void lone_caller_runs_loop(void **state)
{
    (void)state;
    await_loop();
    usleep(30000);
    await_loop();

    assert_int_equal(put(1, SMALL), 0);
    synchronize();
    assert_false(call_runs_here());
    kho_queue_cancel(queue, 1);
    expect(1, KHO_ECANCELED);
    await_loop();
}

/* A wait ends at its timeout. The request goes on without its caller, and ends at its deadline. */
static void thread_continues_after_timeout(void **state)
{
    (void)state;
    await_loop();
    assert_int_equal(get_with(1, WAITS, 0), 0);
    assert_int_equal(wait_for(1, 5), -ETIMEDOUT);
    kho_queue_cancel(queue, 1);
    assert_int_equal(wait_for(1, -1), KHO_ECANCELED);

    /* A request that waits for the room shows the end, without any call that could run the loop. */
    for (int timeout_ms = 0; timeout_ms < 2; timeout_ms++) {
        await_loop();
        assert_int_equal(put_with(1, LARGE, WAITS, 40), 0);
        int status = wait_for(1, timeout_ms);
        assert_int_equal(put_with(2, LARGE, KHO_REQUEST_BLOCK, 0), 0);
        assert_int_equal(status == -ETIMEDOUT ? wait_for(1, -1) : status, KHO_EDEADLINE);
        kho_queue_cancel(queue, 2);
        expect(2, KHO_ECANCELED);
    }
}

/* The queue's thread sees a timer that a caller has left behind, and also the work of a timer that
 * has expired together with the caller's wait. */
static void thread_handles_timers(void **state)
{
    (void)state;
    for (int round = 0; round < 18; round++) {
        await_loop();
        assert_int_equal(get_with(1, WAITS, 5), 0);
        int status = wait_for(1, 1 + round % 6);
        for (int ms = 0; status == -ETIMEDOUT && ms < PATIENCE_MS / 20; ms++) {
            usleep(1000);
            status = wait_for(1, 0);
        }
        assert_int_equal(status, KHO_EDEADLINE);
    }
}

static void *call_and_count(void *arg)
{
    for (int i = 0; i < 100; i++)
        *(int *)arg += call_runs_here();
    return NULL;
}

static int coroutine_count;

static void coroutine_run(void)
{
    call_and_count(&coroutine_count);
}

/* A thread with a small stack leaves the loop alone, and so does a coroutine. */
static void small_stack_does_not_run_loop(void **state)
{
    (void)state;
    await_loop();
#if !defined(__SANITIZE_THREAD__) && !defined(__SANITIZE_ADDRESS__) /* they replace the stacks */
    static alignas(16) char stack[4 * SMALL_STACK];
    ucontext_t caller, coroutine;
    assert_int_equal(getcontext(&coroutine), 0);
    coroutine.uc_stack = (stack_t){.ss_sp = stack, .ss_size = sizeof stack};
    coroutine.uc_link = &caller;
    makecontext(&coroutine, coroutine_run, 0);
    assert_int_equal(swapcontext(&caller, &coroutine), 0);

    pthread_t thread;
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    if (pthread_attr_setstacksize(&attributes, SMALL_STACK) == 0) { /* arm64 has a higher minimum */
        assert_int_equal(pthread_create(&thread, &attributes, call_and_count, &coroutine_count), 0);
        pthread_join(thread, NULL);
    }
    pthread_attr_destroy(&attributes);
#else
    (void)coroutine_run;
#endif
    assert_int_equal(coroutine_count, 0);
}

static void *wait_in_thread(void *arg)
{
    *(int *)arg = wait_for(1, -1);
    return NULL;
}

static void on_signal(int number)
{
    (void)number;
}

/* While one caller blocks in the loop, it serves the others. Signals do not end its wait, a forked
 * child cannot use the queue, and a shutdown waits for the request. */
static void blocked_caller_serves_others(void **state)
{
    pthread_t thread;
    int status = 0, child_status = 0;
    (void)state;
    sigaction(SIGUSR1, &(struct sigaction){.sa_handler = on_signal}, NULL);
    await_loop();
    assert_int_equal(get_with(1, WAITS, 0), 0);
    assert_int_equal(pthread_create(&thread, NULL, wait_in_thread, &status), 0);
    usleep(20000);

    for (int i = 0; i < 20; i++) {
        pthread_kill(thread, SIGUSR1);
        assert_false(call_runs_here());
    }

    pid_t child = fork();
    if (child == 0)
        _exit(counters(2, WAITS) != KHO_EFORKED);
    assert_int_equal(waitpid(child, &child_status, 0), child);
    assert_int_equal(child_status, 0);

    kho_queue_shutdown(queue);
    kho_queue_cancel(queue, 1);
    pthread_join(thread, NULL);
    assert_int_equal(status, KHO_ECANCELED);
}

/* With the option polling, the submitter starts a lone read. The queue's thread ends it at its
 * deadline, although the program never takes anything meanwhile. */
static void polling_program_may_stall(void **state)
{
    bool has_started_here = false;
    for (int reads = 0; !has_started_here; reads++) {
        assert_true(reads < 100);
        await_loop();
        long before = own_allocations;
        assert_int_equal(get_with(1, 0, 15), 0);
        has_started_here = own_allocations > before;
        assert_true(readable(PATIENCE_MS));
        expect(1, KHO_EDEADLINE);

        /* Only a client's first call allocates memory. */
        assert_int_equal(teardown(state), 0);
        assert_int_equal(setup(state), 0);
    }
}

/* --- Stress ----------------------------------------------------------------------------------- */

enum { THREADS = 3, ROUNDS = 1500, CLOSES = 20 };

static atomic_int rounds_left;

/* Makes one call of a random kind. Returns false if the queue has been shut down. */
static bool stress_call(uint64_t tag, struct kho_random *random)
{
    struct kho_completion completion;
    uint64_t kind = kho_random_below(random, 8);
    bool polls = tag == 1 && kind < 4;
    int status = polls      ? get_with(tag, 0, 0)
                 : kind < 6 ? counters(tag, WAITS)
                            : get_with(tag, WAITS, kind == 6 ? 1 : 0);
    if (status == KHO_ECLOSED)
        return false;
    KHO_ASSERT(status == 0);

    if (polls) {
        KHO_ASSERT(take(&completion, 0) == 0);
        kho_queue_cancel(queue, tag);
        KHO_ASSERT(take(&completion, -1) == 1 && completion.tag == tag);
        KHO_ASSERT(status_of(&completion) == KHO_ECANCELED);
    } else if (kind == 7) {
        KHO_ASSERT(wait_for(tag, (int)kho_random_below(random, 2)) == -ETIMEDOUT);
        kho_queue_cancel(queue, tag);
        KHO_ASSERT(wait_for(tag, -1) == KHO_ECANCELED);
    } else {
        KHO_ASSERT(wait_for(tag, -1) == (kind == 6 ? KHO_EDEADLINE : 0));
    }
    return true;
}

static void *stress_thread(void *arg)
{
    uint64_t tag = (uintptr_t)arg;
    struct kho_random random;
    kho_random_init(&random, tag * ROUNDS + (uint64_t)getpid());
    while (stress_call(tag, &random)) {
        if (--rounds_left == 0)
            kho_queue_shutdown(queue);
        if (kho_random_below(&random, 2) == 0)
            usleep((unsigned)kho_random_below(&random, 2000));
    }
    return NULL;
}

/* Threads wait, poll, time out and cancel, alone or together, until one shuts the queue down. Every
 * request ends with its own result. */
static void loop_changes_hands(void **state)
{
    for (int i = 0; i < CLOSES; i++) {
        pthread_t threads[THREADS];
        uintptr_t count = 1 + (uintptr_t)i % THREADS;
        rounds_left = ROUNDS / CLOSES;
        for (uintptr_t k = 0; k < count; k++)
            assert_int_equal(pthread_create(&threads[k], NULL, stress_thread, (void *)(k + 1)), 0);
        for (uintptr_t k = 0; k < count; k++)
            pthread_join(threads[k], NULL);
        assert_int_equal(teardown(state), 0);
        assert_int_equal(setup(state), 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(lone_caller_runs_loop),        TEST(thread_continues_after_timeout),
        TEST(thread_handles_timers),        TEST(small_stack_does_not_run_loop),
        TEST(blocked_caller_serves_others), TEST(loop_changes_hands),
    };
    const struct CMUnitTest polling_tests[] = {
        TEST(polling_program_may_stall),
        TEST(loop_changes_hands),
    };

    int failures = cmocka_run_group_tests(tests, NULL, NULL);
    polling = "on";
    return failures + cmocka_run_group_tests(polling_tests, NULL, NULL);
}
