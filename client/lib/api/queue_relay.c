/* queue_relay.c: owns the accepted tickets of a queue whose client runs in a host relay.
 *
 * The submitting thread writes a request into the channel, and a thread that waits for a private
 * completion reads the responses, so a blocking call needs no other thread of its process. The
 * queue's own thread connects, keeps the deadlines, and reads while nobody else does.
 *
 * The relay notes each write's token in the journal before it proposes the write. If the relay is
 * late or has died, the worker revokes the write's slots, and thereby learns the truth: a record
 * with a note is in doubt, and one without will never be written. After a death, the worker starts
 * another relay, and repeats the requests that have had no effect. Feeds resume at their cursors,
 * but a scan is lost (R19).
 *
 * The worker falls back to a client of its own if it cannot start or join a relay, if a request is
 * slow because the relay does not run, or if a request has outlived several relays. It leaves the
 * relay as after a death, and the same requests are repeated.
 *
 * Take `lock` before the queue's lock. */
#include "client/lib/api/queue_relay.h"

#include <errno.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <internal/api/event.h>

#include "client/lib/api/options.h"
#include "client/lib/api/queue_parts.h"
#include "client/lib/host_relay/message.h"
#include "client/lib/host_relay/uplink.h"
#include "client/lib/io/certs.h"
#include "client/lib/io/os.h"

/* How long the relay may take to report a deadline or a cancellation, with its better detail. */
#define GRACE_NS (100 * MS_NS)

/* A request is *slow* after a quarter of its time, within these bounds. That leaves it enough time
 * for a fallback. While a request is slow, the worker checks the relay at every PROBE_NS. */
static constexpr uint64_t SLOW_MIN_NS = 100 * MS_NS;
static constexpr uint64_t SLOW_MAX_NS = 4 * SECOND_NS;
static constexpr uint64_t PROBE_NS = 50 * MS_NS;

/* A request may itself be what kills the relay, and with it the calls of the other workers. */
enum { REPEATS_MAX = 3 };

static const char detail_late[] = "the host relay has not responded; it may be stopped or starved";
static const char detail_lost[] = "the host relay has exited or stopped during the call";

/* A scan or a feed. */
struct relayed_scan {
    struct open_scan own; /* for a fallback, which thus needs no memory; it must come first */
    struct queue link;
    struct kho_request first; /* its first request; the pointers lead to the members below */
    struct kho_feed_cursor cursor;
    char actor[KHO_ACTOR_MAX + 1];
    uint64_t number;       /* what the relay calls it, which is never used again */
    struct ticket *ticket; /* the request for its next page, or NULL */
    /* A page may outlive its ticket in a late relay. The next ticket gets it, or the scan would
     * skip its records. */
    uint64_t page_id; /* the request to which the relay has yet to respond, or 0 */
    struct kho_completion page;
    bool has_page, has_begun, is_lost;
};

struct queue_relay {
    struct kho_queue *queue;
    struct kho_options *options; /* for a fallback */
    uv_thread_t thread;

    /* The lock protects the remaining members. Unless `connected` is set, only the queue's thread
     * uses `uplink`, and it needs no lock for that. */
    pthread_mutex_t lock;
    struct uplink uplink;
    bool connected;
    bool broken;   /* the channel is unusable, and the thread must close it */
    bool attended; /* a thread is in queue_relay_attend() */
    bool closing;
    int failure; /* if it is not 0, the thread must fall back, and `uplink.detail` says why */
    bool has_fallen_back;
    /* The option cluster_id, or the cluster that has served this worker, or zero. Like a client of
     * its own, the worker never uses another. */
    struct kho_id cluster;
    struct queue unsent, sent, ended; /* tickets, in the order of their ids, except for `ended` */
    struct queue scans;
    uint64_t due_ns;     /* the thread looks for overdue tickets at this time */
    uint64_t last_id;    /* of the latest ticket */
    uint64_t written_id; /* of the latest request that may have changed a record */
    uint64_t lost_id;    /* of the latest write that may never reach all replicas */
    uint64_t flushed_id; /* of the latest flush that has reported on the writes before it */

    /* A write that has parts left to send, or NULL. No later write may pass those. */
    const struct ticket *unfinished_write;
    uint32_t expected_len; /* see parts_expected_len() */
    /* The erasures to which the relay has not responded, with bounds for their ids and deadlines.
     */
    uint64_t erasure_count, erasure_id_min, erasure_deadline_ns;
};

static struct ticket *ticket_of(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct ticket, link);
}

static void due_by(struct queue_relay *relay, uint64_t due_ns)
{
    if (due_ns >= relay->due_ns)
        return;
    relay->due_ns = due_ns;
    eventfd_write(relay->queue->wake_fd, 1);
}

static void break_channel(struct queue_relay *relay)
{
    relay->broken = true;
    due_by(relay, 0);
}

/* Sends a message that is not a request. If that is impossible, closing the channel has to do. */
static void notify(struct queue_relay *relay, enum worker_message_kind kind, uint64_t id)
{
    if (!relay->connected)
        return;
    const struct worker_message message = {.kind = kind, .id = id, .request.scan = id};
    struct frame *frame = worker_message_encode(&message, &relay->queue->heap);
    if (frame == NULL)
        break_channel(relay);
    channel_send(&relay->uplink.channel, frame);
}

