/* server.c: owns the host relay's workers and their calls (server.h).
 *
 * One thread runs the client's loop. Before and after each poll, it makes a *round*: it moves a
 * completion queue's completions into the workers' channels, wakes all of those workers at once,
 * and moves the workers' requests into that queue.
 *
 * The server waits for workers only for a few short pauses. It reads a bounded number of requests
 * from each per round, and none from one that leaves its responses unread or has too much in
 * flight. A worker is disconnected if it sends a malformed message, or if there is no memory to
 * serve it. It then recovers as from the relay's death. The calls of a worker that has gone are
 * cancelled.
 *
 * A small get can have a huge response, so each comes with a limit per value (api/queue_parts.h). A
 * worker's gets are held back while it has unread responses, or while their limits would exceed
 * GET_BYTES_MAX. A page of a listing with values counts as a get of the page's usual limit. */
#include "client/lib/host_relay/server/server.h"

#include <errno.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "client/lib/api/async.h"
#include "client/lib/api/queue_internal.h"
#include "client/lib/base/context.h"
#include "client/lib/host_relay/message.h"
#include "client/lib/rpc/cause.h"

enum {
    IDLE_MS = 10000, /* long enough for a service to replace all of its workers */
    ROUND_MESSAGES_MAX = 256,
    TAKE_MAX = 64,
    GATHER_PAUSE_NS = 20000,
    GATHER_PAUSES_MAX = 32,
    TIMER_SLACK_NS = 1000, /* the kernel's default would more than triple a pause */
    /* A worker that keeps its own limit has only a few large requests beyond these bytes. */
    GREEDY_BYTES = 4 * WORKER_BYTES_MAX,
    GREEDY_CALLS = 16,
    PAGE_BYTES = 4 << 20, /* a page ends after the record that reaches this size (scan/list.c) */
    FILES_PER_WORKER = 4  /* the other descriptors are for the connections to the nodes */
};

struct worker {
    uv_poll_t poll;
    struct server *server;
    int fd; /* -1 once `poll` has closed */
    uint32_t index;
    uint32_t serial; /* the upper half of the numbers of its scans */
    struct greeting greeting;
    struct channel channel; /* open from the end of the greetings until the worker has gone */
    struct queue calls;     /* those that the queue has */
    struct queue held_gets; /* those that wait for the budget */
    uint64_t call_count, call_bytes; /* of both lists */
    uint64_t get_bytes;              /* what the gets among `calls` may return */
    struct kho_id cluster; /* from its options, or whose nodes have served it; zero until then */
    /* The client reports an abandoned write to only one flush, so each worker has its own count. */
    uint64_t writes, flushed_writes, abandoned_reported;
};

/* A request in flight. Its address is its tag in the queue. */
struct relayed_call {
    struct queue link;
    struct worker *worker;
    struct frame *frame;            /* has the values, which the queue borrows */
    struct worker_message *message; /* lies in the frame */
    uint64_t id, tag;
    uint64_t get_bytes;                  /* its part of the worker's */
    uint64_t writes, abandoned_reported; /* the worker's, when the call began */
    uint32_t slots[];                    /* for a write, the journal's slot of each record */
};

struct server {
    struct kho_queue *queue;
    struct identity identity;
    struct kho_id required_cluster; /* the option cluster_id, or zero */
    struct board *board;
    int listener; /* -1 once the server admits no more workers */
    int board_fd, bell, signals;
    uv_poll_t listener_poll, bell_poll, signal_poll;
    uv_prepare_t before_poll;
    uv_check_t after_poll;
    uv_idle_t busy; /* keeps the poll from blocking */
    uv_timer_t idle_timer;
    uint64_t idle_ms;
    uint32_t sleeps, serial;
    uint32_t workers_max;
    uint32_t worker_count, worker_end; /* no worker has an index at or above `worker_end` */
    struct worker *workers[WORKERS_MAX];
};

static uint64_t abandoned_writes(const struct server *server)
{
    return server->queue->thread.client->core->writes_abandoned;
}

static struct relayed_call *call_of(uint64_t tag)
{
    return (struct relayed_call *)(uintptr_t)tag; /* NOLINT(performance-no-int-to-ptr) */
}

