/* queue_thread.c: the thread of a completion queue, which runs an asynchronous client on a libuv
 * loop of its own.
 *
 * When it is woken, it collects the accepted tickets and starts a call for each that needs one. The
 * call's callback copies the results into the ticket. After each step of the client, the thread
 * publishes the tickets that have ended. It also owns the open scans and feeds, and resolves writes
 * in doubt.
 *
 * If a call cannot start, or there is no memory for what it has read, its ticket ends with the
 * error. */
#include <errno.h>
#include <fcntl.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <internal/api/event.h>

#include "client/lib/api/async.h"
#include "client/lib/api/queue_internal.h"
#include "client/lib/api/queue_parts.h"
#include "client/lib/base/context.h"
#include "client/lib/control/verify.h"
#include "client/lib/rpc/cause.h"

enum { DETAIL_PEERS_MAX = 6, DETAIL_SIZE = 2048 };

/* The wait for a burst of requests is 1 ms per BURST_REQUESTS_PER_MS requests, up to a limit. */
enum { BURST_REQUESTS_PER_MS = 32, BURST_WAIT_MAX_MS = 4 };

/* The pause before a token is presented again doubles between these limits. */
enum { RESOLVE_PAUSE_MIN_MS = 20, RESOLVE_PAUSE_MAX_MS = 1000 };

const char queue_detail_scan_lost[] = "the host relay was lost during the scan; begin a new one";

/* --- Ending a ticket -------------------------------------------------------------------------- */

/* Sets the completion's detail to a text that names any rate limit and unusable peers. */
static void ticket_blame_peers(struct ticket *ticket)
{
    static const char *const kinds[] = {
        [KHO_PEER_NODE] = "node", [KHO_PEER_SEED] = "seed", [KHO_PEER_ETCD] = "etcd"};
    struct kho_peer_error peers[DETAIL_PEERS_MAX];
    char text[DETAIL_SIZE];
    size_t count = kho_peer_errors(ticket->queue->thread.client, peers, DETAIL_PEERS_MAX), len = 0;

    /* If the service has a rate limit, that may have caused the timeout. */
    const struct kho *client = ticket->queue->thread.client;
    struct kho_limit limit;
    if (ticket->completion.status == KHO_EDEADLINE && client != NULL && client->core != NULL &&
        own_limit(client->core, &limit))
        len = limit_format(&limit, text);

    for (size_t i = 0; i < kho_min(count, DETAIL_PEERS_MAX) && len < sizeof text; i++) {
        const struct kho_peer_error *peer = &peers[i];

        /* A sentence has its remedy after a semicolon. That is cut off, so that semicolons separate
         * only the peers. */
        struct mismatch_text mismatch;
        const char *cause = cause_describe(peer->cause, peer->series, &mismatch);
        if (peer->reason[0] != '\0')
            cause = peer->reason;
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%s %s%s%s: %.*s",
                                len > 0 ? "; " : "", kinds[peer->kind], peer->name,
                                peer->name[0] != '\0' ? " at " : "", peer->address,
                                (int)strcspn(cause, ";"), cause);
    }
    if (count > DETAIL_PEERS_MAX && len < sizeof text)
        snprintf(text + len, sizeof text - len, "; and %zu more", count - DETAIL_PEERS_MAX);

    if (len > 0)
        ticket->completion.detail =
            completion_copy_text(&ticket->completion, &ticket->queue->heap, text);
}

static void ticket_end(struct ticket *ticket, int status)
{
    ticket->completion.status = status;
    ticket->call = 0;
    if (status < 0)
        kho_completions_release(&ticket->completion, 1);
    bool refused =
        status == KHO_EDENIED || status == KHO_EHELD ||
        (status == KHO_ELOCKED && ticket->completion.operation != KHO_OP_COLLECTION_CREATE);
    const char *denial = refused ? kho_denial(ticket->queue->thread.client) : NULL;
    if (denial != NULL)
        ticket->completion.detail =
            completion_copy_text(&ticket->completion, &ticket->queue->heap, denial);
    else if (status < 0 &&
             (kho_error_is_retryable(status) || cause_is_refusal(status) ||
              status == KHO_EETCDREFUSED || ticket->request.operation == KHO_OP_CONNECT))
        ticket_blame_peers(ticket);
    if (ticket->parts != NULL)
        parts_finish(ticket);
    queue_push(&ticket->queue->thread.ended, &ticket->link);
}

static void on_done(struct kho *client, int status, void *arg)
{
    (void)client;
    ticket_end(arg, status);
}

/* Ends a flush that began before any had reported the writes which a host relay has lost. */
static void on_flushed_after_loss(struct kho *client, int status, void *arg)
{
    struct ticket *ticket = arg;
    if (status == 0 || status == KHO_EUNAVAILABLE)
        ticket->queue->thread.has_lost_writes = false;
    on_done(client, status == 0 ? KHO_EUNAVAILABLE : status, ticket);
}

