/* hedge.c: repeats a read at another replica if the first one is late.
 *
 * It owns the READ and PROBE frames that may still be hedged, in order of sending, and the latency
 * statistics (latency.h). Normally a frame is packed, sent and answered in time, and its latency
 * goes into the histogram.
 *
 * Each session tracks its 99th percentile latency. A request is late if it takes longer than the
 * median of those percentiles. That threshold is at least HEDGE_AFTER_MIN and at most the option
 * hedge_ms. Until latencies are known, it is hedge_ms. The reads of a late frame are sent to other
 * replicas.
 *
 * Hedges are paid from a budget: each new read adds 1, and each hedge costs HEDGE_COST. Apart from
 * a burst of HEDGE_BURST_MAX, such hedges are therefore at most 5 % of the reads, and an overload
 * that makes every read late does not double the load. A node that is completely silent for
 * hedge_ms has probably failed, so its reads are hedged regardless of the budget. A node that is
 * much slower than the others is chosen last for a while.
 *
 * If a quorum of a key's replicas takes longer than hedge_ms, the cause is a queue or a slow link,
 * and hedges would only add to the load (R18). Both thresholds then rise to QUORUM_LAG_FACTOR times
 * that quorum's response time. The same holds if reads are waiting at all of the replicas. A node
 * that hangs is thus still hidden, only later.
 *
 * A large value always takes longer than that threshold, and reading it twice is expensive. A read
 * that may return one is therefore hedged only if the node is silent, or if nothing of it has
 * arrived after HEDGE_LARGE_FACTOR times hedge_ms, as with a stalled disk.
 *
 * Nothing here can fail. If no other replica is reachable, a hedge sends nothing. */
#include "client/lib/kv/quorum/hedge.h"

#include <internal/base/quantities.h>

#include "client/lib/kv/quorum/read.h"
#include "client/lib/kv/replica/replica_op.h"

#define HEDGE_AFTER_MIN    MS_NS
#define HEDGE_COST         20u
#define HEDGE_BURST_MAX    512u
#define HEDGE_SLOW_FACTOR  4u
#define HEDGE_LARGE_FACTOR 10u
#define HEDGE_SLOW_NS      (2000 * MS_NS)   /* how long a slow node is avoided */
#define HEDGE_LARGE_NS     (600000 * MS_NS) /* how long more large values are expected */

static const enum replica_op_kind hedge_kinds[] = {REPLICA_OP_READ, REPLICA_OP_PROBE};

static bool hedge_is_kind(enum replica_op_kind kind)
{
    return kind == REPLICA_OP_READ || kind == REPLICA_OP_PROBE;
}

/* --- The budget ------------------------------------------------------------------------------- */

void hedge_init(struct client *client)
{
    client->hedge_budget = (uint64_t)HEDGE_COST * HEDGE_BURST_MAX;
}

void hedge_budget_add(struct client *client)
{
    if (client->hedge_budget < (uint64_t)HEDGE_COST * HEDGE_BURST_MAX)
        client->hedge_budget++;
}

/* --- Large values ----------------------------------------------------------------------------- */

static uint64_t *hedge_large_until_ns(struct client *client, const struct key_op *key_op)
{
    return &client->large_until_ns[key_op->call->collection % KHO_COUNT_OF(client->large_until_ns)];
}

void hedge_note_large(struct client *client, const struct key_op *key_op, struct kho_now now)
{
    *hedge_large_until_ns(client, key_op) = now.mono_ns + HEDGE_LARGE_NS;
}

/* Returns true for the READ of an object's chunk, or of a value in a collection that has recently
 * had large ones. */
static bool hedge_may_be_large(struct client *client, const struct replica_op *replica_op,
                               struct kho_now now)
{
    const struct key_op *key_op = replica_op->key_op;
    const struct record *record = &key_op->record;
    if (replica_op->kind != REPLICA_OP_READ || !key_op->want_value)
        return false;
    return key_op->call->in_objects
               ? object_key_name_len(record->key, record->key_len) < record->key_len
               : now.mono_ns < *hedge_large_until_ns(client, key_op);
}

/* --- Lagging quorums -------------------------------------------------------------------------- */

static uint64_t hedge_lag_ns(const struct session *session, struct kho_now now)
{
    uint64_t lag_ns =
        now.mono_ns < session->lag_noted_ns + KHO_OBSERVATION_KEPT_NS ? session->lag_ns : 0;

    /* The shard's warning of a long queue counts until a response time has been noted after it. */
    bool warned = session->queued_until_ns >
                  kho_max(now.mono_ns, session->lag_noted_ns + KHO_OVERLOAD_KEPT_NS);
    return warned ? kho_max(lag_ns, 2 * KHO_LONG_QUEUE_NS) : lag_ns;
}

