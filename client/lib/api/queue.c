/* queue.c: implements <kho/queue.h>. It owns the tags, the lines of requests that wait for room,
 * and the completions that have not been taken.
 *
 * kho_queue_submit() reserves room under the lock, copies the request outside it, and hands the
 * ticket to the client's thread (queue_thread.c). That thread collects all accepted tickets at
 * once, and publishes all tickets that end in one step at once. A busy queue therefore makes only a
 * few system calls per batch, and none per request. With the option relay, queue_relay.c takes the
 * place of that thread, until it falls back to it.
 *
 * A request that is alone in flight needs no such batching, and would only pay for waking the
 * thread and being woken. So the thread then lends its loop to the callers (shared_loop.h), who run
 * the same code as it does. Once requests overlap, it takes the loop back, and keeps it.
 *
 * A program usually answers a burst of completions with a burst of requests. If the first of them
 * woke the client's thread, the burst would break into many small frames and commits. After it has
 * published a burst, the thread is therefore woken only once as many requests have arrived, or for
 * other work, such as a private request or a cancellation. A short timer ends that wait if the
 * requests do not come.
 *
 * A ticket's cost is the number of bytes that it counts towards inflight_bytes_max. A ticket has
 * "room" once its cost is reserved. The client has the same limit and never counts more for a
 * ticket, so it never refuses one with KHO_EBUSY. Deletes and erasures have a line and a limit of
 * their own, which the requests for the map share (R4). A write passes those in the other line only
 * if it shares no key with them (queue_order.h).
 *
 * A request fails at submission if it is invalid, memory is short or the queue is shutting down. A
 * forked child lacks the client's thread and may have inherited the mutex in its locked state, so
 * calls in the child return without using the queue. So do the calls of an exit handler that runs
 * after OpenSSL's clean-up, which has stopped the client's thread. */
#include <errno.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <internal/api/event.h>
#include <internal/base/mutation.h>
#include <internal/security/fork_guard.h>

#include "client/lib/api/options.h"
#include "client/lib/api/queue_internal.h"
#include "client/lib/api/queue_relay.h"
#include "client/lib/io/os.h"

enum {
    EVENTS_MAX = 256,
    SPARE_TICKETS_MAX = 4096,
    BUCKET_BITS_MIN = 8,
    BURST_MIN = 32, /* the fewest completions of one step that count as a burst */
    /* After requests have overlapped, this many must be alone before callers get the loop again.
     * Among threads that share a client, it would otherwise change hands all the time. */
    LONE_REQUESTS_MIN = 4,
    POLLING_COST_MAX = 16 << 10, /* a larger request would hold up the program's event loop */
    /* The minimum time between two searches for expired tickets, as each visits all waiting
       tickets. */
    EXPIRY_INTERVAL_MS = 10
};

static bool usable(const struct kho_queue *q)
{
    return q != NULL && q->forks == os_forks() && !fork_guard_has_stopped_others();
}

static void lock(struct kho_queue *q)
{
    pthread_mutex_lock(&q->lock);
}

static bool is_ready(const struct kho_queue *q)
{
    return !queue_empty(&q->completed) || !queue_empty(&q->events) || q->closed;
}

/* Releases the lock, and then wakes the threads for which there is new work. A thread that was
 * woken earlier would only block on the lock. */
static void unlock(struct kho_queue *q)
{
    bool wake = q->wake_wanted && !q->wake_written;
    bool ready = is_ready(q) && !q->ready_written && !q->is_receiving;
    q->wake_written |= wake;
    q->ready_written |= ready;
    q->ready_unread += ready;
    if (wake)
        shared_loop_watch(&q->loop);
    pthread_mutex_unlock(&q->lock);
    if (q->hosted)
        return;
    if (wake)
        eventfd_write(q->wake_fd, 1);
    if (ready)
        eventfd_write(q->ready_fd, 1);
}

static bool ticket_is_announced(const struct ticket *ticket)
{
    return ticket->state == TICKET_OFFERED || ticket->state == TICKET_ENDED;
}

/* --- Callers that run the loop ---------------------------------------------------------------- */

/* Decides what the submitter of a ticket that is about to be accepted does itself. */
static enum caller_part caller_part_for(const struct kho_queue *q, const struct ticket *ticket)
{
    int operation = ticket->request.operation;
    if (!q->lends_loop || q->is_relayed || q->lone_requests_due > 0)
        return CALLER_LEAVES;
    if ((ticket->request.flags & KHO_REQUEST_WAIT) != 0)
        return CALLER_WAITS;
    if (q->loop.program_fd < 0 || ticket->private || operation > KHO_OP_STAT ||
        ticket->cost > POLLING_COST_MAX)
        return CALLER_LEAVES;

    /* A write has a second round, which must not wait for a busy event loop: the replicas keep
     * other writers of the key waiting meanwhile. */
    return operation == KHO_OP_GET || operation == KHO_OP_STAT ? CALLER_POLLS : CALLER_SENDS;
}