/* --- A worker's end --------------------------------------------------------------------------- */

static void on_idle_timer(uv_timer_t *timer);
static void call_refuse(struct relayed_call *call, int status);

static void worker_free_if_done(struct worker *worker)
{
    if (worker->fd >= 0 || worker->call_count > 0)
        return;
    KHO_ASSERT(worker->call_bytes == 0 && worker->get_bytes == 0);
    KHO_ASSERT(queue_empty(&worker->calls) && queue_empty(&worker->held_gets));
    free(worker);
}

static void on_worker_closed(uv_handle_t *handle)
{
    struct worker *worker = handle->data;
    close(worker->fd);
    worker->fd = -1;
    worker_free_if_done(worker);
}

static void worker_close(struct worker *worker)
{
    struct server *server = worker->server;
    struct kho_queue *q = server->queue;
    if (uv_is_closing((uv_handle_t *)&worker->poll))
        return;
    channel_fini(&worker->channel);
    uv_close((uv_handle_t *)&worker->poll, on_worker_closed);

    QUEUE_FOREACH_SAFE (link, &worker->held_gets)
        call_refuse(KHO_CONTAINER_OF(link, struct relayed_call, link), KHO_ECANCELED);
    QUEUE_FOREACH (link, &worker->calls)
        kho_queue_cancel(q, (uintptr_t)KHO_CONTAINER_OF(link, struct relayed_call, link));

    /* Its latest requests may still have to open their scans. */
    queue_thread_work(q);
    queue_thread_close_scans(q, (uint64_t)worker->serial << 32, UINT32_MAX);

    KHO_ASSERT(server->workers[worker->index] == worker && server->worker_count > 0);
    server->workers[worker->index] = NULL;
    while (server->worker_end > 0 && server->workers[server->worker_end - 1] == NULL)
        server->worker_end--;
    if (--server->worker_count == 0)
        uv_timer_start(&server->idle_timer, on_idle_timer, server->idle_ms, 0);
}

/* --- Retiring --------------------------------------------------------------------------------- */

/* Frees the identity's name, and admits nobody from now on. Repeating it is safe. */
static void listener_close(struct server *server)
{
    if (server->listener < 0)
        return;
    uv_close((uv_handle_t *)&server->listener_poll, NULL);
    close(server->listener);
    server->listener = -1;

    for (uint32_t i = 0; i < server->worker_end; i++)
        if (server->workers[i] != NULL && server->workers[i]->channel.memory == NULL)
            worker_close(server->workers[i]);
}

/* Makes the server exit as soon as it has no worker. */
static void server_stop_idling(struct server *server)
{
    server->idle_ms = 0;
    if (server->worker_count == 0)
        uv_timer_start(&server->idle_timer, on_idle_timer, 0, 0);
}

static void server_retire(struct server *server)
{
    if (server->listener < 0)
        return;
    listener_close(server);
    server_stop_idling(server);
}

/* The nodes of the client's map, by their state. */
struct node_counts {
    uint32_t connected, unreachable;
    uint32_t foreign; /* those of the unreachable ones at whose address another cluster responds */
};

static struct node_counts nodes_count(const struct server *server)
{
    const struct client *core = server->queue->thread.client->core;
    struct node_counts counts = {0};
    for (uint32_t i = 0; i < core->endpoint_count; i++) {
        int cause = endpoint_unavailable_cause(core, core->endpoints[i]);
        counts.connected += endpoint_connected(core->endpoints[i]);
        counts.unreachable += cause != 0;
        counts.foreign += cause == KHO_ECLUSTER;
    }
    return counts;
}

/* One address may have passed to another cluster while this one lives on. */
static bool cluster_is_replaced(struct node_counts counts)
{
    return counts.foreign > counts.connected;
}

static bool operation_needs_nodes(int operation)
{
    return operation != KHO_OP_CONNECT && operation != KHO_OP_COUNTERS &&
           operation != KHO_OP_FLUSH && operation != KHO_OP_COLLECTIONS &&
           operation != KHO_OP_COLLECTIONS_GRANTED;
}

