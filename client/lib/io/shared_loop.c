/* shared_loop.c: owns the descriptors with which a thread stands by for its loop (shared_loop.h).
 *
 * libuv's own epoll descriptor is readable whenever the loop has I/O to handle. It is a member of
 * the owner's epoll descriptor and of the program's, but enabled in at most one of them. A timerfd
 * stands in for the loop's timers.
 *
 * The first offer opens the owner's descriptors. If that fails, the owner keeps the loop. */
#include "client/lib/io/shared_loop.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "client/lib/io/os.h"

enum {
    /* How long the owner relies on the program's event loop, which may be busy or blocked. */
    POLLING_MS = 10,
    /* How long input that nobody expects, such as a new map, may wait for the next caller. */
    UNWATCHED_MS = 20,
    /* The deepest path compresses a block of values, and needs about 70 KiB. */
    STACK_MIN = 128 << 10,
    /* Since 1.44.2, uv_backend_timeout() is 0 while a descriptor awaits its registration. */
    LIBUV_MIN = 0x012C02
};

/* --- Descriptors ------------------------------------------------------------------------------ */

static int watch(int epoll_fd, int operation, int fd, bool enabled)
{
    struct epoll_event event = {.events = enabled ? EPOLLIN : 0, .data.fd = fd};
    return epoll_ctl(epoll_fd, operation, fd, &event) == 0 ? 0 : -errno;
}

static void fd_close(int *fd)
{
    if (*fd >= 0)
        close(*fd);
    *fd = -1;
}

void shared_loop_init(struct shared_loop *shared, uv_loop_t *loop, pthread_mutex_t *mutex)
{
    *shared = (struct shared_loop){.loop = loop,
                                   .mutex = mutex,
                                   .offer_ended = PTHREAD_COND_INITIALIZER,
                                   .program_fd = -1,
                                   .standby_fd = -1,
                                   .alarm_fd = -1,
                                   .alarm_ms = UINT64_MAX};
}

int shared_loop_add_program(struct shared_loop *shared, int ready_fd)
{
    shared->program_fd = epoll_create1(EPOLL_CLOEXEC);
    if (shared->program_fd < 0 || fcntl(shared->program_fd, F_SETFL, O_NONBLOCK) != 0)
        return -errno;
    return watch(shared->program_fd, EPOLL_CTL_ADD, ready_fd, true);
}

void shared_loop_fini(struct shared_loop *shared)
{
    fd_close(&shared->program_fd);
    fd_close(&shared->standby_fd);
    fd_close(&shared->alarm_fd);
    pthread_cond_destroy(&shared->offer_ended);
}

static bool standby_open(struct shared_loop *shared)
{
    int loop_fd = uv_backend_fd(shared->loop);
    shared->standby_fd = epoll_create1(EPOLL_CLOEXEC);
    shared->alarm_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    if (shared->standby_fd >= 0 && shared->alarm_fd >= 0 &&
        watch(shared->standby_fd, EPOLL_CTL_ADD, shared->alarm_fd, true) == 0 &&
        watch(shared->standby_fd, EPOLL_CTL_ADD, loop_fd, false) == 0 &&
        (shared->program_fd < 0 || watch(shared->program_fd, EPOLL_CTL_ADD, loop_fd, false) == 0))
        return true;

    fd_close(&shared->standby_fd);
    fd_close(&shared->alarm_fd);
    return false;
}

static void watcher_enable(struct shared_loop *shared, bool enabled)
{
    if (shared->watcher == WATCHER_NONE)
        return;

    /* Changing a member allocates nothing. */
    int epoll_fd = shared->watcher == WATCHER_OWNER ? shared->standby_fd : shared->program_fd;
    int error = watch(epoll_fd, EPOLL_CTL_MOD, uv_backend_fd(shared->loop), enabled);
    KHO_ASSERT(error == 0);
}

static void watcher_set(struct shared_loop *shared, enum loop_watcher watcher)
{
    if (watcher == shared->watcher)
        return;
    watcher_enable(shared, false);
    shared->watcher = watcher;
    watcher_enable(shared, true);
}

/* Makes the owner wake up within `wait_ms`, unless that is negative. */
static void alarm_set(struct shared_loop *shared, int wait_ms)
{
    uint64_t now_ms = uv_now(shared->loop);
    uint64_t due_ms = wait_ms >= 0 ? now_ms + (uint64_t)wait_ms : UINT64_MAX;

    /* An early alarm only costs an iteration of the loop, so it stays until it could expire during
     * the next call. Most calls then need no system call here. */
    bool is_imminent = shared->alarm_ms <= now_ms + 1 + kho_min(due_ms - now_ms, UNWATCHED_MS) / 2;
    if (due_ms == shared->alarm_ms || (due_ms > shared->alarm_ms && !is_imminent))
        return;

    /* A time of zero turns the timer off. */
    struct itimerspec when = {0};
    if (wait_ms >= 0)
        when.it_value = (struct timespec){wait_ms / 1000, wait_ms % 1000 * 1000000L + 1};
    int result = timerfd_settime(shared->alarm_fd, 0, &when, NULL);
    KHO_ASSERT(result == 0);
    shared->alarm_ms = due_ms;
}