/* Offers the loop if it is idle, and if the next caller will probably want it. */
static void loop_offer(struct kho_queue *q)
{
    if (q->caller_part != CALLER_LEAVES && q->running_count == 0 && !q->shutting_down)
        shared_loop_offer(&q->loop);
}

/* Returns true if the caller now runs the loop. Until loop_leave(), which needs *ret_cancel_state,
 * the thread cannot be cancelled, because the loop would then be lost. */
static bool loop_take(struct kho_queue *q, enum loop_watcher watcher, int *ret_cancel_state)
{
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, ret_cancel_state);
    if (shared_loop_take(&q->loop, watcher))
        return true;
    pthread_setcancelstate(*ret_cancel_state, NULL);
    return false;
}

static enum loop_watcher loop_next_watcher(const struct kho_queue *q, bool is_idle)
{
    if (q->wake_written)
        return WATCHER_OWNER;
    if (q->caller_part == CALLER_POLLS)
        return WATCHER_PROGRAM;
    return is_idle && q->running_count == 0 ? WATCHER_NONE : WATCHER_OWNER;
}

/* `is_idle` says that the caller has polled, and that the client had no work left afterwards. The
 * client may have begun to close, so after a shutdown no other caller may get the loop. */
static void loop_leave(struct kho_queue *q, bool is_idle, int cancel_state)
{
    if (q->shutting_down)
        shared_loop_return(&q->loop);
    else
        shared_loop_leave(&q->loop, loop_next_watcher(q, is_idle));
    pthread_setcancelstate(cancel_state, NULL);
}

/* Starts and sends the accepted tickets, if the loop can be taken. Returns true if it was, and the
 * caller must then leave it. */
static bool loop_send(struct kho_queue *q, enum loop_watcher watcher, int *ret_cancel_state)
{
    if (!loop_take(q, watcher, ret_cancel_state))
        return false;
    unlock(q);
    queue_thread_send(q);
    lock(q);
    return true;
}

/* Runs the loop, if it can be taken, until the ticket has ended or `until_ns` has passed. */
static void loop_run_until(struct kho_queue *q, const struct ticket *ticket, uint64_t until_ns)
{
    int cancel_state;
    if (!loop_send(q, WATCHER_NONE, &cancel_state))
        return;

    bool is_idle = false;
    while (!ticket_is_announced(ticket) && !q->shutting_down &&
           (until_ns == UINT64_MAX || os_now().mono_ns < until_ns)) {
        unlock(q);
        queue_thread_poll(q, until_ns);
        is_idle = queue_thread_is_idle(q);
        lock(q);
    }
    loop_leave(q, is_idle, cancel_state);
}

/* Handles the responses that the program has polled for, without blocking. */
static void loop_receive(struct kho_queue *q)
{
    int cancel_state;
    if (!loop_take(q, WATCHER_PROGRAM, &cancel_state)) {
        shared_loop_watch(&q->loop);
        return;
    }

    q->is_receiving = true;
    unlock(q);
    queue_thread_poll(q, 0);
    lock(q);
    q->is_receiving = false;
    loop_leave(q, false, cancel_state);
}

uv_run_mode queue_lend_loop(struct kho_queue *q)
{
    lock(q);
    if (q->shutting_down)
        shared_loop_return(&q->loop);
    shared_loop_stand_by(&q->loop);

    loop_offer(q);
    uv_run_mode mode = q->loop.runner == RUNNER_OFFERED ? UV_RUN_NOWAIT : UV_RUN_ONCE;
    unlock(q);
    return mode;
}

/* --- Tickets by tag --------------------------------------------------------------------------- */

/* Returns the pointer that points to the tag's ticket, or the NULL at the end of the tag's bucket.
 */
static struct ticket **table_find(const struct kho_queue *q, uint64_t tag)
{
    KHO_ASSERT(q->buckets != NULL);
    /* Multiplicative hashing spreads both counters and addresses, which are the usual tags. */
    struct ticket **at = &q->buckets[(tag * UINT64_C(0x9E3779B97F4A7C15)) >> (64 - q->bucket_bits)];
    while (*at != NULL && (*at)->tag != tag)
        at = &(*at)->bucket_next;
    return at;
}

/* Resizes the table to 2^bits buckets. Returns false, with nothing changed, if memory runs out. */
static bool table_resize(struct kho_queue *q, unsigned bits)
{
    struct ticket **old = q->buckets;
    size_t old_count = old != NULL ? (size_t)1 << q->bucket_bits : 0;
    struct ticket **buckets = os_allocate_zeroed(&q->heap, sizeof(struct ticket *) << bits);
    if (buckets == NULL)
        return false;

    q->buckets = buckets;
    q->bucket_bits = bits;
    for (size_t i = 0; i < old_count; i++) {
        for (struct ticket *ticket = old[i], *next; ticket != NULL; ticket = next) {
            next = ticket->bucket_next;
            ticket->bucket_next = NULL;
            *table_find(q, ticket->tag) = ticket;
        }
    }
    os_release(&q->heap, old);
    return true;
}

