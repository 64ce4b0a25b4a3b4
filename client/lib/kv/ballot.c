/* ballot.c: one ballot of a key op, from its creation until it succeeds or is lost (R8.4 to R8.6).
 *
 * The key op draws a ballot from the nodes' time, and asks all replicas for a promise. With the
 * promises of a quorum in each placement, it proposes a record to all replicas. Q acknowledgements
 * make the record chosen. A ballot lives in one epoch, and is used for at most one proposal. The
 * promise of a suspect replica counts only if all replicas have promised (R3).
 *
 * A ballot is lost if other writers, a fence or a restart make too many replicas refuse it. The key
 * op then releases its promises, so that the next writer need not wait until they time out. It
 * tries again after a random pause, with a ballot above all that the replicas reported. Once a
 * replica has refused, the key op limits its wait for a slow replica, because the other replicas
 * may accept a new ballot.
 *
 * The first ballot for a generated key is unprepared: its record is proposed at once (R8.10).
 *
 * In an attested rewrite, the replicas sign their promises, and the proposal carries them
 * (proof.h). Such a promise does not block other writers, so it is never released.
 *
 * The key op ends with an error if no ballot could succeed, because too many replicas are
 * unavailable, damaged or full. */
#include "client/lib/kv/cas.h"
#include "client/lib/kv/key_op.h"
#include "client/lib/kv/proof.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/read.h"
#include "client/lib/kv/replica_op.h"
#include "client/lib/kv/write_block.h"
#include "client/lib/rpc/clock_relay.h"
#include "client/lib/rpc/clock_skew.h"

#define BALLOT_BACKOFF_MIN_NS UINT64_C(300000) /* the mean pause after the first lost ballot */
#define BALLOT_CLOCK_RETRIES  3u
#define BALLOT_AHEAD_MAX_MS   10000u
#define BALLOT_RECENT_MS      1000u
/* The mean pause after a lost ballot is at most this many round trips. It halves after a tenth of
 * the time from the first loss to the deadline, or after BALLOT_BACKOFF_HALVING_NS if shorter. */
#define BALLOT_BACKOFF_ROUND_TRIPS 16u
#define BALLOT_BACKOFF_HALVING_NS  (1000 * CLIENT_MS_NS)
/* After a replica has refused a proposal, the extra time to wait for replicas that promised. */
#define BALLOT_COMMIT_WAIT_NS (1000 * CLIENT_MS_NS)
/* If the replicas' clocks disagree, the longest wait for the time of a further replica. */
#define BALLOT_CLOCK_WAIT_NS (500 * CLIENT_MS_NS)
/* How far a non-admin client's ballot may be ahead of a node's clock (R11.7). */
#define BALLOT_READER_LEAD_MS 15000u
#define BALLOT_WRITER_LEAD_MS 30000u
/* A node's reported time, or a ballot, is outdated once it is older than this. */
#define BALLOT_AGE_MAX_MS KHO_BALLOT_AGE_MAX_MS

/* The replicas of a ballot, grouped by what can still be expected from them. */
struct ballot_view {
    replica_mask_t available;
    replica_mask_t able;    /* available, and may still accept a new ballot */
    replica_mask_t trusted; /* in `able`, and not suspect */
    replica_mask_t awaited; /* the response is outstanding, and worth waiting for */
    replica_mask_t sent;    /* the request was sent exactly once, and has no response yet */
};

/* Returns true if a replica refused a proposal only because its ballot has become too low. */
static bool ballot_was_overtaken(int status)
{
    return status == KHO_EPROMISED || status == KHO_ESTALE;
}

/* Returns true if this replica's response is worth waiting for after another replica has refused. A
 * replica that has promised will most likely accept the proposal, however slow its disk is. Without
 * its response, the write would be in doubt, and later writes could hide its outcome. */
static bool ballot_expects(const struct client *client, const struct replica_op *replica_op,
                           struct kho_now now)
{
    const struct key_op *key_op = replica_op->key_op;
    const struct proposer *proposer = proposer_of(key_op);
    uint64_t wait_ns = CAS_PATIENCE_ROUND_TRIPS * proposer->round_trip_ns;
    if (!proposer->rewriting && (key_op->responded & replica_op_bit(replica_op)) != 0)
        wait_ns += BALLOT_COMMIT_WAIT_NS;
    if (key_op->call->is_catch_up) /* it needs all replicas, so each lost ballot doubles the wait */
        wait_ns += BALLOT_COMMIT_WAIT_NS >> (BALLOT_LOSSES_MAX - proposer->losses);
    /* Half of the call's remaining time is kept for another ballot. */
    wait_ns = kho_min(wait_ns, (key_op->call->call.deadline_ns - proposer->drawn_ns) / 2);
    return reader_session_healthy(client, replica_op->session, now) ||
           (replica_op->session->state == SESSION_UP && now.mono_ns < proposer->drawn_ns + wait_ns);
}

