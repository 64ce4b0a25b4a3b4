/* client.c: owns the lifetime of a client, the order of work in a step, and the open, capacity and
 * close notifications (client.h).
 *
 * Each input advances key ops and requests immediately. client_step_end() then starts the writes
 * that are next in line for their key, limits the memory kept for lagging replicas, and packs
 * waiting requests into sends. Inputs and steps return no errors. Failures become the results of
 * calls. */
#include "client/lib/client.h"

#include "client/lib/base/send_buffer.h"
#include "client/lib/kv/admission.h"
#include "client/lib/kv/append_keys.h"
#include "client/lib/kv/lifetime.h"
#include "client/lib/kv/quorum/hedge.h"
#include "client/lib/kv/quorum/read.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/response.h"
#include "client/lib/kv/state/types.h"
#include "client/lib/map/etcd_watch.h"
#include "client/lib/map/relay.h"
#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/clock_skew.h"
#include "client/lib/rpc/epoch.h"
#include "client/lib/rpc/hooks.h"
#include "client/lib/rpc/receive.h"
#include "client/lib/send.h"

#include <internal/base/quantities.h>
#include <internal/proto/value_codec.h>

/* --- Creation and destruction ----------------------------------------------------------------- */

static const struct rpc_hooks client_hooks = {
    .session_sent = hedge_sent,
    .session_broke = response_move_reads,
    .session_became_unavailable = kv_calls_session_unavailable,
    .session_tick = response_tick,
    .session_deadline = hedge_deadline,
    .map_changing = kv_calls_detach_all,
    .map_changed = kv_calls_map_changed,
    .epochs_differ = relay_schedule,
};

static void client_apply_options(struct client *client, const struct client_options *options)
{
    client->heap = options->heap;

    /* An option is 0 if it is not set, and UINT32_MAX if it is turned off. */
    client->default_deadline_ms =
        options->deadline_ms != 0 ? options->deadline_ms : CLIENT_DEADLINE_MS;
    uint32_t unavailable =
        options->unavailable_after_ms != 0 ? options->unavailable_after_ms : CLIENT_UNAVAILABLE_MS;
    uint32_t hedge = options->hedge_ms != 0 ? options->hedge_ms : CLIENT_HEDGE_MS;
    if (options->cluster_id != NULL)
        memcpy(client->cluster.bytes, options->cluster_id, sizeof client->cluster.bytes);
    client->unavailable_after_ns = unavailable * MS_NS;
    client->needs_all_nodes = options->needs_all_nodes;
    client->is_tool = options->is_tool;
    client->hedge_ns = hedge == UINT32_MAX ? CLIENT_NEVER : hedge * MS_NS;
    hedge_init(client);

    client->inflight_bytes_max =
        options->inflight_bytes_max != 0 ? options->inflight_bytes_max : CLIENT_BYTES_MAX;
    client->retained_bytes_max =
        options->retained_bytes_max != 0 ? options->retained_bytes_max : CLIENT_BYTES_MAX;
    client->linger_ms = options->linger_ms;

    client->copy_into_live = options->copy_into_live != UINT32_MAX;
    client->refuse_objects = options->refuse_objects != UINT32_MAX;
    client->label.refuses_objects = client->refuse_objects;
    client->scan_bytes_max = options->scan_bytes_max != 0
                                 ? (size_t)kho_min(options->scan_bytes_max, SCAN_MEMORY_DEFAULT)
                                 : SCAN_MEMORY_DEFAULT;
    client->lane = options->lane;

    /* The calls of a bulk client time out only if they make no progress for `stall_ns` (bulk.h). */
    client->bulk.rate = options->bulk_rate;
    client->bulk.stall_ns = client->default_deadline_ms * MS_NS;

    if (options->zone != NULL)
        memcpy(client->zone, options->zone, strlen(options->zone));

    client->crypto = options->crypto;
    client->trust_due_ns = CLIENT_NEVER;
    if (options->purpose != NULL)
        memcpy(client->purpose, options->purpose, strnlen(options->purpose, KHO_PURPOSE_MAX));
    if (options->actor != NULL)
        memcpy(client->default_actor, options->actor, strnlen(options->actor, KHO_ACTOR_MAX));
    client_set_actor(client, NULL);

    /* Labels are for the audit log, which only a secured cluster has. */
    client->label.sent = options->crypto != NULL;

    client->entropy.fill = options->entropy;
    client->has_etcd = options->etcd != NULL;
    client->compress_min = options->compress_min != 0 ? options->compress_min : CLIENT_COMPRESS_MIN;
}

