/* session.c: owns the state of a session, its connection handle, and the ops that connect, send
 * HELLO and close.
 *
 * A session goes from BACKOFF, which has no delay the first time, through CONNECTING and HELLO to
 * UP. receive.c then handles the responses, and send.c fills the sends. Only this file changes
 * `state` and `renewal`. trust.c and reachability.c return the verdicts on which it acts. A session
 * that inherits the connection of a seed skips CONNECTING, but checks its peer like any other.
 *
 * A failure of a connection goes through session_break(): a close by the peer, a timeout, malformed
 * bytes or lack of memory. Requests in flight end or are queued again, queued work stays queued,
 * and the session reconnects after the backoff. The session also breaks if the peer is not the
 * map's node, because it has another incarnation or cluster, or its durable sequence has decreased
 * (R2). It is retried too, because an operator may fix the problem. If either side refuses the
 * other's certificate (trust.h) or release (base/release.h), the session retries only rarely
 * (refusal.h). */
#include "client/lib/rpc/session.h"

#include <internal/base/quantities.h>

#include "client/lib/base/send_buffer.h"
#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/deferral.h"
#include "client/lib/rpc/hooks.h"
#include "client/lib/rpc/refusal.h"
#include "client/lib/rpc/rollback.h"
#include "client/lib/rpc/trust.h"

static void session_state_set(struct client *client, struct session *session,
                              enum session_state state, struct kho_now now)
{
    activity_note_change(client, session);
    session->state = (uint8_t)state;
    session->state_since_ns = now.mono_ns;
    session->timeout_extended = false;
}

/* --- Handles ---------------------------------------------------------------------------------- */

/* Assigns the lowest free handle, so that the driver's table stays small. Returns 0 or -ENOMEM. */
static int session_conn_open(struct client *client, struct session *session)
{
    uint32_t at = 0;
    KHO_ASSERT(session->conn < 0);
    while (at < client->conn_capacity && client->conns[at] != NULL)
        at++;

    if (at == client->conn_capacity) {
        uint32_t capacity = client->conn_capacity == 0 ? 16 : client->conn_capacity * 2;
        struct session **conns =
            (struct session **)client_allocate_zeroed(client, capacity * sizeof *conns);
        if (conns == NULL)
            return -ENOMEM;
        if (client->conn_capacity > 0)
            memcpy(conns, client->conns, client->conn_capacity * sizeof *conns);
        client_release(client, client->conns);
        client->conns = conns;
        client->conn_capacity = capacity;
    }

    client->conns[at] = session;
    session->conn = (int32_t)at;
    return 0;
}

static void session_conn_free(struct client *client, struct session *session)
{
    KHO_ASSERT(session->conn >= 0 && client->conns[session->conn] == session);
    client->conns[session->conn] = NULL;
    session->conn = -1;
}

static void session_submit_op(struct client *client, struct session *session, struct client_op *op,
                              enum client_op_kind kind)
{
    op->kind = (uint8_t)kind;
    op->conn = session->conn;
    op->result = 0;
    op->owner = session;
    session->driver_ops++;
    queue_push(&client->outbox, &op->link);
}

/* --- Lifecycle -------------------------------------------------------------------------------- */

struct session *session_create(struct client *client, struct endpoint *endpoint, uint32_t shard,
                               struct kho_now now)
{
    struct session *session = (struct session *)client_allocate_zeroed(client, sizeof *session);
    if (session == NULL)
        return NULL;

    /* The session starts in a backoff that is already over, so the next tick connects it. A key op
     * sums the `id_hash` of its sessions to identify its set of replicas. */
    session->endpoint = endpoint;
    session->shard = shard;
    session->id_hash = (uint32_t)XXH3_64bits_withSeed(endpoint->address, strlen(endpoint->address),
                                                      (uint64_t)endpoint->port << 32 | shard);
    session->conn = -1;
    session->down_since_ns = now.mono_ns;
    session->backoff_ns = SESSION_BACKOFF_MIN;
    session->retry_ns = now.mono_ns;
    session->pending_deadline_ns = CLIENT_NEVER;
    memcpy(session->host, endpoint->address, sizeof session->host);

    queue_init(&session->activity_link);
    queue_init(&session->pending);
    queue_init(&session->unhedged_large);
    queue_init(&session->large_writes);
    queue_init(&session->deferred);
    queue_init(&session->deferred_again);
    for (int kind = 0; kind < REPLICA_OP_KINDS; kind++)
        queue_init(&session->waiting[kind]);
    for (int kind = 0; kind < REPLICA_OP_KINDS; kind++)
        queue_init(&session->unhedged[kind]);