static struct ballot_view ballot_summarise(const struct client *client, const struct key_op *key_op,
                                           struct kho_now now)
{
    struct ballot_view view = {0};
    bool patient = !proposer_of(key_op)->contended;
    REPLICA_FOREACH (r, key_op) {
        if (r->session->unavailable)
            continue;
        replica_mask_t bit = replica_op_bit(r);
        bool able = key_op->phase == KEY_OP_QUERY
                        ? r->report != REPORT_UNKNOWN
                        : r->proposal != PROPOSAL_REFUSED || ballot_was_overtaken(r->error);
        view.available |= bit;
        view.able |= able ? bit : 0;
        view.trusted |= able && !r->suspect ? bit : 0;
        view.sent |= r->stage == REPLICA_OP_SENT && r->sends == 1 ? bit : 0;
        if (r->stage != REPLICA_OP_IDLE && (patient || ballot_expects(client, r, now)))
            view.awaited |= bit;
    }
    return view;
}

/* Waits for more responses. If a replica has refused, it sets a timer to check again whether the
 * missing responses are still worth waiting for. */
static void ballot_wait(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (proposer_of(key_op)->contended)
        cas_sleep(client, key_op, CAS_PATIENCE_NS, now);
}

static void ballot_fail(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op_fail(client, key_op, key_op->refusal != 0 ? key_op->refusal : KHO_EUNAVAILABLE, now);
}

/* --- Drawing ---------------------------------------------------------------------------------- */

/* Returns true if the replica with the index `k` has reported its time recently. */
static bool ballot_has_report(const struct key_op *key_op, uint32_t k, struct kho_now now)
{
    const struct proposer *proposer = proposer_of(key_op);
    const struct session *session = key_op->replica_ops[k].session;
    /* While waiting for the nodes' times, accept a report that was recent when we asked. */
    uint64_t asked_ns =
        proposer->step == PROPOSER_AWAITING_CLOCKS ? proposer->drawn_ns : now.mono_ns;
    return session->wall_ms != 0 &&
           session->wall_received_ns + BALLOT_AGE_MAX_MS * CLIENT_MS_NS >= asked_ns;
}

/* Returns the latest time that the clocks of a quorum have reached, or 0 if too few replicas have
 * reported their time recently. One wrong clock cannot move it in either direction (R15.7).
 *
 * The client's clock stands in for a replica without a recent report. So does the replica's old
 * report, if that gives a later time. Neither can move the result outside the range of the recent
 * reports, because those are a quorum. */
static uint64_t ballot_node_time(const struct client *client, const struct key_op *key_op,
                                 struct kho_now now)
{
    uint64_t times[REPLICA_INDEXES_MAX], latest = 0;
    replica_mask_t recent = 0;
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        times[k] = skew_node_time(key_op->replica_ops[k].session, now);
        if (ballot_has_report(key_op, k, now))
            recent |= replica_bit(k);
        else if (!KHO_MUTATION(version_from_slow_clock))
            times[k] = kho_max(times[k], now.wall_ms);
    }
    if (!placements_have_quorum(key_op->placements, recent))
        return 0;
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        if (times[k] <= latest)
            continue;
        replica_mask_t reached = 0;
        for (uint32_t other = 0; other < key_op->replica_count; other++)
            reached |= times[other] >= times[k] ? replica_bit(other) : 0;
        if (placements_have_quorum(key_op->placements, reached))
            latest = times[k];
    }
    return key_op->replica_count > 1 ? latest : skew_confirmed_time(client, latest, now);
}

/* Returns true if the reported clocks disagree, and another replica may soon decide between them.
 * It is a better judge than the client, which may run on the machine with the wrong clock. */
static bool ballot_awaits_clock(const struct key_op *key_op, struct kho_now now)
{
    const struct proposer *proposer = proposer_of(key_op);
    uint64_t earliest = UINT64_MAX, latest = 0;
    bool expected = false;
    for (uint32_t k = 0; k < key_op->replica_count; k++) {
        const struct session *session = key_op->replica_ops[k].session;
        if (ballot_has_report(key_op, k, now)) {
            earliest = kho_min(earliest, skew_node_time(session, now));
            latest = kho_max(latest, skew_node_time(session, now));
        } else {
            expected |= !session->unavailable && !session->failing;
        }
    }
    if (!expected || latest - kho_min(earliest, latest) <= KHO_CLOCK_SKEW_MAX_MS)
        return false;
    uint64_t wait_ns =
        kho_min(BALLOT_CLOCK_WAIT_NS, (key_op->call->call.deadline_ns - proposer->drawn_ns) / 4);
    return proposer->step != PROPOSER_AWAITING_CLOCKS || now.mono_ns < proposer->drawn_ns + wait_ns;
}