int client_create_unseeded(const struct client_options *options, uint64_t seed, struct kho_now now,
                           struct client **ret_client)
{
    /* The allocator takes a client, so a stand-in carries the heap until the real one exists. */
    struct client heap_only = {.heap = options->heap};
    if (options->zone != NULL && strlen(options->zone) >= sizeof heap_only.zone)
        return -EINVAL;

    struct client *client = (struct client *)client_allocate_zeroed(&heap_only, sizeof *client);
    if (client == NULL)
        return -ENOMEM;

    client->hooks = &client_hooks;
    client->writes_due_ns = CLIENT_NEVER;

    /* The audit log tells calls apart by this counter, so each client starts it elsewhere. */
    client->label.call = (uint32_t)XXH3_64bits(&seed, sizeof seed);
    client_apply_options(client, options);

    /* Random starting points keep different clients from using the same ids, and from all reading
     * the same replica first. */
    kho_random_init(&client->random, seed);
    client->change_serial = kho_random_next(&client->random) << 32;
    client->ballot_serial = kho_random_next(&client->random);
    client->read_rotation = (uint32_t)kho_random_next(&client->random);
    client->batch_turn = client->read_rotation;

    queue_init(&client->outbox);
    queue_init(&client->etcd_outbox);
    queue_init(&client->etcd_ops);
    queue_init(&client->sessions);
    queue_init(&client->activity.active);
    queue_init(&client->activity.disconnected);
    client->activity.disconnected_due_ns = CLIENT_NEVER;
    queue_init(&client->calls);
    queue_init(&client->timers.sorted);
    queue_init(&client->ended);
    queue_init(&client->deliverable);
    queue_init(&client->internal_calls);
    queue_init(&client->internal_ended);
    queue_init(&client->rewrite_budget.waiters);
    queue_init(&client->ready_key_ops);
    for (int i = 0; i < WRITE_CLASSES; i++)
        write_window_init(&client->write_windows[i]);
    held_key_ops_init(&client->held);
    held_queue_init(&client->listings.held);
    queue_init(&client->scans);
    queue_init(&client->feeds);
    queue_init(&client->retained);
    queue_init(&client->flushes);
    queue_init(&client->capacity_call.link);
    queue_init(&client->closing_call.link);

    /* The allocations come last, because client_destroy() needs all lists to be initialised. */
    client->chunk_scratch = (uint8_t *)client_allocate(client, KHO_CHUNK_MAX);
    if (client->has_etcd)
        client->etcd_watch = etcd_watch_create(client, now);
    if (client->chunk_scratch == NULL || (client->has_etcd && client->etcd_watch == NULL)) {
        client_destroy(client);
        return -ENOMEM;
    }

    *ret_client = client;
    return 0;
}

int client_create(const struct client_options *options, uint64_t seed, struct kho_now now,
                  struct client **ret_client)
{
    struct client *client = NULL;
    int status = client_create_unseeded(options, seed, now, &client);
    if (status == 0)
        status = routing_open(client, options->cluster, now);
    if (status != 0) {
        client_destroy(client);
        return status;
    }
    *ret_client = client;
    return 0;
}

enum call_selection { KV_CALLS, OTHER_CALLS };

/* Frees the selected calls of a list. */
static void client_destroy_calls(struct client *client, struct queue *list,
                                 enum call_selection selection)
{
    bool kv_calls = selection == KV_CALLS;
    QUEUE_FOREACH_SAFE (link, list) {
        struct call *call = KHO_CONTAINER_OF(link, struct call, link);
        if (call->kind == NULL || (kv_call_of(call) != NULL) != kv_calls)
            continue;
        queue_remove(link);
        if (kv_calls)
            kv_call_free(client, kv_call_of(call));
        else
            call->kind->release(client, call);
    }
}

static void client_destroy_retained(struct client *client)
{
    QUEUE_FOREACH_SAFE (link, &client->retained) {
        struct kv_call *call = KHO_CONTAINER_OF(link, struct kv_call, retained_link);
        if (call->delivered)
            kv_call_free(client, call);
    }
}

