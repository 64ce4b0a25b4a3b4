/* congestion.c: owns the sessions' windows and the held key ops (congestion.h).
 *
 * admission.c offers each key op to congestion_hold(), and asks for the held ones at the end of
 * every step. Nothing here allocates or can fail. */
#include "client/lib/kv/replica/congestion.h"

#include <internal/proto/superseded.h>

#include "client/lib/kv/state/proposer.h"

/* --- Attempts --------------------------------------------------------------------------------- */

static enum traffic traffic_of(const struct key_op *key_op)
{
    return kv_call_is_write(key_op->call) ? TRAFFIC_WRITES : TRAFFIC_READS;
}

static uint64_t timeout_ns(const struct client *client, const struct key_op *key_op,
                           struct kho_now now)
{
    return patience_timeout_ns(&client->patience, &key_op->call->call, now.mono_ns);
}

/* Each ballot is an attempt, so the time that a contended key costs does not pass for a queue. */
static uint64_t attempt_started_ns(const struct key_op *key_op)
{
    const struct proposer *proposer = proposer_of(key_op);
    return kho_max(proposer->started_ns, proposer->ballot.drawn_ns);
}

static struct window_attempt attempt_of(const struct client *client, const struct key_op *key_op,
                                        enum traffic traffic, struct kho_now now)
{
    return (struct window_attempt){.started_ns = attempt_started_ns(key_op),
                                   .timeout_ns = timeout_ns(client, key_op, now),
                                   .bytes = congestion_bytes(key_op, traffic)};
}

struct window_attempt congestion_attempt(const struct client *client,
                                         const struct replica_op *replica_op, struct kho_now now)
{
    if (replica_op->key_op->call->is_catch_up)
        return (struct window_attempt){0};
    return attempt_of(client, replica_op->key_op, congestion_traffic(replica_op), now);
}

/* Returns the lead that the slowest replica needs if `lead_ns` suits the others. A write waits only
 * for a quorum's windows, so one connection of a shared link can fall behind, and its delay rises
 * with its load. If it refused the writes, their catch-ups would keep it behind (R8.8). */
static uint64_t lead_for_lagging_replica_ns(const struct key_op *key_op, uint64_t lead_ns)
{
    enum { LAG_FACTOR_MAX = 4 }; /* the load of a replica that hangs keeps rising */
    if (lead_ns == 0 || key_op->replica_count == 1 || KHO_MUTATION(lead_ignores_lag))
        return lead_ns;

    /* Smaller loads differ by chance. */
    uint64_t largest = WINDOW_OPEN_BYTES, second = WINDOW_OPEN_BYTES;
    REPLICA_FOREACH (r, key_op) {
        uint64_t load = r->session->unavailable ? 0 : r->session->windows[TRAFFIC_WRITES].load;
        second = kho_max(second, kho_min(largest, load));
        largest = kho_max(largest, load);
    }
    double factor = (double)kho_min(largest, LAG_FACTOR_MAX * second) / (double)second;
    return (uint64_t)((double)lead_ns * factor);
}

uint64_t congestion_lead_ns(const struct client *client, const struct key_op *key_op,
                            struct kho_now now)
{
    /* The leads of a key's writers would differ, so that they overtake each other more often. */
    if (busy_keys_is_contended(&client->busy_keys, key_op_busy_id(key_op), now.mono_ns) &&
        !KHO_MUTATION(busy_key_leads))
        return 0;

    uint64_t lead_ns = 0;
    REPLICA_FOREACH (r, key_op) {
        const struct congestion_window *window = &r->session->windows[TRAFFIC_WRITES];
        lead_ns = kho_max(lead_ns, congestion_window_lead_ns(window, now.mono_ns));
    }
    return lead_for_lagging_replica_ns(key_op, lead_ns);
}

/* The last key ops of a large call start late even without an overload, so they never are. */
static bool is_hopeless(const struct client *client, const struct key_op *key_op,
                        struct kho_now now)
{
    return patience_is_failing(&client->patience, now.mono_ns) &&
           key_op->call->count <= CONGESTION_SMALL_CALL_MAX &&
           patience_is_hopeless(&client->patience, &key_op->call->call, now.mono_ns);
}

/* Returns true if the key op should wait until its windows are open. A write for which others of
 * its key wait must not, because it would block them until they are hopeless too. */
static bool should_stand_back(const struct client *client, const struct key_op *key_op,
                              struct kho_now now)
{
    return is_hopeless(client, key_op, now) &&
           (queue_empty(&key_op->waiters) || KHO_MUTATION(busy_key_hopeless));
}

bool congestion_must_give_way(const struct client *client, const struct key_op *key_op,
                              struct kho_now now)
{
    return is_hopeless(client, key_op, now) && !queue_empty(&key_op->waiters) &&
           !KHO_MUTATION(late_write_takes_turn);
}

