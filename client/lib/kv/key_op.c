/* key_op.c: the state machine that reads or writes one key (R8). ARCHITECTURE.md has a drawing.
 *
 * Only this file changes the state of a key op. A transition_to_*() function enters a state and
 * sends its requests. An event (key_op_on_*()) records a response. Most then call the state's
 * advance_*() function, which asks quorum/ what the responses amount to, and waits or moves on.
 *
 * A write collects promises for a ballot, proposes its record, and ends after two round trips. If
 * it loses the ballot, it backs off and starts again. It reads if the promises do not prove its
 * condition, or if it needs the verdict on a proposal that may have been stored.
 *
 * A put whose turn comes together with later puts of its key stays queued. The last put of such a
 * run proposes and ends them all (run.h).
 *
 * A read ends after one round trip if a quorum agrees. If the replicas keep disagreeing, it
 * rewrites the highest record, and passes through the same states as a write to do so.
 *
 * A key op fails if too few replicas are left, or if its call aborts it, as at its deadline. A
 * write then ends in doubt if a replica may have stored its record, and as not applied otherwise.
 *
 * Each of these cases needs two more files of quorum/:
 * - A conditional write loses its ballot: ballot.c and write.c.
 * - A read finds replicas that disagree: read.c and chosen.c.
 * - A write meets a record of a locked collection: write.c and locked.c.
 * - An acknowledgement is lost, or only a minority stores a proposal: ballot.c and doubt.c. */
#include "client/lib/kv/key_op.h"

#include "client/lib/kv/append_keys.h"
#include "client/lib/kv/lifetime.h"
#include "client/lib/kv/quorum/ballot.h"
#include "client/lib/kv/quorum/catch_up.h"
#include "client/lib/kv/quorum/chosen.h"
#include "client/lib/kv/quorum/doubt.h"
#include "client/lib/kv/quorum/draw.h"
#include "client/lib/kv/quorum/fullness.h"
#include "client/lib/kv/quorum/hedge.h"
#include "client/lib/kv/quorum/locked.h"
#include "client/lib/kv/quorum/unconfirmed.h"
#include "client/lib/kv/quorum/write.h"
#include "client/lib/kv/replica/congestion.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/replica/replica_op.h"
#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/result.h"
#include "client/lib/kv/state/key_queue.h"
#include "client/lib/kv/state/rewrite_budget.h"
#include "client/lib/rpc/epoch.h"

static void transition_to_preparing(struct client *client, struct key_op *key_op,
                                    struct kho_now now);
static void transition_to_reading_parent(struct client *client, struct key_op *key_op,
                                         struct kho_now now);
static void transition_to_proposing(struct client *client, struct key_op *key_op,
                                    struct kho_now now);
static void transition_to_backing_off(struct client *client, struct key_op *key_op,
                                      struct kho_now now);
static void transition_to_reading(struct client *client, struct key_op *key_op, struct kho_now now);
static void on_chosen(struct client *client, struct key_op *key_op, struct kho_now now);
static void end_applied(struct client *client, struct key_op *key_op, struct kho_now now);
static void end_needless(struct client *client, struct key_op *key_op);
static void end_superseded(struct client *client, const struct key_op *last, int status);
static void end_changed(struct client *client, struct key_op *key_op, struct version current);
static void end_repeated(struct client *client, struct key_op *key_op, struct kho_now now);
static void end_read(struct client *client, struct key_op *key_op, int status);
static void key_op_fail(struct client *client, struct key_op *key_op, struct kho_now now);

/* --- States ----------------------------------------------------------------------------------- */

#define TO(state) (1u << KEY_OP_##state)
/* A ballot begins in one of these states. */
#define TO_BALLOT (TO(AWAITING_CLOCKS) | TO(PREPARING))
/* An applied write ends in one of these states. */
#define TO_APPLIED (TO(RETAINED) | TO(AWAITING_CATCH_UP) | TO(ENDED))
/* A running key op can always meet a new map, or fail. */
#define TO_ALWAYS (TO(WITHDRAWN) | TO(ENDED))

static const uint16_t successors[] = {
    [KEY_OP_UNRESOLVED] = TO(QUEUED) | TO(ENDED),
    [KEY_OP_QUEUED] = TO(STARTING) | TO(QUEUED) | TO(ENDED),
    [KEY_OP_STARTING] = TO_BALLOT | TO(READING) | TO(WITHDRAWN),
    [KEY_OP_AWAITING_CLOCKS] = TO_ALWAYS | TO(PREPARING),
    [KEY_OP_PREPARING] = TO_ALWAYS | TO(PROPOSING) | TO(READING_PARENT) | TO(BACKING_OFF),
    [KEY_OP_READING_PARENT] = TO_ALWAYS | TO(PROPOSING),
    /* NOLINTNEXTLINE(misc-redundant-expression): the groups overlap. */
    [KEY_OP_PROPOSING] = TO_ALWAYS | TO_APPLIED | TO(BACKING_OFF) | TO(READING) | TO_BALLOT,
    [KEY_OP_BACKING_OFF] = TO_ALWAYS | TO(STARTING),
    [KEY_OP_READING] =
        TO_ALWAYS | TO(READING_TO_REWRITE) | TO_BALLOT | TO(QUEUED) | TO(AWAITING_CATCH_UP),
    [KEY_OP_READING_TO_REWRITE] = TO_ALWAYS | TO_BALLOT | TO(QUEUED) | TO(AWAITING_CATCH_UP),
    [KEY_OP_WITHDRAWN] = TO(STARTING) | TO(QUEUED) | TO(ENDED),
    [KEY_OP_RETAINED] = TO(AWAITING_CATCH_UP) | TO(ENDED),
    [KEY_OP_AWAITING_CATCH_UP] = TO(AWAITING_CATCH_UP) | TO(ENDED),
    [KEY_OP_ENDED] = 0,
};

