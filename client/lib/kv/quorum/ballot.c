/* ballot.c: one ballot of a key op, from its creation until it succeeds or is lost (R8.4 to R8.6).
 *
 * The key op draws a ballot from the nodes' time (draw.c), and asks all replicas for a promise.
 * With the promises of a quorum in each placement, it proposes a record to all replicas. Q
 * acknowledgements make the record chosen. A ballot lives in one epoch, and is used for at most one
 * proposal. The promise of a suspect replica counts only if all replicas have promised (R3). A
 * quorum that needs the promise of an unconfirmed replica first hears the others (R16.8).
 *
 * A ballot is lost if other writers, a fence or a restart make too many replicas refuse it. A key
 * op that has not proposed yet releases its promises, so that the next writer need not wait until
 * they time out. Unless it is in doubt, it tries again after a random pause, with a ballot above
 * all that the replicas reported. Once a replica has refused, the key op limits its wait for a slow
 * replica, because the other replicas may accept a new ballot. After a refused proposal, it waits
 * at least as long as such a ballot would take.
 *
 * A full replica stops a put before its proposal (fullness.h). One whose disk is exhausted gives
 * promises too, but stores nothing. The proposal then needs a replica that did not promise, because
 * it is slow or damaged. If that one finds the ballot too low, later ballots wait for all replicas
 * to report their promises (`hears_all`).
 *
 * Replicas remember the order in which they have refused the writers of a key, and tell each its
 * position. The pause then follows from that, so that the writers take turns. If the key is
 * overloaded, the pause grows with the number of writers, and applies to the next calls too
 * (busy_keys.h).
 *
 * The first ballot for a generated key is usually unprepared: its record is proposed at once
 * (R8.10).
 *
 * In an attested rewrite, the replicas sign their promises, and the proposal carries them
 * (proof.h). Such a promise does not block other writers, so it is never released.
 *
 * A ballot fails if no other could succeed, because too many replicas are unavailable, damaged or
 * full. */
#include "client/lib/kv/quorum/ballot.h"

#include <internal/base/quantities.h>

#include "client/lib/kv/quorum/draw.h"
#include "client/lib/kv/quorum/fullness.h"
#include "client/lib/kv/quorum/unconfirmed.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/replica/replica_op.h"
#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/replica/write_block.h"
#include "client/lib/rpc/clock_relay.h"

#define BALLOT_BACKOFF_MIN_NS UINT64_C(300000) /* the least mean pause; doubles with each loss */
/* Above that minimum, the mean pause is at most this many round trips. It halves after a tenth of
 * the time from the first loss to the deadline, or after BALLOT_BACKOFF_HALVING_NS if shorter. */
#define BALLOT_BACKOFF_ROUND_TRIPS 16u
#define BALLOT_BACKOFF_HALVING_NS  (1000 * MS_NS)
/* The nodes forget a contender after 2 s. The pause of a busy key is shorter than that too. */
#define BALLOT_QUEUED_PAUSE_MAX_NS (800 * MS_NS)
#define BALLOT_BUSY_TURNS          25u /* the turns of an overloaded key per timeout */
/* A write whose condition seems false has little to wait for, so this limits its position. */
#define BALLOT_READING_POSITION_MAX 16u
/* After a replica has refused a proposal, the extra time to wait for replicas that promised. */
#define BALLOT_COMMIT_WAIT_NS (1000 * MS_NS)

/* The replicas of a ballot, grouped by what can still be expected from them. */
struct ballot_view {
    replica_mask_t available;
    replica_mask_t able;    /* available, and may still accept a new ballot */
    replica_mask_t trusted; /* in `able`, and not suspect */
    replica_mask_t awaited; /* the response is outstanding, and worth waiting for */
    replica_mask_t sent;    /* the request was sent exactly once, and has no response yet */
};

/* Returns true if a replica refused a proposal only because its ballot has become too low, or
 * because it has an unfinished write that a rewrite can overrule (R20). */
static bool ballot_was_overtaken(int status)
{
    return status == KHO_EPROMISED || status == KHO_ESTALE || status == KHO_ELOCKED;
}

/* Returns true if the ballot should have the promises of all replicas. A receipt needs an erasure's
 * tombstone on each of them, so its first ballots give way to any replica that can promise, such as
 * one whose promises are ahead after a restart. After those, a quorum will do. */
static bool ballot_wants_all(const struct key_op *key_op)
{
    enum { ERASURE_LOSSES_MAX = 6 };
    const struct kv_call *call = key_op->call;
    return call->is_erasure ? !call->in_ledger && ballot_of(key_op)->losses < ERASURE_LOSSES_MAX
                            : call->is_catch_up;
}