/* Creates a ticket and, unless `tag` is 0, adds it to the table. Returns NULL if memory runs out.
 */
static struct ticket *ticket_create(struct kho_queue *q, uint64_t tag, int operation)
{
    struct queue *spare = queue_pop(&q->spare);
    struct ticket *ticket = spare != NULL ? KHO_CONTAINER_OF(spare, struct ticket, link)
                                          : os_allocate(&q->heap, TICKET_SIZE);
    if (ticket == NULL)
        return NULL;

    q->spare_count -= spare != NULL;
    *ticket =
        (struct ticket){.tag = tag, .queue = q, .completion = {.tag = tag, .operation = operation}};
    queue_init(&ticket->link);
    queue_init(&ticket->line_link);
    queue_init(&ticket->cancel_link);
    queue_init(&ticket->order_link);

    if (tag == 0)
        return ticket;
    if (++q->ticket_count > (size_t)1 << q->bucket_bits)
        (void)table_resize(q, q->bucket_bits + 1); /* a failure only makes lookups slower */
    *table_find(q, tag) = ticket;
    return ticket;
}

/* Frees a ticket, its tag and any completion not yet taken. Its cost must not be reserved. */
static void ticket_destroy(struct kho_queue *q, struct ticket *ticket)
{
    if (ticket->tag != 0) {
        *table_find(q, ticket->tag) = ticket->bucket_next;
        q->ticket_count--;
    }
    queue_remove(&ticket->link);
    queue_remove(&ticket->order_link);
    ticket_release_request(ticket, &q->heap);
    kho_completions_release(&ticket->completion, 1);
    if (q->spare_count == SPARE_TICKETS_MAX) {
        os_release(&q->heap, ticket);
        return;
    }
    queue_push_front(&q->spare, &ticket->link);
    q->spare_count++;
}

/* Makes the ticket's completion available to the thread that takes it. */
static void ticket_announce(struct kho_queue *q, struct ticket *ticket, enum ticket_state state)
{
    ticket->state = state;
    if (ticket->waiter != NULL)
        pthread_cond_signal(ticket->waiter);
    if (!ticket->private && queue_empty(&ticket->link))
        queue_push(&q->completed, &ticket->link);
}

/* Initialises a condition whose timed waits use the monotonic clock. On Linux, that cannot fail. */
static void condition_init_monotonic(pthread_cond_t *condition)
{
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(condition, &attributes);
    pthread_condattr_destroy(&attributes);
}

/* Waits for ticket_announce() on this ticket, with the lock released. Returns false if the
 * monotonic time `until_ns` passes first. That is UINT64_MAX for no limit, and 0 for no wait. */
static bool ticket_await(struct kho_queue *q, struct ticket *ticket, uint64_t until_ns)
{
    const struct timespec limit = {.tv_sec = (time_t)(until_ns / (1000 * MS_NS)),
                                   .tv_nsec = (long)(until_ns % (1000 * MS_NS))};
    const struct timespec *until = until_ns != UINT64_MAX ? &limit : NULL;
    pthread_cond_t announced;
    condition_init_monotonic(&announced);
    ticket->waiter = &announced;

    if (ticket->state == TICKET_ACCEPTED && q->caller_part == CALLER_WAITS && until_ns != 0)
        loop_run_until(q, ticket, until_ns);
    q->wake_wanted |= q->wake_deferred;

    bool attends = q->is_relayed && ticket->state == TICKET_ACCEPTED;
    unlock(q); /* unlike the wait below, unlock() also wakes the threads that have new work */
    if (attends)
        queue_relay_attend(q, ticket->tag, until);
    lock(q);

    int error = 0;
    while (error == 0 && !ticket_is_announced(ticket))
        error = until != NULL ? pthread_cond_timedwait(&announced, &q->lock, until)
                              : pthread_cond_wait(&announced, &q->lock);

    ticket->waiter = NULL;
    pthread_cond_destroy(&announced);
    return ticket_is_announced(ticket);
}

/* Moves the ticket's completion, which ticket_announce() has made available, to *ret. */
static void ticket_take(struct kho_queue *q, struct ticket *ticket, struct kho_completion *ret)
{
    *ret = ticket->completion;
    ticket->completion.memory = NULL;
    if (ticket->state == TICKET_OFFERED) {
        queue_remove(&ticket->link);
        ticket->state = TICKET_RESERVED;
    } else {
        ticket_destroy(q, ticket);
    }
}

/* --- The line --------------------------------------------------------------------------------- */

static struct line *line_for(struct kho_queue *q, const struct kho_request *request)
{
    switch (request->operation) {
    case KHO_OP_RECEIPT_ADVANCE:
    case KHO_OP_COLLECTION_CREATE:
    /* An erasure of groups and the delete of an object begin with these. */
    case KHO_OP_CONNECT:
    case KHO_OP_COLLECTIONS:
    case KHO_OP_COLLECTIONS_GRANTED:
        return KHO_MUTATION(map_waits_behind_puts) ? &q->line : &q->delete_line;
    default:
        return ticket_deletes(request) ? &q->delete_line : &q->line;
    }
}