/* Changes the state, and cancels the pause of the old one. */
static inline void transition(struct client *client, struct key_op *key_op, enum key_op_state state)
{
    struct kv_call *call = key_op->call;
    bool was_preparing = key_op_is_preparing(key_op);
    KHO_ASSERT((successors[key_op->state] & 1u << state) != 0);
    key_op->state = (uint8_t)state;

    /* To batch a call's proposals, send.c may defer them briefly while others are still being
     * prepared. That wait ends with the last of those. */
    call->preparing_count += key_op_is_preparing(key_op);
    if (was_preparing && --call->preparing_count == 0)
        client->writes_due = true;

    if (key_op_is_running(key_op)) {
        proposer_of(key_op)->wake_ns = 0;
    } else {
        write_window_leave(key_op_write_window(client, key_op), key_op->window_period);
        key_op->window_period = 0;
    }
}

/* Schedules key_op_on_timer() after `pause_ns`, unless it is already scheduled. */
static void wake_after(struct client *client, struct key_op *key_op, uint64_t pause_ns,
                       struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(key_op_is_running(key_op));
    if (proposer->wake_ns != 0)
        return;
    proposer->wake_ns = now.mono_ns + pause_ns;
    kv_call_wake_by(client, key_op->call, proposer->wake_ns);
}

/* --- Starting --------------------------------------------------------------------------------- */

void key_op_enqueue(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(key_op->replica_count == 0);
    transition(client, key_op, KEY_OP_QUEUED);
}

void key_op_dequeue(struct key_op *key_op)
{
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED);
    queue_remove(&key_op->link);
    if (key_op->superseded)
        run_leave(key_op);
    key_op->held = key_op->skipped = key_op->paused = false;
}

void key_op_pause(struct client *client, struct key_op *key_op, uint64_t resume_ns)
{
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED && kv_call_is_write(key_op->call));
    key_op->paused = true;
    proposer_of(key_op)->wake_ns = resume_ns;
    kv_call_wake_by(client, key_op->call, resume_ns);
}

void key_op_skip(struct client *client, struct key_op *key_op, struct kho_now now)
{
    const struct call *call = &key_op->call->call;
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED && kv_call_is_write(key_op->call));
    key_queue_leave(client, key_op);
    key_op->skipped = true;

    /* The write does not end at once, because only a caller that gives up shows the client that
     * the overload lasts, and how patient its callers are. */
    uint64_t timeout_ns = patience_timeout_ns(&client->patience, call, now.mono_ns);
    proposer_of(key_op)->wake_ns = call->started_ns + PATIENCE_FACTOR * timeout_ns;
    kv_call_wake_by(client, key_op->call, proposer_of(key_op)->wake_ns);
}

/* Begins an attempt. The replica ops must be idle, and must have forgotten all responses. */
static void transition_to_starting(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op->replica_count > 0);
    transition(client, key_op, KEY_OP_STARTING);

    /* A reservation serves one attempt at a rewrite, because the next may find a longer value. */
    if (key_op->reserved_bytes != 0 && key_op->want_value)
        rewrite_budget_release(client, key_op);

    if (!kv_call_is_write(key_op->call) || key_op_needs_verdict(key_op) ||
        writer_of(key_op)->must_read) {
        transition_to_reading(client, key_op, now);
    } else {
        writer_plan_ballot(key_op);
        transition_to_preparing(client, key_op, now);
    }
}

void key_op_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op->replica_count == 0);
    if (!replica_ops_init(client, key_op, now)) {
        key_op_abort(client, key_op, -ENOMEM);
        return;
    }
    /* Nothing of an earlier epoch counts: no ballot (R8.6), and no attestation (R11). */
    key_op->attested = false;
    writer_of(key_op)->must_read |= writer_of(key_op)->proves_base;
    ballot_of(key_op)->far_replicas = 0;
    proposer_of(key_op)->started_ns = now.mono_ns;
    if (KHO_MUTATION_RUN(same_epoch, client, key_op, now))
        return;
    if (!KHO_MUTATION_RUN(promises_of_one_epoch, client, key_op, now))
        transition_to_starting(client, key_op, now);
}

/* --- Collecting promises (R8.4) --------------------------------------------------------------- */

/* Names the record that the ballot will propose, before its PREPAREs are sent (R20). */
static int vouchers_request(struct client *client, struct key_op *key_op)
{
    if (ballot_of(key_op)->kind == BALLOT_WRITE)
        writer_make_proposal(key_op);
    return vouching_begin(client, key_op, &key_op->record);
}

/* Begins the ballot that writer_plan_ballot() or chosen_plan_rewrite() has set up. It is drawn from
 * the nodes' time, so the key op first asks for that if necessary. */
static void transition_to_preparing(struct client *client, struct key_op *key_op,
                                    struct kho_now now)
{
    uint64_t wall_ms = draw_time(client, key_op, now);

    /* Only the front of a key queue, which has a `bucket_link`, may run a ballot. An attested
     * rewrite must also collect the signatures of this ballot's promises (R11.4). */
    KHO_ASSERT(key_op->bucket_link != NULL || KHO_MUTATION(order_swapped));
    if (key_op->attested && proof_begin_ballot(client, key_op) != 0) {
        key_op_abort(client, key_op, -ENOMEM);
        return;
    }