/* Retires the server if a call has failed because the cluster was replaced. A worker that has used
 * the old cluster stays, and fails as its own client would. Any other has only inherited the old
 * map, so it is disconnected, and repeats its calls in a new relay. */
static void cluster_check(struct worker *worker, const struct kho_completion *completion)
{
    int status = completion->status > 0 ? completion->records[0].status : completion->status;
    bool knows_cluster = !kho_id_is_zero(&worker->cluster);
    if (worker->channel.memory == NULL)
        return;
    if (knows_cluster && status != KHO_EUNAVAILABLE && status != KHO_ECLUSTER)
        return;
    if (status == 0 || status == KHO_ENOTFOUND || status == KHO_ECHANGED) {
        if (operation_needs_nodes(completion->operation))
            worker->cluster = worker->server->queue->thread.client->core->cluster;
        return;
    }

    if (!cluster_is_replaced(nodes_count(worker->server)))
        return;
    server_retire(worker->server);
    if (!knows_cluster)
        worker_close(worker);
}

/* --- Responses -------------------------------------------------------------------------------- */

static void worker_send(struct worker *worker, const struct relay_message *message)
{
    if (worker->channel.memory == NULL)
        return;
    struct frame *frame = relay_message_encode(message, &worker->channel.heap);
    if (frame != NULL)
        channel_send(&worker->channel, frame);
    else
        worker_close(worker);
}

static void counters_extend(const struct server *server, struct kho_completion *completion)
{
    const struct kho_counter own[] = {{"relay.not_shared", 0},
                                      {"relay.pid", (uint64_t)getpid()},
                                      {"relay.workers", server->worker_count}};
    size_t size = completion->count * sizeof *own;
    struct kho_counter *all =
        completion_allocate(completion, &server->queue->heap, size + sizeof own);
    if (all == NULL)
        return;
    memcpy(all, completion->counters, size);
    memcpy(all + completion->count, own, sizeof own);
    completion->counters = all;
    completion->count += KHO_COUNT_OF(own);
}

/* Returns the status of a flush whose writes have settled. The client does not know whose writes it
 * has abandoned, so each one counts that it gave up while this worker had unflushed writes. */
static int flush_status(const struct relayed_call *call)
{
    struct worker *worker = call->worker;
    worker->flushed_writes = call->writes;
    if (abandoned_writes(worker->server) <= call->abandoned_reported)
        return 0;
    worker->abandoned_reported = abandoned_writes(worker->server);
    return KHO_EUNAVAILABLE;
}

/* Takes back what the client has counted only because a call comes in parts: each further part as a
 * call, and each value that was cut off as a failure. */
static void counters_correct(const struct relayed_call *call,
                             const struct kho_completion *completion)
{
    const struct worker_message *message = call->message;
    struct client *core = call->worker->server->queue->thread.client->core;
    if (completion->operation > KHO_OP_GET || completion->count == 0)
        return;

    struct verb_observations *verb = &core->observed.verbs[completion->operation - KHO_OP_PUT];
    verb->calls -= message->continues != 0;
    for (size_t i = 0; completion->status > 0 && i < completion->count; i++)
        if (completion->operation == KHO_OP_GET && completion->records[i].status == KHO_EVALUESIZE)
            verb->records[READ_FAILED] -=
                message->request.items[i].value_len == message->value_len_max;
}

/* Turns the shared client's result into the worker's. */
static void completion_adapt(const struct relayed_call *call, struct kho_completion *completion)
{
    const struct worker *worker = call->worker;
    if (completion->operation == KHO_OP_COUNTERS && completion->status == 0)
        counters_extend(worker->server, completion);
    if (completion->operation == KHO_OP_FLUSH &&
        (completion->status == 0 || completion->status == KHO_EUNAVAILABLE))
        completion->status = flush_status(call);
    if (call->message->continues != 0 || completion->status > 0)
        counters_correct(call, completion);
}

