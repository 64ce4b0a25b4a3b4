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
 * A small get can have a huge response. A worker's gets are therefore held back while it has unread
 * responses, or while those in flight are expected to exceed a budget. One get may be of any size.
 */
#include "client/lib/host_relay/server/server.h"

#include <errno.h>
#include <signal.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "client/lib/api/async.h"
#include "client/lib/api/queue_internal.h"
#include "client/lib/base/context.h"
#include "client/lib/host_relay/message.h"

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
    GET_BYTES_MAX = 64 << 20,    /* the budget for the responses to a worker's gets in flight */
    FIRST_RECORD_BYTES = 1 << 20 /* the size that is expected until a worker has read a record */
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
    uint64_t get_records;            /* in the gets among `calls` */
    uint64_t record_bytes;           /* the expected size of each */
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
    uint64_t get_records;                /* its part of the worker's */
    uint64_t writes, abandoned_reported; /* the worker's, when the call began */
    uint32_t slots[];                    /* for a write, the journal's slot of each record */
};

struct server {
    struct kho_queue *queue;
    struct identity identity;
    struct board *board;
    int listener; /* -1 once the server admits no more workers */
    int board_fd, bell;
    uv_poll_t listener_poll, bell_poll;
    uv_prepare_t before_poll;
    uv_check_t after_poll;
    uv_idle_t busy; /* keeps the poll from blocking */
    uv_timer_t idle_timer;
    uv_signal_t signals[2];
    uint64_t idle_ms;
    uint32_t sleeps, serial;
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

static void on_listener(uv_poll_t *poll, int status, int events);
static void on_idle_timer(uv_timer_t *timer);
static void call_refuse(struct relayed_call *call, int status);

static void worker_free_if_done(struct worker *worker)
{
    if (worker->fd < 0 && worker->call_count == 0)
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

    server->workers[worker->index] = NULL;
    while (server->worker_end > 0 && server->workers[server->worker_end - 1] == NULL)
        server->worker_end--;
    if (server->listener >= 0)
        uv_poll_start(&server->listener_poll, UV_READABLE, on_listener);
    if (--server->worker_count == 0)
        uv_timer_start(&server->idle_timer, on_idle_timer, server->idle_ms, 0);
}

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
    const struct kho_counter own[] = {{"relay.pid", (uint64_t)getpid()},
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

/* Learns from the response to a get. The expected size rises at once, and falls gradually. */
static void record_bytes_update(struct worker *worker, const struct kho_completion *completion)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < completion->count; i++)
        bytes += completion->records[i].value_len;
    worker->record_bytes = kho_max(bytes / completion->count, worker->record_bytes / 2);
}

static void call_respond(struct relayed_call *call, struct kho_completion *completion)
{
    struct worker *worker = call->worker;
    if (completion->operation == KHO_OP_COUNTERS && completion->status == 0)
        counters_extend(worker->server, completion);
    if (completion->operation == KHO_OP_FLUSH &&
        (completion->status == 0 || completion->status == KHO_EUNAVAILABLE))
        completion->status = flush_status(call);
    if (completion->operation == KHO_OP_GET && completion->count > 0)
        record_bytes_update(worker, completion);

    /* A failure to send closes the worker, which must not find this call any more. */
    queue_remove(&call->link);
    completion->tag = call->tag;
    worker_send(worker, &(struct relay_message){.id = call->id, .completion = *completion});

    worker->get_records -= call->get_records;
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
        listener_close(server);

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
            if (completions[i].operation == KHO_OP_EVENT)
                event_broadcast(server, &completions[i]);
            else
                call_respond(call_of(completions[i].tag), &completions[i]);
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
    request->flags &= ~(unsigned)(KHO_REQUEST_BLOCK | KHO_REQUEST_PRIVATE);
    request->flags |= REQUEST_BORROW_VALUES;

    /* The queue has no limit of its own, so no request waits for room. */
    int status = left_ns > 0 ? kho_queue_submit(worker->server->queue, request) : KHO_EDEADLINE;
    KHO_ASSERT(status <= 0);
    if (status != 0)
        call_refuse(call, status);
}