static void on_list(struct kho *client, int status, const struct kho_result *records, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct ticket *ticket = arg;
    (void)client;
    if (status == 0)
        status = ticket_store_records(ticket, &ticket->queue->heap, records, count);
    if (status >= 0) {
        ticket->completion.next = *next;
        ticket->completion.done = done;
    }
    ticket_end(ticket, status);
}

/* --- Records, and writes in doubt ------------------------------------------------------------- */

static void on_pause_timer(uv_timer_t *timer);

/* Returns the milliseconds until `at_ns`, rounded up, or 0 if that time has come. */
static uint32_t ms_until(uint64_t at_ns, struct kho_now now)
{
    return (uint32_t)((at_ns - kho_min(at_ns, now.mono_ns) + MS_NS - 1) / MS_NS);
}

static bool ticket_resolves(const struct ticket *ticket)
{
    return (ticket->request.flags & KHO_REQUEST_RESOLVE) != 0 && !ticket->queue->thread.closing;
}

/* Makes the pause timer run within `ms`. */
static void pause_timer_advance(struct queue_thread *thread, uint32_t ms)
{
    uv_timer_t *timer = &thread->pause_timer;
    if (!uv_is_active((uv_handle_t *)timer) || ms < uv_timer_get_due_in(timer))
        uv_timer_start(timer, on_pause_timer, ms, 0);
}

/* Pauses a write in doubt, because attempts end at once while no quorum is reachable. Half of the
 * pause varies, so that clients which failed together do not retry together. */
static void resolve_pause(struct ticket *ticket)
{
    struct kho_now now = os_now();
    uint64_t seed = now.mono_ns;
    ticket->call = 0;
    ticket->pause_ns = kho_min(kho_max(2 * ticket->pause_ns, RESOLVE_PAUSE_MIN_MS * MS_NS),
                               RESOLVE_PAUSE_MAX_MS * MS_NS);
    uint64_t pause_ns = ticket->pause_ns - kho_splitmix(&seed) % (ticket->pause_ns / 2);
    ticket->resume_ns = kho_min(now.mono_ns + pause_ns, ticket->deadline_ns);
    queue_push(&ticket->queue->thread.paused, &ticket->link);
    pause_timer_advance(&ticket->queue->thread, ms_until(ticket->resume_ns, now));
}

static void on_records(struct kho *client, const struct kho_result *records, size_t count,
                       void *arg)
{
    struct ticket *ticket = arg;
    const struct kho_heap *heap = &ticket->queue->heap;
    void *value = client_take_value(client->core);
    int status = value != NULL ? ticket_adopt_record(ticket, heap, records, value)
                               : ticket_store_records(ticket, heap, records, count);
    if (ticket_resolves(ticket) && records[0].status == KHO_EINDOUBT)
        resolve_pause(ticket);
    else
        ticket_end(ticket, status);
}

/* Ends a pause, and presents the token. If no attempt may or can start, the ticket ends with the
 * result of the previous one. */
static void resolve_resume(struct ticket *ticket, struct kho_now now)
{
    struct kho *client = ticket->queue->thread.client;
    const struct kho_request *request = &ticket->request;
    const struct kho_result *doubt = ticket->completion.records;
    KHO_ASSERT(ticket->resume_ns != 0 && doubt->outcome == KHO_IN_DOUBT);
    const struct kho_item item = {.key = doubt->key,
                                  .key_len = doubt->key_len,
                                  .value = request->items[0].value,
                                  .value_len = request->items[0].value_len,
                                  .token = &doubt->token};

    uint32_t left_ms = ms_until(ticket->deadline_ns, now);
    queue_remove(&ticket->link);
    ticket->resume_ns = 0;

    /* Other tickets may have changed these settings of the client during the pause. */
    kho_set_actor(client, request->actor);
    client_allow_objects(client->core, (request->flags & REQUEST_OBJECT_RECORDS) != 0);

    /* The status of a call on records is the number of failed ones: here, the write in doubt. */
    if (!ticket_resolves(ticket) || left_ms == 0 ||
        async_records(client, (enum client_verb)request->operation, request->collection, &item, 1,
                      left_ms, on_records, ticket, &ticket->call) != 0)
        ticket_end(ticket, 1);
}

/* Ends the pauses that are over, or all if the queue is closing. */
static void resolve_resume_due(struct queue_thread *thread, struct kho_now now)
{
    QUEUE_FOREACH_SAFE (link, &thread->paused) {
        struct ticket *ticket = KHO_CONTAINER_OF(link, struct ticket, link);
        if (ticket->resume_ns <= now.mono_ns || thread->closing)
            resolve_resume(ticket, now);
        else
            pause_timer_advance(thread, ms_until(ticket->resume_ns, now));
    }
}