/* Returns true if this replica's response is worth waiting for after another replica has refused. A
 * replica that has promised will most likely accept the proposal, however slow its disk is. Without
 * its response, the write would be in doubt, and later writes could hide its outcome. */
static bool ballot_expects(const struct client *client, const struct replica_op *replica_op,
                           struct kho_now now)
{
    const struct key_op *key_op = replica_op->key_op;
    const struct ballot *ballot = ballot_of(key_op);
    uint64_t wait_ns = PROPOSER_PATIENCE_ROUND_TRIPS * proposer_of(key_op)->round_trip_ns;
    if (ballot->kind == BALLOT_WRITE && (ballot->promised & replica_op_bit(replica_op)) != 0)
        wait_ns += BALLOT_COMMIT_WAIT_NS;
    if (ballot_wants_all(key_op) || ballot->hears_all) /* each lost ballot doubles the wait */
        wait_ns += BALLOT_COMMIT_WAIT_NS >> (BALLOT_LOSSES_MAX - ballot->losses);
    /* Half of the call's remaining time is kept for another ballot. */
    wait_ns = kho_min(wait_ns, (key_op->call->call.deadline_ns - ballot->drawn_ns) / 2);

    /* Behind a long queue, another ballot would take as long again as this one has. */
    if (!KHO_MUTATION(queued_ballot_given_up))
        wait_ns = kho_max(wait_ns, 2 * ballot->refused_after_ns);
    return replica_session_healthy(client, replica_op->session, now) ||
           (replica_op->session->state == SESSION_UP && now.mono_ns < ballot->drawn_ns + wait_ns);
}

static struct ballot_view ballot_summarise(const struct client *client, const struct key_op *key_op,
                                           struct kho_now now)
{
    struct ballot_view view = {0};

    /* Until the ballot is contended, every outstanding response is worth waiting for. */
    bool patient = ballot_of(key_op)->contention == BALLOT_UNCONTENDED;
    REPLICA_FOREACH (r, key_op) {
        if (r->session->unavailable)
            continue;

        /* A replica that has only found the proposal's ballot too low can accept a higher one. */
        replica_mask_t bit = replica_op_bit(r);
        bool able = key_op->state != KEY_OP_PROPOSING
                        ? r->report != REPORT_UNKNOWN
                        : r->proposal != PROPOSAL_REFUSED || ballot_was_overtaken(r->error);

        view.available |= bit;
        view.able |= able ? bit : 0;
        view.trusted |= able && !r->suspect ? bit : 0;
        view.sent |= r->stage == REPLICA_OP_SENT && !r->maybe_stored ? bit : 0;
        if (r->stage != REPLICA_OP_IDLE && (patient || ballot_expects(client, r, now)))
            view.awaited |= bit;
    }
    return view;
}

static void ballot_contend(struct ballot *ballot, enum ballot_contention contention)
{
    ballot->contention = (uint8_t)kho_max(ballot->contention, contention);
}

/* Once a replica has refused, the missing responses are worth waiting for only for a while. */
static enum ballot_outcome ballot_wait(const struct ballot *ballot)
{
    return ballot->contention == BALLOT_UNCONTENDED ? BALLOT_WAITING : BALLOT_WAITING_BRIEFLY;
}

static enum ballot_outcome ballot_lose(struct client *client, struct key_op *key_op,
                                       struct kho_now now)
{
    client->observed.cas_retries++;
    draw_note_loss(client, key_op, now);
    return BALLOT_LOST;
}

/* Forgets the responses to the previous ballot. */
static void ballot_reset(struct key_op *key_op, struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(ballot->kind == BALLOT_REWRITE ||
               (kv_call_is_write(key_op->call) && !key_op->attested));

    /* One replica's counter made the last ballot too high for the others. Forget that counter,
     * because the replica may have failed before its logical clock was relayed. If the replica is
     * still up, it reports the counter again. */
    if (ballot->beyond_limit)
        key_op->highest_version =
            ballot->kind == BALLOT_REWRITE ? ballot->bound : (struct version){0};
    ballot->beyond_limit = false;

    ballot->promised = ballot->votes = ballot->disk_full = ballot->index_full = 0;
    ballot->position = 0;
    ballot->highest = ballot->unpromised = (struct version){0};
    ballot->highest_state = WIRE_ABSENT;
    ballot->contention = BALLOT_UNCONTENDED;
    ballot->drawn_ns = now.mono_ns;
    ballot->refused_after_ns = 0;
    key_op->error = 0;
}

/* --- The clocks ------------------------------------------------------------------------------- */

void ballot_ask_clocks(struct client *client, struct key_op *key_op, struct kho_now now)
{
    ballot_reset(key_op, now);
    replica_ops_submit(client, key_op, REPLICA_OP_PROBE, now); /* every response has the time */
}