/* Returns the counter that the next ballot must exceed. */
static uint64_t ballot_floor(const struct client *client, const struct key_op *key_op,
                             uint64_t wall_ms)
{
    const struct proposer *proposer = proposer_of(key_op);
    struct key_condition condition = key_op_condition(key_op);
    uint64_t floor = kho_max(key_op->highest_version.counter, client->map.watermark);
    floor = kho_max(floor, proposer->at_least.counter);
    /* With KHO_IF_VERSION, starting above the caller's version merely avoids one refused ballot.
     * That version may be invented, so it is ignored if it is far ahead of the clock. */
    if (condition.kind == KHO_IF_NEWER ||
        condition.version.counter < version_counter_at(wall_ms + BALLOT_RECENT_MS))
        floor = kho_max(floor, condition.version.counter);
    if (proposer->ahead_ms == 0 || key_op->attested || !map_is_signed(&client->map))
        return floor;
    /* A hostile reader can keep the key's promised ballot ahead of the clock. To overtake that
     * ballot, a slow write adds `ahead_ms` to `floor`, as it does to the nodes' time. */
    uint64_t limit = version_counter_at(wall_ms + BALLOT_READER_LEAD_MS + BALLOT_AHEAD_MAX_MS);
    return kho_max(floor, kho_min(floor + version_counter_at(proposer->ahead_ms), limit));
}

/* Returns the ballot counter that corresponds to the cluster's current time plus `lead_ms`. */
static uint64_t ballot_counter_in(const struct client *client, const struct key_op *key_op,
                                  uint64_t lead_ms, struct kho_now now)
{
    return version_counter_at(clock_relay_time(client, ballot_node_time(client, key_op, now), now) +
                              lead_ms);
}

/* Notes a replica's ballot counter, so that the next ballot exceeds it. A counter ahead of all
 * known clocks shows that a logical clock has advanced, so the client relays the clocks (R15). */
static void ballot_note_counter(struct client *client, struct key_op *key_op, uint64_t counter,
                                struct kho_now now)
{
    key_op->highest_version.counter = kho_max(key_op->highest_version.counter, counter);
    if (counter <= proposer_of(key_op)->ballot.counter)
        return;
    uint64_t wall_ms = ballot_node_time(client, key_op, now);
    if (counter > version_counter_at(wall_ms + LOGICAL_LEAD_MIN_MS) &&
        counter > ballot_counter_in(client, key_op, 0, now))
        clock_relay_start(client, wall_ms, now);
}

/* Updates the replica's bit in `far_replicas`. The bit is set if `counter`, which the replica
 * reported, is so high that nodes would refuse an attested ballot above it (R11.7). */
static void ballot_note_reach(const struct client *client, struct replica_op *replica_op,
                              uint64_t counter, struct kho_now now)
{
    struct proposer *proposer = proposer_of(replica_op->key_op);
    uint64_t wall_ms = ballot_node_time(client, replica_op->key_op, now);
    uint64_t time_ms =
        kho_max(wall_ms, logical_clock_read(&client->clocks.latest[LOGICAL_LIMIT], now.mono_ns));
    proposer->far_replicas &= (replica_mask_t)~replica_op_bit(replica_op);
    if (counter >= version_counter_at(time_ms + BALLOT_READER_LEAD_MS) &&
        counter >= proposer->bound.counter + KHO_COUNTER_STEP)
        proposer->far_replicas |= replica_op_bit(replica_op);
}

/* Draws a ballot that this client has never used. Several of its key ops may work on one key, so a
 * ballot from the clock carries a serial number in its low bits and in its writer id. A ballot that
 * must be raised above `floor` gets a random writer id instead. */
static struct version ballot_draw(struct client *client, uint64_t floor, uint64_t wall_ms)
{
    uint64_t serial = client->ballot_serial++;
    uint64_t counter = version_counter_at(wall_ms) | (serial & ((1u << KHO_COUNTER_TIME_BITS) - 1));
    uint32_t writer = (uint32_t)(serial >> KHO_COUNTER_TIME_BITS);
    if (counter > floor)
        return (struct version){counter, writer};
    if (!KHO_MUTATION(ballot_unique))
        writer = (uint32_t)kho_random_next(&client->random);
    return (struct version){floor + 1, writer};
}