    /* A run may have formed before its collection was locked. Its puts then take turns (R20). */
    if (ballot_superseded(key_op) > 0 && key_op->call->lock.period_s != 0) {
        key_op_withdraw(client, key_op);
        key_op_enqueue(client, key_op);
        key_queue_leave_run(client, key_op);
        return;
    }

    /* The responses to an earlier round must not count. STARTING has already cleared them. */
    if (key_op->state != KEY_OP_STARTING)
        replica_ops_reset(client, key_op);

    /* A time of 0 means that more replicas must report their clocks first. */
    if (wall_ms == 0) {
        transition(client, key_op, KEY_OP_AWAITING_CLOCKS);
        ballot_ask_clocks(client, key_op, now);
    } else {
        transition(client, key_op, KEY_OP_PREPARING);
        key_op->vouched = key_op->call->lock.period_s != 0 && locked_needs_vouchers(client, key_op);
        ballot_prepare(client, key_op, wall_ms, now);
        if (key_op->vouched && vouchers_request(client, key_op) != 0) {
            key_op_abort(client, key_op, -ENOMEM);
            return;
        }
    }

    /* An unprepared ballot, or one without enough replicas, gets no response to move it on. */
    key_op_advance(client, key_op, now);
}

static void on_ballot_lost(struct client *client, struct key_op *key_op, struct kho_now now)
{
    doubt_note_ballot_end(key_op);
    /* If a replica may have stored the proposal, a read must show whether it was applied. It begins
     * at once, because the verdict is lost once the key has been written twice more. */
    if (ballot_of(key_op)->kind == BALLOT_WRITE && key_op_needs_verdict(key_op))
        transition_to_reading(client, key_op, now);
    else
        transition_to_backing_off(client, key_op, now);
}

/* Returns true if a round of the ballot has succeeded. It acts on any other outcome itself. */
static inline bool ballot_succeeded(struct client *client, struct key_op *key_op,
                                    enum ballot_outcome outcome, struct kho_now now)
{
    switch (outcome) {
    case BALLOT_SUCCEEDED:
        return true;
    case BALLOT_WAITING:
        break;
    case BALLOT_WAITING_BRIEFLY:
        wake_after(client, key_op, PROPOSER_PATIENCE_NS, now);
        break;
    case BALLOT_LOST:
        on_ballot_lost(client, key_op, now);
        break;
    case BALLOT_FAILED:
        key_op_fail(client, key_op, now);
        break;
    }
    return false;
}

static void advance_awaiting_clocks(struct client *client, struct key_op *key_op,
                                    struct kho_now now)
{
    if (ballot_succeeded(client, key_op, ballot_check_clocks(client, key_op, now), now))
        transition_to_preparing(client, key_op, now);
}

static void advance_preparing(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (!ballot_succeeded(client, key_op, ballot_check_promises(client, key_op, now), now))
        return;

    /* A rewrite proposes the record that it has read, so it has no condition to check. */
    if (ballot_of(key_op)->kind == BALLOT_REWRITE) {
        transition_to_proposing(client, key_op, now);
        return;
    }

    if (fullness_makes_delete_needless(key_op)) {
        end_needless(client, key_op);
        return;
    }

    /* A write that must read backs off to release its promises. Its next attempt begins with the
     * read. */
    enum writer_outcome outcome = writer_check_promises(client, key_op);
    if (outcome != WRITER_MUST_READ && fullness_forbids_proposal(client, key_op)) {
        key_op_fail(client, key_op, now);
        return;
    }

    switch (outcome) {
    case WRITER_READY:
        transition_to_proposing(client, key_op, now);
        break;
    case WRITER_LACKS_PARENT:
        transition_to_reading_parent(client, key_op, now);
        break;
    case WRITER_MUST_READ: /* a condition fails only against a chosen version (R8.5) */
        if (KHO_MUTATION(condition_chosen))
            end_changed(client, key_op, ballot_of(key_op)->highest);
        else
            transition_to_backing_off(client, key_op, now);
        break;
    }
}

/* Gives up a ballot that needs no verdict. key_op_on_timer() then starts again. */
static void transition_to_backing_off(struct client *client, struct key_op *key_op,
                                      struct kho_now now)
{
    bool release = key_op->state == KEY_OP_PREPARING;
    KHO_ASSERT(ballot_of(key_op)->kind == BALLOT_REWRITE || !key_op_needs_verdict(key_op));
    transition(client, key_op, KEY_OP_BACKING_OFF);
    key_op->call->has_backed_off = true;
    client->writes_due = true; /* do not defer the call's other writes during this pause */
    wake_after(client, key_op, ballot_give_up(client, key_op, release, now), now);
}

static void on_backoff_timer(struct client *client, struct key_op *key_op, struct kho_now now)
{
    /* After a lost rewrite, a read leaves the key queue, so that it does not block writes. So does
     * a write that is now too late for its turn, unless a replica may have stored it. */
    if (!kv_call_is_write(key_op->call)) {
        key_queue_leave(client, key_op);
    } else if (!key_op_in_doubt(key_op) && congestion_must_give_way(client, key_op, now) &&
               !KHO_MUTATION(late_write_resumes)) {
        key_op_withdraw(client, key_op);
        key_op_enqueue(client, key_op);
        key_op->key_is_late = true;
        key_op_skip(client, key_op, now);
        return;
    }

    replica_ops_reset(client, key_op);
    transition_to_starting(client, key_op, now);
}