enum ballot_outcome ballot_check_clocks(struct client *client, struct key_op *key_op,
                                        struct kho_now now)
{
    KHO_ASSERT(key_op->state == KEY_OP_AWAITING_CLOCKS && ballot_of(key_op)->promised == 0);
    if (draw_time(client, key_op, now) != 0)
        return BALLOT_SUCCEEDED;
    if (draw_awaits_clock(key_op, now))
        return BALLOT_WAITING_BRIEFLY;

    if (!placements_have_quorum(key_op->placements,
                                ballot_summarise(client, key_op, now).available))
        return BALLOT_FAILED;
    if (key_op->replica_count > 1 || replica_ops_outstanding(key_op))
        return BALLOT_WAITING;

    /* A second node must confirm the only replica's time (R15.6). A relay contacts all nodes,
     * and each response carries its node's time. */
    (void)clock_relay_start_all(client, now.wall_ms, now);
    return BALLOT_WAITING_BRIEFLY;
}

/* --- Promises --------------------------------------------------------------------------------- */

static bool ballot_is_unprepared(const struct ballot *ballot)
{
    return ballot->version.writer == KHO_WRITER_UNPREPARED;
}

void ballot_prepare(struct client *client, struct key_op *key_op, uint64_t wall_ms,
                    struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    ballot_reset(key_op, now);
    draw_ballot(client, key_op, wall_ms, now);
    if (ballot_is_unprepared(ballot)) {
        KHO_ASSERT(ballot->kind == BALLOT_WRITE && ballot->losses == 0);
        /* The record may replace any lower version, so its parent is its own ballot (R8.10). */
        ballot->highest = ballot->version;
    } else {
        replica_ops_submit(client, key_op, REPLICA_OP_PREPARE, now);
    }
}

void ballot_prepare_encode(const struct replica_op *replica_op, uint8_t *to)
{
    const struct key_op *key_op = replica_op->key_op;
    const struct ballot *ballot = ballot_of(key_op);
    if (replica_op->vouched)
        memcpy(to + wire_prepare_entry_size(replica_op_frame_flags(replica_op)) -
                   CRYPTO_DIGEST_SIZE,
               vouching_digest(key_op), CRYPTO_DIGEST_SIZE);

    /* A write that proves its base holds its own record again, and has a bound like any other. */
    if (replica_op->attested)
        proof_prepare_encode(key_op, replica_op->vouched ? ballot->bound : key_op->record.version,
                             ballot->version, to);
    if (replica_op->attested && !replica_op->vouched)
        return;

    struct wire_prepare_request request = {
        .key = {key_op->call->collection, key_op->partition, key_op->hash},
        .ballot = ballot->version,
        .release = key_op->state == KEY_OP_BACKING_OFF,
        .insist = ballot->insist && key_op->state == KEY_OP_PREPARING && !replica_op->attested,
        .bound = ballot->bound.counter,
    };
    wire_prepare_request_encode(&request, to);
}

/* Returns WIRE_PROMISED if the response is a usable promise, and otherwise why it is not. */
static enum wire_refusal ballot_refusal(const struct ballot *ballot,
                                        const struct wire_prepare_response *response)
{
    const struct wire_probe_response *probe = &response->probe;
    if (response->refusal != WIRE_PROMISED)
        return (enum wire_refusal)response->refusal;
    if (probe->state == WIRE_UNKNOWN && !KHO_MUTATION(unknown_votes))
        return WIRE_REFUSED_UNABLE;
    if (version_compare(probe->version, ballot->bound) > 0)
        return WIRE_REFUSED_BOUND;
    return version_compare(probe->version, ballot->version) >= 0 ? WIRE_REFUSED_BALLOT
                                                                 : WIRE_PROMISED;
}

static void ballot_note_promise(struct replica_op *replica_op,
                                const struct wire_probe_response *probe)
{
    struct key_op *key_op = replica_op->key_op;
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(version_compare(probe->version, ballot->version) < 0); /* R8.4 */
    KHO_ASSERT(version_compare(probe->version, ballot->bound) <= 0);
    int order = version_compare(probe->version, ballot->highest);
    if (order > 0 || (order == 0 && ballot->highest_state == WIRE_VALUE_UNKNOWN)) {
        ballot->highest = probe->version;
        ballot->highest_state = probe->state;
    }
    ballot->promised |= replica_op_bit(replica_op);
    if (!replica_op->suspect)
        ballot->votes |= replica_op_bit(replica_op);
    replica_op->report = REPORT_VERSION;
}

