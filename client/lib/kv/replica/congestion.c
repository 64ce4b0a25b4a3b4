/* congestion.c: owns the sessions' windows and the held key ops (congestion.h).
 *
 * admission.c offers each key op to congestion_hold(), and asks for the held ones at the end of
 * every step. Nothing here allocates or can fail. */
#include "client/lib/kv/replica/congestion.h"

#include "client/lib/kv/state/proposer.h"

#define CHECK_NS       (100 * CLIENT_MS_NS) /* the longest time between looks at held key ops */
#define BACKOFF_MIN_NS (10 * CLIENT_MS_NS)
#define BACKOFF_MAX_NS (1000 * CLIENT_MS_NS)
#define RETRY_DIVISOR  32u /* a key op that has begun pauses for this part of the backoff */

/* How many older key ops a shed one passes at most, to find its place among the held ones. */
enum { REQUEUE_PASSED_MAX = 256 };

/* --- Times ------------------------------------------------------------------------------------ */

static uint64_t timeout_ns(const struct key_op *key_op)
{
    return call_timeout_ns(&key_op->call->call);
}

static uint64_t time_left_ns(const struct key_op *key_op, struct kho_now now)
{
    return kho_max(key_op->call->call.deadline_ns, now.mono_ns) - now.mono_ns;
}

static uint64_t running_ns(const struct key_op *key_op, struct kho_now now)
{
    return now.mono_ns - kho_min(proposer_of(key_op)->started_ns, now.mono_ns);
}

struct call_timing key_op_timing(const struct key_op *key_op)
{
    if (key_op->call->is_catch_up)
        return (struct call_timing){0};
    return (struct call_timing){proposer_of(key_op)->started_ns, timeout_ns(key_op)};
}

static bool calls_are_failing(const struct client *client, struct kho_now now)
{
    return now.mono_ns < client->held.failing_until_ns;
}

/* The last key ops of a large call start late even without an overload, so it never gives up. Nor
 * does a write for which others of its key wait. It would block them until its deadline, so each of
 * them would be hopeless in turn, for as long as the key is written. */
static bool is_hopeless(const struct client *client, const struct key_op *key_op,
                        struct kho_now now)
{
    return calls_are_failing(client, now) && key_op->call->count <= CONGESTION_SMALL_CALL_MAX &&
           (queue_empty(&key_op->waiters) || KHO_MUTATION(busy_key_hopeless)) &&
           held_is_hopeless(key_op->call->call.deadline_ns, timeout_ns(key_op), now.mono_ns);
}

/* --- Windows ---------------------------------------------------------------------------------- */

static enum traffic traffic_of(const struct key_op *key_op)
{
    return kv_call_is_write(key_op->call) ? TRAFFIC_WRITES : TRAFFIC_READS;
}

/* Returns the replica ops that are in flight or wait to be sent. */
static uint64_t window_load(const struct session *session, enum traffic traffic)
{
    const uint32_t *waiting = session->waiting_count;
    return (uint64_t)session->windows[traffic].sent +
           (traffic == TRAFFIC_WRITES ? waiting[REPLICA_OP_PREPARE] + waiting[REPLICA_OP_WRITE]
                                      : waiting[REPLICA_OP_PROBE] + waiting[REPLICA_OP_READ]);
}

bool congestion_window_is_full(const struct session *session, enum traffic traffic,
                               struct kho_now now)
{
    return congestion_window_full(&session->windows[traffic], window_load(session, traffic),
                                  now.mono_ns);
}