/* A longer response time counts at once. A shorter one only halves the lag, and only now and then,
 * because a node with a busy disk still serves its cache. A PROBE needs no disk at all, so it
 * proves nothing. Time alone does not either: a client with few calls would forget between any two.
 */
static void hedge_note_lag(struct session *session, enum replica_op_kind kind, uint64_t took_ns,
                           struct kho_now now)
{
    uint64_t lag_ns = hedge_lag_ns(session, now);
    bool halves =
        kind == REPLICA_OP_READ && now.mono_ns >= session->lag_noted_ns + KHO_HALF_LIFE_NS;
    if (took_ns < lag_ns && !halves)
        return;
    session->lag_ns = kho_max(took_ns, lag_ns / 2);
    session->lag_noted_ns = now.mono_ns;
}

/* Returns how long the fastest quorum of the key op's replicas takes, or 0 if that is within
 * hedge_ms. */
static uint64_t hedge_quorum_lag_ns(const struct client *client, const struct key_op *key_op,
                                    struct kho_now now)
{
    /* Each pass admits the replicas with the next longer lag. */
    for (uint64_t lag_ns = client->hedge_ns;;) {
        uint64_t next_ns = CLIENT_NEVER;
        replica_mask_t within = 0;
        REPLICA_FOREACH (r, key_op) {
            uint64_t own_ns = hedge_lag_ns(r->session, now);
            if (own_ns <= lag_ns)
                within |= replica_op_bit(r);
            else
                next_ns = kho_min(next_ns, own_ns);
        }

        if (next_ns == CLIENT_NEVER || placements_have_quorum(key_op->placements, within))
            return lag_ns > client->hedge_ns ? lag_ns : 0;
        lag_ns = next_ns;
    }
}

/* Returns how long a read of this key op is not late in any case. */
static uint64_t hedge_patience_ns(const struct client *client, const struct key_op *key_op,
                                  struct kho_now now)
{
    uint64_t lag_ns =
        KHO_MUTATION(hedge_ignores_lag) ? 0 : hedge_quorum_lag_ns(client, key_op, now);
    if (lag_ns != 0 && KHO_MUTATION(no_late_hedge))
        return 3600000 * MS_NS;
    return QUORUM_LAG_FACTOR * lag_ns;
}

/* --- Latency statistics ----------------------------------------------------------------------- */

void hedge_frame_packed(const struct client *client, struct request_frame *frame,
                        const struct key_op *first, struct kho_now now)
{
    struct session *session = frame->session;
    session->patience_ns = hedge_patience_ns(client, first, now);

    queue_init(&frame->unhedged);
    frame->send_serial = session->send_serial + 1;
    frame->sent_ns = now.mono_ns;
    if (hedge_is_kind((enum replica_op_kind)frame->kind))
        queue_push(&session->unhedged[frame->kind], &frame->unhedged);
}

/* Sets `sent_ns` of the frames in this send to the current time. The step that packed them may have
 * been long, and that time must not count as the node's latency. */
void hedge_sent(struct session *session, uint64_t send_serial, struct kho_now now)
{
    for (size_t i = 0; i < KHO_COUNT_OF(hedge_kinds); i++) {
        QUEUE_FOREACH (link, &session->unhedged[hedge_kinds[i]]) {
            struct request_frame *frame = KHO_CONTAINER_OF(link, struct request_frame, unhedged);
            if (frame->send_serial > send_serial)
                break;
            if (frame->send_serial == send_serial)
                frame->sent_ns = kho_max(frame->sent_ns, now.mono_ns);
        }
    }
}

/* Updates the running estimate of the median of the sessions' 99th percentiles. `p99` is one
 * session's 99th percentile. The estimate moves towards it by at most an eighth of its own value,
 * so a minority of slow nodes cannot move the estimate far. */
static void hedge_update_median(struct client *client, enum replica_op_kind kind, uint64_t p99)
{
    uint64_t *median = &client->hedge_after_ns[kind];
    if (*median == 0)
        *median = p99;
    else if (p99 > *median)
        *median = kho_min(p99, *median + *median / 8);
    else
        *median = kho_max(p99, *median - *median / 8);
}

void hedge_frame_ended(struct client *client, struct request_frame *frame, int status,
                       struct kho_now now)
{
    enum replica_op_kind kind = (enum replica_op_kind)frame->kind;
    struct session *session = frame->session;
    queue_remove(&frame->unhedged);

    /* A node sheds or marks requests only if it has a queue, however quickly it says so. */
    if (status == KHO_EBUSY || (status == 0 && session->crowded))
        hedge_note_lag(session, kind, KHO_LONG_QUEUE_NS, now);

    /* Large values and signatures always take longer, and would make the node look slow. */
    if (status != 0 || !hedge_is_kind(kind) || frame->had_large_value || frame->attested)
        return;
    hedge_note_lag(session, kind, now.mono_ns - kho_min(frame->sent_ns, now.mono_ns), now);