/* --- Proposing (R8.5, R8.6) ------------------------------------------------------------------- */

static void transition_to_reading_parent(struct client *client, struct key_op *key_op,
                                         struct kho_now now)
{
    transition(client, key_op, KEY_OP_READING_PARENT);
    wake_after(client, key_op, writer_read_parent(client, key_op, now), now);
}

static void advance_proposing(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (!ballot_succeeded(client, key_op, ballot_check_acks(client, key_op, now), now))
        return;
    if (ballot_of(key_op)->kind == BALLOT_WRITE || key_op->call->is_catch_up)
        end_applied(client, key_op, now);
    else
        on_chosen(client, key_op, now);
}

/* Makes the caller's write part of the proposal under its ballot, with a version that is `distance`
 * below that. Returns false if the write has ended instead, because it must not be proposed. */
static bool join_proposal(struct client *client, struct key_op *write, uint32_t distance)
{
    write->run_distance = (uint8_t)distance;
    if (client->may_propose != NULL && !doubt_announce_proposal(client, write)) {
        key_op_abort(client, write, KHO_ECANCELED);
        return false;
    }

    doubt_note_proposal(client, write);
    writer_make_proposal(write);
    write->record.version = ballot_of(write)->version;
    return true;
}

/* The superseded puts get the ballot of the last one, so that they share its verdict (R8.12). */
static void propose_run(struct client *client, struct run *run)
{
    uint32_t distance = 1;
    for (uint32_t i = run->count; i-- > 0;) {
        struct key_op *put = run->puts[i].key_op;
        if (put == NULL)
            continue;
        ballot_of(put)->version = ballot_of(run->last)->version;
        if (KHO_MUTATION(run_token_has_version))
            ballot_of(put)->version.counter -= distance;
        distance += join_proposal(client, put, distance);
    }
    run_drop_ended(run);
}

static void transition_to_proposing(struct client *client, struct key_op *key_op,
                                    struct kho_now now)
{
    if (ballot_of(key_op)->kind == BALLOT_REWRITE)
        client->observed.cas_rewrites++;
    else if (!join_proposal(client, key_op, 0))
        return;
    else if (key_op->run != NULL)
        propose_run(client, key_op->run);

    transition(client, key_op, KEY_OP_PROPOSING);
    ballot_propose(client, key_op, now);
    advance_proposing(client, key_op, now);
}

/* --- Reading (R8.7) --------------------------------------------------------------------------- */

/* Forgets the responses, and asks a quorum. */
static void read_ask(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op_is_reading(key_op));
    hedge_budget_add(client);
    if (!reader_ask(client, key_op, now))
        key_op_advance(client, key_op, now);
}

static void transition_to_reading(struct client *client, struct key_op *key_op, struct kho_now now)
{
    transition(client, key_op, KEY_OP_READING);
    if (kv_call_is_write(key_op->call)) {
        writer_begin_read(key_op);
        doubt_begin_read(key_op);
    }
    chosen_begin(key_op, now);
    reader_forget_record(key_op);
    read_ask(client, key_op, now);
}

/* Returns true if a part of the read has succeeded. It acts on any other outcome itself. */
static inline bool read_succeeded(struct client *client, struct key_op *key_op,
                                  enum reader_outcome outcome, struct kho_now now)
{
    switch (outcome) {
    case READER_SUCCEEDED:
        return true;
    case READER_WAITING:
        break;
    case READER_INTERRUPTED:
        reader_forget_record(key_op);
        read_ask(client, key_op, now);
        break;
    case READER_FAILED:
        key_op_fail(client, key_op, now);
        break;
    }
    return false;
}

/* Returns true if the key op may fetch the value to rewrite. If the budget may lack room for it,
 * the key op first fetches the header. If the value does not fit, it queues, and starts again
 * later. */
static bool may_fetch_value(struct client *client, struct key_op *key_op,
                            const struct reader_view *target, struct kho_now now)
{
    if (rewrite_budget_reserve(client, key_op, KHO_VALUE_MAX))
        return true;

    if (!read_succeeded(client, key_op, reader_fetch(client, key_op, target, now), now))
        return false;
    if (rewrite_budget_reserve(client, key_op, key_op->record.raw_len))
        return true;

    replica_ops_fini(client, key_op);
    key_op_enqueue(client, key_op);
    rewrite_budget_wait(client, key_op);
    return false;
}

/* Fetches the record to rewrite, and then begins its ballot. Only the front of a key queue may run
 * a ballot. A write is already there. A read may have to queue, and starts again in its turn. */
static void rewrite(struct client *client, struct key_op *key_op, const struct reader_view *view,
                    struct kho_now now)
{
    bool is_read = !kv_call_is_write(key_op->call);
    struct reader_view target = chosen_rewrite_target(key_op, view);
    KHO_ASSERT(key_op->state == KEY_OP_READING_TO_REWRITE || key_op->call->is_catch_up);

    if (!may_fetch_value(client, key_op, &target, now))
        return;
    if (!read_succeeded(client, key_op, chosen_fetch_target(client, key_op, &target, now), now))
        return;

    /* A read that must queue gives up its replica ops, because key_op_start() creates new ones. */
    if (is_read && key_queue_reserve(client, 1) != 0) {
        key_op_abort(client, key_op, -ENOMEM);
    } else if (is_read && !key_queue_join_read(client, key_op)) {
        replica_ops_fini(client, key_op);
        key_op_enqueue(client, key_op);
    } else {
        chosen_plan_rewrite(key_op, target.highest);
        if (!KHO_MUTATION_RUN(write_back_chosen, client, key_op, now))
            transition_to_preparing(client, key_op, now);
    }
}