static void call_respond(struct relayed_call *call, struct kho_completion *completion)
{
    /* The calls of workers that have gone can end after the client has been freed. */
    struct worker *worker = call->worker;
    if (!worker->server->queue->thread.closing)
        completion_adapt(call, completion);

    /* A failure to send closes the worker, which must not find this call any more. */
    queue_remove(&call->link);
    completion->tag = call->tag;
    worker_send(worker, &(struct relay_message){
                            .id = call->id, .cluster = worker->cluster, .completion = *completion});

    KHO_ASSERT(worker->call_count > 0 && worker->get_bytes >= call->get_bytes);
    worker->get_bytes -= call->get_bytes;
    worker->call_count--;
    worker->call_bytes -= call->frame->len;
    free(call->frame);
    free(call);
    worker_free_if_done(worker);
}

/* Ends a call that the queue does not have. */
static void call_refuse(struct relayed_call *call, int status)
{
    int operation = call->message->request.operation;
    call_respond(call,
                 &(struct kho_completion){.operation = operation != KHO_OP_EVENT ? operation : 0,
                                          .status = status});
}

/* Sends an event to each worker, except those that have fallen behind. */
static void event_broadcast(struct server *server, const struct kho_completion *completion)
{
    /* The secret proves only the old key, which must not give access to the new certificate. */
    if (strcmp(completion->event->code, "certificate_reloaded") == 0)
        server_retire(server);

    for (uint32_t i = 0; i < server->worker_end; i++) {
        struct worker *worker = server->workers[i];
        if (worker != NULL && worker->channel.memory != NULL &&
            queue_empty(&worker->channel.outbox))
            worker_send(worker, &(struct relay_message){.completion = *completion});
    }
}

static void completions_forward(struct server *server)
{
    struct kho_completion completions[TAKE_MAX];
    for (int count = TAKE_MAX; count == TAKE_MAX;) {
        count = kho_queue_take(server->queue, completions, TAKE_MAX, 0);
        for (int i = 0; i < count; i++) {
            if (completions[i].operation == KHO_OP_EVENT) {
                event_broadcast(server, &completions[i]);
            } else {
                struct relayed_call *call = call_of(completions[i].tag);
                cluster_check(call->worker, &completions[i]);
                call_respond(call, &completions[i]);
            }
            kho_completions_release(&completions[i], 1);
        }
    }
}

/* Wakes the workers whose channels have something new, and returns their number. */
static uint32_t workers_wake(struct server *server)
{
    uint32_t woken = 0;
    for (uint32_t first = 0; first < server->worker_end; first += WORKERS_PER_FUTEX) {
        uint32_t bits = 0;
        for (uint32_t i = 0; i < WORKERS_PER_FUTEX; i++) {
            struct worker *worker = server->workers[first + i];
            if (worker == NULL || worker->channel.memory == NULL || !worker->channel.must_wake)
                continue;
            worker->channel.must_wake = false;
            woken++;
            if (worker->channel.memory->attended != 0)
                bits |= 1u << i;
            else /* if the socket is full, the worker has wake-ups enough */
                send(worker->fd, "", 1, MSG_NOSIGNAL);
        }

        if (bits != 0) {
            atomic_uint *futex = &server->board->futexes[first / WORKERS_PER_FUTEX];
            (*futex)++;
            board_wake(futex, bits);
        }
    }
    return woken;
}

/* --- Requests --------------------------------------------------------------------------------- */

/* The client calls this before a write can leave the process. */
static bool may_propose(void *context, uint32_t index, const struct kho_result *doubt)
{
    const struct ticket *ticket = ((struct callback *)context)->arg;
    struct relayed_call *call = call_of(ticket->tag);
    KHO_ASSERT(request_is_write(&call->message->request) && index < call->message->request.count);
    return journal_write(&call->worker->channel, call->slots[index], call->id, doubt);
}

static uint64_t scan_number(const struct worker *worker, uint64_t own_number)
{
    return (uint64_t)worker->serial << 32 | (uint32_t)own_number;
}