static void report(struct queue_relay *relay, const char *code, const char *message,
                   const char *cause)
{
    struct kho_event event = {
        .time_ms = os_now().wall_ms, .level = KHO_EVENT_WARNING, .error = relay->failure};
    snprintf(event.code, sizeof event.code, "%s", code);
    snprintf(event.message, sizeof event.message, "%s%.*s", message,
             (int)(sizeof event.message - 1 - strlen(message)), cause);
    kho_queue_report(relay->queue, &event);
}

/* --- Ending a ticket -------------------------------------------------------------------------- */

static void ticket_end(struct queue_relay *relay, struct ticket *ticket, int status)
{
    if (ticket->relayed.scan != NULL)
        ticket->relayed.scan->ticket = NULL;
    if (relay->unfinished_write == ticket)
        relay->unfinished_write = NULL;
    ticket->completion.status = status;
    if (ticket->parts != NULL)
        parts_finish(ticket);
    ticket->call = 0;
    ticket_release_request(ticket, &relay->queue->heap);
    queue_remove(&ticket->link);
    queue_push(&relay->ended, &ticket->link);
}

/* Takes a write back from the relay, and stores the results that it has if it ends now. A record
 * that is not in doubt gets `status`. Returns true if the relay has proposed any record. */
static bool write_revoke(struct queue_relay *relay, struct ticket *ticket, int status,
                         const char *detail)
{
    const struct kho_request *request = &ticket->request;
    struct kho_result *results = (struct kho_result *)ticket->completion.records;
    uint8_t *key = (uint8_t *)(results + request->count);
    size_t sent_count = ticket->relayed.is_sent ? ticket->relayed.sent_count : 0;
    bool proposed = false;
    KHO_ASSERT(results != NULL && sent_count <= request->count);
    KHO_ASSERT(sent_count == 0 || relay->connected);

    for (size_t i = 0; i < request->count; i++) {
        const struct kho_item *item = &request->items[i];
        const struct journal_note *note =
            i < sent_count ? journal_revoke(&relay->uplink.channel, &ticket->relayed.slot) : NULL;
        bool in_doubt = note != NULL || item->token != NULL;
        struct kho_result result = {.status = in_doubt ? KHO_EINDOUBT : status,
                                    .outcome = in_doubt ? KHO_IN_DOUBT : KHO_NOT_APPLIED,
                                    .key = key,
                                    .key_len = item->key_len > 0 ? item->key_len : sizeof note->key,
                                    .detail = detail};
        if (in_doubt)
            result.token = note != NULL ? note->token : *item->token;
        if (note != NULL)
            result.version = note->version;

        /* After write_resolve(), the item points into these results. */
        if (item->key_len > 0)
            memmove(key, item->key, item->key_len);
        else if (note != NULL)
            memcpy(key, note->key, sizeof note->key);
        else
            os_entropy(key, result.key_len);
        key += result.key_len;
        results[i] = result;
        proposed |= note != NULL;
    }

    ticket->relayed.is_sent = false;
    if (proposed) {
        relay->written_id = kho_max(relay->written_id, ticket->call);
        relay->lost_id = kho_max(relay->lost_id, ticket->call);
    }
    return proposed;
}

/* Ends a write with the results of write_revoke(). */
static void write_end(struct queue_relay *relay, struct ticket *ticket)
{
    ticket->completion.count = ticket->request.count;
    ticket_end(relay, ticket, (int)ticket->request.count);
}

/* Ends a ticket without the relay. `detail` must live as long as the completion, or be NULL. */
static void ticket_give_up(struct queue_relay *relay, struct ticket *ticket, int status,
                           const char *detail)
{
    if (request_is_write(&ticket->request)) {
        write_revoke(relay, ticket, status, detail);
        write_end(relay, ticket);
    } else {
        ticket->completion.detail = detail;
        ticket_end(relay, ticket, status);
    }
}

/* Frees the slots of a write to which the relay has responded. */
static void write_settle(struct queue_relay *relay, struct ticket *ticket)
{
    KHO_ASSERT(ticket->relayed.is_sent);
    for (size_t i = 0; i < ticket->relayed.sent_count; i++)
        journal_revoke(&relay->uplink.channel, &ticket->relayed.slot);
    ticket->relayed.is_sent = false;
    relay->written_id = kho_max(relay->written_id, ticket->call);
}

/* Ends a ticket with the relay's completion, and takes over its memory. */
static void ticket_complete(struct queue_relay *relay, struct ticket *ticket,
                            struct kho_completion *completion)
{
    const struct kho_request *request = &ticket->request;
    if (ticket->relayed.is_resolving && completion->status < 0) {
        kho_completions_release(completion, 1);
        ticket_give_up(relay, ticket, KHO_EINDOUBT, detail_lost);
        return;
    }

    if (request_is_write(request))
        write_settle(relay, ticket);

    /* The relay knows nothing of the writes that its predecessor has left unfinished. */
    if (request->operation == KHO_OP_FLUSH &&
        (completion->status == 0 || completion->status == KHO_EUNAVAILABLE)) {
        if (relay->lost_id > ticket->relayed.flushed_id)
            completion->status = KHO_EUNAVAILABLE;
        relay->flushed_id = kho_max(relay->flushed_id, ticket->call);
    }

