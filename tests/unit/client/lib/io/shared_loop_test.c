/* shared_loop_test.c: tests that the owner of a loop handles the input that callers leave behind.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/lib/io/shared_loop.h"

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct shared_loop shared;
static uv_loop_t loop;
static uv_poll_t input;
static int input_fd;
static uint64_t resumed_ms; /* the loop's time when the owner got it back */

static void on_input(uv_poll_t *poll, int status, int events)
{
    (void)poll;
    (void)status;
    (void)events;
}

static void *owner_stand_by(void *arg)
{
    (void)arg;
    pthread_mutex_lock(&mutex);
    shared_loop_stand_by(&shared);
    resumed_ms = uv_now(&loop);
    pthread_mutex_unlock(&mutex);
    return NULL;
}

/* Starts an owner that ends once it has the loop back. Returns with the mutex and the loop taken.
 * The loop has no timers, so only its input or a time limit can wake the owner. */
static pthread_t borrow_loop(void)
{
    pthread_t owner;
    pthread_mutex_lock(&mutex);
    shared_loop_offer(&shared);
    if (shared.runner != RUNNER_OFFERED) {
        pthread_mutex_unlock(&mutex);
        skip(); /* libuv is too old */
    }
    assert_int_equal(pthread_create(&owner, NULL, owner_stand_by, NULL), 0);
    assert_true(shared_loop_take(&shared, WATCHER_NONE));
    return owner;
}

/* Leaves the loop twice at the same time of its clock, as a busy caller does. */
static void leave_unwatched(void)
{
    shared_loop_leave(&shared, WATCHER_NONE);
    assert_int_equal(shared.watcher, WATCHER_OWNER);
    assert_true(shared_loop_take(&shared, WATCHER_NONE));
    shared_loop_leave(&shared, WATCHER_NONE);
    assert_int_equal(shared.watcher, WATCHER_NONE);
}

/* The owner takes back a loop that nobody watches, and the loop's clock is then current. */
static void owner_takes_back_unwatched_loop(void **state)
{
    (void)state;
    pthread_t owner = borrow_loop();
    uint64_t left_ms = uv_now(&loop);
    leave_unwatched();
    pthread_mutex_unlock(&mutex);

    pthread_join(owner, NULL);
    assert_int_equal(shared.runner, RUNNER_OWNER);
    assert_true(resumed_ms > left_ms);
}

/* A thread that has work for the loop makes the owner watch it again. */
static void owner_watches_on_request(void **state)
{
    (void)state;
    pthread_t owner = borrow_loop();
    leave_unwatched();
    shared_loop_watch(&shared);
    assert_int_equal(shared.watcher, WATCHER_OWNER);
    pthread_mutex_unlock(&mutex);

    assert_int_equal(eventfd_write(input_fd, 1), 0);
    pthread_join(owner, NULL);
    assert_int_equal(shared.runner, RUNNER_OWNER);
}

/* An edge-triggered program that is woken while another thread runs the loop is woken again. */
static void program_loses_no_event(void **state)
{
    (void)state;
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    int ready_fd = eventfd(0, EFD_NONBLOCK), poller = epoll_create1(0);
    assert_int_equal(shared_loop_add_program(&shared, ready_fd), 0);
    assert_int_equal(epoll_ctl(poller, EPOLL_CTL_ADD, shared.program_fd, &event), 0);
    pthread_t owner = borrow_loop();
    shared_loop_leave(&shared, WATCHER_PROGRAM);
    assert_true(shared_loop_take(&shared, WATCHER_PROGRAM));

    assert_int_equal(eventfd_write(input_fd, 1), 0);
    assert_int_equal(epoll_wait(poller, &event, 1, 0), 1);
    assert_false(shared_loop_note_poll(&shared));
    shared_loop_leave(&shared, WATCHER_PROGRAM);
    assert_int_equal(epoll_wait(poller, &event, 1, 0), 1);
    assert_true(shared_loop_note_poll(&shared));

    pthread_mutex_unlock(&mutex);
    pthread_join(owner, NULL);
    close(poller);
    close(ready_fd);
}

static int setup(void **state)
{
    (void)state;
    input_fd = eventfd(0, EFD_NONBLOCK);
    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(uv_poll_init(&loop, &input, input_fd), 0);
    uv_poll_start(&input, UV_READABLE, on_input);
    uv_run(&loop, UV_RUN_NOWAIT);
    shared_loop_init(&shared, &loop, &mutex);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    shared_loop_fini(&shared);
    uv_close((uv_handle_t *)&input, NULL);
    uv_run(&loop, UV_RUN_DEFAULT);
    close(input_fd);
    return uv_loop_close(&loop);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(owner_takes_back_unwatched_loop, setup, teardown),
        cmocka_unit_test_setup_teardown(owner_watches_on_request, setup, teardown),
        cmocka_unit_test_setup_teardown(program_loses_no_event, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
