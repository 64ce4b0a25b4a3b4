/* fullness.c: what a ballot does about full replicas (fullness.h). */
#include "client/lib/kv/quorum/fullness.h"

#include <internal/base/placeholder.h>

#include "client/lib/kv/replica/proof.h"
#include "client/lib/kv/replica/replica_op.h"

static bool may_be_stopped(const struct key_op *key_op)
{
    return ballot_of(key_op)->kind == BALLOT_WRITE && !key_op->call->is_erasure;
}

/* A placeholder counts as a put, because a value follows it. */
static bool proposes_put(const struct key_op *key_op)
{
    const struct key_condition condition = key_op_condition(key_op);
    return key_op->call->verb != CLIENT_DEL ||
           (condition.kind == KHO_IF_NEWER && condition.version.counter == PLACEHOLDER_COUNTER);
}

bool fullness_is_suspected(const struct key_op *key_op)
{
    bool any = false;
    REPLICA_FOREACH (r, key_op)
        any |= r->session->full && !r->session->unavailable;
    return any && may_be_stopped(key_op) && !KHO_MUTATION(full_replica_not_awaited);
}

void fullness_note(struct replica_op *replica_op, uint8_t fullness)
{
    struct ballot *ballot = ballot_of(replica_op->key_op);
    if (fullness == WIRE_DISK_FULL)
        ballot->disk_full |= replica_op_bit(replica_op);
    else if (fullness == WIRE_INDEX_FULL)
        ballot->index_full |= replica_op_bit(replica_op);
}

bool fullness_makes_delete_needless(const struct key_op *key_op)
{
    const struct ballot *ballot = ballot_of(key_op);
    return ballot->index_full != 0 && may_be_stopped(key_op) && key_op->call->verb == CLIENT_DEL &&
           key_op_condition(key_op).kind == KHO_ALWAYS && !key_op_in_doubt(key_op) &&
           version_is_zero(ballot->highest) &&
           ballot->promised == placements_all(key_op->placements);
}

bool fullness_forbids_proposal(struct client *client, struct key_op *key_op)
{
    const struct ballot *ballot = ballot_of(key_op);
    if ((ballot->disk_full | ballot->index_full) == 0 || !may_be_stopped(key_op))
        return false;

    /* The tombstone of a key that no replica knows needs as much of the index as a record. */
    const bool lacks_disk = ballot->disk_full != 0 && proposes_put(key_op);
    const bool lacks_index = ballot->index_full != 0 && version_is_zero(ballot->highest);
    if (!lacks_disk && !lacks_index)
        return false;

    /* The nodes take an admin's word that KHO_IF_VERSION_KEEP_AGE repeats the stored value. */
    if (!version_is_zero(key_op_condition(key_op).previous) && !client_is_restricted(client))
        return false;

    const replica_mask_t full = lacks_disk ? ballot->disk_full : ballot->index_full;
    key_op->error = lacks_disk ? KHO_ENOSPACE : KHO_EFULL;
    REPLICA_FOREACH (r, key_op)
        if ((full & replica_op_bit(r)) != 0)
            replica_op_note_error(client, r, key_op->error);
    return true;
}

bool fullness_needs_attestations(const struct client *client, const struct key_op *key_op)
{
    const struct ballot *ballot = ballot_of(key_op);
    bool lacks_room = false;
    REPLICA_FOREACH (r, key_op)
        lacks_room |= r->error == KHO_ENOSPACE || r->error == KHO_EFULL || r->error == KHO_EQUOTA;
    return lacks_room && ballot->kind == BALLOT_REWRITE && !key_op->attested &&
           !ballot->must_attest && client_is_restricted(client) &&
           !KHO_MUTATION(refused_rewrite_given_up);
}