    kho_completions_release(&ticket->completion, 1);
    ticket->completion = *completion;
    ticket->completion.tag = ticket->tag;
    ticket_end(relay, ticket, completion->status);
}

/* Takes over the response to one part of a batch, and makes the next part the first to be sent. */
static void ticket_continue(struct queue_relay *relay, struct ticket *ticket,
                            struct kho_completion *response)
{
    if (request_is_write(&ticket->request))
        write_settle(relay, ticket);
    ticket->relayed.is_sent = false;

    /* Only a get can lack its parts here, so no outcome is lost. */
    if (!parts_begin(ticket, &relay->queue->heap)) {
        KHO_ASSERT(ticket->request.operation == KHO_OP_GET);
        kho_completions_release(response, 1);
        ticket_give_up(relay, ticket, -ENOMEM, NULL);
        return;
    }

    parts_advance(ticket, response);
    ticket->relayed.has_continued = true;
    queue_remove(&ticket->link);
    queue_push_front(&relay->unsent, &ticket->link);
    if (ticket->relayed.is_cancelled)
        ticket_give_up(relay, ticket, KHO_ECANCELED, NULL);
}

/* --- Scans and feeds -------------------------------------------------------------------------- */

static struct relayed_scan *scan_find(struct queue_relay *relay, uint64_t number)
{
    QUEUE_FOREACH (link, &relay->scans) {
        struct relayed_scan *scan = KHO_CONTAINER_OF(link, struct relayed_scan, link);
        if (scan->first.scan == number)
            return scan;
    }
    return NULL;
}

static void scan_close(struct queue_relay *relay, struct relayed_scan *scan)
{
    if (scan == NULL)
        return;
    if (scan->ticket != NULL)
        ticket_give_up(relay, scan->ticket, KHO_ECANCELED, NULL);
    notify(relay, WORKER_SCAN_CLOSE, scan->number);
    kho_completions_release(&scan->page, 1);
    queue_remove(&scan->link);
    os_release(&relay->queue->heap, scan);
}

/* Makes the ticket its scan's next page. Returns 0, or the status with which the ticket ends. */
static int scan_join(struct queue_relay *relay, struct ticket *ticket)
{
    const struct kho_request *request = &ticket->request;
    struct relayed_scan *scan = scan_find(relay, request->scan);
    if (scan == NULL) {
        scan = os_allocate_zeroed(&relay->queue->heap, sizeof *scan);
        if (scan == NULL)
            return -ENOMEM;
        scan->number = ticket->call;
        scan->first = *request;
        scan->first.feed_cursor = &scan->cursor;
        if (request->operation == KHO_OP_FEED && request->feed_cursor != NULL)
            scan->cursor = *request->feed_cursor;
        if (request->actor != NULL)
            scan->first.actor = strcpy(scan->actor, request->actor);
        queue_push(&relay->scans, &scan->link);
    }

    if (scan->first.operation != request->operation)
        return -EINVAL;
    if (scan->ticket != NULL)
        return -EALREADY;
    scan->ticket = ticket;
    ticket->relayed.scan = scan;
    return 0;
}

static void scan_deliver(struct queue_relay *relay, struct relayed_scan *scan)
{
    struct kho_completion page = scan->page;
    scan->page = (struct kho_completion){0};
    scan->has_page = false;
    scan->has_begun |= page.status >= 0;
    if (page.feed_cursor != NULL)
        scan->cursor = *page.feed_cursor;
    ticket_complete(relay, scan->ticket, &page);

    /* A damaged cursor opens no feed, so the next request with this number is the first again. */
    if (page.status == KHO_ECURSOR && !scan->has_begun)
        scan_close(relay, scan);
}

/* Handles the response to a request for a page, and takes over its memory. */
static void scan_receive(struct queue_relay *relay, uint64_t id, struct kho_completion *page)
{
    QUEUE_FOREACH (link, &relay->scans) {
        struct relayed_scan *scan = KHO_CONTAINER_OF(link, struct relayed_scan, link);
        struct ticket *ticket = scan->ticket;
        if (scan->page_id != id)
            continue;
        scan->page_id = 0;

        if (page->status >= 0 || (ticket != NULL && ticket->call == id)) {
            scan->page = *page;
            scan->has_page = true;
            if (ticket != NULL)
                scan_deliver(relay, scan);
            return;
        }

        /* The failure belongs to an earlier ticket, so the current one needs a request. */
        if (ticket != NULL) {
            ticket->relayed.is_sent = false;
            queue_remove(&ticket->link);
            queue_push(&relay->unsent, &ticket->link);
        }
        break;
    }
    kho_completions_release(page, 1);
}

/* --- Sending ---------------------------------------------------------------------------------- */

static uint64_t slow_time(const struct ticket *ticket, uint64_t now_ns)
{
    uint64_t left_ns = ticket->deadline_ns - kho_min(ticket->deadline_ns, now_ns);
    return now_ns + kho_min(kho_max(left_ns / 4, SLOW_MIN_NS), SLOW_MAX_NS);
}