    queue_push(&client->sessions, &session->link);
    session_state_set(client, session, SESSION_BACKOFF, now);
    return session;
}

static void session_free(struct client *client, struct session *session)
{
    queue_remove(&session->link);
    queue_remove(&session->activity_link);
    client_release(client, session);
}

/* Frees a request of a key-value call, which the session owns. Other requests are left alone. */
static void session_request_free(struct client *client, struct request *request)
{
    if (request->carries_key_ops)
        client_release(client, request);
}

void session_destroy(struct client *client, struct session *session)
{
    for (uint32_t i = 0; i < SESSION_INFLIGHT_MAX; i++)
        if (session->inflights[i].request != NULL)
            session_request_free(client, session->inflights[i].request);
    struct queue *link;
    while ((link = queue_pop(&session->large_writes)) != NULL)
        session_request_free(client, KHO_CONTAINER_OF(link, struct request, link));

    for (uint32_t i = 0; i < SESSION_SENDS_MAX; i++)
        if (session->send_buffers[i] != NULL)
            send_buffer_put(client, session->send_buffers[i]);
    if (session->partial_input != NULL)
        send_buffer_put(client, session->partial_input);
    session_free(client, session);
}

void session_retire(struct client *client, struct session *session, struct kho_now now)
{
    session->endpoint = NULL;
    activity_note_change(client, session);
    session_break(client, session, KHO_EUNAVAILABLE, now);
    request_end_pending(client, session, KHO_EUNAVAILABLE, now);
    for (int kind = 0; kind < REPLICA_OP_KINDS; kind++)
        KHO_ASSERT(queue_empty(&session->waiting[kind]));
    KHO_ASSERT(!deferral_has_writes(session));
}

void session_free_retired(struct client *client)
{
    QUEUE_FOREACH_SAFE (link, &client->activity.active) {
        struct session *session = activity_session(link);
        if (session->endpoint != NULL || session->state != SESSION_BACKOFF)
            continue;
        KHO_ASSERT(session->driver_ops == 0);
        session_free(client, session);
    }
}

static void session_backoff(struct client *client, struct session *session, struct kho_now now)
{
    /* Retry often at first, so that the client reconnects to a node that has merely restarted
     * before it declares that node unreachable. */
    uint64_t early_backoff_max =
        kho_max(client->unavailable_after_ns / SESSION_TRIES, SESSION_BACKOFF_MIN);
    bool early = session->connect_attempts < 2 * SESSION_TRIES;
    session->connect_attempts += early;

    /* Half of the delay is random, so that clients do not all reconnect to a node at once. */
    uint64_t half =
        (early ? kho_min(session->backoff_ns, early_backoff_max) : session->backoff_ns) / 2;
    session->retry_ns = now.mono_ns + half + kho_random_below(&client->random, half + 1);

    /* The first attempt after the grace period decides whether the node is unreachable, so the
     * backoff must not delay it. No such decision is due for an overloaded node, or for a slow one
     * that the client has chosen to wait for. */
    uint64_t decisive_ns = kho_max(reachability_grace_end(client, session), now.mono_ns + MS_NS);
    if (!session->unreachable && !session->awaited && !session_overloaded(session))
        session->retry_ns = kho_min(session->retry_ns, decisive_ns);

    session->backoff_ns = kho_min(session->backoff_ns * 2, SESSION_BACKOFF_MAX);
    session_state_set(client, session, SESSION_BACKOFF, now);
}

bool session_has_work(const struct session *session)
{
    for (int kind = 0; kind < REPLICA_OP_KINDS; kind++)
        if (session->waiting_count[kind] > 0)
            return true;
    return !queue_empty(&session->pending) || !queue_empty(&session->large_writes);
}

void session_wake(struct client *client, struct session *session, struct kho_now now)
{
    if (!session->parked)
        return;
    session->parked = false;
    session->error = 0;
    session->retry_ns = now.mono_ns;
    session_state_set(client, session, SESSION_BACKOFF, now);
    reachability_reset(session, now);
}

/* Returns true if an admin call is in progress. */
static bool session_serves_admin(const struct client *client)
{
    QUEUE_FOREACH (link, &client->calls) {
        enum client_verb verb = KHO_CONTAINER_OF(link, struct call, link)->done.verb;
        if (verb >= CLIENT_STATUS && verb < CLIENT_CLOSED)
            return true;
    }
    return false;
}