static void call_launch(struct relayed_call *call)
{
    struct worker *worker = call->worker;
    struct worker_message *message = call->message;
    struct kho_request *request = &message->request;
    queue_push(&worker->calls, &call->link);

    uint64_t left_ns = message->deadline_ns - kho_min(message->deadline_ns, os_now().mono_ns);
    request->deadline_ms = (uint32_t)kho_min(left_ns / MS_NS + 1, KHO_DEADLINE_MAX_MS);
    request->tag = (uintptr_t)call;
    request->scan = scan_number(worker, request->scan);
    request->flags &= ~(unsigned)(KHO_REQUEST_BLOCK | KHO_REQUEST_PRIVATE | KHO_REQUEST_WAIT);
    request->flags |= REQUEST_BORROW_VALUES;

    /* The queue has no limit of its own, so no request waits for room. */
    int status = left_ns > 0 ? kho_queue_submit(worker->server->queue, request) : KHO_EDEADLINE;
    KHO_ASSERT(status <= 0);
    if (status != 0)
        call_refuse(call, status);
}

/* Applies a get's limit to its items. Returns false if it has none, or is larger than a part. */
static bool get_limit(struct worker_message *message)
{
    struct kho_item *items = (struct kho_item *)message->request.items;
    size_t count = items != NULL ? message->request.count : 0;
    for (size_t i = 0; i < count; i++) {
        bool is_lower = items[i].value == NULL && items[i].value_len != 0 &&
                        items[i].value_len < message->value_len_max;
        items[i].value = NULL;
        if (!is_lower)
            items[i].value_len = message->value_len_max;
    }

    uint64_t bytes = (uint64_t)count * message->value_len_max;
    return bytes > 0 && bytes <= PART_BYTES_MAX;
}

/* Returns the part of its worker's budget that a request takes. */
static uint64_t get_bytes_of(const struct worker_message *message)
{
    const struct kho_request *request = &message->request;
    if (request->operation == KHO_OP_GET)
        return (uint64_t)request->count * message->value_len_max;
    bool is_listing = request->operation == KHO_OP_LIST || request->operation == KHO_OP_LIST_GROUP;
    return is_listing && (request->flags & KHO_REQUEST_WITH_VALUES) != 0 ? PAGE_BYTES : 0;
}

/* Submits the held gets that the budget allows. Returns true if there were any. */
static bool gets_release(struct worker *worker)
{
    bool has_released = false;
    while (!queue_empty(&worker->held_gets) && queue_empty(&worker->channel.outbox)) {
        struct relayed_call *call =
            KHO_CONTAINER_OF(worker->held_gets.next, struct relayed_call, link);
        uint64_t bytes = get_bytes_of(call->message);
        if (worker->get_bytes + bytes > GET_BYTES_MAX)
            break;

        queue_remove(&call->link);
        call->get_bytes = bytes;
        worker->get_bytes += bytes;
        call_launch(call);
        has_released = true;
    }
    return has_released;
}

/* Takes over the frame, unless it returns false because memory has run out. */
static bool call_start(struct worker *worker, struct frame *frame, struct worker_message *message)
{
    struct server *server = worker->server;
    struct kho_request *request = &message->request;
    size_t records = request_is_write(request) && request->items != NULL ? request->count : 0;
    struct relayed_call *call = malloc(sizeof *call + records * sizeof *call->slots);
    if (call == NULL)
        return false;

    bool is_flushed = worker->writes == worker->flushed_writes;
    if (is_flushed)
        worker->abandoned_reported = abandoned_writes(server);
    worker->writes += records > 0 || request_is_erasure(request);
    *call = (struct relayed_call){.worker = worker,
                                  .frame = frame,
                                  .message = message,
                                  .id = message->id,
                                  .tag = request->tag,
                                  .writes = worker->writes,
                                  .abandoned_reported =
                                      is_flushed ? UINT64_MAX : worker->abandoned_reported};
    journal_follow(&worker->channel, message->slot, records, call->slots);
    worker->call_count++;
    worker->call_bytes += frame->len;

    if (request_is_erasure(request) && !journal_begin_erasure(&worker->channel, call->id)) {
        queue_init(&call->link);
        call_refuse(call, KHO_ECANCELED);
        return true;
    }

    if (request->operation != KHO_OP_GET && get_bytes_of(message) == 0) {
        call_launch(call);
        return true;
    }

    queue_push(&worker->held_gets, &call->link);
    if (request->operation != KHO_OP_GET || get_limit(message))
        gets_release(worker);
    else
        call_refuse(call, -EINVAL);
    return true;
}