static void ticket_cancel(struct ticket *ticket, struct kho_now now)
{
    ticket->request.flags &= ~(unsigned)KHO_REQUEST_RESOLVE;
    if (ticket->resume_ns != 0)
        resolve_resume(ticket, now);
    else
        kho_cancel(ticket->queue->thread.client, ticket->call);
}

/* --- Scans and feeds -------------------------------------------------------------------------- */

static struct open_scan *scan_find(struct queue_thread *thread, uint64_t number)
{
    QUEUE_FOREACH (link, &thread->scans) {
        struct open_scan *open = KHO_CONTAINER_OF(link, struct open_scan, link);
        if (open->number == number)
            return open;
    }
    return NULL;
}

static void on_scan(struct kho *client, int status, const struct kho_result *records, size_t count,
                    int done, void *arg)
{
    struct ticket *ticket = arg;
    on_list(client, status, records, count, &(struct kho_cursor){{0}}, done, ticket);
    /* The scan still exists if `status` is 0, because closing it would have cancelled the page. */
    if (status == 0 && ticket->completion.status < 0)
        scan_find(&ticket->queue->thread, ticket->request.scan)->loss = -ENOMEM;
}

static void on_feed(struct kho *client, int status, const struct kho_result *records, size_t count,
                    const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct ticket *ticket = arg;
    if (status != 0) {
        ticket_end(ticket, status);
        return;
    }

    struct open_scan *open = scan_find(&ticket->queue->thread, ticket->request.scan);
    void *copy = completion_allocate(&ticket->completion, &ticket->queue->heap, sizeof *cursor);
    if (copy != NULL)
        ticket->completion.feed_cursor = memcpy(copy, cursor, sizeof *cursor);
    on_list(client, copy != NULL ? 0 : -ENOMEM, records, count, &(struct kho_cursor){{0}},
            caught_up, ticket);

    /* The feed has moved past the page, even if copying it has failed. feed_next() then reopens the
     * feed at the last cursor that was delivered. */
    open->loss = ticket->completion.status < 0 ? -ENOMEM : 0;
    if (open->loss == 0)
        open->cursor = *cursor;
}

static void scan_init(struct open_scan *open, const struct kho_request *request)
{
    /* `count` is the longest value for a feed, and the memory limit for a scan. */
    *open = (struct open_scan){
        .number = request->scan,
        .is_feed = request->operation == KHO_OP_FEED,
        .options = {.headers_only = (request->flags & KHO_REQUEST_HEADERS_ONLY) != 0,
                    .disk_order = (request->flags & KHO_REQUEST_DISK_ORDER) != 0,
                    .value_len_max = request->count}};
    if (open->is_feed && request->feed_cursor != NULL)
        open->cursor = *request->feed_cursor;
    if (request->actor != NULL)
        open->actor = strcpy(open->actor_text, request->actor);
}

static int scan_open(struct kho_queue *q, const struct kho_request *request,
                     struct open_scan **ret_open)
{
    struct kho *client = q->thread.client;
    struct open_scan *open = os_allocate(&q->heap, sizeof *open);
    if (open == NULL)
        return -ENOMEM;
    scan_init(open, request);

    int error =
        open->is_feed
            ? kho_feed_open(client, request->collection, &open->cursor, &open->options, &open->feed)
            : kho_scan_open(client, request->collection, request->count, &open->scan);
    if (error != 0) {
        os_release(&q->heap, open);
        return error;
    }

    queue_push(&q->thread.scans, &open->link);
    *ret_open = open;
    return 0;
}

void queue_thread_adopt_scan(struct kho_queue *q, struct open_scan *open,
                             const struct kho_request *first)
{
    scan_init(open, first);
    open->loss = -ESTALE;
    queue_push(&q->thread.scans, &open->link);
}

static void scan_close(struct kho_queue *q, struct open_scan *open)
{
    if (open == NULL)
        return;
    kho_scan_close(q->thread.client, open->scan);
    kho_feed_close(q->thread.client, open->feed);
    queue_remove(&open->link);
    os_release(&q->heap, open);
}

/* Requests a feed's next page. After a loss, it first reopens the feed at `cursor`. */
static int feed_next(struct kho *client, struct open_scan *open, struct ticket *ticket,
                     uint32_t deadline_ms)
{
    if (open->loss != 0) {
        struct kho_feed *again;
        kho_set_actor(client, open->actor);
        int error = kho_feed_open(client, ticket->request.collection, &open->cursor, &open->options,
                                  &again);
        if (error == KHO_ECURSOR && open->feed == NULL)
            scan_close(ticket->queue, open); /* a damaged cursor opens no feed */
        if (error != 0)
            return error;
        kho_feed_close(client, open->feed);
        open->feed = again;
        open->loss = 0;
    }
    return kho_feed_next(client, open->feed, deadline_ms, on_feed, ticket, &ticket->call);
}

/* Requests the next page of a scan or a feed. Returns -EINVAL if a scan request names an open feed,
 * or the reverse. */