/* --- Holding key ops -------------------------------------------------------------------------- */

/* The sessions of a queued key op's replicas. One that does not exist yet is NULL. */
struct replica_sessions {
    struct session *sessions[REPLICA_INDEXES_MAX];
    uint32_t count;
    struct placements placements;
};

static void replica_sessions_find(const struct client *client, const struct key_op *key_op,
                                  struct replica_sessions *ret)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    ret->count = placements_nodes(&client->map, key_op->partition, key_op->call->replicas, nodes,
                                  &ret->placements);
    for (uint32_t k = 0; k < ret->count; k++)
        ret->sessions[k] = client->endpoints[nodes[k]]
                               ->sessions[routing_shard(client, nodes[k], key_op->partition)];
}

/* Returns true if the session's window says whether its shard has room. That includes a session
 * that makes its first connection, or a new client would let a whole burst through. */
static bool window_applies(const struct session *session)
{
    return session != NULL && !session->unavailable &&
           (session_serving(session) || (!session->was_up && !session->failing)) &&
           !KHO_MUTATION(window_ignored);
}

enum room {
    ROOM_FREE,
    ROOM_UNKNOWN, /* the replica is down or has hung, and a key op must run to find that out */
    ROOM_FULL
};

static enum room room_at(struct client *client, struct session *session,
                         const struct key_op *key_op, struct kho_now now)
{
    if (!window_applies(session))
        return ROOM_UNKNOWN;

    struct congestion_window *window = &session->windows[traffic_of(key_op)];
    const struct window_attempt waiting = {
        .started_ns = session->inflight_count > 0 ? session->waiting_since_ns : now.mono_ns,
        .timeout_ns = timeout_ns(client, key_op, now)};
    if (now.mono_ns < session->queued_until_ns) {
        congestion_window_note_warning(window, waiting, now.mono_ns);
        held_key_ops_note_window(&client->held, window, now.mono_ns);
    }

    bool full = congestion_window_full(window, now.mono_ns);
    if (congestion_window_mode(window, now.mono_ns) != WINDOW_OPEN &&
        (full || should_stand_back(client, key_op, now)))
        return ROOM_FULL;
    if (now.mono_ns > waiting.started_ns + waiting.timeout_ns / WAIT_LONG_DIVISOR)
        return ROOM_UNKNOWN;
    return full ? ROOM_FULL : ROOM_FREE;
}

enum wait {
    WAIT_NONE,
    WAIT_FOR_GROWTH, /* only open windows are full, as at the start of a bulk load */
    WAIT_FOR_OVERLOAD
};

/* A key op must wait if full windows leave it without a quorum. */
static enum wait must_wait(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    struct replica_sessions replicas;
    replica_mask_t full = 0, with_room = 0;
    replica_sessions_find(client, key_op, &replicas);

    for (uint32_t k = 0; k < replicas.count; k++) {
        enum room room = room_at(client, replicas.sessions[k], key_op, now);
        full |= room == ROOM_FULL ? replica_bit(k) : 0;
        with_room |= room == ROOM_FREE ? replica_bit(k) : 0;
    }
    if (full == 0 || placements_have_quorum(replicas.placements, with_room))
        return WAIT_NONE;

    /* These windows are still needed. One that is paused reopens without any response. */
    enum wait wait = WAIT_FOR_GROWTH;
    for (uint32_t k = 0; k < replicas.count; k++) {
        if ((full & replica_bit(k)) == 0)
            continue;
        struct congestion_window *window = &replicas.sessions[k]->windows[traffic_of(key_op)];
        congestion_window_note_held(window, now.mono_ns);
        held_key_ops_note_window(&client->held, window, now.mono_ns);

        if (congestion_window_mode(window, now.mono_ns) != WINDOW_OPEN)
            wait = WAIT_FOR_OVERLOAD;
        if (window->reopen_ns > now.mono_ns)
            client->held.check_ns = kho_min(client->held.check_ns, window->reopen_ns);
    }
    return wait;
}

/* Marks the key op as held, and returns the queue that it must join. */
static struct held_queue *held_queue_for(struct client *client, struct key_op *key_op)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count = placements_nodes(&client->map, key_op->partition, key_op->call->replicas,
                                      nodes, &placements);
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED && !key_op->held);

    /* The sum identifies the set of shards in any order. */
    uint64_t set = 0;
    for (uint32_t k = 0; k < count; k++) {
        uint64_t shard =
            (uint64_t)nodes[k] << 32 | routing_shard(client, nodes[k], key_op->partition);
        set += kho_splitmix(&shard);
    }

    /* A queue stands still while its next write's write window is full (R4). */
    if (kv_call_stores(key_op->call) && !KHO_MUTATION(deletes_held_behind_puts))
        set = set * WRITE_CLASSES + key_op->call->write_class;

    /* Large calls have queues of their own, so that a small call does not wait behind a batch. */
    bool large = key_op->call->count > CONGESTION_SMALL_CALL_MAX;
    uint64_t index = (set * 2 + large) % HELD_SETS * TRAFFIC_KINDS + traffic_of(key_op);
    client->held.used_queues |= UINT64_C(1) << index;
    key_op->held = true;
    return &client->held.queues[index];
}

