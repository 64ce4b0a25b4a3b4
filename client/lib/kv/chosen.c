/* chosen.c: reads a record that is both chosen and current (R8.7, R8.8).
 *
 * A version is chosen if Q replicas of each placement report exactly that version. It is current if
 * the replicas that report it or a lower one have the votes of a quorum. Normally the first
 * responses show both, and the read takes one round trip (kv/read.c).
 *
 * If they do not, a write is usually in flight, so the read asks again after a short pause. If the
 * replicas still disagree after a few round trips, the writer has probably failed. The read then
 * rewrites the highest record under a ballot of its own. It must not copy that record, because a
 * later ballot may have overruled it. A client that may not write rewrites with attestations (R11).
 *
 * The read fails like any other, and also if its rewrite does. */
#include "client/lib/kv/key_op.h"
#include "client/lib/kv/proof.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/read.h"
#include "client/lib/kv/state/key_queue.h"

#define CHOSEN_PAUSE_MIN_NS  UINT64_C(250000)
#define CHOSEN_DOUBLINGS_MAX 4u

void chosen_read(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(key_op_running(key_op));
    KHO_ASSERT(proposer->own_saved == kv_call_is_write(key_op->call));
    proposer->step = PROPOSER_READING;
    proposer->wake_ns = 0;
    proposer->overdue = false;
    proposer->asks = 0;
    proposer->asked_ns = now.mono_ns;
    reader_start(client, key_op, now);
}

/* --- Finding a version ------------------------------------------------------------------------ */

/* Narrows the view to the responses below its highest version. Returns false if those do not form a
 * quorum, in which case no lower version can be current. */
static bool chosen_look_below(const struct key_op *key_op, struct reader_view *view)
{
    struct version highest = view->highest;
    *view = reader_summarise(key_op, &highest);
    return placements_voted(key_op->placements, view->votes, view->responded);
}

/* Narrows the view to a version that the read may return. Returns false if there is none. */
static bool chosen_find(const struct key_op *key_op, struct reader_view *view)
{
    do {
        if (version_compare(view->highest, proposer_of(key_op)->at_least) < 0)
            return false;
        if (placements_have_quorum(key_op->placements, view->holders) || KHO_MUTATION(read_chosen))
            return true;
        if (KHO_MUTATION(read_quorum_one))
            return true;
    } while (chosen_look_below(key_op, view));
    return false;
}

static bool chosen_in_hand(const struct key_op *key_op, struct version version)
{
    return key_op->have_record &&
           (version_compare(key_op->version, version) == 0 || KHO_MUTATION(older_record_returned));
}

/* Returns true if some replica can supply the record of version `view->highest`, and can also
 * promise a ballot for rewriting it. */
static bool chosen_rewritable(const struct key_op *key_op, const struct reader_view *view)
{
    REPLICA_FOREACH (r, key_op)
        if (reader_replica_has(r, view->highest) && r->value_error == 0 &&
            !r->session->unavailable &&
            (proposer_of(key_op)->far_replicas & replica_op_bit(r)) == 0)
            return true;
    return false;
}

/* Returns true if the key op holds the record of the view's highest version. Otherwise it starts to
 * fetch the record, which may end the key op. An absent key counts as a tombstone of version 0. */
static bool chosen_obtain(struct client *client, struct key_op *key_op,
                          const struct reader_view *view, struct kho_now now)
{
    if (version_is_zero(view->highest))
        reader_set_tombstone(key_op, view->highest);
    if (chosen_in_hand(key_op, view->highest))
        return true;
    key_op->have_record = false;
    if (!reader_read_outstanding(client, key_op, true, now))
        reader_probe_all(client, key_op, now);
    reader_fetch(client, key_op, view, now);
    return false;
}

/* --- Deciding --------------------------------------------------------------------------------- */

/* Makes the read fetch what the client needs to rewrite the view's highest version. Returns false
 * if the rewrite cannot go on, in which case the key op waits for a response or has ended. */
static bool chosen_want_record(struct client *client, struct key_op *key_op,
                               const struct reader_view *view, struct kho_now now)
{
    uint32_t collection = key_op->call->collection;
    if (!version_is_zero(view->highest)) {
        if (!client_has_right(client, collection, KHO_RIGHT_WRITE, now))
            return reader_want_attestation(client, key_op, now);
        reader_want_value(client, key_op, now);
        return true;
    }
    /* Rewriting an absent key writes a tombstone. That cannot be attested, so it needs the right to
     * delete. */
    if (kv_call_is_write(key_op->call) ||
        client_has_right(client, collection, KHO_RIGHT_WRITE | KHO_RIGHT_ERASE, now)) {
        key_op->attested = false;
        return true;
    }
    if (view->pending == 0)
        key_op_fail(client, key_op, KHO_EUNAVAILABLE, now);
    return false;
}

