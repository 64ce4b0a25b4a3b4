/* chosen.c: finds a record that is both chosen and current (R8.7, R8.8).
 *
 * A version is chosen if Q replicas of each placement report exactly that version. It is current if
 * the replicas that report it or a lower one have the votes of a quorum. Normally the first
 * responses show both, and the read takes one round trip (read.c).
 *
 * If they do not, a write is usually in flight, so the read asks again after a short pause. If the
 * replicas still disagree after a few round trips, the writer has probably failed. The read then
 * rewrites the highest record under a ballot of its own. It must not copy that record, because a
 * later ballot may have overruled it. A client that may not write rewrites with attestations (R11).
 */
#include "client/lib/kv/quorum/chosen.h"

#include "client/lib/kv/quorum/locked.h"
#include "client/lib/kv/quorum/unconfirmed.h"
#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/state/proposer.h"

#define CHOSEN_PAUSE_MIN_NS  UINT64_C(250000)
#define CHOSEN_DOUBLINGS_MAX 4u

/* Narrows the view to the responses below its highest version. Returns false if those do not form a
 * quorum, in which case no lower version can be current. */
static bool chosen_look_below(const struct key_op *key_op, struct reader_view *view)
{
    struct version highest = view->highest;
    *view = reader_summarise(key_op, &highest);
    return placements_voted(key_op->placements, view->votes, view->responded);
}

bool chosen_find(const struct key_op *key_op, const struct reader_view *view,
                 struct reader_view *ret_chosen)
{
    struct reader_view lower = *view;
    do {
        if (version_compare(lower.highest, proposer_of(key_op)->search.at_least) < 0)
            return false;
        if (placements_have_quorum(key_op->placements, lower.holders) ||
            /* NOLINTNEXTLINE(misc-redundant-expression): both are 0 outside the tests. */
            KHO_MUTATION(read_chosen) || KHO_MUTATION(read_quorum_one)) {
            *ret_chosen = lower;
            return true;
        }

        /* An unconfirmed replica may have lost the higher version, so it cannot overrule it. */
    } while (chosen_look_below(key_op, &lower) &&
             (unconfirmed_unneeded(key_op, lower.votes) || KHO_MUTATION(unconfirmed_overrules)));
    return false;
}

/* --- Waiting for a write in flight ------------------------------------------------------------ */

void chosen_begin(struct key_op *key_op, struct kho_now now)
{
    struct chosen_search *search = &proposer_of(key_op)->search;
    search->repeats = 0;
    search->asked_ns = now.mono_ns;
}

void chosen_note_disagreement(struct key_op *key_op, struct kho_now now)
{
    struct chosen_search *search = &proposer_of(key_op)->search;
    if (search->asked_ns != 0)
        proposer_note_round_trip(proposer_of(key_op), search->asked_ns, now);
    search->asked_ns = 0;
    if (search->disagreed_ns == 0)
        search->disagreed_ns = now.mono_ns;
}

uint64_t chosen_pause_ns(const struct key_op *key_op, const struct reader_view *view)
{
    const struct proposer *proposer = proposer_of(key_op);
    uint8_t repeats = proposer->search.repeats;
    /* Wait for pending responses. They may end the read, and new requests would discard them. */
    uint64_t pending_ns = view->pending != 0 && repeats > 0 ? proposer->round_trip_ns : 0;
    return kho_max(CHOSEN_PAUSE_MIN_NS << repeats, pending_ns);
}

void chosen_note_repeat(struct key_op *key_op, struct kho_now now)
{
    struct chosen_search *search = &proposer_of(key_op)->search;
    if (search->repeats < CHOSEN_DOUBLINGS_MAX)
        search->repeats++;
    search->asked_ns = now.mono_ns;
}

bool chosen_is_overdue(const struct key_op *key_op, struct kho_now now)
{
    const struct proposer *proposer = proposer_of(key_op);
    return now.mono_ns >= proposer->search.disagreed_ns + proposer_patience_ns(proposer);
}