static int scan_next(struct kho_queue *q, struct ticket *ticket, uint32_t deadline_ms)
{
    struct kho *client = q->thread.client;
    struct open_scan *open = scan_find(&q->thread, ticket->request.scan);
    int error = open == NULL ? scan_open(q, &ticket->request, &open) : 0;
    if (error != 0)
        return error;
    if (open->is_feed != (ticket->request.operation == KHO_OP_FEED))
        return -EINVAL;
    if (open->is_feed)
        return feed_next(client, open, ticket, deadline_ms);
    if (open->loss != 0)
        return open->loss;
    return kho_scan_next(client, open->scan, deadline_ms, on_scan, ticket, &ticket->call);
}

void queue_thread_close_scans(struct kho_queue *q, uint64_t first, uint64_t more)
{
    QUEUE_FOREACH_SAFE (link, &q->thread.scans) {
        struct open_scan *open = KHO_CONTAINER_OF(link, struct open_scan, link);
        if (open->number - first <= more)
            scan_close(q, open);
    }
}

/* --- Collections and counters ----------------------------------------------------------------- */

static bool collection_is_wanted(const struct ticket *ticket, const struct kho *client,
                                 const struct kho_collection_info *collection)
{
    if (ticket->request.operation == KHO_OP_COLLECTIONS)
        return true;
    if ((ticket->request.flags & REQUEST_GROUPS_ONLY) != 0)
        return client_lists_only_groups(client->core, collection->id, os_now());
    return client_is_granted(client->core, collection->id, os_now());
}

static int collections_store(struct ticket *ticket, struct kho *client)
{
    struct kho_cluster_info info;
    int error = kho_cluster(client, &info);
    if (error != 0)
        return error;

    /* Every call on an object looks up its collection, so that must not walk all of them. */
    const struct kho_request *request = &ticket->request;
    size_t first = 0, count = info.collection_count;
    if (request->operation == KHO_OP_COLLECTIONS_GRANTED && request->collection != NULL) {
        int index = map_collection_by_name(client_map(client->core), request->collection);
        first = index >= 0 ? (size_t)index : 0;
        count = index >= 0 ? 1 : 0;
    }

    struct kho_collection_info *collections =
        completion_allocate(&ticket->completion, &ticket->queue->heap,
                            count * (sizeof *collections + KHO_NAME_MAX + 1));
    if (collections == NULL)
        return -ENOMEM;

    /* The names are copied behind the array, because the completion may outlive this map. */
    char *name = (char *)(collections + count);
    for (size_t i = first; i < first + count; i++, name += KHO_NAME_MAX + 1) {
        if (!collection_is_wanted(ticket, client, &info.collections[i]))
            continue;
        snprintf(name, KHO_NAME_MAX + 1, "%s", info.collections[i].name);
        collections[ticket->completion.count] = info.collections[i];
        collections[ticket->completion.count++].name = name;
    }
    ticket->completion.collections = collections;
    return 0;
}

/* Ends a KHO_OP_COLLECTIONS ticket after its map refresh. If the map authority is unusable, the
 * ticket still succeeds, and lists the collections in the newest map of the reachable nodes. */
static void on_refreshed(struct kho *client, int status, void *arg)
{
    bool usable = status == 0 || status == KHO_EAUTHORITYUNREACHABLE || status == KHO_EETCD ||
                  status == KHO_EETCDUNREACHABLE || status == KHO_EETCDREFUSED;
    ticket_end(arg, usable ? collections_store(arg, client) : status);
}

static void granted_end(struct kho *client, int status, void *arg)
{
    struct ticket *ticket = arg;
    if (status == 0)
        status = collections_store(ticket, client);
    ticket_release_request(ticket, &ticket->queue->heap);
    ticket_end(ticket, status);
}

/* Starts KHO_OP_COLLECTIONS_GRANTED, which is the only request that does not itself wait for a map.
 * A worker may have connected through an earlier relay, so it must not find the map missing. */
static void granted_start(struct kho_queue *q, struct ticket *ticket, struct kho_now now)
{
    struct kho *client = q->thread.client;
    bool serves_worker = q->hosted || q->relay != NULL;
    if (!serves_worker || !async_usable(client) || client_map(client->core) != NULL) {
        granted_end(client, 0, ticket);
        return;
    }

    uint32_t left_ms = (uint32_t)kho_max(ms_until(ticket->deadline_ns, now), 1);
    int error = async_connect(client, left_ms, granted_end, ticket, &ticket->call);
    if (error != 0)
        granted_end(client, error, ticket);
}

static int counters_store(struct ticket *ticket, struct kho *client)
{
    size_t count = kho_counters(client, NULL, 0);
    struct kho_counter *counters = completion_allocate(&ticket->completion, &ticket->queue->heap,
                                                       (count + 1) * sizeof *counters);
    if (counters == NULL)
        return -ENOMEM;

    count = kho_min(count, kho_counters(client, counters, count));
    if (ticket->queue->relay != NULL)
        counters[count++] = (struct kho_counter){"relay.not_shared", 1};
    ticket->completion.count = count;
    ticket->completion.counters = counters;
    return 0;
}

