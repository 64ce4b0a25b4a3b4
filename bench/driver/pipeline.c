/* pipeline.c: starts calls and limits how many are in flight.
 *
 * A closed loop starts the next call from the callback of the previous one. An open loop wakes on a
 * timerfd, because libuv's timers only have millisecond resolution. If all slots are in use, a due
 * call starts when one becomes free. Its latency still counts from the scheduled start, so that a
 * slow response cannot hide the delay of later calls.
 *
 * If the client's buffer is full, calls wait in the order in which they were prepared. */
#include "bench/driver/pipeline.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "bench/cluster/connection.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"

/* An open loop waits at most this long for its next call, so that it notices an earlier end. */
enum { WAIT_MAX_NS = 100000000 };

static uint64_t end_of(const struct pipeline *p)
{
    return p->end_ns != NULL ? __atomic_load_n(p->end_ns, __ATOMIC_RELAXED) : UINT64_MAX;
}

void pipeline_add(struct pipeline *p, struct pipeline_call *call)
{
    call->pipeline = p;
    call->next = p->idle;
    p->idle = call;
}

/* Submits a call. Returns false if it must be retried because the client's buffer is full. */
static bool try_submit(struct pipeline *p, struct pipeline_call *call)
{
    int error = p->submit(call);
    if (error == 0) {
        p->in_flight++;
    } else if (error == PIPELINE_SKIPPED) {
        KHO_ASSERT(p->calls_per_second > 0);
        pipeline_add(p, call);
    } else if (error != KHO_EBUSY) {
        p->call_error = error;
        p->stopping = true;
    }
    return error != KHO_EBUSY;
}

static void on_capacity(struct kho *client, int status, void *arg)
{
    struct pipeline *p = arg;
    (void)status;
    while (p->waiting != NULL) {
        struct pipeline_call *next = p->waiting->next;
        if (!try_submit(p, p->waiting)) {
            kho_on_capacity(client, on_capacity, p);
            return;
        }
        p->waiting = next;
    }
    p->waiting_end = &p->waiting;
}

static void submit_or_wait(struct pipeline *p, struct pipeline_call *call)
{
    bool first = p->waiting == NULL;
    if (first && try_submit(p, call))
        return;
    call->next = NULL;
    *p->waiting_end = call;
    p->waiting_end = &call->next;
    if (first)
        kho_on_capacity(p->client, on_capacity, p);
}

/* Starts a call in an idle slot. */
static void start(struct pipeline *p, uint64_t began_ns)
{
    struct pipeline_call *call = p->idle;
    p->idle = call->next;
    call->began_ns = began_ns;
    if (p->pacing.connection != NULL)
        audit_pacer_count(&p->pacer, p->pacing.records_per_call);

    if (p->prepare(call))
        submit_or_wait(p, call);
    else
        p->stopping = true;
}

/* Starts the scheduled calls that are due, and sets the timer for the next one. A call counts as
 * missed only if no slot was free, and not if the timer merely fired just after `end_ns`. */
static void start_due(struct pipeline *p, uint64_t now_ns)
{
    const uint64_t end_ns = end_of(p);
    while (!p->stopping && p->due_ns <= now_ns && p->due_ns < end_ns && p->idle != NULL) {
        start(p, p->due_ns);
        p->due_ns = arrivals_next(&p->arrivals);
        p->armed = false;
    }

    if (!p->stopping && now_ns >= end_ns) {
        for (; p->due_ns < end_ns; p->due_ns = arrivals_next(&p->arrivals))
            p->missed(p, p->due_ns, now_ns);
        p->stopping = true;
    }

    if (!p->stopping && p->due_ns <= now_ns) {
        p->delayed++;
        return; /* All slots are in use. The next completion frees one, and starts the call. */
    }
    if (p->stopping || p->armed)
        return;

    uint64_t next_ns = kho_min(p->due_ns, end_ns);
    next_ns = kho_min(next_ns, now_ns + WAIT_MAX_NS);
    struct itimerspec at = {.it_value = {.tv_sec = (time_t)(next_ns / 1000000000),
                                         .tv_nsec = (long)(next_ns % 1000000000)}};
    timerfd_settime(p->timer, TFD_TIMER_ABSTIME, &at, NULL);
    p->armed = true;
}

