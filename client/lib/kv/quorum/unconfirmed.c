/* unconfirmed.c: see unconfirmed.h. */
#include "client/lib/kv/quorum/unconfirmed.h"

#include "client/lib/kv/state/proposer.h"
#include "client/lib/rpc/reachability.h"

bool unconfirmed_unneeded(const struct key_op *key_op, replica_mask_t votes)
{
    REPLICA_FOREACH (r, key_op)
        if (r->unconfirmed)
            votes &= (replica_mask_t)~replica_op_bit(r);
    return placements_have_quorum(key_op->placements, votes);
}

/* Returns the timeout that limits the wait. A conditional write or a rewrite would make an older
 * value permanent, so it rather expires. */
static uint64_t limiting_timeout_ns(const struct key_op *key_op)
{
    bool conditional = kv_call_is_write(key_op->call) && key_op_is_conditional(key_op);
    bool rewrites =
        key_op->state == KEY_OP_READING_TO_REWRITE ||
        (key_op->state == KEY_OP_PREPARING && ballot_of(key_op)->kind == BALLOT_REWRITE);
    return conditional || rewrites ? CLIENT_NEVER : call_timeout_ns(&key_op->call->call);
}

bool unconfirmed_must_wait(struct key_op *key_op, replica_mask_t votes, replica_mask_t missing,
                           struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    proposer->awaits_peer = false;
    if (missing == 0 || unconfirmed_unneeded(key_op, votes)) {
        proposer->awaited_since_ns = 0;
        return false;
    }

    /* A wait that has timed out keeps its start, so that later rounds do not wait in vain too. */
    if (proposer->awaited_since_ns == 0)
        proposer->awaited_since_ns = now.mono_ns;
    uint64_t timeout_ns = limiting_timeout_ns(key_op);
    REPLICA_FOREACH (r, key_op)
        proposer->awaits_peer |=
            (missing & replica_op_bit(r)) != 0 &&
            session_may_know_more(r->session, proposer->awaited_since_ns, timeout_ns, now);
    return proposer->awaits_peer;
}