/* The read of a catch-up is satisfied once all replicas have the write or a higher version (R8.8).
 * That of an erasure leaves out the replicas that cannot report a version. */
static void advance_catch_up(struct client *client, struct key_op *key_op,
                             const struct reader_view *view, struct kho_now now)
{
    switch (catch_up_check(client, key_op, now)) {
    case CATCH_UP_COMPLETE:
        end_read(client, key_op, 0);
        break;
    case CATCH_UP_WAITING:
        key_queue_leave(client, key_op); /* a slow replica must not block this client's writes */
        break;
    case CATCH_UP_LAGGING:
        rewrite(client, key_op, view, now);
        break;
    case CATCH_UP_FAILED:
        key_op_abort(client, key_op, KHO_EUNAVAILABLE);
        break;
    }
}

/* Returns true if the read must hear another replica, although a quorum has voted (R16.8). */
static bool read_awaits_peer(struct client *client, struct key_op *key_op,
                             const struct reader_view *view, struct kho_now now)
{
    /* The timer belongs either to this wait or to a disagreement. */
    struct proposer *proposer = proposer_of(key_op);
    bool waited = proposer->awaits_peer;
    bool waits = !KHO_MUTATION(read_trusts_unconfirmed) &&
                 unconfirmed_must_wait(key_op, view->votes, view->pending, now);
    if (waits != waited)
        proposer->wake_ns = 0;

    if (waits) {
        reader_hurry_votes(client, key_op, now);
        wake_after(client, key_op, UNCONFIRMED_POLL_NS, now);
    }
    return waits;
}

/* Returns true unless a write must fetch the record again, to prove that its lock has ended. */
static bool base_is_attested(struct client *client, struct key_op *key_op,
                             const struct reader_view *chosen, struct kho_now now)
{
    if (key_op->call->lock.period_s == 0 || key_op->attested ||
        !locked_needs_attestation(client, key_op, now))
        return true;
    if (proof_begin(client, key_op) != 0) {
        key_op_abort(client, key_op, -ENOMEM);
        return false;
    }
    reader_read_again(client, key_op, now);
    return read_succeeded(client, key_op, reader_fetch(client, key_op, chosen, now), now);
}

static void advance_reading(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct reader_view view, chosen;
    if (!read_succeeded(client, key_op, reader_check_votes(client, key_op, &view, now), now) ||
        read_awaits_peer(client, key_op, &view, now))
        return;

    /* With the votes of a quorum, the read still needs a version that is chosen (R8.7). */
    if (key_op->call->is_catch_up) {
        advance_catch_up(client, key_op, &view, now);
    } else if (chosen_find(key_op, &view, &chosen)) {
        proposer_of(key_op)->wake_ns = 0; /* there is no need to ask again */
        if (read_succeeded(client, key_op, reader_fetch(client, key_op, &chosen, now), now) &&
            base_is_attested(client, key_op, &chosen, now))
            on_chosen(client, key_op, now);
    } else {
        /* The other replicas may complete a quorum. Otherwise the read asks again after a pause,
         * until on_disagreement_timer() decides to rewrite. */
        chosen_note_disagreement(key_op, now);
        reader_probe_all(client, key_op, now);
        if (key_op->state == KEY_OP_READING)
            wake_after(client, key_op, chosen_pause_ns(key_op, &view), now);
        else
            rewrite(client, key_op, &view, now);
    }
}

/* The replicas still disagree after a pause. A write is usually in flight, so the read asks again.
 * After a few round trips, the writer has probably failed. */
static void on_disagreement_timer(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (chosen_is_overdue(key_op, now)) {
        transition(client, key_op, KEY_OP_READING_TO_REWRITE);
        advance_reading(client, key_op, now);
        return;
    }
    chosen_note_repeat(key_op, now);
    read_ask(client, key_op, now);
    /* For a frequently written key, the replicas most likely agree if all are asked at once. */
    reader_probe_all(client, key_op, now);
}

/* --- The verdict and the condition (R8.5) ----------------------------------------------------- */

/* The chosen record that the key op holds becomes the write's base, unless it is locked (R20). */
static void on_condition_met(struct client *client, struct key_op *key_op, struct kho_now now)
{
    const enum locked_verdict verdict = locked_judge(client, key_op, now);
    const bool proves_base = locked_needs_attestation(client, key_op, now);
    if (verdict == LOCKED_REFUSED) {
        key_op_abort(client, key_op, KHO_ELOCKED);
    } else if (verdict == LOCKED_REPEATED) {
        end_repeated(client, key_op, now);
    } else if (proves_base && !key_op_is_reading(key_op)) {
        transition_to_reading(client, key_op, now); /* the rewrite has no attestation yet */
    } else if (proves_base && proof_begin_ballot(client, key_op) != 0) {
        key_op_abort(client, key_op, -ENOMEM);
    } else {
        writer_end_read(key_op);
        writer_of(key_op)->proves_base = proves_base;
        writer_plan_ballot(key_op);
        transition_to_preparing(client, key_op, now);
    }
}

/* The key op holds a chosen and current record, which it has read or rewritten. That is the result
 * of a read. It tells a write whether its earlier proposal was applied, and if not, whether its
 * condition allows another. */