static void on_usage(struct kho *client, int status, const struct kho_verify_result *results,
                     size_t count, void *arg)
{
    struct ticket *ticket = arg;
    (void)client;
    if (status != 0) {
        ticket_end(ticket, status);
        return;
    }
    struct kho_counter *size =
        completion_allocate(&ticket->completion, &ticket->queue->heap, sizeof *size);
    if (size != NULL) {
        *size = (struct kho_counter){.name = "bytes", .value = count > 0 ? results[0].bytes : 0};
        ticket->completion.counters = size;
        ticket->completion.count = 1;
    }
    ticket_end(ticket, size != NULL ? 0 : -ENOMEM);
}

/* --- Erasures --------------------------------------------------------------------------------- */

static void on_receipt(struct kho *client, int status, const struct kho_receipt *receipt, void *arg)
{
    struct ticket *ticket = arg;
    if (status != 0) {
        ticket_end(ticket, status);
        if (status == KHO_ENOTFOUND)
            ticket->completion.detail =
                completion_copy_text(&ticket->completion, &ticket->queue->heap, kho_denial(client));
        if (status == -E2BIG)
            ticket->completion.detail = "too many keys for one receipt; erase fewer, or use parts";
        if (status == -EINVAL)
            ticket->completion.detail =
                "the collection has no separator, or a group is empty or continues after the "
                "separator; give only the part before the first separator, or erase keys instead";
        return;
    }

    void *copy = completion_allocate(&ticket->completion, &ticket->queue->heap, receipt->len);
    if (copy != NULL) {
        ticket->completion.receipt = memcpy(copy, receipt->bytes, receipt->len);
        ticket->completion.count = receipt->len;
        ticket->completion.done = receipt->state == KHO_RECEIPT_COMPLETE;
    }
    ticket_end(ticket, copy != NULL ? 0 : -ENOMEM);
}

static int erasure_start(struct kho *client, struct ticket *ticket, uint32_t deadline_ms)
{
    const struct kho_request *request = &ticket->request;
    unsigned flags =
        (request->flags & KHO_REQUEST_ACCEPT_ABSENT) != 0 ? KHO_ERASE_ACCEPT_ABSENT : 0;
    if (request->operation == KHO_OP_ERASE_GROUPS)
        flags |= KHO_ERASE_GROUPS | KHO_ERASE_EXACT;

    const struct kho_erasure erasure = {.collection = request->collection,
                                        .items = request->items,
                                        .count = request->count,
                                        .flags = flags,
                                        .part = request->part,
                                        .parts = request->parts};
    return kho_erase(client, &erasure, deadline_ms, on_receipt, ticket, &ticket->call);
}

/* --- Starting a ticket ------------------------------------------------------------------------ */

/* Submits the ticket's call directly to the core. The public functions for these operations return
 * no call id, and the ticket needs one to be cancelled. */
static int ticket_submit_to_core(struct ticket *ticket, struct kho *client, uint32_t deadline_ms,
                                 struct kho_now now)
{
    const struct kho_request *request = &ticket->request;
    kho_done_cb cb = request->operation == KHO_OP_COLLECTIONS ? on_refreshed : on_done;
    if (request->operation == KHO_OP_FLUSH && ticket->queue->thread.has_lost_writes)
        cb = on_flushed_after_loss;
    struct callback callback = {.done = cb, .arg = ticket};
    if (request->operation == KHO_OP_USAGE)
        callback = (struct callback){.verify = on_usage, .arg = ticket};
    struct submission s = submission_begin(client, true, callback);
    if (s.error != 0)
        return submission_end(client, &s, NULL);

    if (request->operation == KHO_OP_FLUSH) {
        s.error = client_flush(client->core, deadline_ms, s.callback, now, &s.call);
    } else if (request->operation == KHO_OP_COLLECTIONS) {
        s.error = client_map_refresh(client->core, deadline_ms, s.callback, now, &s.call);
    } else if (request->operation == KHO_OP_USAGE) {
        s.error =
            client_verify(client->core, request->collection, deadline_ms, s.callback, now, &s.call);
    } else {
        struct kho_collection_info settings = {
            .name = request->collection,
            .replicas = request->replicas,
            .separator = request->separator != NULL ? (uint8_t)*request->separator : -1,
            .retention_s = request->retention_s,
            .locked_for_s = request->locked_for_s,
            .keep_deletes_s = request->keep_deletes_s,
            .expiry = request->expiry,
            .quota_bytes = request->quota_bytes,
            .unaudited = request->unaudited,
            .objects = (request->flags & KHO_REQUEST_OBJECTS) != 0,
            .compression = (enum kho_compression)request->compression};
        s.error = client_collection_create_with(client->core, &settings, deadline_ms, s.callback,
                                                now, &s.call);
    }
    return submission_end(client, &s, &ticket->call);
}