/* Returns true if the ballot needs no promises (R8.10). The key must be newly generated, and:
 * - The write did not begin with a read (`own_saved`).
 * - The ballot is not ahead of `wall_ms`, or it could overrule a later delete by a client that
 *   knows only the wall clocks.
 * - The partition is not being rebalanced, because a joining replica may lack a feed's fences. */
static bool ballot_may_skip_promises(const struct key_op *key_op, uint64_t wall_ms)
{
    return key_op->fresh_key && !proposer_of(key_op)->own_saved &&
           proposer_of(key_op)->ballot.counter >> KHO_COUNTER_TIME_BITS == wall_ms &&
           (!placements_joint(key_op->placements) || KHO_MUTATION(unprepared_in_rebalance));
}

void ballot_begin(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    uint64_t wall_ms = KHO_MUTATION(version_from_client_clock)
                           ? now.wall_ms
                           : ballot_node_time(client, key_op, now);
    if (ballot_awaits_clock(key_op, now))
        wall_ms = 0;
    KHO_ASSERT(key_op_running(key_op));
    KHO_ASSERT(key_op->bucket_link != NULL || KHO_MUTATION(order_swapped));
    KHO_ASSERT(proposer->rewriting || (kv_call_is_write(key_op->call) && !key_op->attested));
    if (key_op->attested && proof_begin_ballot(client, key_op) != 0) {
        key_op_abort(client, key_op, -ENOMEM, now);
        return;
    }
    /* One replica's counter made the last ballot too high for the others. Forget that counter,
     * because the replica may have failed before its logical clock was relayed. If the replica is
     * still up, it reports the counter again. */
    if (proposer->beyond_limit)
        key_op->highest_version = proposer->rewriting ? proposer->bound : (struct version){0};
    if (proposer->step != PROPOSER_IDLE)
        key_op_reset_replicas(client, key_op);
    key_op_set_phase(client, key_op, KEY_OP_QUERY);
    key_op->votes = key_op->responded = 0;
    key_op->refusal = 0;
    proposer->step = wall_ms != 0 ? PROPOSER_PREPARING : PROPOSER_AWAITING_CLOCKS;
    proposer->wake_ns = 0;
    proposer->contended = proposer->overtaken = false;
    proposer->beyond_limit = false;
    proposer->promised_version = (struct version){0};
    proposer->promised_state = WIRE_ABSENT;
    proposer->drawn_ns = now.mono_ns;
    uint64_t time_ms = clock_relay_time(client, wall_ms, now);
    if (wall_ms != 0)
        proposer->ballot = ballot_draw(client, ballot_floor(client, key_op, time_ms),
                                       time_ms + proposer->ahead_ms);
    bool unprepared = wall_ms != 0 && ballot_may_skip_promises(key_op, wall_ms);
    key_op->fresh_key &= wall_ms == 0;
    if (unprepared) {
        KHO_ASSERT(!proposer->rewriting && proposer->losses == 0);
        proposer->ballot.writer = KHO_WRITER_UNPREPARED;
        /* The record may replace any lower version, so its parent is its own ballot (R8.10). */
        proposer->promised_version = proposer->ballot;
        cas_promised(client, key_op, now);
        return;
    }
    proposer->ballot.writer =
        proposer->ballot.writer << 1 | (proposer->rewriting ? CAS_WRITER_REWRITE : 0);
    if (proposer->ballot.writer == KHO_WRITER_UNPREPARED)
        proposer->ballot.writer++;
    /* If the nodes' time is unknown, send PROBEs: every response carries its node's time. */
    REPLICA_FOREACH (r, key_op)
        replica_op_submit(client, r, wall_ms != 0 ? REPLICA_OP_PREPARE : REPLICA_OP_PROBE, now);
    ballot_advance(client, key_op, now);
}

static void ballot_check_clocks(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op->phase == KEY_OP_QUERY && key_op->responded == 0);
    if (ballot_awaits_clock(key_op, now)) {
        cas_sleep(client, key_op, CAS_PATIENCE_NS, now);
    } else if (ballot_node_time(client, key_op, now) != 0) {
        ballot_begin(client, key_op, now);
    } else if (!placements_have_quorum(key_op->placements,
                                       ballot_summarise(client, key_op, now).available)) {
        ballot_fail(client, key_op, now);
    } else if (key_op->replica_count == 1 && key_op_pending_replicas(key_op) == 0) {
        /* A second node must confirm the only replica's time (R15.6). A relay contacts all nodes,
         * and each response carries its node's time. */
        (void)clock_relay_start_all(client, now.wall_ms, now);
        cas_sleep(client, key_op, CAS_PATIENCE_NS, now);
    }
}