/* Returns true if this key op is at the front of its key queue, and so may run a ballot. Otherwise
 * it has ended, or it waits in the key queue and then reads again. */
static bool chosen_take_turn(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (kv_call_is_write(key_op->call))
        return true;
    if (key_queue_reserve(client, 1) != 0) {
        key_op_abort(client, key_op, -ENOMEM, now);
        return false;
    }
    if (key_queue_join_read(client, key_op))
        return true;
    key_op_reset_replicas(client, key_op);
    key_op->replica_count = 0;
    key_op_set_phase(client, key_op, KEY_OP_QUEUED);
    return false;
}

/* Narrows the view to the record to rewrite. If the highest one cannot be rewritten, a lower one
 * will do, provided that the replicas without a higher version are a quorum. */
static struct reader_view chosen_target(const struct key_op *key_op, const struct reader_view *view)
{
    struct reader_view lower = *view;
    while (!chosen_rewritable(key_op, &lower))
        if (!chosen_look_below(key_op, &lower))
            return *view;
    return lower;
}

/* Begins the ballot of a rewrite. Replicas with a version above `bound` will refuse to promise. */
static void chosen_rewrite(struct client *client, struct key_op *key_op,
                           const struct reader_view *view, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(proposer->overdue || key_op->call->is_catch_up);
    struct reader_view target = chosen_target(key_op, view);
    /* The key is absent everywhere except perhaps on `far_replicas`, whose promises were too high.
     * An absent key cannot be attested, so try those replicas again. Their refusal started a relay
     * of the logical clocks, after which an attested ballot may exceed their promises (R15). */
    if (version_is_zero(target.highest) && proposer->far_replicas != 0) {
        proposer->far_replicas = 0;
        target = chosen_target(key_op, view);
    }
    if (!chosen_want_record(client, key_op, &target, now) ||
        !chosen_obtain(client, key_op, &target, now) || !chosen_take_turn(client, key_op, now))
        return;
    KHO_ASSERT(key_op->phase == KEY_OP_READ && chosen_in_hand(key_op, target.highest));
    key_op->highest_version = version_max(key_op->highest_version, target.highest);
    proposer->bound = target.highest;
    proposer->rewriting = true;
    if (!KHO_MUTATION_RUN(write_back_chosen, client, key_op, now))
        ballot_begin(client, key_op, now);
}

void chosen_decide(struct client *client, struct key_op *key_op, struct reader_view *view,
                   struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    struct reader_view chosen = *view;
    KHO_ASSERT(key_op->phase == KEY_OP_READ && proposer->step == PROPOSER_READING);
    KHO_ASSERT((view->votes & ~view->responded) == 0);
    if (key_op->call->is_catch_up) {
        if (catch_up_needs_rewrite(client, key_op, now))
            chosen_rewrite(client, key_op, view, now);
        return;
    }
    if (chosen_find(key_op, &chosen)) {
        proposer->wake_ns = 0;
        if (chosen_obtain(client, key_op, &chosen, now))
            cas_read_done(client, key_op, now);
        return;
    }
    if (proposer->asked_ns != 0)
        proposer_note_round_trip(proposer, proposer->asked_ns, now);
    proposer->asked_ns = 0;
    reader_probe_all(client, key_op, now);
    if (proposer->overdue) {
        chosen_rewrite(client, key_op, view, now);
    } else {
        if (proposer->disagreed_ns == 0)
            proposer->disagreed_ns = now.mono_ns;
        /* Wait for pending responses. They may end the read, and new requests would discard
         * them. */
        uint64_t pending_ns =
            view->pending != 0 && proposer->asks > 0 ? proposer->round_trip_ns : 0;
        cas_sleep(client, key_op, kho_max(CHOSEN_PAUSE_MIN_NS << proposer->asks, pending_ns), now);
    }
}

void chosen_wake(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(key_op->phase == KEY_OP_READ && proposer->step == PROPOSER_READING);
    proposer->overdue = now.mono_ns >= proposer->disagreed_ns + proposer_patience_ns(proposer);
    if (proposer->overdue) {
        reader_advance(client, key_op, now);
        return;
    }
    if (proposer->asks < CHOSEN_DOUBLINGS_MAX)
        proposer->asks++;
    proposer->asked_ns = now.mono_ns;
    reader_ask(client, key_op, now);
    /* For a frequently written key, the replicas most likely agree if all are asked at once. */
    reader_probe_all(client, key_op, now);
}
