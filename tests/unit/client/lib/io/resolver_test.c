/* resolver_test.c: every lookup ends exactly once, however few threads the process may start. */
#include "client/lib/io/resolver.h"

#include <errno.h>
#include <limits.h>

#include "tests/lib/unit.h"

enum { REQUESTS = 3 * RESOLVER_THREADS_MAX, PENDING = 1 };

static uv_loop_t loop;
static uv_idle_t keep_alive;
static struct resolver resolver;
static struct resolver_request requests[REQUESTS];
static int statuses[REQUESTS];
static unsigned ended;

/* --- A limit on threads ----------------------------------------------------------------------- */

static unsigned threads, threads_peak, threads_limit;

int __real_uv_thread_create(uv_thread_t *thread, uv_thread_cb run, void *arg);
int __wrap_uv_thread_create(uv_thread_t *thread, uv_thread_cb run, void *arg);
int __real_uv_thread_join(uv_thread_t *thread);
int __wrap_uv_thread_join(uv_thread_t *thread);

int __wrap_uv_thread_create(uv_thread_t *thread, uv_thread_cb run, void *arg)
{
    if (threads == threads_limit)
        return -EAGAIN;
    if (++threads > threads_peak)
        threads_peak = threads;
    return __real_uv_thread_create(thread, run, arg);
}

int __wrap_uv_thread_join(uv_thread_t *thread)
{
    threads--;
    return __real_uv_thread_join(thread);
}

/* --- Setup ------------------------------------------------------------------------------------ */

static void on_idle(uv_idle_t *idle)
{
    (void)idle;
}

static int setup(void **state)
{
    (void)state;
    threads = threads_peak = 0;
    threads_limit = UINT_MAX;
    assert_int_equal(uv_loop_init(&loop), 0);
    uv_idle_init(&loop, &keep_alive);
    uv_idle_start(&keep_alive, on_idle);
    resolver_init(&resolver, &loop);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    uv_close((uv_handle_t *)&keep_alive, NULL);
    uv_close((uv_handle_t *)&resolver.wake, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&loop), 0);
    assert_int_equal(threads, 0);
    return 0;
}

static void on_resolved(struct resolver_request *request, int status,
                        const struct addrinfo *addresses)
{
    assert_int_equal(statuses[request - requests], PENDING);
    assert_true((status == 0) == (addresses != NULL));
    statuses[request - requests] = status;
    ended++;
}

static void submit_all(void)
{
    ended = 0;
    for (size_t i = 0; i < REQUESTS; i++) {
        statuses[i] = PENDING;
        resolver_submit(&resolver, &requests[i], "localhost", on_resolved);
    }
    assert_int_equal(ended, 0);
}

/* Checks that the first `succeeded` requests succeed, and that the others end with `error`. */
static void await_all(size_t succeeded, int error)
{
    while (ended < REQUESTS)
        uv_run(&loop, UV_RUN_ONCE);
    for (size_t i = 0; i < REQUESTS; i++)
        assert_int_equal(statuses[i], i < succeeded ? 0 : error);
}

/* --- Tests ------------------------------------------------------------------------------------ */

/* Many lookups share a few threads. */
static void test_many_names(void **state)
{
    (void)state;
    submit_all();
    await_all(REQUESTS, 0);
    assert_int_equal(threads_peak, RESOLVER_THREADS_MAX);
}

/* Without a thread, lookups fail. Room for a single thread is then enough for all of them. */
static void test_limit_on_threads(void **state)
{
    (void)state;
    threads_limit = 0;
    submit_all();
    await_all(0, -EAGAIN);

    threads_limit = 1;
    submit_all();
    await_all(REQUESTS, 0);
}

/* A cancellation ends the waiting lookups, and lets the running ones finish. */
static void test_cancel(void **state)
{
    (void)state;
    submit_all();
    uv_run(&loop, UV_RUN_NOWAIT);
    size_t started = ended + threads;
    assert_in_range(started, 1, REQUESTS - 1);

    resolver_cancel(&resolver);
    await_all(started, -ECANCELED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_many_names, setup, teardown),
        cmocka_unit_test_setup_teardown(test_limit_on_threads, setup, teardown),
        cmocka_unit_test_setup_teardown(test_cancel, setup, teardown),
    };
    return cmocka_run_group_tests_name("resolver", tests, NULL, NULL);
}