/* Submits the held gets that the budget allows. Returns true if there were any. */
static bool gets_release(struct worker *worker)
{
    bool has_released = false;
    while (!queue_empty(&worker->held_gets) && queue_empty(&worker->channel.outbox) &&
           worker->get_records * worker->record_bytes < GET_BYTES_MAX) {
        struct relayed_call *call =
            KHO_CONTAINER_OF(queue_pop(&worker->held_gets), struct relayed_call, link);
        call->get_records = kho_min(call->message->request.count, KHO_BATCH_MAX);
        worker->get_records += call->get_records;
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

    if (request->operation == KHO_OP_GET) {
        queue_push(&worker->held_gets, &call->link);
        gets_release(worker);
    } else {
        call_launch(call);
    }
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

    /* Without a descriptor, the connection must wait until another worker has gone. */
    int fd = accept4(server->listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    if (fd < 0 && (errno == EMFILE || errno == ENFILE))
        uv_poll_stop(poll);
    if (fd < 0)
        return;

    bool is_welcome = rendezvous_is_own_user(fd) && server->worker_count < WORKERS_MAX;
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
    worker->record_bytes = FIRST_RECORD_BYTES;
    queue_init(&worker->calls);
    queue_init(&worker->held_gets);
    while (server->workers[worker->index] != NULL)
        worker->index++;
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
                       &server->busy,      &server->idle_timer,  &server->signals[0],
                       &server->signals[1]};
    for (size_t i = 0; i < KHO_COUNT_OF(handles); i++)
        uv_close(handles[i], NULL);

    /* The name is freed first, so that a new worker need not wait for the client to close. */
    listener_close(server);
    kho_queue_shutdown(server->queue);
    queue_thread_work(server->queue);
}

/* A service manager signals all processes at once, and the workers may have calls to finish. */
static void on_signal(uv_signal_t *signal, int number)
{
    struct server *server = signal->data;
    (void)number;
    server->idle_ms = 0;
    if (server->worker_count == 0)
        uv_timer_start(&server->idle_timer, on_idle_timer, 0, 0);
}

static int server_start(struct server *server)
{
    static const int signals[] = {SIGTERM, SIGINT};
    uv_loop_t *loop = &server->queue->thread.loop;
    int error = uv_poll_init(loop, &server->listener_poll, server->listener);
    if (error == 0)
        error = uv_poll_init(loop, &server->bell_poll, server->bell);
    for (size_t i = 0; error == 0 && i < KHO_COUNT_OF(signals); i++) {
        error = uv_signal_init(loop, &server->signals[i]);
        server->signals[i].data = server;
        if (error == 0)
            error = uv_signal_start(&server->signals[i], on_signal, signals[i]);
    }
    if (error != 0)
        return error;

    uv_prepare_init(loop, &server->before_poll);
    uv_check_init(loop, &server->after_poll);
    uv_idle_init(loop, &server->busy);
    uv_timer_init(loop, &server->idle_timer);
    server->listener_poll.data = server->bell_poll.data = server->before_poll.data =
        server->after_poll.data = server->idle_timer.data = server;

    /* libuv runs these hooks before the client's, which were started earlier. A round's requests
     * thus leave in the same step, and the poll does not block after a step that ran before it. */
    uv_prepare_start(&server->before_poll, on_before_poll);
    uv_check_start(&server->after_poll, on_after_poll);
    uv_poll_start(&server->listener_poll, UV_READABLE, on_listener);
    uv_poll_start(&server->bell_poll, UV_READABLE, on_bell);
    uv_timer_start(&server->idle_timer, on_idle_timer, server->idle_ms, 0);
    server->queue->thread.client->core->may_propose = may_propose;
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