/* Starts the ticket's call. Returns 0, or an error, in which case no callback runs. */
static int ticket_submit(struct kho_queue *q, struct ticket *ticket, struct kho_now now)
{
    const struct kho_request *request = &ticket->request;
    struct kho *client = q->thread.client;
    uint32_t left_ms = ms_until(ticket->deadline_ns, now);
    if (left_ms == 0)
        return KHO_EDEADLINE;

    unsigned list_flags = request->flags & KHO_REQUEST_WITH_VALUES ? KHO_LIST_WITH_VALUES : 0;
    list_flags |= request->flags & REQUEST_HEADS_ONLY ? LIST_HEADS_ONLY : 0;

    /* All tickets share one client, so each must set its own actor and its access to the records of
     * objects. */
    kho_set_actor(client, request->actor); /* ticket_problem() has found it valid */
    client_allow_objects(client->core, (request->flags & REQUEST_OBJECT_RECORDS) != 0);

    switch (request->operation) {
    case KHO_OP_LIST:
        return kho_list(client, request->collection, &request->cursor, request->count, list_flags,
                        left_ms, on_list, ticket, &ticket->call);
    case KHO_OP_LIST_GROUP: {
        const struct kho_item *keys = request->items;
        bool ordered = (request->flags & KHO_REQUEST_ORDERED) != 0;
        struct kho_range range = {0};

        /* The items after the group's key are the range's start, end and `after`. */
        if (ordered)
            range = (struct kho_range){keys[1].key,
                                       keys[1].key_len,
                                       keys[2].key,
                                       keys[2].key_len,
                                       keys[3].key,
                                       keys[3].key_len,
                                       (request->flags & KHO_REQUEST_REVERSE) != 0};
        return kho_list_group(client, request->collection, keys[0].key, keys[0].key_len,
                              ordered ? &range : NULL, &request->cursor, request->count, list_flags,
                              left_ms, on_list, ticket, &ticket->call);
    }
    case KHO_OP_SCAN:
    case KHO_OP_FEED:
        return scan_next(q, ticket, left_ms);
    case KHO_OP_ERASE:
    case KHO_OP_ERASE_GROUPS:
        return erasure_start(client, ticket, left_ms);
    case KHO_OP_RECEIPT_ADVANCE:
        return kho_receipt_advance(client, request->items[0].value, request->items[0].value_len, 0,
                                   left_ms, on_receipt, ticket, &ticket->call);
    case KHO_OP_CONNECT:
        return async_connect(client, left_ms, on_done, ticket, &ticket->call);
    case KHO_OP_FLUSH:
    case KHO_OP_COLLECTION_CREATE:
    case KHO_OP_COLLECTIONS:
    case KHO_OP_USAGE:
        return ticket_submit_to_core(ticket, client, left_ms, now);
    default:
        /* Only the operations on records remain, whose numbers equal the core's verbs. */
        return async_records(client, (enum client_verb)request->operation, request->collection,
                             request->items, request->count, left_ms, on_records, ticket,
                             &ticket->call);
    }
}

/* Starts the ticket's call, or ends the ticket if it is implausible or the call cannot start. */
static void ticket_start_call(struct kho_queue *q, struct ticket *ticket, struct kho_now now)
{
    const char *problem = ticket_problem(ticket, now.wall_ms);
    int error = problem != NULL ? -EINVAL : ticket_submit(q, ticket, now);
    KHO_ASSERT(error != KHO_EBUSY);
    if (!ticket_resolves(ticket))
        ticket_release_request(ticket, &q->heap);
    if (error != 0)
        ticket_end(ticket, error);
    if (error != 0 && ticket->completion.status < 0 && (problem != NULL || error == -ESTALE))
        ticket->completion.detail = problem != NULL ? problem : queue_detail_scan_lost;
}

static void ticket_start(struct kho_queue *q, struct ticket *ticket, struct kho_now now)
{
    if (ticket->request.operation == TICKET_SCAN_CLOSE) {
        scan_close(q, scan_find(&q->thread, ticket->request.scan));
        ticket_end(ticket, 0);
    } else if (ticket->request.operation == KHO_OP_COUNTERS) {
        ticket_end(ticket, counters_store(ticket, q->thread.client));
    } else if (ticket->request.operation == KHO_OP_COLLECTIONS_GRANTED) {
        granted_start(q, ticket, now);
    } else {
        ticket_start_call(q, ticket, now);
    }
}

/* --- The loop --------------------------------------------------------------------------------- */

static void on_burst_timer(uv_timer_t *timer);

static void thread_publish(struct kho_queue *q)
{
    size_t burst = queue_publish(q, &q->thread.ended);
    if (burst == 0)
        return;
    uv_update_time(&q->thread.loop);
    uv_timer_start(&q->thread.burst_timer, on_burst_timer,
                   kho_min(burst / BURST_REQUESTS_PER_MS, BURST_WAIT_MAX_MS), 0);
}