static void session_connect(struct client *client, struct session *session, struct kho_now now)
{
    /* An overloaded node gets no new connection until the client needs it. */
    session->parked = session_overloaded(session) && !session->endpoint->seed &&
                      !session_has_work(session) && !session_serves_admin(client);
    if (session->parked)
        return;

    if (!refusal_take_turn(client, session, now)) {
        session_backoff(client, session, now);
        return;
    }

    if (session_overloaded(session))
        /* The node was overloaded, not silent, so the backoff that has just ended does not count
         * towards declaring it unreachable. */
        reachability_reset(session, now);
    session_state_set(client, session, SESSION_CONNECTING, now);

    /* Note which certificates this connection uses, so that it is renewed if they are replaced. */
    session->crypto_serial = client->crypto_serial;
    if (session_conn_open(client, session) != 0) {
        session->renewal = SESSION_RENEWAL_NONE;
        session->error = -ENOMEM;
        reachability_broke(client, session, now);
        session_backoff(client, session, now);
        return;
    }

    session->connect_op.host = session->host;
    session->connect_op.port = session->endpoint->port;
    session->connect_op.attempt_ns = now.mono_ns;
    session->connect_op.accepted = false;
    session_submit_op(client, session, &session->connect_op, CLIENT_OP_CONNECT);
}

/* Shortens the backoff of all sessions that wait to reconnect. It runs when a working session has
 * broken. Quorums then depend more on the other disconnected nodes, which may have recovered in the
 * meantime. */
static void session_shorten_other_backoffs(struct client *client, struct kho_now now)
{
    QUEUE_FOREACH (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        if (session->state != SESSION_BACKOFF || session->backoff_ns == SESSION_BACKOFF_MIN)
            continue;

        activity_note(client, session);
        if (session->endpoint != NULL)
            refusal_skip_pause(session->endpoint);
        session->backoff_ns = SESSION_BACKOFF_MIN;
        session->retry_ns =
            kho_min(session->retry_ns,
                    now.mono_ns + kho_random_below(&client->random, SESSION_BACKOFF_MIN));
    }
}

/* Marks the node as unreachable at once, and selects the longest backoff. */
static void session_give_up(struct session *session)
{
    session->backoff_ns = SESSION_BACKOFF_MAX;
    session->connect_attempts = 2 * SESSION_TRIES;
    session->unreachable = true;
}

bool session_is_new(const struct session *session)
{
    return session->state == SESSION_BACKOFF && session->connect_attempts == 0 &&
           !session->hello_known && session->epoch == 0;
}

bool session_may_inherit(const struct client *client, const struct session *session,
                         const struct session *seed)
{
    /* An insecure node gives a seed's connection one of the few slots that it keeps for admins.
     * Without TLS, another connection costs little anyway. */
    if (client->crypto == NULL || !session_is_new(session) || session->endpoint == NULL)
        return false;
    return !session->endpoint->seed && session->shard == 0 &&
           session->endpoint->port == seed->endpoint->port &&
           strcmp(session->host, seed->host) == 0;
}

/* Lets the sessions connect that have waited for this seed's map, or for its connection. */
static void session_end_waits_for(struct client *client, const struct session *seed,
                                  struct kho_now now)
{
    QUEUE_FOREACH (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        bool has_waited = client_has_map(client) ? session_may_inherit(client, session, seed)
                                                 : session_is_new(session);
        if (has_waited && session->retry_ns > now.mono_ns) {
            session->retry_ns = now.mono_ns;
            activity_note(client, session);
        }
    }
}