/* Returns true if a replica's record suggests that KHO_IF_ABSENT is false, so that the write should
 * read next. A PREPARE's `bound` cannot express that condition. Without the read, each writer that
 * lost the race to create the key would queue for promises that it cannot use. */
static bool ballot_key_exists(const struct key_op *key_op, const struct wire_probe_response *probe)
{
    return probe->state == WIRE_PRESENT && ballot_of(key_op)->kind == BALLOT_WRITE &&
           key_op_condition(key_op).kind == KHO_IF_ABSENT && !writer_of(key_op)->has_base;
}

static void ballot_note_refusal(struct client *client, struct replica_op *replica_op,
                                enum wire_refusal refusal, const struct wire_probe_response *probe)
{
    struct key_op *key_op = replica_op->key_op;
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(refusal != WIRE_PROMISED && key_op->state == KEY_OP_PREPARING);
    if (probe->state != WIRE_UNKNOWN && probe->version.counter < KHO_COUNTER_CEILING)
        ballot->unpromised = version_max(ballot->unpromised, probe->version);

    /* A replica that finds the base itself locked would refuse every ballot. */
    const bool is_final = refusal == WIRE_REFUSED_LOCKED && writer_of(key_op)->has_base &&
                          versions_equal(probe->version, ballot->bound);
    if (is_final) {
        replica_op_note_error(client, replica_op, KHO_ELOCKED);
        key_op->error = KHO_ELOCKED;
    }
    if (refusal == WIRE_REFUSED_UNABLE || is_final) {
        replica_op->report = REPORT_UNKNOWN;
        return;
    }
    replica_op_note_error(client, replica_op,
                          refusal == WIRE_REFUSED_TOO_FAR ? KHO_ETOOFAR : KHO_EPROMISED);
    ballot_contend(ballot, refusal == WIRE_REFUSED_BALLOT ? BALLOT_OVERTAKEN : BALLOT_CONTENDED);
    writer_of(key_op)->must_read |= refusal == WIRE_REFUSED_BOUND ||
                                    refusal == WIRE_REFUSED_LOCKED ||
                                    ballot_key_exists(key_op, probe);
}

static void ballot_note_position(struct ballot *ballot,
                                 const struct wire_prepare_response *response, struct kho_now now)
{
    if (ballot->position == 0 || response->position < ballot->position)
        ballot->position = response->position;
    ballot->position_max = (uint8_t)kho_max(ballot->position_max, ballot->position);
    if (response->probe.version.counter > ballot->passed_counter || ballot->passed_ns == 0) {
        ballot->passed_counter = response->probe.version.counter;
        ballot->passed_ns = now.mono_ns;
    }
}

void ballot_note_prepare_response(struct client *client, struct replica_op *replica_op,
                                  const struct version_response *response, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    const struct ballot *ballot = ballot_of(key_op);
    const struct wire_probe_response *probe = &response->entry.probe;
    enum wire_refusal refusal = ballot_refusal(ballot, &response->entry);
    uint64_t heard =
        kho_max(response->entry.promise, kho_max(probe->version.counter, probe->watermark));

    proposer_note_round_trip(proposer_of(key_op), ballot->drawn_ns, now);
    replica_op->suspect = response->suspect;
    replica_op->unconfirmed = replica_op->session->unconfirmed;
    fullness_note(replica_op, response->entry.fullness);

    /* Even a refusal tells us which counter the next ballot must exceed. A damaged replica cannot
     * promise, but with `hears_all` its acknowledgement may be needed, so it counts too. */
    if (heard >= KHO_COUNTER_CEILING) { /* no correct node can have sent this */
        replica_op_note_error(client, replica_op, KHO_EMALFORMED);
        refusal = WIRE_REFUSED_UNABLE;
    } else if (refusal != WIRE_REFUSED_UNABLE ||
               (ballot->hears_all && probe->state == WIRE_UNKNOWN)) {
        draw_note_counter(client, key_op, heard, now);

        /* An attested ballot has a lower limit (R11.7), so the rewrite may have to do without a
         * replica whose counter is beyond it. */
        if (key_op->attested)
            draw_note_reach(client, replica_op, heard, now);
    }

    /* The replica drops out if no later ballot could be within its limit. */
    if (refusal == WIRE_REFUSED_TOO_FAR &&
        !draw_note_too_far(client, key_op, response->wall_ms, now)) {
        replica_op_note_error(client, replica_op, KHO_ETOOFAR);
        key_op->error = KHO_ETOOFAR;
        refusal = WIRE_REFUSED_UNABLE;
    }

    if (response->entry.position != 0)
        ballot_note_position(ballot_of(key_op), &response->entry, now);
    if (refusal == WIRE_PROMISED)
        ballot_note_promise(replica_op, probe);
    else
        ballot_note_refusal(client, replica_op, refusal, probe);
}