/* --- Losing ----------------------------------------------------------------------------------- */

/* Returns the mean pause before the next ballot. It grows with each lost ballot, so that competing
 * writers spread out. It shrinks with time, so that the writer that has waited longest is likely to
 * win. It shrinks slowly, because some writers would starve if all had the shortest pause. */
static uint64_t ballot_pause_ns(const struct key_op *key_op, struct kho_now now)
{
    const struct proposer *proposer = proposer_of(key_op);
    uint64_t end_ns = kho_max(key_op->call->call.deadline_ns, proposer->first_loss_ns);
    uint64_t halving_ns =
        kho_min(1 + (end_ns - proposer->first_loss_ns) / 10, BALLOT_BACKOFF_HALVING_NS);
    KHO_ASSERT(proposer->losses <= BALLOT_LOSSES_MAX);
    uint64_t round_trips = kho_min(1u << 2 * proposer->losses, BALLOT_BACKOFF_ROUND_TRIPS);
    uint64_t halvings = (now.mono_ns - proposer->first_loss_ns) / halving_ns;
    uint64_t measured_ns = round_trips * proposer->round_trip_ns >> kho_min(halvings, 5);
    uint64_t least_ns = kho_min(BALLOT_BACKOFF_MIN_NS << proposer->losses, CAS_PATIENCE_NS);
    return kho_max(kho_min(measured_ns, halving_ns), least_ns);
}

void ballot_back_off(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(proposer->step == PROPOSER_PREPARING || proposer->step == PROPOSER_PROPOSING);
    KHO_ASSERT(proposer->rewriting || !key_op_attempt_may_be_stored(key_op));
    bool may_hold = proposer->step == PROPOSER_PREPARING && !key_op->attested;
    key_op_set_phase(client, key_op, KEY_OP_QUERY);
    key_op->call->has_backed_off = true;
    client->writes_due = true; /* do not defer the call's other writes during this pause */
    proposer->step = PROPOSER_BACKING_OFF;
    REPLICA_FOREACH (r, key_op) {
        if (may_hold && (r->report == REPORT_VERSION || r->stage == REPLICA_OP_SENT))
            replica_op_submit(client, r, REPLICA_OP_PREPARE, now);
        else
            replica_op_detach(client, r);
    }
    if (proposer->losses == 0)
        proposer->first_loss_ns = now.mono_ns;
    uint64_t mean_ns = ballot_pause_ns(key_op, now);
    if (proposer->losses < BALLOT_LOSSES_MAX)
        proposer->losses++;
    proposer->wake_ns = 0;
    cas_sleep(client, key_op, 1 + kho_random_below(&client->random, 2 * mean_ns), now);
}

/* Notes that the ballot is lost. A higher promise, such as a feed's fence, can overtake a slow
 * ballot. The next one is then drawn ahead of the clock by twice the time that this one took.
 *
 * While the logical clocks are ahead of the wall clocks, an erasure's fence is at the current
 * logical time (R15.4), and can overtake even a fast ballot. Repeated losses then double
 * `ahead_ms`. */
static void ballot_note_loss(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    uint64_t took_ns = now.mono_ns - kho_min(proposer->drawn_ns, now.mono_ns);
    client->observed.cas_retries++;
    if (proposer->overtaken && took_ns > CAS_PATIENCE_NS)
        proposer->ahead_ms = (uint16_t)kho_min(2 * took_ns / CLIENT_MS_NS, BALLOT_AHEAD_MAX_MS);
    if (proposer->overtaken && proposer->losses >= 2 &&
        proposer->ballot.counter >
            version_counter_at(ballot_node_time(client, key_op, now) + BALLOT_RECENT_MS))
        proposer->ahead_ms = (uint16_t)kho_max(proposer->ahead_ms, 1u << proposer->losses);
}

/* --- Promises --------------------------------------------------------------------------------- */

void cas_prepare_encode(const struct key_op *key_op, uint8_t *to)
{
    const struct proposer *proposer = proposer_of(key_op);
    if (key_op->attested) {
        proof_prepare_encode(key_op, proposer->ballot, to);
        return;
    }
    struct wire_prepare_request request = {
        .key = {key_op->call->collection, key_op->partition, key_op->hash},
        .ballot = proposer->ballot,
        .release = proposer->step == PROPOSER_BACKING_OFF,
        .insist = proposer->insist && proposer->step == PROPOSER_PREPARING,
        .bound = proposer->bound.counter,
    };
    wire_prepare_request_encode(&request, to);
}