void session_break(struct client *client, struct session *session, int error, struct kho_now now)
{
    if (session->state == SESSION_BACKOFF || session->state == SESSION_CLOSING)
        return;

    /* Only the loss of a working connection to a node of the map affects quorums. An eviction does
     * not, because that node is still running. */
    bool seed = session->endpoint != NULL && session->endpoint->seed && !session->endpoint->adhoc;
    if (session->state == SESSION_UP && !session->incarnation_mismatch && !seed &&
        error != KHO_ECONNLIMIT) {
        session_shorten_other_backoffs(client, now);

        /* This process may now be a clone whose original has used the ids that it drew ahead of
         * need. The new count makes the client discard its pooled keys too (kv/append_keys.h). */
        client_renew_ids(client, 0);
        client->connections_lost += error != 0;
    }

    session->error = error;
    session->renewal = SESSION_RENEWAL_NONE;
    reachability_broke(client, session, now);

    /* Quick retries are of no use if only an admin can fix the cause, or if the peer is a seed and
     * the client already has a map. */
    if ((session->state != SESSION_UP && cause_is_refusal(error)) || cause_is_release(error) ||
        (seed && client_has_map(client)))
        session_give_up(session);

    /* A call that times out without a map reports this error as its cause. */
    if (seed && error != 0 && !client_has_map(client))
        client->map_error = error;
    if (seed)
        session_end_waits_for(client, session, now);

    session->incarnation_mismatch = false;
    session->hello_behind = false;
    session->epoch_refused_since_ns = 0;
    session->paused_until_ns = 0;
    if (session->partial_input != NULL)
        send_buffer_put(client, session->partial_input);
    session->partial_input = NULL;
    session->streaming = false;

    session_submit_op(client, session, &session->close_op, CLIENT_OP_CLOSE);
    session_state_set(client, session, SESSION_CLOSING, now);
    request_end_sent(client, session, KHO_EUNAVAILABLE, now);
    client->hooks->session_broke(client, session, now);
}

static void session_closed(struct client *client, struct session *session, struct kho_now now)
{
    KHO_ASSERT(session->driver_ops == 0 && session->state == SESSION_CLOSING);
    KHO_ASSERT(session->sends_in_flight == 0);
    session_conn_free(client, session);
    session_backoff(client, session, now);
    if (session->renewal == SESSION_RENEWAL_CONNECTING)
        session->retry_ns = now.mono_ns;
}

void session_inherit(struct client *client, struct session *session, struct session *seed,
                     struct kho_now now)
{
    KHO_ASSERT(session_may_inherit(client, session, seed) && seed->state == SESSION_UP);
    KHO_ASSERT(seed->driver_ops == 0 && seed->inflight_count == 0 && seed->partial_input == NULL);

    session->conn = seed->conn;
    session->crypto_serial = seed->crypto_serial;
    session->request_serial = seed->request_serial;
    session->connect_op.peer = seed->connect_op.peer;
    session->connect_op.attempt_ns = seed->connect_op.attempt_ns;
    session->connect_op.loopback = seed->connect_op.loopback;
    session->last_received_ns = now.mono_ns;
    client->conns[session->conn] = session;
    session_state_set(client, session, SESSION_HELLO, now);

    seed->conn = -1;
    session_give_up(seed);
    session_backoff(client, seed, now);

    /* A seed may be any node, whereas this session needs the one that the map names. */
    int error = trust_connected(client, session, now);
    if (error != 0)
        session_break(client, session, error, now);
}

static void session_hello_send(struct client *client, struct session *session, struct kho_now now)
{
    struct wire_hello_client hello = {WIRE_HELLO_CLIENT_OWN, .shard = session->shard};
    /* A connection to a seed is flagged as an admin connection. Where that flag counts, it is
     * brief, and an admin tool needs one to get the map before it can make any call. */
    bool admin = session->endpoint->seed || session_serves_admin(client);
    hello.flags = KHO_CLIENT_NOTICES | KHO_CLIENT_SHORT_CHECKSUMS | (admin ? KHO_CLIENT_ADMIN : 0) |
                  (client->is_tool ? KHO_CLIENT_TOOL : 0);
    hello.purpose = purpose_id(client->purpose, strlen(client->purpose));

    /* An ad hoc connection accepts any node, so it names no cluster. A seed only supplies maps, so
     * it needs no epoch. */
    if (!session->endpoint->adhoc)
        hello.cluster = client->cluster;
    if (client_has_map(client) && !session->endpoint->seed) {
        hello.cluster = client->map.cluster;
        hello.epoch = client->map.epoch;
    }

    /* Ask whether the shard knows of lost commits, and report a loss that it denied (R16.6). */
    rollback_ask(client, session, &hello);

    wire_hello_client_encode(&hello, session->hello_bytes);
    session->hello_op.data = session->hello_bytes;
    session->hello_op.len = KHO_HELLO_CLIENT_SIZE;
    session_submit_op(client, session, &session->hello_op, CLIENT_OP_SEND);
    session_state_set(client, session, SESSION_HELLO, now);
}