static void on_timer(uv_poll_t *poll, int status, int events)
{
    struct pipeline *p = poll->data;
    uint64_t expirations;
    (void)status;
    (void)events;
    if (read(p->timer, &expirations, sizeof expirations) > 0)
        p->armed = false;
    start_due(p, uv_hrtime());
}

void pipeline_resubmit(struct pipeline_call *call)
{
    call->pipeline->in_flight--;
    submit_or_wait(call->pipeline, call);
}

void pipeline_complete(struct pipeline_call *call, uint64_t now_ns)
{
    struct pipeline *p = call->pipeline;
    KHO_ASSERT(p->in_flight > 0);
    p->in_flight--;
    pipeline_add(p, call);
    if (p->calls_per_second > 0) {
        if (p->due_ns <= now_ns)
            start_due(p, now_ns);
    } else if (now_ns >= end_of(p)) {
        p->stopping = true;
    } else if (!p->stopping && audit_pacer_allows(&p->pacer)) {
        start(p, now_ns);
    }
}

static bool abandoned(const struct pipeline *p)
{
    return p->abandons && interrupt_overdue();
}

static void run_until_done(struct pipeline *p, uv_loop_t *loop)
{
    while ((!p->stopping || p->in_flight > 0 || p->waiting != NULL) && !abandoned(p))
        uv_run(loop, UV_RUN_ONCE);
}

static void on_timer_closed(uv_handle_t *handle)
{
    free(handle);
}

static int run_open_loop(struct pipeline *p, uv_loop_t *loop)
{
    arrivals_init(&p->arrivals, uv_hrtime(), p->calls_per_second, !p->fixed_intervals, p->seed);
    p->due_ns = arrivals_next(&p->arrivals);
    p->timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
    if (p->timer < 0)
        return -errno;
    uv_poll_t *poll = calloc(1, sizeof *poll);
    int error = poll != NULL ? uv_poll_init(loop, poll, p->timer) : -ENOMEM;
    if (error == 0) {
        poll->data = p;
        uv_poll_start(poll, UV_READABLE, on_timer);
        start_due(p, uv_hrtime());
        run_until_done(p, loop);
        uv_close((uv_handle_t *)poll, on_timer_closed);
    } else {
        free(poll);
    }
    close(p->timer);
    return error;
}

static void warning_cb(void *arg, const char *message)
{
    (void)arg;
    warnx("%s", message);
}

/* Runs a closed loop until no more calls start. Slots stay idle while the pacer allows no call. */
static void run_paced(struct pipeline *p, uv_loop_t *loop)
{
    static const struct ops_observer observer = {.warning = warning_cb};
    struct connection *connection = p->pacing.connection;
    audit_pacer_init(&p->pacer,
                     audit_pace_of(connection_collection(connection, p->pacing.collection)));

    while (!p->stopping) {
        bool allowed = audit_pacer_poll(&p->pacer, connection, &observer);
        while (!p->stopping && p->idle != NULL && audit_pacer_allows(&p->pacer))
            start(p, uv_hrtime());

        if (p->in_flight > 0 || p->waiting != NULL)
            uv_run(loop, UV_RUN_ONCE);
        else if (!allowed)
            connection_sleep(connection, AUDIT_PACER_POLL_MS);
        p->stopping |= (!allowed && interrupt_requested()) || abandoned(p);
    }
}

static void run_closed_loop(struct pipeline *p, uv_loop_t *loop)
{
    if (p->pacing.connection != NULL)
        run_paced(p, loop);
    while (!p->stopping && p->idle != NULL)
        start(p, uv_hrtime());
    run_until_done(p, loop);
}

int pipeline_run(struct pipeline *p, uv_loop_t *loop)
{
    KHO_ASSERT(p->idle != NULL);
    p->waiting_end = &p->waiting;
    audit_pacer_init(&p->pacer, AUDIT_PACE_NONE);
    if (abandoned(p))
        return -EINTR;

    int error = 0;
    uv_timer_t *waker = p->abandons ? connection_waker_start(loop) : NULL;
    if (p->calls_per_second > 0)
        error = run_open_loop(p, loop);
    else
        run_closed_loop(p, loop);
    connection_waker_stop(waker);
    return abandoned(p) ? -EINTR : error;
}