static void ticket_accept(struct queue_relay *relay, struct ticket *ticket, struct kho_now now)
{
    if (ticket->request.operation == TICKET_SCAN_CLOSE) {
        scan_close(relay, scan_find(relay, ticket->request.scan));
        ticket_end(relay, ticket, 0);
        return;
    }

    ticket->call = ++relay->last_id;
    const char *problem = ticket_problem(ticket, now.wall_ms);
    int error = problem != NULL ? -EINVAL : 0;
    if (error == 0 && operation_has_scan(ticket->request.operation))
        error = scan_join(relay, ticket);
    if (error != 0) {
        kho_completions_release(&ticket->completion, 1);
        ticket->completion.detail = problem;
        ticket_end(relay, ticket, error);
        return;
    }

    ticket->relayed.flushed_id = relay->flushed_id;
    ticket->relayed.due_ns = ticket->deadline_ns + GRACE_NS;
    ticket->relayed.slow_ns = slow_time(ticket, now.mono_ns);
    queue_push(&relay->unsent, &ticket->link);
    due_by(relay, relay->connected ? ticket->relayed.slow_ns : 0);
}

static void ticket_cancel(struct queue_relay *relay, struct ticket *ticket, struct kho_now now)
{
    if (ticket->call == 0)
        return; /* it has ended since it was collected */
    if (!ticket->relayed.is_sent) {
        ticket_give_up(relay, ticket, KHO_ECANCELED, NULL);
        return;
    }

    notify(relay, WORKER_CANCEL, ticket->call);
    ticket->relayed.is_cancelled = true;
    ticket->relayed.due_ns = kho_min(ticket->relayed.due_ns, now.mono_ns + GRACE_NS);
    due_by(relay, ticket->relayed.due_ns);
}

/* Returns the part of a write or a get that may be sent now. */
static struct part part_choose(const struct queue_relay *relay, const struct ticket *ticket)
{
    if (request_is_write(&ticket->request))
        return part_of_write(ticket);

    /* The ids give an upper estimate of the calls in flight. */
    uint64_t oldest_id =
        queue_empty(&relay->sent) ? ticket->call : ticket_of(relay->sent.next)->call;
    uint64_t calls = kho_max(oldest_id, ticket->call) - kho_min(oldest_id, ticket->call) + 1;
    return part_of_get(ticket, relay->expected_len, calls);
}

static bool runs_in_parts(const struct kho_request *request)
{
    return request_is_write(request) || request->operation == KHO_OP_GET;
}

/* Returns false, with nothing sent, if memory runs out. */
static bool request_send(struct queue_relay *relay, struct ticket *ticket)
{
    struct relayed_scan *scan = ticket->relayed.scan;
    struct worker_message message = {.kind = WORKER_REQUEST,
                                     .id = ticket->call,
                                     .deadline_ns = ticket->deadline_ns,
                                     .request = scan != NULL ? scan->first : ticket->request};
    message.request.tag = ticket->tag;
    message.request.collection = ticket->request.collection;
    message.request.items = ticket->request.items;
    message.request.scan = scan != NULL ? scan->number : 0;
    if (relay->closing)
        message.request.flags &= ~(unsigned)KHO_REQUEST_RESOLVE;

    if (runs_in_parts(&ticket->request)) {
        struct part part = part_choose(relay, ticket);
        message.request.count = ticket->relayed.sent_count = part.count;
        message.value_len_max = part.value_len_max;
        message.continues = ticket->relayed.has_continued;
    }
    bool is_unfinished =
        request_is_write(&ticket->request) && message.request.count < ticket->request.count;
    if (is_unfinished && !parts_begin(ticket, &relay->queue->heap))
        return false;

    struct frame *frame = worker_message_encode(&message, &relay->queue->heap);
    if (frame == NULL)
        return false;

    struct channel *channel = &relay->uplink.channel;
    if (request_is_write(&ticket->request)) {
        KHO_ASSERT(relay->unfinished_write == NULL || relay->unfinished_write == ticket);
        relay->unfinished_write = is_unfinished ? ticket : NULL;
        ticket->relayed.slot = journal_reserve(channel, ticket->call, message.request.count);
        memcpy(frame->bytes + offsetof(struct worker_message, slot), &ticket->relayed.slot,
               sizeof message.slot);
    }
    if (request_is_erasure(&ticket->request)) {
        if (relay->erasure_count++ == 0)
            relay->erasure_id_min = ticket->call;
        relay->erasure_deadline_ns = kho_max(relay->erasure_deadline_ns, ticket->deadline_ns);
    }
    if (scan != NULL)
        scan->page_id = ticket->call;
    channel_send(channel, frame);
    return true;
}

static bool must_wait_for_parts(const struct queue_relay *relay, const struct ticket *ticket)
{
    const struct kho_request *request = &ticket->request;
    if (relay->unfinished_write == NULL || relay->unfinished_write == ticket)
        return false;
    return request_is_write(request) || request_is_erasure(request) ||
           request->operation == KHO_OP_FLUSH;
}

/* Sends tickets while the ring has room. The others are not encoded yet, so that no frames pile up
 * for a stopped relay. */