/* Handles a message that is not a request. Returns false if its kind is unknown. */
static bool notice_handle(struct worker *worker, const struct worker_message *message)
{
    struct kho_queue *q = worker->server->queue;
    if (message->kind == WORKER_SCAN_CLOSE) {
        kho_queue_scan_close(q, scan_number(worker, message->request.scan));
        return true;
    }

    QUEUE_FOREACH (link, &worker->held_gets) {
        struct relayed_call *call = KHO_CONTAINER_OF(link, struct relayed_call, link);
        if (message->kind == WORKER_CANCEL && call->id == message->id) {
            call_refuse(call, KHO_ECANCELED);
            return true;
        }
    }

    QUEUE_FOREACH (link, &worker->calls) {
        struct relayed_call *call = KHO_CONTAINER_OF(link, struct relayed_call, link);
        if (message->kind == WORKER_CANCEL && call->id == message->id) {
            kho_queue_cancel(q, (uintptr_t)call);
            break;
        }
        struct ticket *ticket =
            message->kind == WORKER_SHUTDOWN ? queue_find_accepted(q, (uintptr_t)call) : NULL;
        if (ticket != NULL)
            ticket->request.flags &= ~(unsigned)KHO_REQUEST_RESOLVE;
    }
    return message->kind == WORKER_CANCEL || message->kind == WORKER_SHUTDOWN;
}

static bool worker_may_send(const struct worker *worker)
{
    return worker->channel.memory != NULL && queue_empty(&worker->channel.outbox) &&
           (worker->call_count < GREEDY_CALLS || worker->call_bytes < GREEDY_BYTES);
}

/* Handles the worker's next messages. Returns true if it has read or submitted anything. */
static bool worker_read(struct worker *worker)
{
    struct channel *channel = &worker->channel;
    uint32_t start = channel->read;
    channel_send(channel, NULL);
    bool has_released = gets_release(worker);

    for (int i = 0; i < ROUND_MESSAGES_MAX && worker_may_send(worker); i++) {
        struct frame *frame = NULL;
        int status = channel->read - start < RING_SIZE ? channel_receive(channel, &frame) : 0;
        if (status == 0)
            break;

        struct worker_message *message = status > 0 ? worker_message_decode(frame) : NULL;
        bool is_request = message != NULL && message->kind == WORKER_REQUEST;
        if (is_request && call_start(worker, frame, message))
            continue;
        if (message == NULL || is_request || !notice_handle(worker, message))
            worker_close(worker);
        free(frame);
    }
    return has_released || channel->read != start;
}

/* --- Rounds ----------------------------------------------------------------------------------- */

/* Returns the number of workers that have sent something. */
static uint32_t workers_read(struct server *server)
{
    uint32_t senders = 0;
    for (uint32_t i = 0; i < server->worker_end; i++)
        if (server->workers[i] != NULL && server->workers[i]->channel.memory != NULL)
            senders += worker_read(server->workers[i]);
    return senders;
}

/* Reads the workers while those that were just woken keep sending, and returns like workers_read().
 *
 * A busy worker makes its next call at once. Without the pauses, those calls would leave in several
 * small messages, and stay apart from then on, each group with its own syncs. sched_yield() is no
 * substitute, because it gives a whole time slice to any unrelated process. */
static uint32_t workers_gather(struct server *server, uint32_t woken)
{
    uint32_t senders = 0;
    for (int pauses = 0; pauses < GATHER_PAUSES_MAX && senders < woken; pauses++) {
        nanosleep(&(struct timespec){.tv_nsec = GATHER_PAUSE_NS}, NULL);
        uint32_t new_senders = workers_read(server);
        if (new_senders == 0)
            break;
        senders += new_senders;
    }
    return senders;
}

/* Returns true if a worker has sent something. */
static bool round_run(struct server *server)
{
    completions_forward(server);
    uint32_t woken = workers_wake(server);
    bool has_read = (woken > 1 ? workers_gather(server, woken) : workers_read(server)) > 0;
    if (has_read)
        queue_thread_work(server->queue);
    workers_wake(server);
    return has_read;
}

static void on_busy(uv_idle_t *idle)
{
    (void)idle;
}