static bool ballot_has_promises(const struct key_op *key_op)
{
    const struct ballot *ballot = ballot_of(key_op);
    struct placements placements = key_op->placements;
    if (KHO_MUTATION(both_placements))
        placements.current = placements.previous;
    return placements_voted(placements, ballot->votes, ballot->promised) ||
           (KHO_MUTATION(promise_quorum_one) && ballot->votes != 0);
}

/* Returns true if a response is outstanding that is still worth waiting for. The wait is limited,
 * because our promises block other writers. */
static bool ballot_awaits_more(const struct client *client, struct key_op *key_op,
                               struct kho_now now)
{
    ballot_contend(ballot_of(key_op), BALLOT_CONTENDED);
    return ballot_summarise(client, key_op, now).awaited != 0;
}

/* Returns the lowest version that the ballot would apply, which is its own unless it has a run. */
static struct version ballot_lowest(const struct key_op *key_op)
{
    struct version lowest = ballot_of(key_op)->version;
    lowest.counter -= KHO_MUTATION(run_below_version) ? 0 : ballot_superseded(key_op);
    return lowest;
}

/* Returns true if a replica that has refused the ballot has a version which an unconfirmed replica
 * may have lost, and which the proposal would wrongly replace or fail to replace (R16.8). */
static bool ballot_misses_version(const struct key_op *key_op)
{
    const struct ballot *ballot = ballot_of(key_op);
    if (version_compare(ballot->unpromised, ballot->highest) <= 0 ||
        unconfirmed_unneeded(key_op, ballot->votes) || KHO_MUTATION(refused_version_ignored))
        return false;
    if (ballot->kind == BALLOT_REWRITE)
        return !ballot->passes_over;
    return key_op_is_conditional(key_op) ||
           version_compare(ballot->unpromised, ballot_lowest(key_op)) >= 0;
}

/* Returns true if the promises of a quorum do not suffice until another replica has responded. */
static bool ballot_awaits_peer(struct key_op *key_op, struct kho_now now)
{
    replica_mask_t missing = 0;
    REPLICA_FOREACH (r, key_op)
        missing |= r->stage != REPLICA_OP_IDLE ? replica_op_bit(r) : 0;
    return !KHO_MUTATION(ballot_trusts_unconfirmed) &&
           unconfirmed_must_wait(key_op, ballot_of(key_op)->votes, missing, now);
}

/* Returns the outcome for a ballot that wants all promises, and still lacks one. */
static enum ballot_outcome ballot_await_all(struct client *client, struct key_op *key_op,
                                            struct kho_now now)
{
    /* Limit the wait, because our promises block other writers. */
    ballot_contend(ballot_of(key_op), BALLOT_CONTENDED);
    struct ballot_view view = ballot_summarise(client, key_op, now);
    if (key_op->call->is_erasure ? (view.able & ~ballot_of(key_op)->promised) == 0
                                 : view.able != placements_all(key_op->placements))
        return BALLOT_FAILED;
    return view.awaited != 0 ? BALLOT_WAITING_BRIEFLY : ballot_lose(client, key_op, now);
}

enum ballot_outcome ballot_check_promises(struct client *client, struct key_op *key_op,
                                          struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(key_op->state == KEY_OP_PREPARING);

    /* An append's first ballot is usually unprepared, and then needs no promises (R8.10). */
    if (ballot_is_unprepared(ballot))
        return BALLOT_SUCCEEDED;

    /* If a replica cannot promise any ballot, a catch-up fails, whereas an erasure goes on without
     * it. If a promise is only late or refused, both wait or try another ballot. */
    if (ballot_wants_all(key_op) && ballot->promised != placements_all(key_op->placements) &&
        (!key_op->call->is_erasure || ballot_has_promises(key_op))) {
        enum ballot_outcome outcome = ballot_await_all(client, key_op, now);
        if (outcome != BALLOT_FAILED || !key_op->call->is_erasure)
            return outcome;
    }

    if (ballot_has_promises(key_op)) {
        bool hears_more = ballot->hears_all || fullness_is_suspected(key_op);
        if ((hears_more && ballot_awaits_more(client, key_op, now)) ||
            ballot_awaits_peer(key_op, now))
            return BALLOT_WAITING_BRIEFLY;

        /* The ballot dates the record, so one that has aged during the wait is drawn again. */
        if (draw_is_outdated(client, key_op, now) || ballot_misses_version(key_op))
            return ballot_lose(client, key_op, now);
        /* The versions of a run must fit between the record that it replaces and its ballot. */
        if (version_compare(ballot->highest, ballot_lowest(key_op)) >= 0)
            return ballot_lose(client, key_op, now);
        if (ballot->kind == BALLOT_WRITE || version_compare(ballot->highest, ballot->bound) == 0)
            return BALLOT_SUCCEEDED;
        /* A rewrite needs a promise that reports the version to rewrite, and none has yet. */
        ballot_contend(ballot, BALLOT_CONTENDED);
    }

    /* The ballot cannot succeed yet. It fails if no ballot could, waits if this one still can, and
     * otherwise gives way to another. */
    struct ballot_view view = ballot_summarise(client, key_op, now);
    if (!placements_voted(key_op->placements, view.trusted, view.able))
        return BALLOT_FAILED;
    if (view.awaited != 0 && placements_voted(key_op->placements, ballot->votes | view.awaited,
                                              ballot->promised | view.awaited))
        return ballot_wait(ballot);
    return ballot_lose(client, key_op, now);
}