static const struct line *other_line(const struct kho_queue *q, const struct line *line)
{
    return line == &q->line ? &q->delete_line : &q->line;
}

/* Returns true if the ticket would pass an earlier write of its keys in the other line. The oldest
 * waiting ticket has no such write, so the lines never wait for each other in a cycle. */
static bool is_blocked(const struct kho_queue *q, const struct ticket *ticket)
{
    return !line_order_has_passed(&other_line(q, ticket->line)->order, ticket->predecessor) &&
           !KHO_MUTATION(write_passes_its_key);
}

static bool may_have_room(const struct kho_queue *q, const struct ticket *ticket)
{
    const struct line *line = ticket->line;
    return (line->bytes == 0 || line->bytes + ticket->cost <= q->bytes_max) &&
           !is_blocked(q, ticket);
}

static struct ticket *waiting_ticket(struct queue *line_link)
{
    return KHO_CONTAINER_OF(line_link, struct ticket, line_link);
}

/* Adds a ticket to its line, or to `q->blocked`. Deletes may pass each other, because any order of
 * them leaves the same records. Puts may not, so a blocked put holds up its line. */
static void line_insert(struct kho_queue *q, struct ticket *ticket)
{
    if (ticket->line != &q->delete_line || !is_blocked(q, ticket) ||
        KHO_MUTATION(blocked_delete_holds_line)) {
        queue_push(&ticket->line->waiting, &ticket->line_link);
        return;
    }

    struct queue *earlier = q->blocked.prev;
    while (earlier != &q->blocked && waiting_ticket(earlier)->predecessor > ticket->predecessor)
        earlier = earlier->prev;
    queue_push_front(earlier, &ticket->line_link);
}

/* Reserves bytes for the waiting tickets in order, while it may, and notifies their submitters. */
static void line_advance(struct kho_queue *q, struct line *line)
{
    line_order_trim(&line->order, &q->heap);
    while (!queue_empty(&line->waiting)) {
        struct ticket *ticket = waiting_ticket(line->waiting.next);
        if (!may_have_room(q, ticket))
            return;
        line->bytes += ticket->cost;
        queue_remove(&ticket->line_link);
        queue_push(&q->reserved, &ticket->line_link);
        ticket->completion.status = KHO_EBUSY;
        ticket_announce(q, ticket, TICKET_OFFERED);
    }
}

static void lines_advance(struct kho_queue *q)
{
    while (!queue_empty(&q->blocked) && !is_blocked(q, waiting_ticket(q->blocked.next)))
        queue_push(&q->delete_line.waiting, queue_pop(&q->blocked));

    line_advance(q, &q->delete_line);
    line_advance(q, &q->line);
}

/* Ends a ticket that waits, or has reserved room. The caller must then call lines_advance(). */
static void line_leave(struct kho_queue *q, struct ticket *ticket, int status)
{
    queue_remove(&ticket->line_link);
    queue_remove(&ticket->order_link);
    if (ticket->state != TICKET_IN_LINE)
        ticket->line->bytes -= ticket->cost;
    ticket->completion.status = status;
    if (ticket->state == TICKET_RESERVED)
        ticket_destroy(
            q, ticket); /* the caller has taken KHO_EBUSY, and expects no other completion */
    else
        ticket_announce(q, ticket, TICKET_ENDED);
}

/* Ends the waiting and the reserved tickets whose deadlines are at or before `until_ns`. */
static void line_expire(struct kho_queue *q, uint64_t until_ns, int status)
{
    struct queue *lists[] = {&q->line.waiting, &q->delete_line.waiting, &q->blocked, &q->reserved};
    q->expiry_ns = UINT64_MAX;
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++) {
        QUEUE_FOREACH_SAFE (link, lists[i]) {
            struct ticket *ticket = KHO_CONTAINER_OF(link, struct ticket, line_link);
            if (ticket->deadline_ns <= until_ns)
                line_leave(q, ticket, status);
            else
                q->expiry_ns = kho_min(q->expiry_ns, ticket->deadline_ns);
        }
    }
    lines_advance(q);
}

/* Cancels a scan's page requests in `q->line.waiting` and `q->reserved`. If one were submitted
 * again after the scan has been closed, it would open a new scan that nobody closes. */
static void line_cancel_scan(struct kho_queue *q, uint64_t scan)
{
    struct queue *lists[] = {&q->line.waiting, &q->reserved};
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++) {
        QUEUE_FOREACH_SAFE (link, lists[i]) {
            struct ticket *ticket = KHO_CONTAINER_OF(link, struct ticket, line_link);
            if (operation_has_scan(ticket->completion.operation) && ticket->request.scan == scan)
                line_leave(q, ticket, KHO_ECANCELED);
        }
    }
    lines_advance(q);
}

