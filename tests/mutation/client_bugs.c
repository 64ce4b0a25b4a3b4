/* client_bugs.c: the mutations of the client that need more than a changed condition. */
#include "client/lib/kv/quorum/ballot.h"
#include "client/lib/kv/replica/replica_op.h"

/* Proposes the key op's ballot as if all replicas had promised it. */
static bool propose_unpromised(struct client *client, struct key_op *key_op, struct kho_now now)
{
    ballot_of(key_op)->promised = ballot_of(key_op)->votes = placements_all(key_op->placements);
    key_op->state = KEY_OP_PROPOSING;
    ballot_propose(client, key_op, now);
    return true;
}

/* Sends the record that was read under its own version. */
bool mutation_write_back_chosen(struct client *client, struct key_op *key_op, struct kho_now now)
{
    ballot_of(key_op)->version = ballot_of(key_op)->highest = key_op->record.version;
    return propose_unpromised(client, key_op, now);
}

/* Proposes the ballot of the old epoch in the new one. */
bool mutation_same_epoch(struct client *client, struct key_op *key_op, struct kho_now now)
{
    return key_op->state == KEY_OP_PROPOSING && ballot_of(key_op)->kind == BALLOT_WRITE &&
           propose_unpromised(client, key_op, now);
}

/* Continues to collect promises for the ballot of the old epoch. */
bool mutation_promises_of_one_epoch(struct client *client, struct key_op *key_op,
                                    struct kho_now now)
{
    if (key_op->state != KEY_OP_PREPARING)
        return false;
    replica_ops_submit(client, key_op, REPLICA_OP_PREPARE, now);
    return true;
}