void client_destroy(struct client *client)
{
    if (client == NULL)
        return;

    /* Without their timers and ids, the calls can be freed in any order. Those with a result are
     * gathered in `ended`, so that one pass frees them. */
    calls_abandon(client);
    if (client->last_delivered != NULL)
        queue_push(&client->ended, &client->last_delivered->link);
    queue_append_all(&client->ended, &client->deliverable);

    /* These own requests that they must withdraw from the sessions, so they go before them. */
    etcd_watch_destroy(client);
    relay_destroy(client);
    client_destroy_calls(client, &client->calls, OTHER_CALLS);
    client_destroy_calls(client, &client->ended, OTHER_CALLS);
    scans_destroy(client);
    feeds_destroy(client);

    routing_destroy(client);

    /* This frees only the retained writes that were delivered. The others are in the lists
     * below. */
    client_destroy_retained(client);
    client_destroy_calls(client, &client->calls, KV_CALLS);
    client_destroy_calls(client, &client->ended, KV_CALLS);
    client_destroy_calls(client, &client->internal_calls, KV_CALLS);
    client_destroy_calls(client, &client->internal_ended, KV_CALLS);

    etcd_ops_destroy(client);
    append_keys_free(client);
    call_pool_free(client);
    send_buffers_free(client);
    client_release(client, client->chunk_scratch);
    client_release(client, client->key_queues.buckets);
    client_release(client, client->timers.heap);
    client_release(client, client->call_table.slots);
    client_release(client, client->call_table.serials);
    client_release(client, client->call_table.free_slots);

    /* The allocator takes a client, so a stand-in carries the heap while the real one is freed. */
    struct client heap_only = {.heap = client->heap};
    client_release(&heap_only, client);
}

/* --- Inputs ----------------------------------------------------------------------------------- */

static struct session *client_session(const struct client *client, int32_t conn)
{
    if (conn < 0 || (uint32_t)conn >= client->conn_capacity)
        return NULL;
    return client->conns[conn];
}

void client_completed(struct client *client, struct client_op *op, struct kho_now now)
{
    session_completed(client, (struct session *)op->owner, op, now);
}

void client_received(struct client *client, int32_t conn, const uint8_t *bytes, size_t len,
                     struct kho_now now)
{
    struct session *session = client_session(client, conn);
    if (session != NULL)
        receive_bytes(client, session, bytes, len, now);
}

void client_disconnected(struct client *client, int32_t conn, int error, struct kho_now now)
{
    struct session *session = client_session(client, conn);
    if (session != NULL)
        session_break(client, session, error != 0 ? error : -ECONNRESET, now);
}

void client_set_crypto(struct client *client, const struct crypto *crypto)
{
    client->certificate_renewed |=
        client->crypto != NULL && !crypto_bytes_equal(client->crypto->chain, crypto->chain);
    client->crypto = crypto;
    client->crypto_serial++;
    client->trust_check_s = 0;
}

void client_set_encryptor(struct client *client, struct client_encryptor encryptor)
{
    KHO_ASSERT(client->crypto != NULL);
    client->encryptor = encryptor;
}

void client_tick(struct client *client, struct kho_now now)
{
    /* This runs first, so that the timers below see the newer map if a call needs it. */
    epoch_tick(client, now);
    call_timers_run(client, now);
    etcd_watch_tick(client, now);
    relay_tick(client, now);
    sessions_tick(client, now);
    routing_tick(client, now);
    append_keys_discard_stale(client, now);
}

/* Returns true if at most half of a limit is used, and a call of `bytes` would be accepted. */
static bool client_has_capacity(const struct client *client, uint64_t used_bytes, uint64_t bytes)
{
    uint64_t max = client->inflight_bytes_max;
    return used_bytes <= max / 2 && (used_bytes == 0 || used_bytes + bytes <= max);
}

/* Queues the CLIENT_CAPACITY result if it was requested and is due (client_on_capacity()). */
static void client_capacity_check(struct client *client)
{
    if (!client->capacity_wanted)
        return;

    /* Either limit suffices if it has refused a call, so that deletes do not wait for puts (R4). */
    uint64_t delete_bytes = client->inflight_delete_bytes;
    bool deletes_fit = client_has_capacity(client, delete_bytes, client->refused_delete_bytes);
    bool others_fit =
        client_has_capacity(client, client->inflight_bytes - delete_bytes, client->refused_bytes);
    bool is_due = (deletes_fit && others_fit) ||
                  (deletes_fit && client->refused_delete_bytes > 0) ||
                  (others_fit && client->refused_bytes > 0);
    if (!is_due)
        return;

    client->refused_bytes = client->refused_delete_bytes = 0;
    client->capacity_wanted = false;
    queue_push(&client->ended, &client->capacity_call.link);
}

/* Continues to close the client. Waits for all calls, for the writes to lagging replicas, and for
 * the relay of the map to outdated nodes. Then closes the sessions and queues CLIENT_CLOSED. */
static void client_close_check(struct client *client, struct kho_now now)
{
    if (!client->closing || client->closed)
        return;

    kv_calls_shorten_retained(client, now);
    if (!client->drained && queue_empty(&client->calls) && queue_empty(&client->retained) &&
        queue_empty(&client->internal_calls) && relay_drain(client, now)) {
        client->drained = true;
        etcd_watch_destroy(client);
        relay_destroy(client);
        routing_close(client, now);
    }

    session_free_retired(client);
    if (!client->drained || !queue_empty(&client->sessions))
        return;
    client->closed = true;
    queue_push(&client->ended, &client->closing_call.link);
}