static void tickets_send(struct queue_relay *relay)
{
    struct channel *channel = &relay->uplink.channel;
    channel_send(channel, NULL);
    QUEUE_FOREACH_SAFE (link, &relay->unsent) {
        struct ticket *ticket = ticket_of(link);
        struct relayed_scan *scan = ticket->relayed.scan;
        if (!queue_empty(&channel->outbox))
            break;
        if (must_wait_for_parts(relay, ticket))
            continue;

        if (scan != NULL && scan->has_page) {
            scan_deliver(relay, scan);
        } else if (scan != NULL && scan->is_lost) {
            ticket_give_up(relay, ticket, -ESTALE, queue_detail_scan_lost);
        } else if ((scan != NULL && scan->page_id != 0) || request_send(relay, ticket)) {
            ticket->relayed.is_sent = true;
            queue_remove(&ticket->link);
            queue_push(&relay->sent, &ticket->link);
        } else {
            due_by(relay, os_now().mono_ns + GRACE_NS);
            break;
        }
    }
}

/* Takes over the tickets that the queue has accepted or cancelled. Returns when the queue wants to
 * be collected again. */
static uint64_t work_collect(struct queue_relay *relay)
{
    struct queue_work work;
    struct queue *link;
    queue_collect_work(relay->queue, &work);
    struct kho_now now = os_now();

    while ((link = queue_pop(&work.accepted)) != NULL)
        ticket_accept(relay, ticket_of(link), now);
    while ((link = queue_pop(&work.cancelled)) != NULL)
        ticket_cancel(relay, KHO_CONTAINER_OF(link, struct ticket, cancel_link), now);

    if (work.shutting_down && !relay->closing) {
        relay->closing = true;
        notify(relay, WORKER_SHUTDOWN, 0);
    }
    return work.expiry_ns;
}

/* --- Receiving -------------------------------------------------------------------------------- */

/* Takes over the response to a ticket. Returns false if that does not fit the request. */
static bool response_handle(struct queue_relay *relay, struct ticket *ticket,
                            struct kho_completion *response)
{
    bool has_records = runs_in_parts(&ticket->request) && response->status >= 0;
    if (has_records &&
        (response->count != ticket->relayed.sent_count || response->records == NULL)) {
        kho_completions_release(response, 1);
        return false;
    }

    if (has_records && ticket->request.operation == KHO_OP_GET)
        relay->expected_len = parts_expected_len(relay->expected_len, response);
    if (has_records && parts_remain(ticket, response))
        ticket_continue(relay, ticket, response);
    else
        ticket_complete(relay, ticket, response);
    return true;
}

/* Handles a frame, and takes it over. Returns false if it is malformed or memory runs out. */
static bool frame_handle(struct queue_relay *relay, struct frame *frame)
{
    struct kho_queue *q = relay->queue;
    const struct relay_message *message = relay_message_decode(frame);
    struct kho_completion completion =
        message != NULL ? message->completion : (struct kho_completion){0};
    if (message == NULL || !completion_adopt(&completion, &q->heap, frame)) {
        os_release(&q->heap, frame);
        return false;
    }

    if (kho_id_is_zero(&relay->cluster) && !kho_id_is_zero(&message->cluster)) {
        relay->cluster = message->cluster;
        uplink_require_cluster(&relay->uplink, &relay->cluster);
    }

    if (operation_has_scan(completion.operation)) {
        scan_receive(relay, message->id, &completion);
        return true;
    }

    if (relay->erasure_count > 0 &&
        (completion.operation == KHO_OP_ERASE || completion.operation == KHO_OP_ERASE_GROUPS))
        relay->erasure_count--;

    /* If the worker has given a ticket up, its tag may belong to another one by now. */
    struct ticket *ticket = message->id != 0 ? queue_find_accepted(q, completion.tag) : NULL;
    if (ticket != NULL && ticket->call == message->id && ticket->relayed.is_sent)
        return response_handle(relay, ticket, &completion);
    if (completion.operation == KHO_OP_EVENT)
        kho_queue_report(q, completion.event);
    kho_completions_release(&completion, 1);
    return true;
}

static void frames_receive(struct queue_relay *relay)
{
    struct frame *frame;
    int status = 1;
    while (!relay->broken && status > 0) {
        status = channel_receive(&relay->uplink.channel, &frame);
        if (status < 0 || (status > 0 && !frame_handle(relay, frame)))
            break_channel(relay);
    }
}

static bool is_idle(const struct queue_relay *relay)
{
    return queue_empty(&relay->unsent) && queue_empty(&relay->sent);
}

/* Moves what can be moved through the channel, and publishes the tickets that have ended. */
static void exchange(struct queue_relay *relay)
{
    if (relay->connected) {
        frames_receive(relay);
        tickets_send(relay);
        uplink_wake_relay(&relay->uplink);
    }
    queue_publish(relay->queue, &relay->ended);
    if (relay->closing && is_idle(relay))
        due_by(relay, 0);
}

static const atomic_uint *own_futex(const struct queue_relay *relay, uint32_t *ret_bit)
{
    uint32_t index = relay->uplink.greeting.index;
    *ret_bit = 1u << index % WORKERS_PER_FUTEX;
    return &relay->uplink.board->futexes[index / WORKERS_PER_FUTEX];
}