/* Returns true if the alarm has expired since it was last set, and turns it off then. */
static bool alarm_take(struct shared_loop *shared)
{
    uint64_t expirations = 0;
    /* NOLINTNEXTLINE(clang-analyzer-unix.BlockInCriticalSection): the timer does not block. */
    if (read(shared->alarm_fd, &expirations, sizeof expirations) <= 0)
        return false;
    shared->alarm_ms = UINT64_MAX;
    return true;
}

/* --- The owner -------------------------------------------------------------------------------- */

void shared_loop_offer(struct shared_loop *shared)
{
    if (shared->runner != RUNNER_OWNER || uv_version() < LIBUV_MIN)
        return;
    if (shared->standby_fd >= 0 || standby_open(shared))
        shared->runner = RUNNER_OFFERED;
}

/* Sleeps without the mutex. Returns true if the loop may have work that the owner must do. */
static bool standby_sleep(struct shared_loop *shared)
{
    struct epoll_event events[2];
    int standby_fd = shared->standby_fd;
    pthread_mutex_unlock(shared->mutex);
    int count = epoll_wait(standby_fd, events, KHO_COUNT_OF(events), -1);
    pthread_mutex_lock(shared->mutex);

    bool has_work = false;
    for (int i = 0; i < count; i++)
        has_work |= events[i].data.fd == shared->alarm_fd ? alarm_take(shared)
                                                          : shared->watcher == WATCHER_OWNER;
    return has_work;
}

void shared_loop_stand_by(struct shared_loop *shared)
{
    if (shared->runner != RUNNER_OFFERED)
        return;
    shared->runner = RUNNER_CALLER;
    shared_loop_leave(shared, WATCHER_OWNER);
    pthread_cond_broadcast(&shared->offer_ended);

    /* If a caller runs the loop when the alarm expires, that caller sets it again. */
    while (shared->runner != RUNNER_OWNER)
        if (standby_sleep(shared) && shared->runner == RUNNER_FREE)
            shared->runner = RUNNER_OWNER;
    if (shared->watcher == WATCHER_PROGRAM)
        watcher_set(shared, WATCHER_NONE);

    /* Since version 1.45, libuv computes the next poll's timeout without reading the clock. */
    uv_update_time(shared->loop);
}

void shared_loop_return(struct shared_loop *shared)
{
    KHO_ASSERT(shared->runner != RUNNER_FREE);
    if (shared->runner == RUNNER_CALLER)
        alarm_set(shared, 0);
    shared->runner = RUNNER_OWNER;
    pthread_cond_broadcast(&shared->offer_ended);
}

/* --- Callers ---------------------------------------------------------------------------------- */

bool shared_loop_take(struct shared_loop *shared, enum loop_watcher watcher)
{
    if (!os_stack_has_room(STACK_MIN))
        return false;

    /* The owner wakes a caller before it leaves the loop. If a quick caller did not wait for that,
     * its next call would go to the owner again, and so would all others. */
    while (shared->runner == RUNNER_OFFERED)
        pthread_cond_wait(&shared->offer_ended, shared->mutex);
    if (shared->runner != RUNNER_FREE)
        return false;

    shared->runner = RUNNER_CALLER;
    watcher_set(shared, watcher);
    return true;
}

void shared_loop_leave(struct shared_loop *shared, enum loop_watcher watcher)
{
    KHO_ASSERT(shared->runner == RUNNER_CALLER);

    /* If calls are rare, the alarm would wake the owner after each one. */
    if (watcher == WATCHER_NONE) {
        uint64_t now_ms = uv_now(shared->loop);
        if (now_ms - shared->idle_ms > UNWATCHED_MS / 2)
            watcher = WATCHER_OWNER;
        shared->idle_ms = now_ms;
    }

    int wait_ms = uv_backend_timeout(shared->loop);
    int limit_ms = watcher == WATCHER_PROGRAM ? POLLING_MS : UNWATCHED_MS;
    if (watcher != WATCHER_OWNER && (wait_ms < 0 || wait_ms > limit_ms))
        wait_ms = limit_ms;

    alarm_set(shared, wait_ms);
    watcher_set(shared, watcher);
    shared->runner = RUNNER_FREE;
}

bool shared_loop_note_poll(struct shared_loop *shared)
{
    /* An edge-triggered poller has used up its event, and any other would spin. Enabling the
     * descriptors again makes a new event, but only if a poll has dropped the old one. */
    if (shared->runner == RUNNER_CALLER && shared->watcher == WATCHER_PROGRAM) {
        struct epoll_event events[2];
        watcher_set(shared, WATCHER_NONE);
        (void)epoll_wait(shared->program_fd, events, KHO_COUNT_OF(events), 0);
    }
    return shared->runner == RUNNER_FREE && shared->watcher == WATCHER_PROGRAM;
}

void shared_loop_watch(struct shared_loop *shared)
{
    if (shared->runner == RUNNER_FREE)
        watcher_set(shared, WATCHER_OWNER);
}
