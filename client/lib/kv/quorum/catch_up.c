/* catch_up.c: decides whether an applied write must be rewritten for a replica (R8.8).
 *
 * A healthy replica refuses a write if it has promised a higher ballot, possibly for another key.
 * A lagging replica also misses a write whose epoch ends (R8.6). The write then stays retained for
 * a short pause, in which the write of that ballot can arrive. A catch-up is an internal stat of
 * all such keys of a call, with that call's deadline. A key is done if every replica has the
 * write's version or a higher one. Otherwise the stat rewrites the record (R8.7), under a ballot
 * that all replicas have promised. The rewrite is retained like any write, so it may get a catch-up
 * of its own.
 *
 * The write is abandoned if the stat fails, or if a replica cannot answer or promise.
 *
 * An erasure starts its own catch-ups (erase_records.c). They rewrite only tombstones. They leave
 * out a replica that cannot answer or promise, because the others must still sign the receipt. */
#include "client/lib/kv/quorum/catch_up.h"

#include "client/lib/kv/quorum/read.h"
#include "client/lib/kv/state/proposer.h"

bool catch_up_can_help(const struct key_op *key_op)
{
    const struct kv_call *call = key_op->call;
    if (key_op->acks == placements_all(key_op->placements))
        return false;
    if (call->is_erasure)
        return false; /* an erasure checks the replicas itself */
    REPLICA_FOREACH (r, key_op)
        if (r->proposal == PROPOSAL_REFUSED && r->error != KHO_EPROMISED && r->error != KHO_ELOCKED)
            return false;
    return true;
}

enum catch_up_outcome catch_up_check(struct client *client, struct key_op *key_op,
                                     struct kho_now now)
{
    struct version written = proposer_of(key_op)->search.at_least;
    replica_mask_t unable = 0;
    bool pending = false;
    reader_probe_all(client, key_op, now);

    /* A higher version counts too, because it has replaced the write. A replica is unable if it is
     * down, or if its request has ended without a version. */
    key_op->acks = 0;
    REPLICA_FOREACH (r, key_op) {
        if (r->report == REPORT_VERSION && version_compare(r->version, written) >= 0)
            key_op->acks |= replica_op_bit(r);
        bool probe_failed = r->report != REPORT_VERSION && r->stage == REPLICA_OP_IDLE;
        if (r->session->unavailable || probe_failed)
            unable |= replica_op_bit(r);
        else
            pending |= r->report != REPORT_VERSION;
    }

    /* An erasure goes on without the replicas that cannot respond. Any other catch-up needs all. */
    replica_mask_t left_out = key_op->call->is_erasure ? unable : 0;
    bool hopeless = unable != 0 && !key_op->call->is_erasure;
    if ((key_op->acks | left_out) == placements_all(key_op->placements))
        return CATCH_UP_COMPLETE;

    /* Late responses are worth waiting for only while the catch-up can succeed. A rewrite then
     * needs a replica that still has the write. */
    if (pending && !hopeless)
        return CATCH_UP_WAITING;
    return hopeless || key_op->acks == 0 ? CATCH_UP_FAILED : CATCH_UP_LAGGING;
}