/* Wakes the thread in queue_relay_attend(), whose ticket another thread may have ended. A worker
 * cannot change the futex, so that thread can miss this. It therefore never waits for long. */
static void attendant_wake(const struct queue_relay *relay)
{
    uint32_t bit;
    if (relay->connected && relay->attended) {
        const atomic_uint *futex = own_futex(relay, &bit);
        board_wake(futex, bit);
    }
}

void queue_relay_send(struct kho_queue *q)
{
    struct queue_relay *relay = q->relay;
    pthread_mutex_lock(&relay->lock);
    if (!relay->has_fallen_back) {
        work_collect(relay);
        if (!queue_empty(&relay->ended))
            attendant_wake(relay);
        exchange(relay);
    }
    pthread_mutex_unlock(&relay->lock);
}

void queue_relay_attend(struct kho_queue *q, uint64_t tag, const struct timespec *until)
{
    uint64_t until_ns = until != NULL
                            ? (uint64_t)until->tv_sec * 1000 * MS_NS + (uint64_t)until->tv_nsec
                            : UINT64_MAX;
    struct queue_relay *relay = q->relay;
    pthread_mutex_lock(&relay->lock);
    if (relay->attended) {
        pthread_mutex_unlock(&relay->lock);
        return;
    }

    relay->attended = true;
    while (relay->connected) {
        uint32_t bit;
        const atomic_uint *futex = own_futex(relay, &bit);
        uint32_t seen = *futex;
        relay->uplink.channel.memory->attended = 1;
        exchange(relay);

        if (queue_find_accepted(q, tag) == NULL)
            break;
        uint64_t now_ns = os_now().mono_ns;
        if (now_ns >= until_ns)
            break;
        pthread_mutex_unlock(&relay->lock);
        board_wait(futex, seen, bit, kho_min(until_ns, now_ns + GRACE_NS));
        pthread_mutex_lock(&relay->lock);
    }

    /* The relay may have sent more before it could see that this thread has left. */
    relay->attended = false;
    if (relay->connected) {
        relay->uplink.channel.memory->attended = 0;
        exchange(relay);
    }
    pthread_mutex_unlock(&relay->lock);
}

/* --- A late or dead relay --------------------------------------------------------------------- */

/* Sets `failure` if the relay is the reason why a ticket is slow. */
static void relay_check(struct queue_relay *relay, uint64_t now_ns)
{
    if (relay->failure != 0 || !uplink_is_stuck(&relay->uplink, now_ns))
        return;

    /* An erasure that has begun cannot be revoked, so a relay that resumed could erase later
     * writes. */
    if (relay->erasure_count > 0 && now_ns < relay->erasure_deadline_ns) {
        uint64_t begun_id = journal_revoke_erasures(&relay->uplink.channel, relay->erasure_id_min);
        if (begun_id >= relay->erasure_id_min)
            return;
    }
    relay->failure = -ETIMEDOUT;
}

/* Ends the overdue tickets, checks the relay if any is slow, and sets `due_ns`. */
static void tickets_watch(struct queue_relay *relay, uint64_t now_ns)
{
    struct queue *lists[] = {&relay->sent, &relay->unsent};
    bool has_slow_ticket = false;
    relay->due_ns = UINT64_MAX;

    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++) {
        QUEUE_FOREACH_SAFE (link, lists[i]) {
            struct ticket *ticket = ticket_of(link);
            bool is_slow = ticket->relayed.slow_ns <= now_ns;
            has_slow_ticket |= is_slow;
            if (ticket->relayed.due_ns <= now_ns) {
                int status = ticket->relayed.is_cancelled ? KHO_ECANCELED : KHO_EDEADLINE;
                ticket_give_up(relay, ticket, status, detail_late);
                continue;
            }

            /* Each search visits all tickets, so they must not be too frequent. */
            uint64_t next_ns = kho_min(ticket->relayed.due_ns,
                                       is_slow ? now_ns + PROBE_NS : ticket->relayed.slow_ns);
            relay->due_ns = kho_min(relay->due_ns, kho_max(next_ns, now_ns + 10 * MS_NS));
        }
    }

    if (has_slow_ticket)
        relay_check(relay, now_ns);
}

/* Turns a write of one record, which write_revoke() has found in doubt, into a retry with its
 * token. */
static void write_resolve(struct ticket *ticket)
{
    const struct kho_result *doubt = ticket->completion.records;
    struct kho_item *item = (struct kho_item *)ticket->request.items;
    KHO_ASSERT(ticket->request.count == 1 && doubt->outcome == KHO_IN_DOUBT);
    *item = (struct kho_item){.key = doubt->key,
                              .key_len = doubt->key_len,
                              .value = item->value,
                              .value_len = item->value_len,
                              .token = &doubt->token};
    ticket->relayed.is_resolving = true;
}

/* Ends a ticket that a lost relay had received, unless it may be sent again. Call it for the latest
 * ticket first. */