/* If refusals (rpc/cause.h) make all seed nodes unusable, no map can arrive. This function then
 * makes the waiting calls time out at once, so that they report `map_error`. */
static void client_refusal_check(struct client *client, struct kho_now now)
{
    int refusal = seeds_refusal(client);
    if (refusal == 0)
        return;
    client->map_error = refusal;
    QUEUE_FOREACH (link, &client->calls) {
        struct call *call = KHO_CONTAINER_OF(link, struct call, link);
        call->deadline_ns = kho_min(call->deadline_ns, now.mono_ns);
        call_timer_set(client, call, call->deadline_ns);
    }
}

void client_step_end(struct client *client, struct kho_now now)
{
    /* A connection must not outlast its peer's certificate, and is renewed after a reload. */
    if (client->crypto != NULL)
        sessions_renew(client, now);

    /* Once there is a map, routing_tick() closes the connections to seeds that are not needed. */
    if (!client_has_map(client))
        client_refusal_check(client, now);
    else if (client->seeds != NULL)
        routing_tick(client, now);

    /* The calls that have waited for this refresh of the map fail if they still lack their
     * collection. */
    if (client->refresh_has_waiters && client->refreshes_pending == 0)
        kv_calls_refreshed(client);

    /* Each of these steps can end a call or make a key op ready, which gives the others more
     * work. */
    do {
        kv_calls_report_internal(client, now);
        admission_run(client, now);

        /* Calls without a quorum wait while the client looks for a newer map. If that search is
         * over, they may fail. */
        if (epoch_check_end(client, now))
            kv_calls_session_unavailable(client, NULL, now);
        kv_calls_limit_retained(client);
        sessions_flush(client, now);
    } while (admission_is_due(client) || !queue_empty(&client->internal_ended));

    /* If this step has used the read rotation, the next one asks another replica first, which
     * spreads the load. The checks come after the loop, so that they see everything that has ended
     * in this step. */
    readers_rotate(client);
    flushes_end(client);
    client_capacity_check(client);
    client_close_check(client, now);

    /* A step visits only the active sessions, so those without work leave that list. */
    session_free_retired(client);
    sessions_deactivate(client);

    /* Results become visible only between steps, so a callback never meets a half-finished one. */
    counters_add_ended_calls(client, now);
    client->observed.now = now;
    queue_append_all(&client->deliverable, &client->ended);
}

uint64_t client_deadline(const struct client *client)
{
    uint64_t at = kho_min(call_timers_next(client), etcd_watch_deadline(client));
    at = kho_min(at, kho_min(client->trust_due_ns, client->writes_due_ns));
    at = kho_min(at, kho_min(epoch_deadline(client), relay_deadline(client)));
    for (int i = 0; i < WRITE_CLASSES; i++)
        at = kho_min(at, write_window_deadline(&client->write_windows[i]));
    at = kho_min(at, held_key_ops_deadline(&client->held));
    at = kho_min(at, append_keys_deadline(client));
    if (client->bulk.paused)
        at = kho_min(at, client->bulk.resume_ns);
    return kho_min(at, sessions_deadline(client));
}

int client_set_actor(struct client *client, const char *actor)
{
    const char *text = actor != NULL ? actor : client->default_actor;
    bool valid = label_actor_valid(text);
    client->label.actor_len = valid ? (uint8_t)strlen(text) : 0;
    memcpy(client->label.actor, text, client->label.actor_len);
    return valid ? 0 : -EINVAL;
}

void client_set_call_counter(struct client *client, uint32_t counter)
{
    client->label.call = counter;
}

void client_allow_objects(struct client *client, bool allowed)
{
    client->label.refuses_objects = client->refuse_objects && !allowed;
}

void client_cancel(struct client *client, kho_call_id call, struct kho_now now)
{
    call_cancel(client, call, now);
}

struct client_op *client_next_op(struct client *client)
{
    struct queue *link = queue_pop(&client->outbox);
    return link == NULL ? NULL : KHO_CONTAINER_OF(link, struct client_op, link);
}

uint64_t client_inflight_bytes(const struct client *client)
{
    return client->inflight_bytes;
}

int client_cluster_date(const struct client *client, struct kho_now now, uint64_t *ret_ms)
{
    if (!client_has_map(client) || skew_majority_time(client, now) == 0)
        return KHO_EUNAVAILABLE;
    *ret_ms = skew_median_time(client, now);
    return 0;
}