    /* This window only feeds the node's counter read_p99_us. Hedging uses the histogram below. */
    if (kind == REPLICA_OP_READ && session->endpoint != NULL)
        latency_window_add(&session->endpoint->observed.read_latency, now.mono_ns - frame->sent_ns,
                           now.mono_ns);

    /* Only some samples update the percentile, and the node is judged only then. */
    struct latency *latency = &session->latency[kind];
    if (!latency_add(latency, now.mono_ns - frame->sent_ns, now.mono_ns))
        return;

    uint64_t p99 = latency_p99(latency);
    hedge_update_median(client, kind, p99);
    if (p99 <= HEDGE_SLOW_FACTOR * kho_max(client->hedge_after_ns[kind], HEDGE_AFTER_MIN))
        return;

    /* Avoid this slow node for a while. Clear its histograms, so that it is judged only by new
     * samples when it is used again. */
    session->slow_until_ns = now.mono_ns + HEDGE_SLOW_NS;
    memset(session->latency, 0, sizeof session->latency);
}

/* Returns the time after which a request of this kind is late. */
static uint64_t hedge_after(const struct client *client, const struct session *session,
                            enum replica_op_kind kind)
{
    uint64_t after = client->hedge_after_ns[kind];
    if (after == 0 || session->patience_ns != 0)
        return replica_session_silence_ns(client, session);
    return kho_min(kho_max(after, HEDGE_AFTER_MIN), client->hedge_ns);
}

/* Returns the time after which a request for a large value is late. */
static uint64_t hedge_after_large(const struct client *client, const struct session *session)
{
    return kho_max(HEDGE_LARGE_FACTOR * client->hedge_ns, session->patience_ns);
}

/* --- Late reads ------------------------------------------------------------------------------- */

/* Returns true if reads wait to be sent on the session, and none has been moved since the node last
 * responded. Reads are moved to other replicas only once per period of silence, because a read that
 * is queued here again had no other replica to go to. */
static bool hedge_waiting_stuck(const struct session *session)
{
    return session->waiting_count[REPLICA_OP_READ] + session->waiting_count[REPLICA_OP_PROBE] > 0 &&
           session->reads_moved_ns != session->waiting_since_ns;
}

/* Returns true if the op belongs to an unfinished read that may have another replica to try. */
static bool hedge_helps(const struct replica_op *replica_op)
{
    return replica_op != NULL && key_op_is_reading(replica_op->key_op) &&
           (replica_op->kind == REPLICA_OP_READ || !replica_op->key_op->queried_all);
}

/* Hedges the entries of a frame. If `silent` is set, the node seems to have hung, and the
 * hedge budget is ignored. Returns false if the budget ran out before the last entry. */
static bool hedge_frame(struct client *client, struct request_frame *frame, bool silent,
                        struct kho_now now)
{
    for (; frame->hedged < frame->count; frame->hedged++) {
        struct replica_op *replica_op = frame->replica_ops[frame->hedged];
        if (!hedge_helps(replica_op))
            continue;

        /* Reading a large value twice is expensive, so its frame gets more time. */
        if (!silent && now.mono_ns - frame->sent_ns < hedge_after_large(client, frame->session) &&
            hedge_may_be_large(client, replica_op, now)) {
            queue_remove(&frame->unhedged);
            queue_push(&frame->session->unhedged_large, &frame->unhedged);
            return true;
        }

        if (!silent && client->hedge_budget < HEDGE_COST)
            return false;
        client->hedge_budget -= kho_min(client->hedge_budget, HEDGE_COST);
        client->observed.hedges++;

        /* A late READ needs another source of the record. A late PROBE needs only another vote. */
        if (replica_op->kind == REPLICA_OP_READ)
            reader_hedge(client, replica_op->key_op, now);
        else
            reader_probe_all(client, replica_op->key_op, now);
    }

    queue_remove(&frame->unhedged);
    return true;
}

static bool hedge_possible(const struct client *client, const struct session *session)
{
    return session->state == SESSION_UP && session->inflight_count > 0 &&
           client->hedge_ns != CLIENT_NEVER;
}

bool hedge_must_move_reads(const struct client *client, const struct session *session,
                           struct kho_now now)
{
    return hedge_possible(client, session) && hedge_waiting_stuck(session) &&
           now.mono_ns - session->waiting_since_ns >= replica_session_silence_ns(client, session);
}

/* Returns when the oldest frame of a list has waited for `after_ns`, or CLIENT_NEVER. */
static uint64_t hedge_due_ns(const struct queue *unhedged, uint64_t after_ns)
{
    if (queue_empty(unhedged))
        return CLIENT_NEVER;
    return KHO_CONTAINER_OF(unhedged->next, struct request_frame, unhedged)->sent_ns + after_ns;
}