/* Publishes outside the client's steps. The step that this requests keeps the next poll from
 * blocking, which would hold up a caller that runs the loop or waits to take it. */
static void thread_publish_early(struct kho_queue *q)
{
    if (!queue_empty(&q->thread.ended))
        net_request_step(&q->thread.client->net);
    thread_publish(q);
}

static void on_delivered(struct kho *client, int status, void *arg)
{
    (void)client;
    (void)status;
    thread_publish(arg);
}

static void on_event(struct kho *client, const struct kho_event *event, void *arg)
{
    (void)client;
    kho_queue_report(arg, event);
}

static void thread_close_handles(struct queue_thread *thread)
{
    uv_close((uv_handle_t *)&thread->wake, NULL);
    uv_close((uv_handle_t *)&thread->timer, NULL);
    uv_close((uv_handle_t *)&thread->burst_timer, NULL);
    uv_close((uv_handle_t *)&thread->pause_timer, NULL);
    uv_close((uv_handle_t *)&thread->wait_timer, NULL);
}

static void on_closed(struct kho *client, int status, void *arg)
{
    struct kho_queue *q = arg;
    (void)client;
    (void)status;
    KHO_ASSERT(queue_empty(&q->thread.ended) && queue_empty(&q->thread.paused));
    queue_thread_close_scans(q, 0, UINT64_MAX);
    thread_close_handles(&q->thread);
    queue_publish_closed(q);
}

static void on_timer(uv_timer_t *timer);

void queue_thread_work(struct kho_queue *q)
{
    struct queue_thread *thread = &q->thread;
    struct queue_work work;
    struct queue *link;
    queue_collect_work(q, &work);
    struct kho_now now = os_now();

    /* Start before cancelling, because a ticket may be in both lists. */
    while ((link = queue_pop(&work.accepted)) != NULL)
        ticket_start(q, KHO_CONTAINER_OF(link, struct ticket, link), now);
    while ((link = queue_pop(&work.cancelled)) != NULL)
        ticket_cancel(KHO_CONTAINER_OF(link, struct ticket, cancel_link), now);

    /* libuv counts whole milliseconds, so without the extra one the timer could run too early. */
    if (work.expiry_ns != UINT64_MAX)
        uv_timer_start(&thread->timer, on_timer, ms_until(work.expiry_ns, now) + 1, 0);

    if (work.shutting_down && !thread->closing) {
        thread->closing = true;

        /* With `closing` set, this ends all paused writes. The client has no call for them, so
         * kho_close() would not wait for them. */
        resolve_resume_due(thread, now);
        kho_close(thread->client, on_closed, q);
    }

    thread_publish_early(q);
}

void queue_thread_send(struct kho_queue *q)
{
    /* Timers count from the loop's cached time, which has stood still while the loop was free. */
    uv_update_time(&q->thread.loop);
    queue_thread_work(q);
    net_flush(&q->thread.client->net);
}

/* Runs one iteration of the loop. Nobody may run the next one until libuv shows that it has work.
 */
static void thread_iterate(struct queue_thread *thread, uv_run_mode mode)
{
    uv_run(&thread->loop, mode);
    if (!thread->closing)
        net_expose_step(&thread->client->net);
}

/* Before version 1.45, libuv runs the timers first, and its poll would still block. */
static void on_wait_timer(uv_timer_t *timer)
{
    struct kho_queue *q = timer->data;
    net_request_step(&q->thread.client->net);
}

void queue_thread_poll(struct kho_queue *q, uint64_t until_ns)
{
    struct queue_thread *thread = &q->thread;
    bool has_timeout = until_ns != 0 && until_ns != UINT64_MAX;
    if (has_timeout) {
        uint64_t until_ms = until_ns / MS_NS + 1, now_ms = uv_now(&thread->loop);
        uv_timer_start(&thread->wait_timer, on_wait_timer, until_ms - kho_min(until_ms, now_ms), 0);
    }

    thread_iterate(thread, until_ns != 0 ? UV_RUN_ONCE : UV_RUN_NOWAIT);
    if (has_timeout)
        uv_timer_stop(&thread->wait_timer);
}

bool queue_thread_is_idle(const struct kho_queue *q)
{
    if (q->thread.closing)
        return false;
    const struct client *core = q->thread.client->core;
    return queue_empty(&core->calls) && queue_empty(&core->retained) &&
           queue_empty(&core->activity.active);
}

static void on_pause_timer(uv_timer_t *timer)
{
    struct kho_queue *q = timer->data;
    resolve_resume_due(&q->thread, os_now());
    thread_publish_early(q);
}

static void on_timer(uv_timer_t *timer)
{
    queue_thread_work(timer->data);
}

static void on_burst_timer(uv_timer_t *timer)
{
    queue_end_burst(timer->data);
    queue_thread_work(timer->data);
}