/* Queues a ticket that may not have room yet, and returns KHO_QUEUE_WAITING. With
 * KHO_REQUEST_BLOCK, it waits until the ticket has room and returns 0. After an error, the ticket
 * is freed. */
static int line_join(struct kho_queue *q, struct ticket *ticket, const struct kho_request *request)
{
    int error = line_order_add(&ticket->line->order, &q->heap, ticket, request);
    if (error != 0) {
        ticket_destroy(q, ticket);
        return error;
    }

    ticket->state = TICKET_IN_LINE;
    line_insert(q, ticket);

    /* The client's thread ends the tickets that wait too long, so it must set an earlier timer. */
    if (ticket->deadline_ns < q->expiry_ns) {
        q->expiry_ns = ticket->deadline_ns;
        q->wake_wanted = true;
    }

    if ((request->flags & KHO_REQUEST_BLOCK) == 0)
        return KHO_QUEUE_WAITING;

    /* This thread takes the offer of room itself, so kho_queue_take() must not see it. */
    ticket->private = true;
    ticket_await(q, ticket, UINT64_MAX);
    if (ticket->state == TICKET_OFFERED)
        return 0;
    int status = ticket->completion.status;
    ticket_destroy(q, ticket);
    return status;
}

/* --- Submitting ------------------------------------------------------------------------------- */

/* Finds or creates the request's ticket, and reserves `cost` bytes for it. Returns the same codes
 * as kho_queue_submit(), and sets *ret_ticket if the result is 0. */
static int submit_admit(struct kho_queue *q, const struct kho_request *request, uint64_t cost,
                        uint64_t deadline_ns, struct ticket **ret_ticket)
{
    if (q->shutting_down)
        return KHO_ECLOSED;

    bool private = (request->flags & KHO_REQUEST_PRIVATE) != 0;
    struct ticket *ticket = *table_find(q, request->tag);
    struct line *line = line_for(q, request);

    /* A tag may be in use only by a request that has waited for room, and is now submitted
     * again. */
    if (ticket != NULL &&
        (ticket->state != TICKET_RESERVED || ticket->cost != cost || ticket->line != line))
        return -EEXIST;

    if (ticket == NULL) {
        ticket = ticket_create(q, request->tag, request->operation);
        if (ticket == NULL)
            return -ENOMEM;
        ticket->line = line;
        ticket->predecessor = line_order_predecessor(&other_line(q, line)->order, request);
        ticket->cost = cost;
        ticket->deadline_ns = deadline_ns;
        ticket->request.scan = request->scan; /* for line_cancel_scan() */
        ticket->private = private;

        /* A request that fits still waits behind the line, so that small ones cannot starve a large
         * one. A request without a cost takes no room, so it never waits. */
        int status = 0;
        if (cost == 0 || (queue_empty(&line->waiting) && may_have_room(q, ticket)))
            line->bytes += cost;
        else
            status = line_join(q, ticket, request);
        if (status != 0)
            return status;
    }

    /* A ticket that has waited leaves `reserved`. line_join() may have made it private. */
    queue_remove(&ticket->line_link);
    ticket->state = TICKET_COPYING;
    ticket->private = private;
    ticket->completion.operation = request->operation;
    *ret_ticket = ticket;
    return 0;
}

static void submit_accept(struct kho_queue *q, struct ticket *ticket)
{
    if (q->running_count++ > 0)
        q->lone_requests_due = LONE_REQUESTS_MIN;
    else
        q->lone_requests_due -= q->lone_requests_due > 0;
    q->caller_part = caller_part_for(q, ticket);

    ticket->state = TICKET_ACCEPTED;
    queue_push(&q->accepted, &ticket->link);
    if (ticket->cancelled)
        queue_push(&q->cancelled, &ticket->cancel_link);
    q->burst_expected -= q->burst_expected > 0;

    /* With a relay, kho_queue_submit() itself sends the ticket. */
    if (q->is_relayed)
        q->wake_wanted |= ticket->tag == 0;
    else if (q->caller_part != CALLER_LEAVES)
        q->wake_deferred = true;
    else
        q->wake_wanted |= q->burst_expected == 0 || ticket->private;

    /* The client starts the accepted tickets in order, so later writes of these keys may follow. */
    if (!queue_empty(&ticket->order_link)) {
        queue_remove(&ticket->order_link);
        lines_advance(q);
    }
}

/* Sends the latest request in this thread, if that is its part. */
static void submit_send(struct kho_queue *q)
{
    int cancel_state;
    if (q->caller_part != CALLER_SENDS && q->caller_part != CALLER_POLLS)
        return;

    enum loop_watcher watcher = q->caller_part == CALLER_POLLS ? WATCHER_PROGRAM : WATCHER_NONE;
    if (loop_send(q, watcher, &cancel_state))
        loop_leave(q, false, cancel_state);
    else
        q->wake_wanted = true;
}