int client_cluster_time(const struct client *client, struct kho_now now, uint64_t *ret_ms)
{
    uint64_t wall_ms = client_has_map(client) ? skew_majority_time(client, now) : 0;
    if (wall_ms == 0)
        return KHO_EUNAVAILABLE;
    *ret_ms = kho_min(wall_ms, now.wall_ms);
    return 0;
}

const struct map *client_map(const struct client *client)
{
    return client_has_map(client) ? &client->map : NULL;
}

bool client_is_granted(const struct client *client, uint32_t collection, struct kho_now now)
{
    return client_has_right(client, collection, KHO_RIGHTS_ALL, now);
}

/* --- Results ---------------------------------------------------------------------------------- */

static void client_release_delivered(struct client *client)
{
    struct call *call = client->last_delivered;
    client->last_delivered = NULL;
    if (call == NULL || call->kind == NULL)
        return;
    if (!call->outlives_result)
        call_unregister(client, call);
    call->kind->release(client, call);
}

/* Returns the refusal (rpc/cause.h) that caused `status`, else `status`. */
static int client_precise_status(const struct client *client, int status)
{
    int refusal = 0;
    /* A client that the nodes refuse gets no new map, so it may not know the collection either. */
    if (status == KHO_EUNAVAILABLE || status == KHO_EAUTHORITYUNREACHABLE ||
        status == KHO_ENOCOLLECTION)
        refusal = client_has_map(client) ? nodes_refusal(client) : seeds_refusal(client);
    else if (status == KHO_EDEADLINE && !client_has_map(client))
        refusal = seeds_refusal(client);
    return refusal != 0 ? refusal : status;
}

void client_denial(const struct client *client, const struct client_done *done,
                   char ret_text[CLIENT_DENIAL_SIZE])
{
    KHO_ASSERT(done->status == KHO_EDENIED);
    denial_describe(client, done->verb, done->collection, done->of_group, ret_text);
}

/* Takes the next result. A call that a callback submits is delivered only after the next step, even
 * if it ends at once. Otherwise a caller's retries could starve the network and the timers. */
bool client_next_done(struct client *client, struct client_done *ret_done)
{
    client_release_delivered(client);
    struct queue *link = queue_pop(&client->deliverable);
    if (link == NULL)
        return false;
    client->last_delivered = KHO_CONTAINER_OF(link, struct call, link);
    *ret_done = client->last_delivered->done;
    ret_done->status = client_precise_status(client, ret_done->status);
    return true;
}

void *client_take_value(struct client *client)
{
    struct kv_call *call = kv_call_of(client->last_delivered);
    /* Until the call is settled, a rewrite may still be sending the value. */
    if (call == NULL || call->count != 1 || call->state != KV_CALL_SETTLED)
        return NULL;
    return arena_take(&call->arena, call->results->value, call->results->value_len);
}

/* --- Waiting for the first map ---------------------------------------------------------------- */

static void opened_timer(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    call_end(client, call, client->map_error != 0 ? client->map_error : KHO_EDEADLINE);
}

static void opened_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    call_end(client, call, KHO_ECANCELED);
}

static void opened_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    call_end(client, call, 0);
}

static const struct call_kind opened_kind = {
    .timer = opened_timer,
    .cancel = opened_cancel,
    .map_changed = opened_map_changed,
    .accepts_older_map = true,
    .release = call_free,
};

int client_opened(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                  kho_call_id *ret_call)
{
    struct call *call = (struct call *)client_allocate_zeroed(client, sizeof *call);
    if (call == NULL)
        return -ENOMEM;
    int status =
        call_submit(client, call, &opened_kind, CLIENT_OPENED, deadline_ms, context, now, ret_call);
    if (status != 0)
        return status;
    if (client_has_map(client))
        call_end(client, call, 0);
    return 0;
}

/* --- Capacity and close notifications --------------------------------------------------------- */

void client_on_capacity(struct client *client, void *context)
{
    struct call *call = &client->capacity_call;
    call->done = (struct client_done){.verb = CLIENT_CAPACITY, .context = context, .last = true};
    /* If a notification is already queued for delivery, it now carries the new context, and no
     * second one is requested. */
    client->capacity_wanted = client->last_delivered == call || queue_empty(&call->link);
}

void client_close(struct client *client, void *context, struct kho_now now)
{
    (void)now;
    struct call *call = &client->closing_call;
    call->done = (struct client_done){.verb = CLIENT_CLOSED, .context = context, .last = true};
    client->closing = true;
}

bool client_closed(const struct client *client)
{
    return client->closed;
}