static void on_chosen(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(key_op_is_reading(key_op) || ballot_of(key_op)->kind == BALLOT_REWRITE);
    if (!kv_call_is_write(key_op->call)) {
        congestion_note_success(client, key_op, now);
        end_read(client, key_op, record_is_tombstone(&key_op->record) ? KHO_ENOTFOUND : 0);
        return;
    }

    enum kho_outcome verdict =
        key_op_in_doubt(key_op) ? doubt_verdict(client, key_op) : KHO_NOT_APPLIED;
    if (verdict == KHO_APPLIED) {
        if (key_op_is_reading(key_op))
            reader_finish(client, key_op);
        end_applied(client, key_op, now);
        return;
    }

    replica_ops_reset(client, key_op); /* no replica is to blame for the errors below */
    bool has_token = key_op->doubt == DOUBT_TOKEN, holds = writer_condition_holds(key_op);
    if (verdict == KHO_NOT_APPLIED)
        key_op->doubt = DOUBT_NONE;

    /* A write that needs no verdict may be repeated while in doubt (doubt.c). If its condition is
     * false, though, its own earlier proposal may be the cause, so the outcome is unknown. */
    if (verdict == KHO_IN_DOUBT && (key_op_needs_verdict(key_op) || !holds)) {
        end_superseded(client, key_op, KHO_EUNDECIDABLE);
        key_op_abort(client, key_op, KHO_EUNDECIDABLE);
    } else if (verdict == KHO_NOT_APPLIED && has_token) { /* a token only asks for the verdict */
        key_op_abort(client, key_op, KHO_ENOTAPPLIED);
    } else if (!holds) {
        end_changed(client, key_op,
                    record_is_tombstone(&key_op->record) ? (struct version){0}
                                                         : record_origin(&key_op->record));
    } else {
        on_condition_met(client, key_op, now);
    }
}

/* --- Ending ----------------------------------------------------------------------------------- */

/* Hands the key to the next key op, and the result to the call. */
static void report_result(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(key_op_has_result(key_op));
    key_queue_leave(client, key_op);
    kv_call_key_op_ended(client, key_op->call, key_op_is_retained(key_op));
}

static void transition_to_ended(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(!key_op_has_result(key_op));
    if (key_op->state == KEY_OP_QUEUED)
        key_op_dequeue(key_op);
    replica_ops_fini(client, key_op);
    transition(client, key_op, KEY_OP_ENDED);

    if (key_op->reserved_bytes != 0)
        rewrite_budget_release(client, key_op);
    if (key_op->pooled_key && key_op->call->results[key_op->index].status != 0)
        append_keys_note_failure(client, key_op);
    report_result(client, key_op);
}

static void transition_to_awaiting_catch_up(struct client *client, struct key_op *key_op,
                                            struct kho_now now)
{
    transition(client, key_op, KEY_OP_AWAITING_CATCH_UP);
    kv_call_catch_up_by(client, key_op->call,
                        now.mono_ns + proposer_patience_ns(proposer_of(key_op)));
}

/* Ends the puts that a write supersedes, whose proposal is applied if `status` is 0. */
static void end_superseded(struct client *client, const struct key_op *last, int status)
{
    for (uint32_t i = 0; i < run_superseded(last); i++) {
        struct key_op *put = last->run->puts[i].key_op;
        if (put == NULL)
            continue;
        if (status != 0) {
            key_op_abort(client, put, status);
        } else {
            result_set_applied(put);
            transition_to_ended(client, put);
        }
    }
}

/* The key op holds a chosen record, its own or a later one, which the replicas in `acks` have. */
static void end_applied(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(kv_call_stores(key_op->call));
    KHO_ASSERT(key_op->state == KEY_OP_PROPOSING || key_op_in_doubt(key_op));
    end_superseded(client, key_op, 0);
    result_set_applied(key_op);
    write_window_grow(key_op_write_window(client, key_op));
    congestion_note_success(client, key_op, now);
    congestion_limit_runs(client, key_op, now);

    /* The caller gets its result now. The key op lives on if it can still reach a lagging replica.
     * Otherwise a write that some replica lacks is counted as left to repair. */
    if (replica_ops_outstanding(key_op)) {
        transition(client, key_op, KEY_OP_RETAINED);
        report_result(client, key_op);
    } else if (catch_up_can_help(key_op)) {
        transition_to_awaiting_catch_up(client, key_op, now);
        report_result(client, key_op);
    } else {
        if (key_op->acks != placements_all(key_op->placements))
            result_count_abandoned(client, key_op);
        transition_to_ended(client, key_op);
    }
}

/* The delete has found the key absent, and has stored nothing. So its result has no version. */
static void end_needless(struct client *client, struct key_op *key_op)
{
    struct kho_result *result = &key_op->call->results[key_op->index];
    result->status = 0;
    result->outcome = KHO_APPLIED;
    result_set_version(key_op, (struct version){0});
    transition_to_ended(client, key_op);
}

/* The write's condition is false, because the key has the version `current`. The key op keeps the
 * record that it has read. */
static void end_changed(struct client *client, struct key_op *key_op, struct version current)
{
    KHO_ASSERT(!key_op_in_doubt(key_op));
    client->observed.cas_conflicts++;
    result_set_not_applied(client, key_op, KHO_ECHANGED);
    result_set_version(key_op, current);
    transition_to_ended(client, key_op);
}

/* The locked record that the key op holds is the caller's, so the put succeeds with its version. */
static void end_repeated(struct client *client, struct key_op *key_op, struct kho_now now)
{
    result_set_applied(key_op);
    result_set_version(key_op, record_origin(&key_op->record));
    congestion_note_success(client, key_op, now);
    transition_to_ended(client, key_op);
}