/* Hedges the frames of a list that have waited for `after_ns`, while the budget lasts. */
static void hedge_list(struct client *client, struct queue *unhedged, uint64_t after_ns,
                       bool silent, struct kho_now now)
{
    while (hedge_due_ns(unhedged, after_ns) <= now.mono_ns) {
        struct request_frame *frame =
            KHO_CONTAINER_OF(unhedged->next, struct request_frame, unhedged);
        if (frame->large_replica_op != NULL && !silent) { /* a large value is arriving */
            frame->sent_ns = now.mono_ns;
            queue_remove(&frame->unhedged);
            queue_push(&frame->session->unhedged_large, &frame->unhedged);
        } else if (!hedge_frame(client, frame, silent, now)) {
            frame->session->hedge_wait_ns =
                now.mono_ns +
                hedge_after(client, frame->session, (enum replica_op_kind)frame->kind);
            return;
        }
    }
}

/* Returns the session's oldest READ that may still be hedged, or NULL. */
static const struct request_frame *hedge_oldest_read(const struct session *session)
{
    const struct queue *unhedged = &session->unhedged[REPLICA_OP_READ];
    return queue_empty(unhedged) ? NULL
                                 : KHO_CONTAINER_OF(unhedged->next, struct request_frame, unhedged);
}

/* Returns how long a read would have to wait at the session's shard, as far as the client knows. */
static uint64_t hedge_wait_at_ns(const struct client *client, const struct session *session,
                                 struct kho_now now)
{
    const struct request_frame *frame = hedge_oldest_read(session);
    uint64_t waited_ns = frame != NULL ? now.mono_ns - kho_min(frame->sent_ns, now.mono_ns) : 0;
    uint64_t lag_ns = hedge_lag_ns(session, now);
    return kho_max(waited_ns, lag_ns > client->hedge_ns ? lag_ns : 0);
}

/* A burst queues at all replicas before any response can show their lag. If reads wait everywhere,
 * the session therefore becomes more patient, although they have already been sent. */
static void hedge_notice_burst(const struct client *client, struct session *session,
                               struct kho_now now)
{
    const struct request_frame *frame = hedge_oldest_read(session);
    if (frame == NULL || KHO_MUTATION(burst_hedged) ||
        now.mono_ns < frame->sent_ns + hedge_after(client, session, REPLICA_OP_READ))
        return;

    uint32_t entry = frame->hedged;
    while (entry < frame->count && !hedge_helps(frame->replica_ops[entry]))
        entry++;
    if (entry == frame->count)
        return;

    uint64_t least_ns = now.mono_ns - frame->sent_ns;
    REPLICA_FOREACH (r, frame->replica_ops[entry]->key_op)
        if (session_serving(r->session))
            least_ns = kho_min(least_ns, hedge_wait_at_ns(client, r->session, now));

    /* Shorter waits are those of ordinary work, which must not delay the hedge for a hung node. */
    if (least_ns >= client->hedge_ns / 4)
        session->patience_ns = kho_max(session->patience_ns, QUORUM_LAG_FACTOR * least_ns);
}

void hedge_session(struct client *client, struct session *session, struct kho_now now)
{
    if (!hedge_possible(client, session))
        return;
    hedge_notice_burst(client, session, now);

    bool silent =
        now.mono_ns - session->waiting_since_ns >= replica_session_silence_ns(client, session);
    if (!silent && now.mono_ns < session->hedge_wait_ns)
        return;
    for (size_t i = 0; i < KHO_COUNT_OF(hedge_kinds); i++)
        hedge_list(client, &session->unhedged[hedge_kinds[i]],
                   hedge_after(client, session, hedge_kinds[i]), silent, now);
    hedge_list(client, &session->unhedged_large, silent ? 0 : hedge_after_large(client, session),
               silent, now);
}

uint64_t hedge_deadline(const struct client *client, const struct session *session)
{
    if (!hedge_possible(client, session))
        return CLIENT_NEVER;
    uint64_t at = hedge_due_ns(&session->unhedged_large, hedge_after_large(client, session));
    for (size_t i = 0; i < KHO_COUNT_OF(hedge_kinds); i++)
        at = kho_min(at, hedge_due_ns(&session->unhedged[hedge_kinds[i]],
                                      hedge_after(client, session, hedge_kinds[i])));
    uint64_t silent_at = session->waiting_since_ns + replica_session_silence_ns(client, session);
    if (at != CLIENT_NEVER)
        at = kho_max(at, kho_min(session->hedge_wait_ns, silent_at));
    if (hedge_waiting_stuck(session) || !queue_empty(&session->unhedged_large))
        at = kho_min(at, silent_at);
    return at;
}