static void ticket_recover(struct queue_relay *relay, struct ticket *ticket)
{
    const struct kho_request *request = &ticket->request;
    bool is_cancelled = ticket->relayed.is_cancelled;
    int status = is_cancelled ? KHO_ECANCELED : KHO_EUNAVAILABLE;
    KHO_ASSERT(ticket->relayed.is_sent);
    if (++ticket->relayed.losses > REPEATS_MAX && relay->failure == 0) {
        relay->failure = -ECONNRESET;
        strcpy(relay->uplink.detail, "the host relay has exited several times during one call");
    }

    if (!request_is_write(request)) {
        /* A repetition would report that the collection exists, or that the keys do not. */
        ticket->relayed.is_sent = false;
        bool may_have_erased = request_is_erasure(request) && ticket->call <= relay->written_id;
        if (is_cancelled || may_have_erased || request->operation == KHO_OP_COLLECTION_CREATE)
            ticket_give_up(relay, ticket, status, detail_lost);
        return;
    }

    /* A repeated write must not overwrite a later one, but presenting a token is always safe. */
    bool is_proposed = write_revoke(relay, ticket, status, detail_lost);
    bool is_passed = relay->written_id > ticket->call;
    bool resolves = (request->flags & KHO_REQUEST_RESOLVE) != 0 && !relay->closing &&
                    ticket->completion.records->outcome == KHO_IN_DOUBT;
    if (is_cancelled || ((is_proposed || is_passed) && !resolves))
        write_end(relay, ticket);
    else if (resolves)
        write_resolve(ticket);
}

static void connection_lose(struct queue_relay *relay)
{
    uint64_t erased_id = journal_revoke_erasures(&relay->uplink.channel, UINT64_MAX);
    relay->written_id = kho_max(relay->written_id, erased_id);
    while (!queue_empty(&relay->sent)) {
        struct queue *latest = relay->sent.prev;
        queue_remove(latest);
        queue_push_front(&relay->unsent, latest);
        ticket_recover(relay, ticket_of(latest));
    }

    /* The next relay gets its share of the remaining time. */
    uint64_t now_ns = os_now().mono_ns;
    QUEUE_FOREACH_SAFE (link, &relay->unsent) {
        struct ticket *ticket = ticket_of(link);
        ticket->relayed.slow_ns = slow_time(ticket, now_ns);
        if (ticket->relayed.is_cancelled) /* scan_receive() has taken it back */
            ticket_give_up(relay, ticket, KHO_ECANCELED, NULL);
    }
    relay->due_ns = 0;
    relay->unfinished_write = NULL;
    relay->erasure_count = 0;

    QUEUE_FOREACH (link, &relay->scans) {
        struct relayed_scan *scan = KHO_CONTAINER_OF(link, struct relayed_scan, link);
        kho_completions_release(&scan->page, 1);
        scan->has_page = false;
        scan->page_id = 0;
        scan->is_lost = scan->has_begun && scan->first.operation == KHO_OP_SCAN;
    }

    /* The relay's client may have retained any of the writes for a lagging replica. */
    relay->lost_id = relay->written_id;
    attendant_wake(relay);
    uplink_close(&relay->uplink);
    relay->connected = relay->broken = false;
    if (relay->failure == 0)
        report(relay, "relay_lost", "the host relay has gone; the next call starts another", "");
}

/* --- The fallback ----------------------------------------------------------------------------- */

/* Leaves the relay, and gives the queue a client of its own. If that cannot be opened either, the
 * tickets end with its error, and the next one tries both again. */
static void fall_back(struct queue_relay *relay)
{
    struct kho_queue *q = relay->queue;
    if (relay->connected)
        connection_lose(relay);
    uplink_close(&relay->uplink);
    KHO_ASSERT(queue_empty(&relay->sent));

    struct client_options options;
    int error = options_resolve(relay->options, &options);
    options.cluster_id = relay->cluster.bytes;
    if (error == 0)
        error = queue_thread_start(q, &options);
    if (error == 0) {
        report(relay, "relay_not_shared",
               "this worker now runs a client of its own: ", relay->uplink.detail);
        relay->has_fallen_back = true;
        q->thread.has_lost_writes = relay->lost_id > relay->flushed_id;
        queue_end_relaying(q, options.inflight_bytes_max);
    }

    while (error != 0 && !queue_empty(&relay->unsent))
        ticket_give_up(relay, ticket_of(relay->unsent.next), error,
                       "neither a host relay nor a client of this process can be started");
    relay->failure = 0;
    queue_publish(q, &relay->ended);
}

/* Passes the feeds and the lost scans on. A scan that has returned no page simply begins again. */
static void scans_hand_over(struct queue_relay *relay)
{
    for (struct queue *link; (link = queue_pop(&relay->scans)) != NULL;) {
        struct relayed_scan *scan = KHO_CONTAINER_OF(link, struct relayed_scan, link);
        KHO_ASSERT(!scan->has_page && scan->page_id == 0);
        if (scan->is_lost || scan->first.operation == KHO_OP_FEED)
            queue_thread_adopt_scan(relay->queue, &scan->own, &scan->first);
        else
            os_release(&relay->queue->heap, scan);
    }
}

/* --- The queue's thread ----------------------------------------------------------------------- */