static void end_read(struct client *client, struct key_op *key_op, int status)
{
    KHO_ASSERT(!kv_call_is_write(key_op->call));
    result_set_read(client, key_op, status);
    transition_to_ended(client, key_op);
}

void key_op_abort(struct client *client, struct key_op *key_op, int status)
{
    if (key_op_has_result(key_op))
        return;

    status = result_precise_status(client, key_op, status);
    if (!kv_call_is_write(key_op->call)) {
        end_read(client, key_op, status);
        return;
    }

    /* The result is about the caller's record, which a read may have replaced. A withdrawn key op
     * has already restored it. */
    if (key_op_is_running(key_op) && key_op->state != KEY_OP_WITHDRAWN) {
        doubt_note_ballot_end(key_op);
        writer_restore_record(key_op);
    } else if (key_op->superseded) {
        doubt_note_leaving_run(key_op);
    }

    result_set_not_applied(client, key_op, status);
    if (key_op_in_doubt(key_op) && !KHO_MUTATION(in_doubt_as_not_applied))
        doubt_report(client, key_op, &key_op->call->results[key_op->index]);
    transition_to_ended(client, key_op);
}

/* If no replica has stored the proposal of a run, its puts share the refusal. Otherwise each would
 * take over in turn, and propose all the earlier ones again. A damaged value concerns only the last
 * put, and a lock may admit the first. */
static void end_failed(struct client *client, struct key_op *key_op, int status)
{
    status = result_precise_status(client, key_op, status);
    doubt_note_ballot_end(key_op);
    const bool is_shared = key_op->state == KEY_OP_PROPOSING && !key_op_in_doubt(key_op) &&
                           status != KHO_ECHECKSUM && status != KHO_ELOCKED;

    for (uint32_t i = 0; is_shared && i < run_superseded(key_op); i++) {
        struct key_op *put = key_op->run->puts[i].key_op;
        if (put == NULL)
            continue;
        run_leave(put); /* one that left only with its end would be in doubt */
        key_op_abort(client, put, status);
    }
    key_op_abort(client, key_op, status);
}

/* The available replicas cannot complete the key op. If a replica is unavailable only because it is
 * slow, the key op waits for it. It also waits while the client checks whether its map is
 * outdated, and is then advanced or restarted. Otherwise it ends with its `error`, or with
 * KHO_EUNAVAILABLE if it has none. A catch-up waits in neither case. */
static void key_op_fail(struct client *client, struct key_op *key_op, struct kho_now now)
{
    int status = key_op->error != 0 ? key_op->error : KHO_EUNAVAILABLE;
    /* A denial is reported at once, because a slow node has the same grants as the others. */
    bool waits =
        !key_op->call->is_catch_up && result_precise_status(client, key_op, status) != KHO_EDENIED;
    if (waits && replica_ops_require_slow(client, key_op))
        key_op_advance(client, key_op, now);
    else if (!waits || status != KHO_EUNAVAILABLE ||
             !epoch_check(client, key_op->call->call.deadline_ns, now))
        end_failed(client, key_op, status);
}

/* --- Lagging replicas (R8.8) ------------------------------------------------------------------ */

void key_op_release(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(key_op_is_retained(key_op));
    replica_ops_fini(client, key_op);
    transition(client, key_op, KEY_OP_ENDED);
    kv_call_key_op_settled(client, key_op->call);
}

void key_op_abandon(struct client *client, struct key_op *key_op)
{
    result_count_abandoned(client, key_op);
    key_op_release(client, key_op);
}

static void advance_retained(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op->acks == placements_all(key_op->placements))
        key_op_release(client, key_op);
    else if (replica_ops_outstanding(key_op))
        return;
    else if (catch_up_can_help(key_op))
        transition_to_awaiting_catch_up(client, key_op, now);
    else
        key_op_abandon(client, key_op);
}

/* --- A new map (R5, R8.6) --------------------------------------------------------------------- */

void key_op_withdraw(struct client *client, struct key_op *key_op)
{
    if (key_op_is_running(key_op)) {
        doubt_note_ballot_end(key_op);
        writer_restore_record(key_op);
        if (!(KHO_MUTATION(same_epoch) && key_op->state == KEY_OP_PROPOSING) &&
            !(KHO_MUTATION(promises_of_one_epoch) && key_op->state == KEY_OP_PREPARING))
            transition(client, key_op, KEY_OP_WITHDRAWN);
    }
    replica_ops_fini(client, key_op);
}

void key_op_restart(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (key_op_is_running(key_op)) {
        if (KHO_MUTATION(restart_gets_new_version) && key_op->doubt == DOUBT_SENT)
            key_op->doubt = DOUBT_NONE;
        key_op_start(client, key_op, now);
    } else if (key_op_is_retained(key_op)) {
        key_op->acks = 0;
        if (replica_ops_init(client, key_op, now))
            advance_retained(client, key_op, now);
        else
            key_op_abandon(client, key_op);
    }
}

/* --- Events ----------------------------------------------------------------------------------- */

void key_op_advance(struct client *client, struct key_op *key_op, struct kho_now now)
{
    switch (key_op->state) {
    case KEY_OP_AWAITING_CLOCKS:
        advance_awaiting_clocks(client, key_op, now);
        break;
    case KEY_OP_PREPARING:
        advance_preparing(client, key_op, now);
        break;
    case KEY_OP_PROPOSING:
        advance_proposing(client, key_op, now);
        break;
    case KEY_OP_READING:
    case KEY_OP_READING_TO_REWRITE:
        advance_reading(client, key_op, now);
        break;
    case KEY_OP_RETAINED:
        advance_retained(client, key_op, now);
        break;
    default: /* these states need no quorum, and end with their timer or the new map */
        KHO_ASSERT(key_op->state == KEY_OP_READING_PARENT || key_op->state == KEY_OP_BACKING_OFF ||
                   key_op->state == KEY_OP_WITHDRAWN);
    }
}