static void note_loss(struct client *client, struct session *session, enum traffic traffic,
                      struct kho_now now)
{
    struct congestion_window *window = &session->windows[traffic];
    congestion_window_note_loss(window, window_load(session, traffic), now.mono_ns);
    held_key_ops_note_limit(&client->held, window);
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

/* Limits a window whose shard has warned of a long queue, once the client's own requests have spent
 * an eighth of their timeout in it. Their responses would come too late to show that, because all
 * calls until then would have joined the queue. */
static void heed_warning(struct session *session, const struct key_op *key_op, struct kho_now now)
{
    enum traffic traffic = traffic_of(key_op);
    if (now.mono_ns < session->queued_until_ns && session->inflight_count > 0 &&
        now.mono_ns >= session->waiting_since_ns + timeout_ns(key_op) / 8 &&
        !KHO_MUTATION(warning_limits_nothing))
        congestion_window_impose(&session->windows[traffic], window_load(session, traffic),
                                 now.mono_ns);
}

/* Returns true if full windows leave the key op without a quorum. For a hopeless key op, every
 * limited window is full. A replica that is down or has hung has no room either, but it alone holds
 * nothing back: the key op must run to find that out. */
static bool must_wait(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    struct replica_sessions replicas;
    enum traffic traffic = traffic_of(key_op);
    replica_mask_t full = 0, open = 0;
    bool hopeless = is_hopeless(client, key_op, now);
    replica_sessions_find(client, key_op, &replicas);

    for (uint32_t k = 0; k < replicas.count; k++) {
        struct session *session = replicas.sessions[k];
        if (session == NULL || !session_serving(session) || session->unavailable)
            continue;

        heed_warning(session, key_op, now);
        bool limited = now.mono_ns < session->windows[traffic].limited_until_ns;
        if (congestion_window_is_full(session, traffic, now) || (limited && hopeless))
            full |= replica_bit(k);
        else if (session->inflight_count == 0 ||
                 now.mono_ns < session->waiting_since_ns + timeout_ns(key_op) / 4)
            open |= replica_bit(k);
    }
    if (full == 0 || placements_have_quorum(replicas.placements, open))
        return false;

    /* These windows are still needed. One that is paused reopens without any response. */
    for (uint32_t k = 0; k < replicas.count; k++) {
        if ((full & replica_bit(k)) == 0)
            continue;
        struct congestion_window *window = &replicas.sessions[k]->windows[traffic];
        congestion_window_prolong(window, now.mono_ns);
        held_key_ops_note_limit(&client->held, window);
        if (window->reopen_ns > now.mono_ns)
            client->held.check_ns = kho_min(client->held.check_ns, window->reopen_ns);
    }
    return true;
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

    uint64_t index = set % HELD_SETS * TRAFFIC_KINDS + traffic_of(key_op);
    client->held.used_queues |= UINT64_C(1) << index;
    key_op->held = true;
    return &client->held.queues[index];
}

bool congestion_hold(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (!must_wait(client, key_op, now))
        return false;
    queue_push(&held_queue_for(client, key_op)->fresh, &key_op->link);
    client->observed.held++;
    return true;
}

static struct key_op *key_op_at(struct queue *link)
{
    return KHO_CONTAINER_OF(link, struct key_op, link);
}

void congestion_hold_again(struct client *client, struct key_op *key_op)
{
    struct queue *fresh = &held_queue_for(client, key_op)->fresh, *before = fresh;

    /* A burst is shed from its oldest call on, so those that have returned before must stay ahead.
     * The search is limited, because a client may have very many. */
    for (uint32_t passed = 0; passed < REQUEUE_PASSED_MAX && before->next != fresh; passed++) {
        if (key_op_at(before->next)->call->call.deadline_ns >= key_op->call->call.deadline_ns ||
            KHO_MUTATION(shed_burst_reversed))
            break;
        before = before->next;
    }
    queue_push_front(before, &key_op->link);
}

static bool is_stale(struct queue *link, uint64_t now_ns)
{
    const struct call *call = &key_op_at(link)->call->call;
    return held_is_stale(call->deadline_ns, call_timeout_ns(call), now_ns);
}

struct key_op *congestion_next(struct client *client, uint64_t *skipped_queues, struct kho_now now)
{
    struct held_key_ops *held = &client->held;
    struct key_op *best = NULL;
    bool failing = calls_are_failing(client, now);
    if (*skipped_queues == 0)
        held->check_ns = now.mono_ns + CHECK_NS;