bool congestion_hold(struct client *client, struct key_op *key_op, struct kho_now now)
{
    enum wait wait = must_wait(client, key_op, now);
    if (wait == WAIT_NONE)
        return false;
    queue_push(&held_queue_for(client, key_op)->fresh, &key_op->link);
    client->observed.held += wait == WAIT_FOR_OVERLOAD;
    return true;
}

static struct key_op *key_op_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct key_op, link);
}

void congestion_hold_again(struct client *client, struct key_op *key_op)
{
    queue_push_front(&held_queue_for(client, key_op)->fresh, &key_op->link);
}

static const struct call *call_at(struct queue *link)
{
    return &key_op_at(link)->call->call;
}

struct key_op *congestion_next(struct client *client, uint64_t *skipped_queues, struct kho_now now)
{
    struct held_key_ops *held = &client->held;
    if (*skipped_queues == 0)
        held->check_ns = now.mono_ns + KHO_SHORT_QUEUE_NS;

    /* Queues may share a shard, so they take turns. */
    uint32_t first = held->last_queue + 1;
    for (uint32_t i = 0; i < HELD_QUEUES; i++) {
        uint32_t index = (first + i) % HELD_QUEUES;
        uint64_t bit = UINT64_C(1) << index;
        if ((held->used_queues & ~*skipped_queues & bit) == 0)
            continue;

        struct queue *link =
            held_queue_next(&held->queues[index], &client->patience, call_at, now.mono_ns);
        if (link == NULL) {
            held->used_queues &= ~bit;
            continue;
        }

        struct key_op *key_op = key_op_at(link);
        if ((kv_call_stores(key_op->call) &&
             write_window_full(key_op_write_window(client, key_op))) ||
            must_wait(client, key_op, now) != WAIT_NONE) {
            *skipped_queues |= bit;
            continue;
        }

        held->last_queue = index;
        return key_op;
    }
    return NULL;
}

/* --- Feedback --------------------------------------------------------------------------------- */

/* Returns true if the shard has deferred writes since this put began. The put's delay then shows a
 * lack of space, and must not shrink the window that deletes share with it (R4). */
static bool awaited_space(const struct replica_op *replica_op)
{
    const struct kv_call *call = replica_op->key_op->call;
    return kv_call_is_write(call) && call->write_class == WRITES_OF_VALUES &&
           replica_op->session->deferred_until_ns > call->call.started_ns;
}

/* Returns how long the key op has waited before it started, or 0 if callers give up. A larger
 * window would not save their calls. */
static uint64_t needlessly_held_ns(const struct client *client, const struct key_op *key_op,
                                   struct kho_now now)
{
    uint64_t started_ns = proposer_of(key_op)->started_ns;
    if (patience_is_failing(&client->patience, now.mono_ns))
        return 0;
    return started_ns - kho_min(started_ns, key_op->call->call.started_ns);
}

void congestion_note_success(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    enum traffic traffic = traffic_of(key_op);
    uint64_t delay_ns = now.mono_ns - attempt_started_ns(key_op);
    uint32_t bytes = congestion_bytes(key_op, traffic);
    uint64_t held_ns = needlessly_held_ns(client, key_op, now);

    /* A read asks only a quorum. A write's last replica has the same load, and is about to answer.
     */
    REPLICA_FOREACH (r, key_op) {
        if (r->report == REPORT_NONE && r->proposal == PROPOSAL_OPEN && r->stage == REPLICA_OP_IDLE)
            continue;
        struct congestion_window *window = &r->session->windows[traffic];
        if (congestion_window_is_at_ease(window, delay_ns, bytes, now.mono_ns) || awaited_space(r))
            continue;

        congestion_window_note_success(window, attempt_of(client, key_op, traffic, now), held_ns,
                                       now.mono_ns);
        held_key_ops_note_window(&client->held, window, now.mono_ns);
    }
}

void congestion_limit_runs(const struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (queue_empty(&key_op->waiters) || KHO_MUTATION(runs_grow_unbounded))
        return;

    uint64_t took_ns = now.mono_ns - attempt_started_ns(key_op) + 1;
    uint64_t allowed_ns = timeout_ns(client, key_op, now) / WAIT_LONG_DIVISOR;
    uint64_t puts = (run_superseded(key_op) + 1) * allowed_ns / took_ns;
    key_op->run_puts_max = (uint16_t)kho_min(kho_max(puts, 1), SUPERSEDED_MAX + 1);
}