int kho_queue_submit(struct kho_queue *q, const struct kho_request *request)
{
    uint64_t cost;
    struct ticket *ticket = NULL;
    if (!usable(q))
        return q != NULL && q->forks != os_forks() ? KHO_EFORKED : KHO_ECLOSED;
    int status = ticket_check(request, &cost);
    if (status != 0)
        return status;

    uint64_t ms = request->deadline_ms != 0 ? request->deadline_ms : q->deadline_ms;

    /* The erasure of a group may have to wait for the clocks (R14.10). */
    if (request->deadline_ms == 0 && request->operation == KHO_OP_ERASE_GROUPS)
        ms += KHO_ERASE_WAIT_MAX_MS;
    uint64_t deadline_ns = os_now().mono_ns + kho_min(ms, KHO_DEADLINE_MAX_MS) * MS_NS;

    lock(q);
    status = submit_admit(q, request, cost, deadline_ns, &ticket);
    unlock(q);
    if (status != 0)
        return status;

    /* Copy outside the lock, so that a large request does not hold up other threads. The queue may
     * begin to shut down meanwhile. */
    status = ticket_copy_request(ticket, &q->heap, request);

    lock(q);
    if (status == 0 && q->shutting_down)
        status = KHO_ECLOSED;
    if (status == 0) {
        submit_accept(q, ticket);
        submit_send(q);
    } else {
        ticket->line->bytes -= ticket->cost;
        ticket_destroy(q, ticket);
        lines_advance(q);
    }
    bool is_relayed = q->is_relayed;
    unlock(q);

    if (status == 0 && is_relayed)
        queue_relay_send(q);
    return status;
}

void kho_queue_cancel(struct kho_queue *q, uint64_t tag)
{
    if (!usable(q))
        return;
    lock(q);
    struct ticket *ticket = *table_find(q, tag);

    /* The states below TICKET_COPYING are those of a ticket in a line or in `reserved`. */
    if (ticket != NULL && ticket->state < TICKET_COPYING) {
        line_leave(q, ticket, KHO_ECANCELED);
        lines_advance(q);
    } else if (ticket != NULL && !ticket->cancelled) {
        ticket->cancelled = true;
        if (ticket->state == TICKET_ACCEPTED) {
            queue_push(&q->cancelled, &ticket->cancel_link);
            q->wake_wanted = true;
        }
    }
    unlock(q);
}

void kho_queue_scan_close(struct kho_queue *q, uint64_t scan)
{
    if (!usable(q))
        return;
    lock(q);
    line_cancel_scan(q, scan);
    /* If no ticket can be created, the scan is freed when the client closes. */
    struct ticket *ticket = q->shutting_down ? NULL : ticket_create(q, 0, TICKET_SCAN_CLOSE);
    if (ticket != NULL) {
        ticket->request = (struct kho_request){.operation = TICKET_SCAN_CLOSE, .scan = scan};
        ticket->line = &q->line;
        submit_accept(q, ticket);
    }
    unlock(q);
}

/* --- The client's thread ---------------------------------------------------------------------- */

void queue_collect_work(struct kho_queue *q, struct queue_work *ret_work)
{
    uint64_t now_ns = os_now().mono_ns;
    queue_init(&ret_work->accepted);
    queue_init(&ret_work->cancelled);

    lock(q);
    if (q->expiry_ns <= now_ns) {
        line_expire(q, now_ns, KHO_EDEADLINE);
        q->expiry_ns = kho_max(q->expiry_ns, now_ns + EXPIRY_INTERVAL_MS * MS_NS);
    }

    queue_append_all(&ret_work->accepted, &q->accepted);
    queue_append_all(&ret_work->cancelled, &q->cancelled);
    ret_work->expiry_ns = q->expiry_ns;
    ret_work->shutting_down = q->shutting_down;
    q->wake_wanted = q->wake_written = q->wake_deferred = false;
    unlock(q);
}

struct ticket *queue_find_accepted(struct kho_queue *q, uint64_t tag)
{
    lock(q);
    struct ticket *ticket = *table_find(q, tag);
    if (ticket != NULL && ticket->state != TICKET_ACCEPTED)
        ticket = NULL;
    unlock(q);
    return ticket;
}

void queue_end_burst(struct kho_queue *q)
{
    lock(q);
    q->burst_expected = 0;
    unlock(q);
}

void queue_end_relaying(struct kho_queue *q, uint64_t bytes_max)
{
    lock(q);
    KHO_ASSERT(q->is_relayed && bytes_max >= q->bytes_max);
    q->is_relayed = false;
    q->burst_expected = 0;
    q->bytes_max = bytes_max;
    lines_advance(q);
    unlock(q);
}