static bool ballot_has_promises(const struct key_op *key_op)
{
    struct placements placements = key_op->placements;
    if (KHO_MUTATION(both_placements))
        placements.current = placements.previous;
    return placements_voted(placements, key_op->votes, key_op->responded) ||
           (KHO_MUTATION(promise_quorum_one) && key_op->votes != 0);
}

/* Returns true if the nodes' time shows that the ballot is older than BALLOT_AGE_MAX_MS. That can
 * happen after the client's host was suspended, because its monotonic clock then stops. A record
 * with such a ballot would look old, and its retention period would end too early. */
static bool ballot_is_outdated(const struct client *client, const struct key_op *key_op,
                               struct kho_now now)
{
    uint64_t ballot_ms = proposer_of(key_op)->ballot.counter >> KHO_COUNTER_TIME_BITS;
    return ballot_ms + BALLOT_AGE_MAX_MS < ballot_node_time(client, key_op, now);
}

/* Continues a catch-up (catch_up.c) whose ballot still lacks the promise of some replica. */
static void ballot_await_all(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    proposer->contended = true; /* limits the wait, since our promises block other writers */
    struct ballot_view view = ballot_summarise(client, key_op, now);
    if (view.able != placements_all(key_op->placements)) {
        ballot_fail(client, key_op, now);
        return;
    }
    if (view.awaited != 0) {
        ballot_wait(client, key_op, now);
        return;
    }
    ballot_note_loss(client, key_op, now);
    ballot_back_off(client, key_op, now);
}

static void ballot_check_promises(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    const struct kv_call *call = key_op->call;
    KHO_ASSERT(key_op->phase == KEY_OP_QUERY && proposer->step == PROPOSER_PREPARING);
    if (call->is_catch_up && key_op->responded != placements_all(key_op->placements)) {
        ballot_await_all(client, key_op, now);
        return;
    }
    if (ballot_has_promises(key_op)) {
        if (ballot_is_outdated(client, key_op, now)) {
            ballot_note_loss(client, key_op, now);
            ballot_back_off(client, key_op, now);
            return;
        }
        if (!proposer->rewriting) {
            cas_promised(client, key_op, now);
            return;
        }
        if (version_compare(proposer->promised_version, proposer->bound) == 0) {
            client->observed.cas_rewrites++;
            ballot_propose(client, key_op, now);
            return;
        }
        /* A rewrite needs a promise that reports the version to rewrite, and none has yet. */
        proposer->contended = true;
    }
    struct ballot_view view = ballot_summarise(client, key_op, now);
    if (!placements_voted(key_op->placements, view.trusted, view.able)) {
        ballot_fail(client, key_op, now);
    } else if (view.awaited != 0 &&
               placements_voted(key_op->placements, key_op->votes | view.awaited,
                                key_op->responded | view.awaited)) {
        ballot_wait(client, key_op, now);
    } else {
        ballot_note_loss(client, key_op, now);
        ballot_back_off(client, key_op, now);
    }
}

/* Returns WIRE_PROMISED if the response is a usable promise, and otherwise why it is not. */
static enum wire_refusal ballot_refusal(const struct proposer *proposer,
                                        const struct wire_prepare_response *response)
{
    const struct wire_probe_response *probe = &response->probe;
    if (response->refusal != WIRE_PROMISED)
        return (enum wire_refusal)response->refusal;
    if (probe->state == WIRE_UNKNOWN && !KHO_MUTATION(unknown_votes))
        return WIRE_REFUSED_UNABLE;
    if (version_compare(probe->version, proposer->bound) > 0)
        return WIRE_REFUSED_BOUND;
    return version_compare(probe->version, proposer->ballot) >= 0 ? WIRE_REFUSED_BALLOT
                                                                  : WIRE_PROMISED;
}

static void ballot_note_promise(struct replica_op *replica_op,
                                const struct wire_probe_response *probe)
{
    struct key_op *key_op = replica_op->key_op;
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(version_compare(probe->version, proposer->ballot) < 0); /* R8.4 */
    KHO_ASSERT(version_compare(probe->version, proposer->bound) <= 0);
    int order = version_compare(probe->version, proposer->promised_version);
    if (order > 0 || (order == 0 && proposer->promised_state == WIRE_VALUE_UNKNOWN)) {
        proposer->promised_version = probe->version;
        proposer->promised_state = probe->state;
    }
    key_op->responded |= replica_op_bit(replica_op);
    if (!replica_op->suspect)
        key_op->votes |= replica_op_bit(replica_op);
    replica_op->report = REPORT_VERSION;
}