/* --- The proposal ----------------------------------------------------------------------------- */

void ballot_propose(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(version_compare(ballot->highest, ballot->version) <= 0);
    KHO_ASSERT((ballot->votes & ~ballot->promised) == 0);
    KHO_ASSERT(ballot_has_promises(key_op) || ballot_is_unprepared(ballot)); /* R8.4, R8.10 */
    write_block_leave(client, key_op);
    /* A write block has nothing but records. */
    key_op->standalone = key_op->attested || ballot_superseded(key_op) > 0;
    client->writes_due |= key_op->call->has_backed_off;
    key_op->record.version = ballot->version;
    key_op->acks = 0;
    key_op->error = 0;
    ballot->contention = BALLOT_UNCONTENDED;
    REPLICA_FOREACH (r, key_op)
        r->was_deferred = false;
    replica_ops_submit(client, key_op, REPLICA_OP_WRITE, now);
}

void ballot_note_write_response(struct client *client, struct replica_op *replica_op, int status,
                                struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (status == 0) {
        replica_op->proposal = PROPOSAL_ACKED;
        key_op->acks |= replica_op_bit(replica_op);
        return;
    }

    struct ballot *ballot = ballot_of(key_op);
    replica_op->proposal = PROPOSAL_REFUSED;
    replica_op_note_error(client, replica_op, status);
    if (ballot->refused_after_ns == 0)
        ballot->refused_after_ns = now.mono_ns - ballot->drawn_ns;

    /* Keep an earlier KHO_ECONFLICT (two values have the same version, which violates R6). Do not
     * record KHO_EPROMISED, because it leads to a new ballot and not to a failure. */
    if (key_op->error != KHO_ECONFLICT && status != KHO_EPROMISED)
        key_op->error = status;
    if (ballot_was_overtaken(status))
        ballot_contend(ballot, BALLOT_OVERTAKEN);
    if (status == KHO_ELOCKED)
        writer_of(key_op)->must_read = true;

    /* KHO_EPROMISED can mean that too many writes are in flight, so the window shrinks. A refusal
     * after the write has succeeded is from a lagging replica, and does not count. */
    if (status == KHO_EPROMISED && key_op->state == KEY_OP_PROPOSING)
        write_window_shrink(key_op_write_window(client, key_op));

    /* The replica's limit may rise once it has the logical clocks of the other nodes (R15.3). */
    if (status == KHO_ETOOFAR)
        clock_relay_start(client, replica_op->session->wall_ms, now);
}

/* Returns true if another ballot should be tried because the quorum needs a replica that did not
 * promise, and found the proposal too far ahead. `insist` or a relay may lift its limit. */
static bool ballot_retries_too_far(struct key_op *key_op, struct ballot_view view)
{
    enum { FAR_RETRIES_MAX = 4 };
    struct ballot *ballot = ballot_of(key_op);
    replica_mask_t far = 0;
    REPLICA_FOREACH (r, key_op)
        far |= r->error == KHO_ETOOFAR ? replica_op_bit(r) : 0;
    far &= view.available & ~ballot->promised;
    if (ballot->far_retries == FAR_RETRIES_MAX ||
        !placements_have_quorum(key_op->placements, view.able | far))
        return false;
    ballot->far_retries++;
    return true;
}