size_t queue_publish(struct kho_queue *q, struct queue *ended)
{
    struct queue *link;
    size_t count = 0;
    if (queue_empty(ended))
        return 0;

    lock(q);
    while ((link = queue_pop(ended)) != NULL) {
        struct ticket *ticket = KHO_CONTAINER_OF(link, struct ticket, link);
        KHO_ASSERT(ticket->state == TICKET_ACCEPTED && ticket->line->bytes >= ticket->cost);
        queue_remove(&ticket->cancel_link);
        ticket->line->bytes -= ticket->cost;
        q->running_count--;

        /* Private tickets do not count towards a burst, because a private request always wakes the
         * client's thread at once. */
        count += !ticket->private;

        /* A ticket without a tag has closed a scan, and nobody takes a completion for it. */
        if (ticket->tag != 0)
            ticket_announce(q, ticket, TICKET_ENDED);
        else
            ticket_destroy(q, ticket);
    }

    /* A program that gets many completions at once usually submits as many new requests. Waking the
     * client's thread only after those lets it send them together. */
    bool burst_begins = q->burst_expected == 0 && count >= BURST_MIN;
    if (burst_begins || q->burst_expected > 0)
        q->burst_expected += count;
    lines_advance(q);
    loop_offer(q);
    unlock(q);
    return burst_begins ? count : 0;
}

static struct ticket *first_ticket(const struct queue *list)
{
    return KHO_CONTAINER_OF(list->next, struct ticket, link);
}

void kho_queue_report(struct kho_queue *q, const struct kho_event *event)
{
    if (!usable(q))
        return;

    lock(q);
    struct ticket *ticket = ticket_create(q, 0, KHO_OP_EVENT);
    struct kho_event *copy =
        ticket != NULL ? completion_allocate(&ticket->completion, &q->heap, sizeof *copy) : NULL;
    if (copy != NULL) {
        *copy = *event;
        ticket->completion.event = copy;
        ticket->completion.count = 1;
        ticket->state = TICKET_ENDED;
        queue_push(&q->events, &ticket->link);

        /* If the program takes no events, the oldest are dropped, so that memory stays bounded. */
        if (q->event_count == EVENTS_MAX)
            ticket_destroy(q, first_ticket(&q->events));
        else
            q->event_count++;
    } else if (ticket != NULL) {
        ticket_destroy(q, ticket);
    }
    unlock(q);
}

void queue_publish_closed(struct kho_queue *q)
{
    lock(q);
    q->closed = true;
    unlock(q);
}

/* --- Taking completions ----------------------------------------------------------------------- */

int kho_queue_fd(struct kho_queue *q)
{
    if (!usable(q))
        return KHO_ECLOSED;
    return q->loop.program_fd >= 0 ? q->loop.program_fd : q->ready_fd;
}

static int take_available(struct kho_queue *q, struct kho_completion *ret, int capacity)
{
    int count = 0;
    lock(q);
    if (!is_ready(q) && shared_loop_note_poll(&q->loop))
        loop_receive(q);

    for (; count < capacity && q->event_count > 0; q->event_count--)
        ticket_take(q, first_ticket(&q->events), &ret[count++]);
    while (count < capacity && !queue_empty(&q->completed))
        ticket_take(q, first_ticket(&q->completed), &ret[count++]);

    /* The descriptor is written outside the lock, so it can be readable although `ready_written` is
     * false. Reading it whenever nothing remains keeps a poller from spinning. */
    if (!is_ready(q) && !q->hosted) {
        eventfd_t written;
        if (q->ready_unread > 0 && eventfd_read(q->ready_fd, &written) == 0)
            q->ready_unread -= written;
        q->ready_written = false;
    }

    if (count == 0 && q->closed)
        count = KHO_ECLOSED;
    unlock(q);
    return count;
}

int kho_queue_take(struct kho_queue *q, struct kho_completion *ret_completions, int capacity,
                   int timeout_ms)
{
    if (!usable(q))
        return KHO_ECLOSED;
    if (ret_completions == NULL || capacity < 1)
        return -EINVAL;
    uint64_t until_ns = timeout_ms > 0 ? os_now().mono_ns + (uint64_t)timeout_ms * MS_NS : 0;
    for (;;) {
        int count = take_available(q, ret_completions, capacity);
        if (count != 0 || timeout_ms == 0)
            return count;
        poll(&(struct pollfd){.fd = kho_queue_fd(q), .events = POLLIN}, 1, timeout_ms);
        if (timeout_ms > 0) {
            uint64_t now_ns = os_now().mono_ns;
            timeout_ms = now_ns < until_ns ? (int)((until_ns - now_ns + MS_NS - 1) / MS_NS) : 0;
        }
    }
}

int kho_queue_wait(struct kho_queue *q, uint64_t tag, int timeout_ms,
                   struct kho_completion *ret_completion)
{
    if (!usable(q))
        return KHO_ECLOSED;

    uint64_t until_ns = timeout_ms < 0 ? UINT64_MAX : 0;
    if (timeout_ms > 0)
        until_ns = os_now().mono_ns + (uint64_t)timeout_ms * MS_NS;

    int status = 0;
    lock(q);
    struct ticket *ticket = *table_find(q, tag);