/* A write on condition of a version follows a get, whose work is wasted if the write times out. If
 * gets are short of room too, they have probably taken that of the writes, and must give way. */
static void note_wasted_get(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    struct replica_sessions replicas;
    replica_sessions_find(client, key_op, &replicas);

    for (uint32_t k = 0; k < replicas.count; k++) {
        struct session *session = replicas.sessions[k];
        if (session == NULL)
            continue;
        congestion_window_note_waste(&session->windows[TRAFFIC_READS], session->crowded,
                                     now.mono_ns);
        held_key_ops_note_window(&client->held, &session->windows[TRAFFIC_READS], now.mono_ns);
    }
}

/* Tells the windows of the replicas that have let a running key op wait. */
static void note_unanswered(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    enum traffic traffic = traffic_of(key_op);
    struct window_attempt attempt = attempt_of(client, key_op, traffic, now);
    attempt.timeout_ns = now.mono_ns - key_op->call->call.started_ns;

    /* A shard that has answered nothing at all has rather failed, and later calls must run to
     * report that. Each response brings the node's time. */
    REPLICA_FOREACH (r, key_op) {
        struct session *session = r->session;
        if (r->stage == REPLICA_OP_IDLE || session->wall_received_ns <= attempt.started_ns ||
            awaited_space(r))
            continue;
        congestion_window_note_timeout(&session->windows[traffic], attempt, now.mono_ns);
        held_key_ops_note_window(&client->held, &session->windows[traffic], now.mono_ns);
    }
}

void congestion_note_failure(struct client *client, struct kv_call *call, bool cancelled,
                             struct kho_now now)
{
    /* No caller waits for a catch-up, and the client cancels its own calls for other reasons. */
    if (call->state != KV_CALL_RUNNING || call->is_catch_up ||
        (cancelled && call->internal_end != NULL) ||
        !patience_note_failure(&client->patience, &call->call, cancelled, now.mono_ns))
        return;

    for (struct key_op *key_op = call->key_ops; key_op < call->key_ops + call->count; key_op++) {
        key_op->key_is_late = true;
        if (!key_op->held && !key_op_is_running(key_op))
            continue;

        if (key_op_condition(key_op).kind == KHO_IF_VERSION &&
            !KHO_MUTATION(gets_crowd_out_updates))
            note_wasted_get(client, key_op, now);
        if (key_op->state == KEY_OP_PROPOSING && key_op->run != NULL)
            congestion_limit_runs(client, key_op, now);
        note_unanswered(client, key_op, now);
    }
}

void congestion_note_overtaken(struct client *client, const struct replica_op *replica_op,
                               struct kho_now now)
{
    const struct key_op *key_op = replica_op->key_op;
    struct congestion_window *window = &replica_op->session->windows[TRAFFIC_WRITES];
    if (awaited_space(replica_op))
        return;

    congestion_window_note_overtaken(window, attempt_of(client, key_op, TRAFFIC_WRITES, now),
                                     key_op_is_running(key_op), now.mono_ns);
    held_key_ops_note_window(&client->held, window, now.mono_ns);
}

void congestion_note_shed(struct client *client, const struct replica_op *replica_op,
                          struct kho_now now)
{
    const struct key_op *key_op = replica_op->key_op;
    enum traffic traffic = congestion_traffic(replica_op);
    struct congestion_window *windows = replica_op->session->windows;
    client->observed.shed++;

    bool failing = patience_is_failing(&client->patience, now.mono_ns);
    uint64_t left_ns = kho_max(key_op->call->call.deadline_ns, now.mono_ns) - now.mono_ns;
    congestion_window_note_shed(&windows[traffic], congestion_bytes(key_op, traffic), failing,
                                left_ns, &client->random, now.mono_ns);
    held_key_ops_note_window(&client->held, &windows[traffic], now.mono_ns);

    /* A write also sends PROBEs and READs, whose repetition must pause too. */
    if (replica_op->kind != REPLICA_OP_PREPARE && windows[TRAFFIC_READS].retry_ns == 0)
        windows[TRAFFIC_READS].retry_ns = windows[traffic].retry_ns;
}

bool congestion_should_yield(const struct client *client, const struct key_op *key_op,
                             struct kho_now now)
{
    if (should_stand_back(client, key_op, now))
        return true;
    REPLICA_FOREACH (r, key_op)
        if (r->stage == REPLICA_OP_SENT || r->report != REPORT_NONE)
            return false;
    return true;
}