/* Returns true if a replica's record suggests that KHO_IF_ABSENT is false, so that the write should
 * read next. A PREPARE's `bound` cannot express that condition. Without the read, each writer that
 * lost the race to create the key would queue for promises that it cannot use. */
static bool ballot_key_exists(const struct key_op *key_op, const struct wire_probe_response *probe)
{
    return probe->state == WIRE_PRESENT && !proposer_of(key_op)->rewriting &&
           key_op_condition(key_op).kind == KHO_IF_ABSENT && !proposer_of(key_op)->has_base;
}

/* Handles a ballot that is too far ahead for a replica whose wall clock shows `wall_ms`. Returns
 * true if that replica may accept a later ballot. */
static bool ballot_note_too_far(struct client *client, struct key_op *key_op, uint64_t wall_ms,
                                struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    uint64_t counter = proposer->ballot.counter;
    clock_relay_start(client, ballot_node_time(client, key_op, now), now);
    uint64_t lead_ms = key_op->attested ? BALLOT_READER_LEAD_MS : BALLOT_WRITER_LEAD_MS;
    if (counter <= ballot_counter_in(client, key_op, lead_ms, now)) {
        /* The replica's clock is slow. The relay lifts its limit only for a restricted client. */
        proposer->insist |= !client_is_restricted(client);
        return true;
    }
    /* `forced` is the highest counter that the ballot had to exceed. For an admin it includes the
     * caller's version, which may come from another cluster. If the ballot is higher than
     * necessary, the clocks were set back or the caller's version is wrong. A few retries are
     * allowed then, because the refusals have reported the nodes' current time. */
    struct key_condition condition = key_op_condition(key_op);
    uint64_t forced = key_op->highest_version.counter;
    if (condition.kind == KHO_IF_NEWER && !client_is_restricted(client))
        forced = kho_max(forced, condition.version.counter);
    if (counter > forced + 1)
        return proposer->losses < BALLOT_CLOCK_RETRIES;
    if (client_is_restricted(client)) {
        proposer->beyond_limit = true;
        return true;
    }
    /* With `insist`, a replica accepts a ballot that is over a day ahead. If it has refused even
     * so, a retry is only useful if the replica's limit is about to reach the ballot. */
    if (proposer->insist && !proposer->contended)
        return counter <= version_counter_limit(wall_ms + KHO_CLOCK_SKEW_MAX_MS, 0);
    proposer->insist = true;
    return true;
}

static void ballot_note_refusal(struct replica_op *replica_op, enum wire_refusal refusal,
                                const struct wire_probe_response *probe)
{
    struct key_op *key_op = replica_op->key_op;
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(refusal != WIRE_PROMISED && proposer->step == PROPOSER_PREPARING);
    if (refusal == WIRE_REFUSED_UNABLE) {
        replica_op->report = REPORT_UNKNOWN;
        return;
    }
    replica_op_note_error(replica_op,
                          refusal == WIRE_REFUSED_TOO_FAR ? KHO_ETOOFAR : KHO_EPROMISED);
    proposer->contended = true;
    proposer->overtaken |= refusal == WIRE_REFUSED_BALLOT;
    proposer->must_read |= refusal == WIRE_REFUSED_BOUND || ballot_key_exists(key_op, probe);
}

void ballot_query_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_prepare_response *response, bool suspect,
                           uint64_t wall_ms, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    struct proposer *proposer = proposer_of(key_op);
    if (proposer->step == PROPOSER_PREPARING) {
        proposer_note_round_trip(proposer, proposer->drawn_ns, now);
        enum wire_refusal refusal = ballot_refusal(proposer, response);
        uint64_t heard = kho_max(response->promise, response->probe.version.counter);
        heard = kho_max(heard, response->probe.watermark);
        replica_op->suspect = suspect;
        if (heard >= KHO_COUNTER_CEILING) { /* no correct node can have sent this */
            replica_op_note_error(replica_op, KHO_EMALFORMED);
            refusal = WIRE_REFUSED_UNABLE;
        } else if (refusal != WIRE_REFUSED_UNABLE) {
            ballot_note_counter(client, key_op, heard, now);
            if (key_op->attested)
                ballot_note_reach(client, replica_op, heard, now);
        }
        if (refusal == WIRE_REFUSED_TOO_FAR && !ballot_note_too_far(client, key_op, wall_ms, now)) {
            replica_op_note_error(replica_op, KHO_ETOOFAR);
            key_op->refusal = KHO_ETOOFAR;
            refusal = WIRE_REFUSED_UNABLE;
        }
        if (refusal == WIRE_PROMISED)
            ballot_note_promise(replica_op, &response->probe);
        else
            ballot_note_refusal(replica_op, refusal, &response->probe);
    }
    ballot_advance(client, key_op, now);
}