static void on_wake(uv_poll_t *wake, int status, int events)
{
    struct kho_queue *q = wake->data;
    eventfd_t count;
    (void)status;
    (void)events;
    eventfd_read(q->wake_fd, &count);
    queue_thread_work(q);
}

static void thread_run_until_closed(struct kho_queue *q)
{
    uv_run_mode mode = queue_lend_loop(q);
    while (uv_loop_alive(&q->thread.loop)) {
        thread_iterate(&q->thread, mode);
        mode = queue_lend_loop(q);
    }
}

static void thread_run(void *arg)
{
    pthread_setname_np(pthread_self(), "kho-client");
    thread_run_until_closed(arg);
}

void queue_thread_take_over(struct kho_queue *q, struct queue *tickets)
{
    struct kho_now now = os_now();
    for (struct queue *link; (link = queue_pop(tickets)) != NULL;) {
        struct ticket *ticket = KHO_CONTAINER_OF(link, struct ticket, link);
        KHO_ASSERT(!ticket->relayed.is_sent && !ticket->relayed.is_cancelled);
        ticket->call = 0;
        if (!ticket->relayed.is_resolving) {
            ticket_start(q, ticket, now);
            continue;
        }

        /* The write continues as after a pause. Its detail is static, so it must not be freed. */
        ((struct kho_result *)ticket->completion.records)->detail = NULL;
        ticket->completion.count = 1;
        ticket->resume_ns = now.mono_ns;
        resolve_resume(ticket, now);
    }

    queue_thread_send(q);
    thread_run_until_closed(q);
}

/* Works like uv_loop_init(), but avoids the two cases in which libuv aborts the process: if no
 * descriptors are free for its global pipe, and if it closes one of the descriptors 0 to 2. A loop
 * can get those if a daemon has closed them. Duplicates of `any_fd` occupy 0 to 2 while the loop is
 * created. The check for free descriptors can still race with other threads. */
static int loop_init(uv_loop_t *loop, int any_fd)
{
    enum { NEEDED = 4 }; /* the epoll descriptor, the pipe, and an io_uring since libuv 1.45 */
    int fds[STDERR_FILENO + 1 + NEEDED], count = 0, high = 0, error = 0;

    /* Each duplicate takes the lowest free number. That fills any gap in 0 to 2 first, and then
     * proves that NEEDED higher ones are free. */
    while (error == 0 && high < NEEDED && count < (int)KHO_COUNT_OF(fds)) {
        int fd = fcntl(any_fd, F_DUPFD_CLOEXEC, 0);
        if (fd < 0)
            error = -errno;
        else
            fds[count++] = fd;
        high += fd > STDERR_FILENO;
    }

    /* Free the descriptors that the loop needs, but keep 0 to 2 occupied. */
    while (count > 0 && fds[count - 1] > STDERR_FILENO)
        close(fds[--count]);
    if (error == 0)
        error = uv_loop_init(loop);

    while (count > 0)
        close(fds[--count]);
    return error;
}

static bool has_own_thread(const struct kho_queue *q)
{
    return !q->hosted && q->relay == NULL;
}

int queue_thread_start(struct kho_queue *q, const struct client_options *options)
{
    struct queue_thread *thread = &q->thread;
    thread->client = NULL;
    queue_init(&thread->ended);
    queue_init(&thread->paused);
    queue_init(&thread->scans);

    int error = loop_init(&thread->loop, q->wake_fd);
    if (error != 0)
        return error;
    error = uv_poll_init(&thread->loop, &thread->wake, q->wake_fd);
    if (error != 0) {
        uv_loop_close(&thread->loop);
        return error;
    }

    uv_timer_init(&thread->loop, &thread->timer);
    uv_timer_init(&thread->loop, &thread->burst_timer);
    uv_timer_init(&thread->loop, &thread->pause_timer);
    uv_timer_init(&thread->loop, &thread->wait_timer);
    thread->wake.data = thread->timer.data = thread->burst_timer.data = q;
    thread->pause_timer.data = thread->wait_timer.data = q;
    uv_poll_start(&thread->wake, UV_READABLE, on_wake);

    error = async_open(&thread->loop, options, NULL, NULL, &thread->client);
    if (error == 0) {
        thread->client->delivered = (struct callback){.done = on_delivered, .arg = q};
        kho_on_event(thread->client, on_event, q);
        error = has_own_thread(q) ? os_thread_create(&thread->id, thread_run, q) : 0;
    }

    /* libuv closes handles asynchronously, so the loop must run before it can be closed. */
    if (error != 0) {
        kho_close(thread->client, NULL, NULL);
        thread_close_handles(thread);
        uv_run(&thread->loop, UV_RUN_DEFAULT);
        uv_loop_close(&thread->loop);
    }
    return error;
}

void queue_thread_join(struct kho_queue *q)
{
    if (has_own_thread(q))
        uv_thread_join(&q->thread.id);
    uv_loop_close(&q->thread.loop);
}