static void session_sent(struct client *client, struct session *session, struct client_op *op,
                         int result, struct kho_now now)
{
    struct send_buffer *block = KHO_CONTAINER_OF(op, struct send_buffer, op);
    for (uint32_t i = 0; i < SESSION_SENDS_MAX; i++)
        if (session->send_buffers[i] == block)
            session->send_buffers[i] = NULL;

    /* The response timeout starts when the send with the first outstanding request completes, and
     * not when it was queued, because the step that queued it may have been long. Later sends do
     * not restart the timeout, unless they carry part of a large value. The node responds only to
     * the complete value, and until then each completed send shows that it is alive. */
    if (block->serial == session->first_send_serial || (block->has_large_value && result >= 0))
        session->waiting_since_ns = kho_max(session->waiting_since_ns, now.mono_ns);
    if (block->len >= BULK_FRAME_MIN && result >= 0)
        bulk_note_progress(&client->bulk, now);
    client->hooks->session_sent(session, block->serial, now);

    send_buffer_put(client, block);
    KHO_ASSERT(session->sends_in_flight > 0);
    session->sends_in_flight--;
    if (result < 0)
        session_break(client, session, result, now);
}

void session_completed(struct client *client, struct session *session, struct client_op *op,
                       struct kho_now now)
{
    int result = op->result;
    KHO_ASSERT(session->driver_ops > 0);
    session->driver_ops--;
    activity_note(client, session);

    if (op == &session->close_op) {
        session_closed(client, session, now);
    } else if (op == &session->connect_op) {
        /* The session may have been closed while it was connecting. */
        if (session->state != SESSION_CONNECTING)
            return;

        /* Delays within this process must not count as the node's downtime. */
        reachability_discount(client, session, now);
        if (result >= 0)
            result = trust_connected(client, session, now);
        if (result < 0)
            session_break(client, session, result, now);
        else
            session_hello_send(client, session, now);
    } else if (op == &session->hello_op) {
        if (result < 0)
            session_break(client, session, result, now);
    } else {
        session_sent(client, session, op, result, now);
    }
}

/* --- HELLO ------------------------------------------------------------------------------------ */

/* Checks the peer's HELLO against the map. Returns 0, or why the peer cannot be used. */
static int session_hello_check(const struct client *client, struct session *session,
                               const struct wire_hello_node *hello)
{
    const struct endpoint *endpoint = session->endpoint;
    if (hello->status != 0)
        return hello->status;
    if (endpoint->adhoc)
        return 0; /* any node is acceptable */
    if (endpoint->seed && kho_id_is_zero(&hello->cluster))
        return KHO_ENOMAP;
    if (endpoint->seed)
        return kho_id_is_zero(&client->cluster) || kho_id_equal(&hello->cluster, &client->cluster)
                   ? 0
                   : KHO_ECLUSTER;
    /* A node without a map has no cluster id yet. It counts as behind, and may be sent the map. */
    if (!kho_id_is_zero(&hello->cluster) && !kho_id_equal(&hello->cluster, &client->map.cluster))
        return KHO_ECLUSTER;
    if (!kho_id_equal(&hello->incarnation, &endpoint->incarnation))
        return KHO_EINCARNATION;
    if (hello->shard_count != endpoint->shards)
        return KHO_ESHARD;
    return rollback_check(client, session);
}

/* Returns true if the session now serves a node of the map. */
static bool session_up(struct client *client, struct session *session, struct kho_now now)
{
    session_state_set(client, session, SESSION_UP, now);
    session->setup_ns = now.mono_ns - kho_min(session->connect_op.attempt_ns, now.mono_ns);
    session->waiting_since_ns = now.mono_ns;
    session->queued_until_ns = 0;
    session->renewal = SESSION_RENEWAL_NONE;

    /* A peer with another incarnation is not the node of our map, so that node's outage
     * continues. */
    if (!session->incarnation_mismatch) {
        reachability_reset(session, now);
        session->error = 0;
        session->endpoint->observed.reconnects += session->was_up;
        session->was_up = true;
        refusal_end(client, session->endpoint, now);
    }
    if (session->endpoint->adhoc)
        return false;

    session->epoch = session->hello.epoch;
    session->map_hash = session->hello.map_hash;

    /* A seed or a peer with another incarnation is only a source of maps. */
    if (session->endpoint->seed && client_has_map(client) && session->epoch <= client->map.epoch)
        return false; /* the seed has no newer map */
    if (session->endpoint->seed || session->incarnation_mismatch) {
        session_fetch_map(client, session, now);
        return false;
    }

    session->wall_ms = session->hello.wall_ms;
    session->wall_received_ns = now.mono_ns;
    session->hello_behind = session->epoch < client->map.epoch;
    return true;
}