/* A worker that writes after the second round has seen `sleep`, and rings the bell. */
static void on_before_poll(uv_prepare_t *prepare)
{
    struct server *server = prepare->data;
    bool is_busy = round_run(server);
    if (!is_busy) {
        server->board->sleep = (server->sleeps += 2) | 1;
        is_busy = round_run(server);
    }

    if (is_busy) {
        server->board->sleep = 0;
        uv_idle_start(&server->busy, on_busy);
    } else {
        uv_idle_stop(&server->busy);
    }
}

static void on_after_poll(uv_check_t *check)
{
    struct server *server = check->data;
    server->board->sleep = 0;
    round_run(server);
}

static void on_bell(uv_poll_t *poll, int status, int events)
{
    eventfd_t count;
    (void)status;
    (void)events;
    eventfd_read(((struct server *)poll->data)->bell, &count);
}

/* --- Admitting workers ------------------------------------------------------------------------ */

/* Checks the worker's proof, and gives it a channel. Returns 0 or an error. */
static int worker_admit(struct worker *worker)
{
    struct server *server = worker->server;
    struct greeting greeting;
    int error = greeting_receive(worker->fd, &greeting, NULL);
    if (error != 0)
        return error;

    memcpy(greeting.relay_challenge, worker->greeting.relay_challenge, DIGEST_SIZE);
    greeting.index = worker->index;
    if (!greeting_is_signed(&greeting, &server->identity, false) ||
        !greeting_sign(&greeting, &server->identity, true))
        return -EACCES;

    void *memory;
    int fd = shared_memory_create(sizeof(struct channel_memory), false, &memory);
    if (fd < 0)
        return fd;
    channel_init(&worker->channel, memory, true, &server->queue->heap);
    const int fds[] = {
        [PASSED_CHANNEL] = fd, [PASSED_BOARD] = server->board_fd, [PASSED_BELL] = server->bell};
    error = greeting_send(worker->fd, &greeting, fds);
    close(fd);
    return error;
}

/* After its greeting, a worker sends nothing on the socket, so any event means that it has gone. */
static void on_worker(uv_poll_t *poll, int status, int events)
{
    struct worker *worker = poll->data;
    (void)events;
    if (status != 0 || worker->channel.memory != NULL || worker_admit(worker) != 0)
        worker_close(worker);
}

static void on_listener(uv_poll_t *poll, int status, int events)
{
    struct server *server = poll->data;
    (void)status;
    (void)events;

    /* A new client may find the cluster elsewhere, and does not pause between its attempts yet. */
    struct node_counts nodes = nodes_count(server);
    bool is_cut_off = (nodes.connected == 0 && nodes.unreachable > 0) || cluster_is_replaced(nodes);
    if (is_cut_off || server->worker_count == server->workers_max) {
        server_retire(server);
        return;
    }

    int fd = accept4(server->listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0 && (errno == EMFILE || errno == ENFILE))
        server_retire(server);
    if (fd < 0)
        return;

    bool is_welcome = rendezvous_own_peer(fd) != 0;
    struct worker *worker = is_welcome ? calloc(1, sizeof *worker) : NULL;
    if (worker == NULL || uv_poll_init(poll->loop, &worker->poll, fd) != 0) {
        free(worker);
        close(fd);
        return;
    }

    worker->poll.data = worker;
    worker->server = server;
    worker->fd = fd;
    worker->serial = ++server->serial;
    worker->cluster = server->required_cluster;
    queue_init(&worker->calls);
    queue_init(&worker->held_gets);
    while (server->workers[worker->index] != NULL)
        worker->index++;
    KHO_ASSERT(worker->index < server->workers_max);
    server->workers[worker->index] = worker;
    server->worker_end = (uint32_t)kho_max(server->worker_end, worker->index + 1);
    server->worker_count++;
    uv_timer_stop(&server->idle_timer);

    os_entropy(worker->greeting.relay_challenge, DIGEST_SIZE);
    uv_poll_start(&worker->poll, UV_READABLE, on_worker);
    if (greeting_send(fd, &worker->greeting, NULL) != 0)
        worker_close(worker);
}