    /* Queues may share a shard, so they take turns. A stale key op starts only if no other can. */
    uint32_t first = held->last_queue + 1;
    for (uint32_t i = 0; i < HELD_QUEUES; i++) {
        uint32_t index = (first + i) % HELD_QUEUES;
        uint64_t bit = UINT64_C(1) << index;
        if ((held->used_queues & ~*skipped_queues & bit) == 0)
            continue;

        struct queue *link = held_queue_next(&held->queues[index], failing, is_stale, now.mono_ns);
        if (link == NULL) {
            held->used_queues &= ~bit;
            continue;
        }

        struct key_op *key_op = key_op_at(link);
        if ((kv_call_stores(key_op->call) && write_window_full(&client->write_window)) ||
            must_wait(client, key_op, now)) {
            *skipped_queues |= bit;
        } else {
            best = key_op;
            held->last_queue = index;
            if (!failing || !is_stale(link, now.mono_ns))
                break;
        }
    }
    return best;
}

/* --- Feedback --------------------------------------------------------------------------------- */

void congestion_note_success(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    enum traffic traffic = traffic_of(key_op);
    uint64_t took_ns = running_ns(key_op, now), allowed_ns = timeout_ns(key_op);
    bool suspected =
        congestion_suspected(&client->held.baselines[traffic], took_ns, allowed_ns, now.mono_ns);
    if (!suspected && !congestion_possible(client, now))
        return;

    REPLICA_FOREACH (r, key_op) {
        struct congestion_window *window = &r->session->windows[traffic];
        uint64_t load = window_load(r->session, traffic);

        /* A short queue cannot be the cause of the delay. */
        if (suspected && load >= CONGESTION_QUEUE_MIN) {
            congestion_window_impose(window, load, now.mono_ns);
            held_key_ops_note_limit(&client->held, window);
        }
        if (r->report != REPORT_NONE || r->proposal != PROPOSAL_OPEN)
            congestion_window_note_success(window, load, took_ns, allowed_ns, now.mono_ns);
    }
}

/* Returns true if a queue explains why the replica has not answered. A shard that has answered
 * nothing at all has rather failed, and later calls must run to report that. */
static bool has_queue(const struct replica_op *replica_op, struct kho_now now)
{
    const struct session *session = replica_op->session;
    enum traffic traffic = traffic_of(replica_op->key_op);
    if (!session_serving(session))
        return false;
    if (now.mono_ns < kho_max(session->windows[traffic].limited_until_ns, session->queued_until_ns))
        return true;

    /* Each response brings the node's time. */
    bool responds = session->wall_received_ns > proposer_of(replica_op->key_op)->started_ns;
    return responds && window_load(session, traffic) >= CONGESTION_QUEUE_MIN;
}

/* A write on condition of a version follows a get, whose work is wasted if the write times out. If
 * gets are short of room too, they have probably taken that of the writes, and must give way. */
static void note_wasted_get(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    struct replica_sessions replicas;
    replica_sessions_find(client, key_op, &replicas);

    for (uint32_t k = 0; k < replicas.count; k++) {
        struct session *session = replicas.sessions[k];
        if (session == NULL || now.mono_ns >= session->windows[TRAFFIC_READS].limited_until_ns)
            continue;
        if (session->crowded)
            congestion_window_note_crowding(&session->windows[TRAFFIC_READS]);
        note_loss(client, session, TRAFFIC_READS, now);
    }
}

void congestion_note_timeout(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    /* No caller waits for a catch-up. */
    if (key_op->call->is_catch_up || (!key_op->held && !key_op_is_running(key_op)))
        return;
    client->held.failing_until_ns =
        kho_max(client->held.failing_until_ns, now.mono_ns + 2 * timeout_ns(key_op));

    if (key_op_condition(key_op).kind == KHO_IF_VERSION && congestion_possible(client, now) &&
        !KHO_MUTATION(gets_crowd_out_updates))
        note_wasted_get(client, key_op, now);

    /* A key op that has started late says nothing about the shards. */
    if (key_op->held || running_ns(key_op, now) < timeout_ns(key_op) / 2)
        return;

    enum traffic traffic = traffic_of(key_op);
    REPLICA_FOREACH (r, key_op)
        if (r->stage != REPLICA_OP_IDLE && has_queue(r, now))
            note_loss(client, r->session, traffic, now);
}

void congestion_note_shed(struct client *client, const struct replica_op *replica_op,
                          struct kho_now now)
{
    struct session *session = replica_op->session;
    enum traffic traffic = traffic_of(replica_op->key_op);
    struct congestion_window *window = &session->windows[traffic];
    client->observed.shed++;
    note_loss(client, session, traffic, now);

    /* A write also sends PROBEs and READs, whose repetition must pause too. */
    struct congestion_window *sender = congestion_window_of(session, replica_op->kind);
    if (sender != window && sender->retry_ns == 0)
        sender->retry_ns = now.mono_ns + BACKOFF_MIN_NS;
    if (window->retry_ns != 0)
        return;

    /* Refusals must stay cheap however many clients there are, so the pause doubles. Its random
     * part spreads the clients out. */
    window->backoff_ns = kho_min(kho_max(2 * window->backoff_ns, BACKOFF_MIN_NS), BACKOFF_MAX_NS);
    uint64_t pause_ns = window->backoff_ns;

    /* While all calls may still fit, those that have waited longest try most often. */
    if (!calls_are_failing(client, now))
        pause_ns = kho_min(pause_ns, BACKOFF_MIN_NS + time_left_ns(replica_op->key_op, now) / 16);
    pause_ns -= kho_random_below(&client->random, pause_ns / 2);

    window->reopen_ns = kho_max(window->reopen_ns, now.mono_ns + pause_ns);
    window->retry_ns = now.mono_ns + kho_max(pause_ns / RETRY_DIVISOR, BACKOFF_MIN_NS / 2);
}

bool congestion_should_yield(const struct client *client, const struct key_op *key_op,
                             struct kho_now now)
{
    if (is_hopeless(client, key_op, now))
        return true;
    REPLICA_FOREACH (r, key_op)
        if (r->stage == REPLICA_OP_SENT || r->report != REPORT_NONE)
            return false;
    return true;
}