/* --- The proposal ----------------------------------------------------------------------------- */

void ballot_propose(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(version_compare(proposer->promised_version, proposer->ballot) <= 0);
    KHO_ASSERT((key_op->votes & ~key_op->responded) == 0);
    /* A ballot has one proposal (R8.6), which needs promises (R8.4, R8.10). */
    KHO_ASSERT(proposer->step == PROPOSER_PREPARING || proposer->step == PROPOSER_READING_PARENT ||
               KHO_MUTATION(same_epoch));
    KHO_ASSERT(ballot_has_promises(key_op) || proposer->ballot.writer == KHO_WRITER_UNPREPARED ||
               KHO_MUTATION(same_epoch));
    write_block_leave(client, key_op);
    key_op->standalone = key_op->attested; /* a write block has no room for attestations */
    key_op_set_phase(client, key_op, KEY_OP_WRITE);
    client->writes_due |= key_op->call->has_backed_off;
    key_op->version = proposer->ballot;
    key_op->acks = 0;
    key_op->refusal = 0;
    proposer->step = PROPOSER_PROPOSING;
    proposer->wake_ns = 0;
    proposer->contended = proposer->overtaken = false;
    REPLICA_FOREACH (r, key_op)
        replica_op_submit(client, r, REPLICA_OP_WRITE, now);
    ballot_advance(client, key_op, now);
}

static void ballot_check_acks(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(key_op->phase == KEY_OP_WRITE && proposer->step == PROPOSER_PROPOSING);
    KHO_ASSERT(version_compare(key_op->version, proposer->ballot) == 0);
    if (placements_have_quorum(key_op->placements, key_op->acks) ||
        (KHO_MUTATION(write_quorum_one) && key_op->acks != 0)) {
        if (key_op->call->is_catch_up)
            key_op_applied(client, key_op, now);
        else if (proposer->rewriting)
            cas_read_done(client, key_op, now);
        else
            cas_applied(client, key_op, now);
        return;
    }
    /* Wait while a quorum of acknowledgements is possible. Also wait if the outstanding responses
     * may all be refusals, which would prove that no replica has stored the record. */
    struct ballot_view view = ballot_summarise(client, key_op, now);
    if (placements_have_quorum(key_op->placements, key_op->acks | view.awaited) ||
        (key_op->acks == 0 && (view.awaited & view.sent) != 0)) {
        ballot_wait(client, key_op, now);
        return;
    }
    /* If an unprepared ballot was too far ahead, the clocks may have been set back. Try again,
     * because only a PREPARE shows whether the replicas would accept another ballot. */
    bool unprepared = proposer->ballot.writer == KHO_WRITER_UNPREPARED;
    if (!placements_have_quorum(key_op->placements, view.able) &&
        !(unprepared && key_op->refusal == KHO_ETOOFAR)) {
        ballot_fail(client, key_op, now);
        return;
    }
    ballot_note_loss(client, key_op, now);
    if (!proposer->rewriting && key_op_attempt_may_be_stored(key_op)) {
        /* Read at once to learn if the write was applied. The record's lineage shows that only
         * until the key has been written twice more. */
        key_op->doubt = DOUBT_SENT;
        cas_attempt(client, key_op, now);
    } else {
        ballot_back_off(client, key_op, now);
    }
}

void ballot_write_response(struct client *client, struct replica_op *replica_op, int status,
                           struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (status == KHO_ETOOFAR)
        clock_relay_start(client, replica_op->session->wall_ms, now);
    if (!key_op_note_write(client, replica_op, status, now))
        return;
    if (key_op->retained) {
        if (key_op_pending_replicas(key_op) == 0 && !catch_up_schedule(client, key_op, now))
            key_op_retained_end(client, key_op);
        return;
    }
    if (ballot_was_overtaken(status))
        proposer_of(key_op)->contended = proposer_of(key_op)->overtaken = true;
    ballot_check_acks(client, key_op, now);
}

void ballot_advance(struct client *client, struct key_op *key_op, struct kho_now now)
{
    enum proposer_step step = (enum proposer_step)proposer_of(key_op)->step;
    if (step == PROPOSER_AWAITING_CLOCKS)
        ballot_check_clocks(client, key_op, now);
    else if (step == PROPOSER_PREPARING)
        ballot_check_promises(client, key_op, now);
    else if (step == PROPOSER_PROPOSING)
        ballot_check_acks(client, key_op, now);
}