/* --- Starting and stopping -------------------------------------------------------------------- */

static void on_idle_timer(uv_timer_t *timer)
{
    struct server *server = timer->data;
    void *handles[] = {&server->bell_poll, &server->before_poll, &server->after_poll,
                       &server->busy,      &server->idle_timer,  &server->signal_poll};
    KHO_ASSERT(server->worker_count == 0);
    for (size_t i = 0; i < KHO_COUNT_OF(handles); i++)
        uv_close(handles[i], NULL);

    /* The name is freed first, so that a new worker need not wait for the client to close. */
    listener_close(server);
    kho_queue_shutdown(server->queue);
    queue_thread_work(server->queue);
}

/* A service manager signals all processes at once, and the workers may have calls to finish. Any
 * signal may be the one that stops this service, and the manager then waits for the relay too. */
static void on_signal(uv_poll_t *poll, int status, int events)
{
    struct server *server = poll->data;
    (void)status;
    (void)events;
    for (struct signalfd_siginfo info; read(server->signals, &info, sizeof info) == sizeof info;) {
        if (info.ssi_signo == SIGTERM || info.ssi_signo == SIGINT || info.ssi_signo == SIGQUIT)
            server_retire(server);
        server_stop_idling(server);
    }
}

static int server_start(struct server *server)
{
    uv_loop_t *loop = &server->queue->thread.loop;
    int error = uv_poll_init(loop, &server->listener_poll, server->listener);
    if (error == 0)
        error = uv_poll_init(loop, &server->bell_poll, server->bell);
    if (error == 0)
        error = uv_poll_init(loop, &server->signal_poll, server->signals);
    if (error != 0)
        return error;

    uv_prepare_init(loop, &server->before_poll);
    uv_check_init(loop, &server->after_poll);
    uv_idle_init(loop, &server->busy);
    uv_timer_init(loop, &server->idle_timer);
    server->listener_poll.data = server->bell_poll.data = server->before_poll.data =
        server->after_poll.data = server->idle_timer.data = server->signal_poll.data = server;

    /* libuv runs these hooks before the client's, which were started earlier. A round's requests
     * thus leave in the same step, and the poll does not block after a step that ran before it. */
    uv_prepare_start(&server->before_poll, on_before_poll);
    uv_check_start(&server->after_poll, on_after_poll);
    uv_poll_start(&server->listener_poll, UV_READABLE, on_listener);
    uv_poll_start(&server->bell_poll, UV_READABLE, on_bell);
    uv_poll_start(&server->signal_poll, UV_READABLE, on_signal);
    uv_timer_start(&server->idle_timer, on_idle_timer, server->idle_ms, 0);
    server->queue->thread.client->core->may_propose = may_propose;
    server->required_cluster = server->queue->thread.client->core->cluster;
    return 0;
}

int server_create(const struct kho_options *options, const struct identity *identity, int listener,
                  struct server **ret_server)
{
    static struct server server; /* a process has only one */
    void *board;
    server.identity = *identity;
    server.listener = listener;
    server.idle_ms = IDLE_MS;

    struct rlimit files;
    sigset_t blocked;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0 || sigprocmask(SIG_BLOCK, NULL, &blocked) != 0)
        return -errno;
    server.workers_max = (uint32_t)kho_min(files.rlim_cur / FILES_PER_WORKER, WORKERS_MAX);

    server.signals = signalfd(-1, &blocked, SFD_CLOEXEC | SFD_NONBLOCK);
    if (server.signals < 0)
        return -errno;
    server.bell = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (server.bell < 0)
        return -errno;
    server.board_fd = shared_memory_create(sizeof *server.board, true, &board);
    if (server.board_fd < 0)
        return server.board_fd;
    server.board = board;

    int error = queue_open_hosted(options, &server.queue);
    if (error == 0)
        error = server_start(&server);
    if (error == 0)
        *ret_server = &server;
    return error;
}

void server_run(struct server *server)
{
    prctl(PR_SET_TIMERSLACK, TIMER_SLACK_NS);
    uv_run(&server->queue->thread.loop, UV_RUN_DEFAULT);
    completions_forward(server);
    kho_queue_destroy(server->queue);
}