bool session_hello_received(struct client *client, struct session *session, const uint8_t *bytes,
                            struct kho_now now)
{
    struct wire_hello_node hello;
    int status = wire_hello_node_decode(bytes, &hello);
    if (status == 0 && (hello.status > 0 || !wire_node_numbers_valid(hello.epoch, hello.durable)))
        status = KHO_EMALFORMED;
    if (status != 0) {
        session_break(client, session, status, now);
        return false;
    }

    /* An old node does not know that it is refused. Everybody who reads its HELLO must see that. */
    if (hello.status == 0 && hello.series < SERIES_OWN)
        hello.status = KHO_EVERSION;
    if (cause_is_release(hello.status))
        release_mismatch(hello.series, &client->mismatch);

    session->hello = hello;
    session->hello_known = true;
    session->full = (hello.flags & KHO_HELLO_FULL) != 0;
    status = session_hello_check(client, session, &hello);

    /* The peer's incarnation differs from the one in our map, but its newer map may list it. Keep
     * the connection to fetch that map. */
    session->incarnation_mismatch = status == KHO_EINCARNATION && hello.epoch > client->map.epoch &&
                                    kho_id_equal(&hello.cluster, &client->map.cluster);

    /* The next HELLO tells the shard of its rollback (R16.6), so reconnect soon the first time. */
    if (status == KHO_EROLLEDBACK && session->error != status)
        session->backoff_ns = SESSION_BACKOFF_MIN;
    if (status != 0)
        session->error = status;

    if (status == 0 || session->incarnation_mismatch)
        return session_up(client, session, now);
    session_break(client, session, status, now);
    return false;
}

/* --- The node's map --------------------------------------------------------------------------- */

void session_distrust(struct client *client, struct session *session, struct kho_now now)
{
    session->epoch = session->map_hash = session->durable_sequence = session->loss_epoch = 0;
    session_break(client, session, KHO_EUNSIGNED, now);
    session_give_up(session);
}

static void session_map_end(struct client *client, struct request *request, int status,
                            struct kho_now now)
{
    (void)now;
    struct session *session = KHO_CONTAINER_OF(request, struct session, map_request);
    client->refreshes_pending -= session->counted_in_refresh;
    session->counted_in_refresh = false;
    if (session->endpoint == NULL)
        return;
    if (status != 0 && session->endpoint->seed && !client_has_map(client) &&
        session->error != KHO_EUNSIGNED)
        client->map_error = status;
}

void session_fetch_map(struct client *client, struct session *session, struct kho_now now)
{
    struct request *request = &session->map_request;
    if (request->session != NULL)
        return;
    *request = (struct request){.type = WIRE_MAP,
                                .deadline_ns = CLIENT_NEVER,

                                .end = session_map_end};
    request_send_on(client, request, session, now);
}

void session_query_epoch(struct client *client, struct session *session, struct kho_now now)
{
    struct request *request = &session->epoch_probe;
    if (request->session != NULL)
        return;
    *request = (struct request){
        .type = WIRE_PROBE, .deadline_ns = CLIENT_NEVER, .end = request_ignore_end};
    request_send_on(client, request, session, now);
}

/* Sends an empty PROBE to a node that is unavailable because it refuses our epoch. Such a node gets
 * no requests for records, so only this probe detects when it serves our epoch again. */
static void session_probe_other_epoch(struct client *client, struct session *session,
                                      struct kho_now now)
{
    if (session->state == SESSION_UP && !session->incarnation_mismatch &&
        session->epoch_refused_since_ns != 0 && now.mono_ns >= session->paused_until_ns)
        session_query_epoch(client, session, now);
}

void session_pause_key_ops(struct session *session, struct kho_now now)
{
    uint64_t wait = SESSION_BEHIND_NS;
    if (session->epoch_refused_since_ns != 0)
        wait = kho_max(
            SESSION_BEHIND_MIN,
            kho_min(SESSION_BEHIND_NS, (now.mono_ns - session->epoch_refused_since_ns) / 2));
    session->paused_until_ns = now.mono_ns + wait;
}

/* --- Certificates (trust.h) ------------------------------------------------------------------- */

/* The longest wait between checks for expiry or renewal, because the wall clock may be changed. */
#define RENEWAL_WAIT_MAX_S 3600u

void sessions_check_peers(struct client *client, struct kho_now now)
{
    if (client->crypto == NULL || KHO_MUTATION(peer_checked_once))
        return;
    QUEUE_FOREACH (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        int error = session_connected(session) ? trust_check(client, session, now) : 0;
        if (error != 0)
            session_break(client, session, error, now);
    }
}