    /* A reserved ticket must be submitted again, and one that is being copied may yet be freed by
     * its submitter. Neither is sure to get a completion. */
    if (ret_completion == NULL || ticket == NULL || !ticket->private || ticket->waiter != NULL ||
        ticket->state == TICKET_RESERVED || ticket->state == TICKET_COPYING)
        status = -EINVAL;
    else if (ticket_is_announced(ticket) || ticket_await(q, ticket, until_ns))
        ticket_take(q, ticket, ret_completion);
    else
        status = -ETIMEDOUT;
    unlock(q);
    return status;
}

/* --- Opening and closing ---------------------------------------------------------------------- */

/* Frees a queue whose thread has ended or never started. */
static void queue_free(struct kho_queue *q)
{
    struct kho_heap heap = q->heap;

    /* Destroying a ticket may put it into `spare`, so that list is freed last. */
    for (size_t i = 0; q->buckets != NULL && i < (size_t)1 << q->bucket_bits; i++)
        while (q->buckets[i] != NULL)
            ticket_destroy(q, q->buckets[i]);
    while (!queue_empty(&q->events))
        ticket_destroy(q, first_ticket(&q->events));
    QUEUE_FOREACH_SAFE (link, &q->spare)
        os_release(&heap, KHO_CONTAINER_OF(link, struct ticket, link));

    shared_loop_fini(&q->loop);
    if (q->wake_fd >= 0)
        close(q->wake_fd);
    if (q->ready_fd >= 0)
        close(q->ready_fd);
    pthread_mutex_destroy(&q->lock);
    line_order_trim(&q->line.order, &heap);
    line_order_trim(&q->delete_line.order, &heap);
    os_release(&heap, q->buckets);
    os_release(&heap, q);
}

static int queue_start(struct kho_queue *q, const struct kho_options *options,
                       struct client_options *resolved)
{
    if (!table_resize(q, BUCKET_BITS_MIN))
        return -ENOMEM;
    if (q->hosted)
        q->bytes_max = resolved->inflight_bytes_max = INT64_MAX;

    /* A rate applies to one client, and makes calls outlast their deadlines. */
    q->is_relayed =
        resolved->relay != NULL && strcmp(resolved->relay, "off") != 0 && resolved->bulk_rate == 0;

    /* An old libcurl may raise SIGPIPE, which only the queue's own thread is sure to block. */
    q->lends_loop = !q->hosted && resolved->etcd == NULL;
    if (resolved->polling && q->lends_loop && !q->is_relayed) {
        int error = shared_loop_add_program(&q->loop, q->ready_fd);
        if (error != 0)
            return error;
    }

    return q->is_relayed ? queue_relay_start(q, options, resolved)
                         : queue_thread_start(q, resolved);
}

static int queue_open(const struct kho_options *options, bool hosted, struct kho_queue **ret_queue)
{
    struct client_options resolved;
    int error = ret_queue != NULL ? options_resolve(options, &resolved) : -EINVAL;
    if (error != 0)
        return error;

    struct kho_queue *q = os_allocate(&resolved.heap, sizeof *q);
    if (q == NULL)
        return -ENOMEM;
    *q = (struct kho_queue){.heap = resolved.heap,
                            .forks = os_forks(),
                            .hosted = hosted,
                            .deadline_ms = resolved.deadline_ms,
                            .bytes_max = resolved.inflight_bytes_max,
                            .lock = PTHREAD_MUTEX_INITIALIZER,
                            .expiry_ns = UINT64_MAX};
    struct queue *lists[] = {&q->line.waiting, &q->delete_line.waiting, &q->blocked,   &q->reserved,
                             &q->accepted,     &q->cancelled,           &q->completed, &q->events,
                             &q->spare};
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++)
        queue_init(lists[i]);
    line_order_init(&q->line.order);
    line_order_init(&q->delete_line.order);
    shared_loop_init(&q->loop, &q->thread.loop, &q->lock);

    q->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    q->ready_fd = q->wake_fd >= 0 ? eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK) : -1;
    error = q->ready_fd >= 0 ? queue_start(q, options, &resolved) : -errno;
    if (error != 0) {
        queue_free(q);
        return error;
    }

    *ret_queue = q;
    return 0;
}

int kho_queue_open(const struct kho_options *options, struct kho_queue **ret_queue)
{
    return queue_open(options, false, ret_queue);
}

int queue_open_hosted(const struct kho_options *options, struct kho_queue **ret_queue)
{
    return queue_open(options, true, ret_queue);
}

void kho_queue_shutdown(struct kho_queue *q)
{
    if (!usable(q))
        return;
    lock(q);
    q->shutting_down = q->wake_wanted = true;
    line_expire(q, UINT64_MAX, KHO_ECLOSED);
    unlock(q);
}

void kho_queue_destroy(struct kho_queue *q)
{
    if (!usable(q))
        return;
    kho_queue_shutdown(q);
    if (q->relay != NULL)
        queue_relay_join(q);
    else
        queue_thread_join(q);
    queue_free(q);
}
