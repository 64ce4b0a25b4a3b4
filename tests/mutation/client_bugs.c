/* client_bugs.c: the mutations of the client that need more than a changed condition. */
#include "client/lib/kv/key_op.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/replica_op.h"

/* Sends the record that was read under its own version, as if that had promises. */
bool mutation_write_back_chosen(struct client *client, struct key_op *key_op, struct kho_now now)
{
    proposer_of(key_op)->ballot = proposer_of(key_op)->promised_version = key_op->version;
    proposer_of(key_op)->step = PROPOSER_PREPARING;
    key_op->votes = key_op->responded = placements_all(key_op->placements);
    ballot_propose(client, key_op, now);
    return true;
}

/* Proposes the ballot of the old epoch in the new one. */
bool mutation_same_epoch(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (proposer_of(key_op)->step != PROPOSER_PROPOSING || proposer_of(key_op)->rewriting)
        return false;
    ballot_propose(client, key_op, now);
    return true;
}

/* Continues to collect promises for the ballot of the old epoch. */
bool mutation_promises_of_one_epoch(struct client *client, struct key_op *key_op,
                                    struct kho_now now)
{
    if (proposer_of(key_op)->step != PROPOSER_PREPARING)
        return false;
    key_op_set_phase(client, key_op, KEY_OP_QUERY);
    REPLICA_FOREACH (r, key_op)
        replica_op_submit(client, r, REPLICA_OP_PREPARE, now);
    return true;
}