/* Returns true if no other session may reconnect now: this one is reconnecting, or its node has
 * refused our certificate. In the second case, the connections that still work with our old
 * certificate must not be closed. */
static bool blocks_renewals(const struct session *session)
{
    return session->renewal != SESSION_RENEWAL_NONE ||
           (!session_serving(session) && cause_is_own_certificate(session->error));
}

/* Returns the time in seconds since 1970 from which the session should be renewed. */
static uint64_t renewal_due_s(const struct client *client, const struct session *session)
{
    if (!session_serving(session) || session->endpoint->seed || KHO_MUTATION(session_not_renewed))
        return UINT64_MAX;
    return session->crypto_serial != client->crypto_serial ? 0 : session->renew_s;
}

static void renewal_advance(struct client *client, struct session *session, struct kho_now now)
{
    if (session->renewal != SESSION_RENEWAL_DRAINING || session->inflight_count > 0)
        return;
    session_break(client, session, 0, now);
    session->renewal = SESSION_RENEWAL_CONNECTING;
}

/* Lets a session that was refused with the previous certificates try again at once. */
static void retry_refused(struct client *client, struct session *session, struct kho_now now)
{
    if (session->state == SESSION_BACKOFF && session->crypto_serial != client->crypto_serial &&
        cause_is_refusal(session->error)) {
        session->retry_ns = kho_min(session->retry_ns, now.mono_ns);
        session->error = 0;
        reachability_reset(session, now);
        activity_note_change(client, session);
    }
}

/* Acts on the certificates of all sessions, and finds the time at which one next needs that. */
static void sessions_check_certificates(struct client *client, struct kho_now now)
{
    uint64_t now_s = now.wall_ms / 1000, next_s = UINT64_MAX;
    struct session *due = NULL;
    bool blocked = false, draining = false;

    /* A session that changes below sets this to 0, so that the next step checks again. */
    client->trust_check_s = UINT64_MAX;
    QUEUE_FOREACH (link, &client->sessions) {
        struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        if (session->endpoint == NULL)
            continue;

        if (session_connected(session) && trust_expired(session, now))
            session_break(client, session, KHO_ENODEEXPIRED, now);
        retry_refused(client, session, now);
        renewal_advance(client, session, now);
        blocked |= blocks_renewals(session);
        draining |= session->renewal == SESSION_RENEWAL_DRAINING;

        uint64_t renew_s = renewal_due_s(client, session);
        if (renew_s > now_s)
            next_s = kho_min(next_s, renew_s);
        else if (due == NULL)
            due = session;

        /* A certificate is valid through `not_after_s`, so the check is due one second later. */
        if (session_connected(session) && session->connect_op.peer.not_after_s >= now_s)
            next_s = kho_min(next_s - 1, session->connect_op.peer.not_after_s) + 1;
    }

    /* Sessions are renewed one at a time, so that the others keep serving. */
    if (due != NULL && !blocked) {
        due->renewal = SESSION_RENEWAL_DRAINING;
        renewal_advance(client, due, now);
        draining = true;
    }

    /* Any step may bring the last response that a draining session awaits. */
    client->trust_next_s = next_s;
    client->trust_check_s = draining ? 0 : kho_min(client->trust_check_s, next_s);
}

void sessions_renew(struct client *client, struct kho_now now)
{
    uint64_t now_s = now.wall_ms / 1000;
    if (now_s >= client->trust_check_s)
        sessions_check_certificates(client, now);

    /* The timer is set in every step, because the wall clock may have been changed. */
    uint64_t next_s = client->trust_next_s;
    uint64_t wait_ms = kho_min(next_s - now_s, RENEWAL_WAIT_MAX_S) * 1000 - now.wall_ms % 1000;
    client->trust_due_ns = next_s == UINT64_MAX ? CLIENT_NEVER : now.mono_ns + wait_ms * MS_NS;
}

/* --- Time ------------------------------------------------------------------------------------- */