/* --- Rewriting -------------------------------------------------------------------------------- */

/* Returns true if some replica can supply the record of version `view->highest`, and can also
 * promise a ballot for rewriting it. */
static bool chosen_rewritable(const struct key_op *key_op, const struct reader_view *view)
{
    REPLICA_FOREACH (r, key_op)
        if (reader_replica_has(r, view->highest) && r->value_error == 0 &&
            !r->session->unavailable && (ballot_of(key_op)->far_replicas & replica_op_bit(r)) == 0)
            return true;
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

struct reader_view chosen_rewrite_target(struct key_op *key_op, const struct reader_view *view)
{
    struct ballot *ballot = ballot_of(key_op);
    struct reader_view target = chosen_target(key_op, view);
    /* The key is absent everywhere except perhaps on `far_replicas`, whose promises were too high.
     * An absent key cannot be attested, so try those replicas again. Their refusal started a relay
     * of the logical clocks, after which an attested ballot may exceed their promises (R15). */
    if (version_is_zero(target.highest) && ballot->far_replicas != 0) {
        ballot->far_replicas = 0;
        target = chosen_target(key_op, view);
    }
    ballot->passes_over = !versions_equal(target.highest, view->highest);
    return target;
}

/* Returns why a read that may not write cannot end. If a value is lost, only a repair helps. */
static int chosen_obstacle(const struct key_op *key_op)
{
    REPLICA_FOREACH (r, key_op)
        if (r->value_error == KHO_EDAMAGED)
            return KHO_EDAMAGED;
    return KHO_EUNAVAILABLE;
}

enum reader_outcome chosen_fetch_target(struct client *client, struct key_op *key_op,
                                        const struct reader_view *target, struct kho_now now)
{
    uint32_t collection = key_op->call->collection;

    /* An eraser may not read, but the header is all that it needs to rewrite a tombstone. */
    if (key_op->call->is_erasure && !key_op->want_value) {
        enum reader_outcome outcome = reader_fetch(client, key_op, target, now);
        if (outcome != READER_SUCCEEDED || record_is_tombstone(&key_op->record))
            return outcome;
        if (key_op->call->is_catch_up) /* a newer value is left to its writer */
            return reader_fail(key_op, KHO_ECHANGED);
    }

    /* A rewrite needs the value. A client that may not write also needs its attestation (R11), and
     * so does any service in a locked collection (R20). */
    if (version_is_zero(target->highest)) {
        /* Rewriting an absent key writes a tombstone. That cannot be attested, so it needs the
         * right to delete. Without that, the read waits for the pending responses, which may make
         * the rewrite unnecessary. */
        if (!kv_call_is_write(key_op->call) &&
            !client_has_right(client, collection, KHO_RIGHT_WRITE | KHO_RIGHT_ERASE, now))
            return target->pending != 0 ? READER_WAITING
                                        : reader_fail(key_op, chosen_obstacle(key_op));
        key_op->attested = false;
    } else if (!key_op->attested &&
               (ballot_of(key_op)->must_attest || locked_needs_vouchers(client, key_op) ||
                !client_has_right(client, collection, KHO_RIGHT_WRITE, now))) {
        if (proof_begin(client, key_op) != 0)
            return reader_fail(key_op, -ENOMEM);
        reader_read_again(client, key_op, now);
    } else if (!key_op->want_value) {
        reader_read_again(client, key_op, now);
    }

    return reader_fetch(client, key_op, target, now);
}

void chosen_plan_rewrite(struct key_op *key_op, struct version version)
{
    KHO_ASSERT(key_op_is_reading(key_op) && reader_has_record(key_op, version));
    key_op->highest_version = version_max(key_op->highest_version, version);
    ballot_of(key_op)->bound = version;
    ballot_of(key_op)->kind = BALLOT_REWRITE;
}