static void connection_advance(struct queue_relay *relay)
{
    struct uplink *uplink = &relay->uplink;
    const struct kho_heap *heap = &relay->queue->heap;

    /* Starting a relay takes milliseconds, for which a submission must not wait. */
    pthread_mutex_unlock(&relay->lock);
    int error = uplink_advance(uplink, heap);
    pthread_mutex_lock(&relay->lock);

    relay->connected = uplink->state == UPLINK_UP;
    relay->failure = error;
}

/* Does all that is due. Returns the latest time for the next step. */
static uint64_t thread_step(struct queue_relay *relay)
{
    struct uplink *uplink = &relay->uplink;
    uint64_t next_ns = work_collect(relay);

    /* A response counts even if the relay has died since, or if this thread is late to read it. */
    if (relay->connected) {
        bool is_alive = uplink_is_alive(uplink);
        frames_receive(relay);
        if (!is_alive || relay->broken)
            connection_lose(relay);
    } else if (relay->failure == 0 && (!is_idle(relay) || uplink->state != UPLINK_DOWN)) {
        connection_advance(relay);
    }

    uint64_t now_ns = os_now().mono_ns;
    if (relay->due_ns <= now_ns)
        tickets_watch(relay, now_ns);
    if (!queue_empty(&relay->ended))
        attendant_wake(relay);
    exchange(relay);

    uint64_t reap_ns = uplink_reap(uplink);
    next_ns = kho_min(next_ns, reap_ns);
    if (uplink->state == UPLINK_DOWN && !is_idle(relay))
        next_ns = kho_min(next_ns, uplink->retry_ns);
    return relay->broken ? 0 : kho_min(next_ns, relay->due_ns);
}

static void thread_run(void *arg)
{
    struct queue_relay *relay = arg;
    struct kho_queue *q = relay->queue;
    pthread_setname_np(pthread_self(), "kho-client");

    pthread_mutex_lock(&relay->lock);
    connection_advance(relay);
    for (;;) {
        uint64_t next_ns = thread_step(relay), now_ns = os_now().mono_ns;
        if (relay->closing && is_idle(relay))
            break;
        if (relay->failure != 0) {
            fall_back(relay);
            if (relay->has_fallen_back)
                break;
            continue;
        }

        struct pollfd fds[] = {{q->wake_fd, POLLIN, 0}, {relay->uplink.fd, POLLIN, 0}};
        pthread_mutex_unlock(&relay->lock);

        eventfd_t count;
        uint64_t wait_ms = (next_ns - kho_min(next_ns, now_ns)) / MS_NS + (next_ns > now_ns);
        if (poll(fds, KHO_COUNT_OF(fds), (int)kho_min(wait_ms, INT_MAX)) > 0 && fds[0].revents != 0)
            eventfd_read(q->wake_fd, &count);
        pthread_mutex_lock(&relay->lock);
    }

    attendant_wake(relay);
    uplink_fini(&relay->uplink);
    relay->connected = false;
    if (relay->has_fallen_back)
        scans_hand_over(relay);
    QUEUE_FOREACH_SAFE (link, &relay->scans)
        scan_close(relay, KHO_CONTAINER_OF(link, struct relayed_scan, link));
    pthread_mutex_unlock(&relay->lock);

    if (relay->has_fallen_back)
        queue_thread_take_over(q, &relay->unsent);
    else
        queue_publish_closed(q);
}

static void relay_free(struct kho_queue *q)
{
    pthread_mutex_destroy(&q->relay->lock);
    explicit_bzero(&q->relay->uplink.order, sizeof q->relay->uplink.order);
    kho_options_destroy(q->relay->options);
    os_release(&q->heap, q->relay);
    q->relay = NULL;
}

int queue_relay_start(struct kho_queue *q, const struct kho_options *options,
                      const struct client_options *resolved)
{
    struct queue_relay *relay = q->relay = os_allocate_zeroed(&q->heap, sizeof *relay);
    if (relay == NULL)
        return -ENOMEM;
    relay->queue = q;
    relay->due_ns = UINT64_MAX;
    pthread_mutex_init(&relay->lock, NULL);
    struct queue *lists[] = {&relay->unsent, &relay->sent, &relay->ended, &relay->scans};
    for (size_t i = 0; i < KHO_COUNT_OF(lists); i++)
        queue_init(lists[i]);

    int error = uplink_init(&relay->uplink, resolved->relay);
    if (error != 0) {
        relay_free(q);
        return error;
    }
    if (resolved->certs != NULL)
        strcpy(relay->uplink.certs, resolved->certs->directory);
    if (resolved->cluster_id != NULL)
        memcpy(relay->cluster.bytes, resolved->cluster_id, sizeof relay->cluster.bytes);
    q->bytes_max = kho_min(q->bytes_max, WORKER_BYTES_MAX);

    relay->options = options_copy(options);
    error =
        relay->options != NULL ? options_export(options, &relay->uplink.order.settings) : -ENOMEM;
    if (error == 0)
        error = os_forks_watch();
    if (error == 0)
        error = os_thread_create(&relay->thread, thread_run, relay);
    if (error != 0) {
        uplink_fini(&relay->uplink);
        relay_free(q);
    }
    return error;
}

void queue_relay_join(struct kho_queue *q)
{
    uv_thread_join(&q->relay->thread);
    if (q->relay->has_fallen_back)
        queue_thread_join(q);
    relay_free(q);
}