enum ballot_outcome ballot_check_acks(struct client *client, struct key_op *key_op,
                                      struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(key_op->state == KEY_OP_PROPOSING);
    KHO_ASSERT(version_compare(key_op->record.version, ballot->version) == 0);
    if (placements_have_quorum(key_op->placements, key_op->acks) ||
        (KHO_MUTATION(write_quorum_one) && key_op->acks != 0))
        return BALLOT_SUCCEEDED;

    /* Wait while a quorum of acknowledgements is possible. Also wait if the outstanding responses
     * may all be refusals, which would prove that no replica has stored the record. */
    struct ballot_view view = ballot_summarise(client, key_op, now);
    if (placements_have_quorum(key_op->placements, key_op->acks | view.awaited) ||
        (key_op->acks == 0 && (view.awaited & view.sent) != 0))
        return ballot_wait(ballot);

    /* A replica may promise although it can store nothing, so later ballots wait briefly for more
     * than a quorum of promises. */
    ballot->hears_all |= view.able != view.available;

    /* If an unprepared ballot was too far ahead, the clocks may have been set back. Try again,
     * because only a PREPARE shows whether the replicas would accept another ballot. */
    if (placements_have_quorum(key_op->placements, view.able) ||
        (ballot_is_unprepared(ballot) && key_op->error == KHO_ETOOFAR) ||
        ballot_retries_too_far(key_op, view))
        return ballot_lose(client, key_op, now);

    if (!fullness_needs_attestations(client, key_op))
        return BALLOT_FAILED;
    ballot->must_attest = true;
    return ballot_lose(client, key_op, now);
}

/* --- Backing off ------------------------------------------------------------------------------ */

/* Returns the pause of a write that has a position among the key's contenders. The first two pause
 * only briefly, and the others sleep for most of the time that they need to get there. While no
 * write succeeds, a random part grows, so that writers that block each other spread out. */
static uint64_t ballot_queued_pause_ns(struct client *client, const struct key_op *key_op,
                                       struct kho_now now)
{
    const struct ballot *ballot = ballot_of(key_op);

    /* The time per write ahead of ours is first guessed from the fastest round trip. It is measured
     * once this write has moved up by a few positions. */
    uint32_t advanced = ballot->position_max - ballot->position;
    uint64_t per_write_ns = ballot->fastest_ns * 2 / 3;
    if (advanced > 2) /* the limit keeps one stall from causing the next */
        per_write_ns = kho_min((now.mono_ns - ballot->first_loss_ns) / advanced,
                               8 * kho_max(ballot->fastest_ns, BALLOT_BACKOFF_MIN_NS));

    uint64_t position = writer_of(key_op)->must_read
                            ? kho_min(ballot->position, BALLOT_READING_POSITION_MAX)
                            : ballot->position;
    uint64_t queued_ns = (kho_max(position, 2) - 2) * per_write_ns * 3 / 4;

    /* `passed_ns` is when a response with a position last showed that the key's version had risen.
     * The queued part takes at most an eighth of the call's remaining time, which leaves room for
     * further attempts. */
    uint64_t stalled_ns =
        kho_min((now.mono_ns - ballot->passed_ns) / 2, proposer_patience_ns(proposer_of(key_op)));
    uint64_t left_ns = kho_max(key_op->call->call.deadline_ns, now.mono_ns) - now.mono_ns;
    return kho_min(queued_ns, kho_min(left_ns / 8, BALLOT_QUEUED_PAUSE_MAX_NS)) +
           kho_random_below(&client->random, stalled_ns + BALLOT_BACKOFF_MIN_NS);
}

/* Returns the mean pause without a position. It grows with each lost ballot, so that competing
 * writers spread out. It shrinks with time, so that the writer that has waited longest is likely to
 * win. It shrinks slowly, because some writers would starve if all had the shortest pause. */
static uint64_t ballot_pause_ns(const struct key_op *key_op, struct kho_now now)
{
    const struct ballot *ballot = ballot_of(key_op);
    uint64_t end_ns = kho_max(key_op->call->call.deadline_ns, ballot->first_loss_ns);
    uint64_t halving_ns =
        kho_min(1 + (end_ns - ballot->first_loss_ns) / 10, BALLOT_BACKOFF_HALVING_NS);
    KHO_ASSERT(ballot->losses <= BALLOT_LOSSES_MAX);
    uint64_t round_trips = kho_min(1u << 2 * ballot->losses, BALLOT_BACKOFF_ROUND_TRIPS);
    uint64_t halvings = (now.mono_ns - ballot->first_loss_ns) / halving_ns;
    uint64_t measured_ns = round_trips * proposer_of(key_op)->round_trip_ns >> kho_min(halvings, 5);
    uint64_t least_ns = kho_min(BALLOT_BACKOFF_MIN_NS << ballot->losses, PROPOSER_PATIENCE_NS);
    return kho_max(kho_min(measured_ns, halving_ns), least_ns);
}

/* Returns how long a busy key's pause is for each of its writers. A refusal that has waited in a
 * queue has delayed the key's proposals too. If callers give up, the writers must also leave the
 * key to the winner's backlog for a while. */