void key_op_on_timer(struct client *client, struct key_op *key_op, struct kho_now now)
{
    proposer_of(key_op)->wake_ns = 0;

    switch (key_op->state) {
    case KEY_OP_QUEUED:
        if (key_op->paused) {
            key_op->paused = false;
            queue_push(&client->ready_key_ops, &key_op->link);
        } else { /* the write was skipped, and its caller is more patient than the others */
            key_op_abort(client, key_op, KHO_EUNAVAILABLE);
        }
        break;
    case KEY_OP_READING:
        if (proposer_of(key_op)->awaits_peer)
            advance_reading(client, key_op, now);
        else
            on_disagreement_timer(client, key_op, now);
        break;
    case KEY_OP_READING_PARENT: /* the write does without the parent's origin */
        transition_to_proposing(client, key_op, now);
        break;
    case KEY_OP_BACKING_OFF:
        on_backoff_timer(client, key_op, now);
        break;
    default:
        key_op_advance(client, key_op, now);
    }
}

void key_op_on_version(struct client *client, struct replica_op *replica_op,
                       const struct version_response *response, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    if (key_op->state == KEY_OP_PREPARING)
        ballot_note_prepare_response(client, replica_op, response, now);
    else if (key_op_is_reading(key_op))
        reader_note_version(replica_op, response);
    key_op_advance(client, key_op, now);
}

void key_op_on_record(struct client *client, struct replica_op *replica_op,
                      const struct record_response *response, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    int status = response->status;
    if (key_op->state == KEY_OP_READING_PARENT) {
        if (writer_note_parent(client, key_op, response, now))
            transition_to_proposing(client, key_op, now);
    } else if (status == -ENOMEM || (status == KHO_EVALUESIZE && key_op->value_len_max != 0)) {
        key_op_abort(client, key_op, status);
    } else {
        reader_note_record(client, replica_op, response, now);
        advance_reading(client, key_op, now);
    }
}

void key_op_on_ack(struct client *client, struct replica_op *replica_op, int status,
                   struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    KHO_ASSERT(key_op->state == KEY_OP_PROPOSING || key_op->state == KEY_OP_RETAINED);
    doubt_note_response(replica_op, status);
    if (status == KHO_EPROMISED)
        congestion_note_overtaken(client, replica_op, now);
    ballot_note_write_response(client, replica_op, status, now);
    key_op_advance(client, key_op, now);
}

/* Returns true if the key op is in the first round of its first attempt. It then has nothing that
 * others wait for, and no replica can have stored its record. */
static bool has_only_begun(const struct key_op *key_op)
{
    if (key_op_in_doubt(key_op) || key_op->ballot_epoch != 0 || ballot_of(key_op)->losses > 0)
        return false;
    if (kv_call_is_write(key_op->call))
        return ballot_of(key_op)->kind == BALLOT_WRITE && !writer_of(key_op)->has_base &&
               (key_op->state == KEY_OP_AWAITING_CLOCKS || key_op->state == KEY_OP_PREPARING);
    return key_op->state == KEY_OP_READING && key_op->bucket_link == NULL &&
           key_op->reserved_bytes == 0;
}

void key_op_on_shed(struct client *client, struct replica_op *replica_op, struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;
    KHO_ASSERT(replica_op->kind != REPLICA_OP_WRITE);
    congestion_note_shed(client, replica_op, now);

    if (has_only_begun(key_op) && congestion_should_yield(client, key_op, now)) {
        replica_ops_fini(client, key_op);
        transition(client, key_op, KEY_OP_WITHDRAWN);
        key_op_enqueue(client, key_op);
        congestion_hold_again(client, key_op);
    } else if (key_op_is_reading(key_op)) {
        reader_repeat_shed(client, replica_op, now);
        advance_reading(client, key_op, now);
    } else {
        key_op_on_unanswered(client, replica_op, KHO_EBUSY, now);
    }
}

/* If a connection breaks or stays silent, its requests end here with KHO_EUNAVAILABLE. Those that
 * are submitted again wait for the next connection. */
void key_op_on_unanswered(struct client *client, struct replica_op *replica_op, int status,
                          struct kho_now now)
{
    struct key_op *key_op = replica_op->key_op;

    /* The replica may have stored the proposal, although no acknowledgement has arrived. */
    if (replica_op->kind == REPLICA_OP_WRITE)
        doubt_note_unanswered(replica_op, status);

    if (replica_op->kind != REPLICA_OP_READ) {
        /* A proposal can be repeated too, because storing a version twice is harmless (R6). */
        replica_op_submit(client, replica_op, (enum replica_op_kind)replica_op->kind, now);

        /* The op is idle only if a large write could not be allocated, so no response will come. A
         * read advances too, so that it can ask other replicas instead of waiting. */
        bool lacks_memory = replica_op->stage == REPLICA_OP_IDLE;
        if (key_op_is_reading(key_op) || lacks_memory)
            key_op_advance(client, key_op, now);
    } else if (key_op->state == KEY_OP_READING_PARENT) {
        if (writer_note_parent(client, key_op, NULL, now))
            transition_to_proposing(client, key_op, now);
    } else {
        reader_replace_source(client, replica_op, now);
        advance_reading(client, key_op, now);
    }
}