static void session_tick(struct client *client, struct session *session, struct kho_now now)
{
    if (session->endpoint == NULL || client->drained)
        return;

    bool due = reachability_tick(client, session, now);
    if (due && session->state == SESSION_BACKOFF)
        session_connect(client, session, now);
    else if (due)
        session_break(client, session, -ETIMEDOUT, now);

    /* A seed only supplies a map, so no call depends on its availability. */
    if (session->endpoint == NULL || (session->endpoint->seed && !session->endpoint->adhoc))
        return;

    if (now.mono_ns >= session->pending_deadline_ns)
        request_expire(client, session, now);
    for (int traffic = 0; traffic < TRAFFIC_KINDS; traffic++)
        if (now.mono_ns >= session->windows[traffic].retry_ns)
            session->windows[traffic].retry_ns = 0;

    bool was_unavailable = session->unavailable;
    session->unavailable = session_unavailable(client, session, now);
    if (session->unavailable != was_unavailable)
        activity_note_change(client, session);
    if (session->unavailable && !was_unavailable)
        client->hooks->session_became_unavailable(client, session, now);

    /* A peer with another incarnation is unusable too, but the request for its newer map must still
     * be sent. */
    if (session_unusable(session) && !session->incarnation_mismatch)
        request_end_pending(client, session, session_unavailable_error(session), now);
    if (session->unavailable)
        session_probe_other_epoch(client, session, now);
    client->hooks->session_tick(client, session, now);
}

uint64_t session_deadline(const struct client *client, const struct session *session)
{
    if (session->endpoint == NULL || client->drained)
        return CLIENT_NEVER;
    uint64_t at = reachability_deadline(client, session);
    if (session->endpoint->seed && !session->endpoint->adhoc)
        return at;
    at = kho_min(at, session->pending_deadline_ns);
    if (session->paused_until_ns != 0)
        at = kho_min(at, session->paused_until_ns);
    if (deferral_has_writes(session))
        at = kho_min(at, session->deferred_until_ns);
    for (int traffic = 0; traffic < TRAFFIC_KINDS; traffic++)
        if (session->windows[traffic].retry_ns != 0)
            at = kho_min(at, session->windows[traffic].retry_ns);
    if (!session->unavailable && session->unreachable)
        at = kho_min(at, session->state_since_ns);
    return kho_min(at, client->hooks->session_deadline(client, session));
}

/* --- The sessions of a step (activity.h) ------------------------------------------------------ */

void sessions_tick(struct client *client, struct kho_now now)
{
    struct session_activity *activity = &client->activity;

    /* The verdict on a disconnected node also depends on the other nodes and on the seeds, so its
     * sessions take part even if their own timers are not due. */
    while (!queue_empty(&activity->disconnected))
        activity_note(client, activity_session(activity->disconnected.next));
    activity->disconnected_due_ns = CLIENT_NEVER;

    QUEUE_FOREACH (link, &activity->active)
        session_tick(client, activity_session(link), now);
}

uint64_t sessions_deadline(const struct client *client)
{
    uint64_t at = client->activity.disconnected_due_ns;
    QUEUE_FOREACH (link, &client->activity.active)
        at = kho_min(at, session_deadline(client, activity_session(link)));
    return at;
}

static bool session_is_idle(const struct session *session)
{
    bool delayed = session->paused_until_ns != 0 || session->epoch_refused_since_ns != 0 ||
                   deferral_has_writes(session) || session->windows[TRAFFIC_READS].retry_ns != 0 ||
                   session->windows[TRAFFIC_WRITES].retry_ns != 0;
    return session->inflight_count == 0 && session_serving(session) && !session->unavailable &&
           !delayed && !session_has_work(session);
}

/* Returns true if the session can do nothing until its timer expires or the driver reports. */
static bool session_is_disconnected(const struct session *session)
{
    /* sessions_flush() may have to end the waiting requests, or to wake a parked session. */
    if (!queue_empty(&session->pending) || (session->parked && session_has_work(session)))
        return false;

    /* The driver may withdraw `accepted` without a report, which would shorten the timeout. */
    return session->state == SESSION_BACKOFF ||
           (session->state == SESSION_CONNECTING && !session->connect_op.accepted);
}

void sessions_deactivate(struct client *client)
{
    struct session_activity *activity = &client->activity;
    if (queue_empty(&activity->disconnected))
        activity->disconnected_due_ns = CLIENT_NEVER;

    /* An idle session needs no visit in the next steps, and a disconnected one none until
     * sessions_tick() activates it again. A retired one stays active, where session_free_retired()
     * finds it. */
    QUEUE_FOREACH_SAFE (link, &activity->active) {
        struct session *session = activity_session(link);
        bool idle = session_is_idle(session);
        if (session->endpoint == NULL || (!idle && !session_is_disconnected(session)))
            continue;

        session->active = false;
        queue_remove(link);
        if (idle) {
            session->pending_deadline_ns = CLIENT_NEVER; /* its requests have all ended */
        } else {
            queue_push(&activity->disconnected, link);
            activity->disconnected_due_ns =
                kho_min(activity->disconnected_due_ns, session_deadline(client, session));
        }
    }
}