static uint64_t ballot_busy_turn_ns(const struct client *client, const struct key_op *key_op,
                                    struct kho_now now)
{
    /* One slow response is no queue, so all lost ballots count, and there must be two of them. */
    const struct ballot *ballot = ballot_of(key_op);
    uint64_t round_trip_ns = ballot->losses > 0 ? ballot->fastest_ns : 0;

    uint64_t unqueued_ns = round_trip_ns;
    bool has_backlog = !queue_empty(&key_op->waiters);
    REPLICA_FOREACH (r, key_op) {
        const struct congestion_window *window = &r->session->windows[TRAFFIC_WRITES];
        unqueued_ns = kho_min(unqueued_ns, window->fastest_ns / 2); /* a write has two rounds */
        has_backlog |= congestion_window_mode(window, now.mono_ns) != WINDOW_OPEN;
    }
    uint64_t queued_ns = round_trip_ns - unqueued_ns;

    /* The calls that fail may be those of other keys and shards, so a backlog is needed too. */
    if (!has_backlog || !patience_is_failing(&client->patience, now.mono_ns) ||
        KHO_MUTATION(busy_turn_too_short))
        return queued_ns;

    uint64_t timeout_ns = patience_timeout_ns(&client->patience, &key_op->call->call, now.mono_ns);
    return kho_max(queued_ns, kho_min(timeout_ns, WINDOW_BACKOFF_MAX_NS) / BALLOT_BUSY_TURNS);
}

/* Pauses this client's writes of a key for which it has lost to another writer, and returns that
 * pause. It is one turn per writer, so all writers together are refused about once per turn (R18).
 */
static uint64_t ballot_pause_busy_key(struct client *client, const struct key_op *key_op,
                                      struct kho_now now)
{
    /* A rewrite, or a write whose condition seems false, does not compete for the next version. */
    const struct ballot *ballot = ballot_of(key_op);
    if (ballot->position == 0 || ballot->kind != BALLOT_WRITE || writer_of(key_op)->must_read ||
        KHO_MUTATION(late_key_contends))
        return 0;

    /* A position counts only the writers ahead, so the highest one stands for the whole crowd. */
    bool failing = patience_is_failing(&client->patience, now.mono_ns);
    struct busy_key *key = busy_keys_enter(&client->busy_keys, key_op_busy_id(key_op));
    key->writers = (uint8_t)kho_max(ballot->position, failing ? key->writers : 0);

    uint64_t mean_ns =
        kho_min(key->writers * ballot_busy_turn_ns(client, key_op, now), WINDOW_BACKOFF_MAX_NS);
    uint64_t pause_ns = mean_ns / 2 + kho_random_below(&client->random, mean_ns + 1);

    /* While all calls may still fit, the write keeps time for another ballot. */
    uint64_t left_ns = kho_max(key_op->call->call.deadline_ns, now.mono_ns) - now.mono_ns;
    if (!failing)
        pause_ns = kho_min(pause_ns, left_ns / 2);

    key->resume_ns = now.mono_ns + pause_ns;
    return pause_ns;
}

uint64_t ballot_give_up(struct client *client, struct key_op *key_op, bool release,
                        struct kho_now now)
{
    struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(key_op->state == KEY_OP_BACKING_OFF); /* in which a PREPARE is a release */

    /* A replica whose response is outstanding may have promised too, so it is released as well. */
    REPLICA_FOREACH (r, key_op) {
        if (release && !key_op->attested &&
            (r->report == REPORT_VERSION || r->stage == REPLICA_OP_SENT))
            replica_op_submit(client, r, REPLICA_OP_PREPARE, now);
        else
            replica_op_detach(client, r);
    }

    /* The pauses below are scaled by the fastest round trip and the time since the first loss. */
    if (ballot->losses == 0 || proposer_of(key_op)->round_trip_ns < ballot->fastest_ns)
        ballot->fastest_ns = proposer_of(key_op)->round_trip_ns;
    if (ballot->losses == 0)
        ballot->first_loss_ns = now.mono_ns;

    /* A write that a replica has given a place in line waits for its turn. Any other ballot pauses
     * at random, so that competing proposers drift apart. */
    uint64_t pause_ns = ballot->position != 0 && ballot->kind == BALLOT_WRITE
                            ? ballot_queued_pause_ns(client, key_op, now)
                            : kho_random_below(&client->random, 2 * ballot_pause_ns(key_op, now));
    pause_ns = kho_max(pause_ns, ballot_pause_busy_key(client, key_op, now));
    if (ballot->losses < BALLOT_LOSSES_MAX)
        ballot->losses++;

    /* The pause is never 0, so that the timer cannot fire again within the same tick. */
    return 1 + pause_ns;
}
