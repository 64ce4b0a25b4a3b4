/* doubt.c: a write whose record may be stored, but is not known to be chosen (R8).
 *
 * A lost acknowledgement alone causes no doubt, because the proposal is sent again, and a replica
 * acknowledges a version that it already has. A write is in doubt if its ballot ends without a
 * quorum, and some request may have stored the record. Another ballot could then apply it twice.
 *
 * The write therefore reads a record at or above the proposal's ballot, whose lineage gives the
 * verdict. If the replicas have only lower ones, the read rewrites one, which overrules the
 * proposal. If the read fails, the caller gets a token, with which a later call asks for the
 * verdict. Later writes can hide the verdict for ever.
 *
 * That rewrite may be a tombstone, which a ledger refuses. A ledger's entry may be stored twice,
 * so it needs no verdict. It is put again, and stays in doubt until that succeeds. The same goes
 * for an erasure's unconditional delete, because an eraser may lack the right to rewrite a value.
 */
#include "client/lib/kv/quorum/doubt.h"

#include "client/lib/kv/state/run.h"
#include "client/lib/kv/state/token.h"

/* --- Falling into doubt ----------------------------------------------------------------------- */

/* Returns a number that identifies the call's cluster and collection, even after a rename. */
static uint32_t doubt_scope(const struct client *client, const struct key_op *key_op)
{
    return kho_load32(client->map.cluster.bytes) + key_op->call->collection;
}

void doubt_note_proposal(struct client *client, struct key_op *key_op)
{
    KHO_ASSERT(!key_op_needs_verdict(key_op)); /* or the write could be applied twice */
    key_op->ballot_epoch = (uint32_t)client->map.epoch;
    key_op->ballot_scope = doubt_scope(client, key_op);
    client->has_written = true;
}

bool doubt_announce_proposal(const struct client *client, const struct key_op *key_op)
{
    const struct kv_call *call = key_op->call;
    if (ballot_of(key_op)->kind != BALLOT_WRITE || call->internal_end != NULL)
        return true;

    /* This is the key op as it will be in the proposal. A read may have replaced its record. */
    struct key_op proposed = *key_op;
    if (writer_of(key_op)->own_saved) {
        proposed.record.flags = writer_of(key_op)->own.flags;
        proposed.record.hash = writer_of(key_op)->own.hash;
    }
    proposed.record.version = ballot_of(key_op)->version;
    proposed.ballot_epoch = (uint32_t)client->map.epoch;
    proposed.ballot_scope = doubt_scope(client, key_op);

    struct key_condition condition = key_op_condition(key_op);
    struct version origin = condition.kind == KHO_IF_NEWER
                                ? condition.version
                                : run_version(key_op, proposed.record.version);
    struct kho_result doubt = {.version = {origin.counter, origin.writer},
                               .key = proposed.record.key,
                               .key_len = proposed.record.key_len};
    token_make(&proposed, &doubt.token);
    return client->may_propose(call->call.done.context, key_op->index, &doubt);
}

/* Returns true if this refusal proves that the replica did not store the write. A disk failure does
 * not prove it, because the record may have reached the disk and reappear when the node restarts.
 * Neither does an error that is not listed here. */
static bool doubt_refusal_is_certain(int status)
{
    switch (status) {
    case KHO_EFULL:
    case KHO_ENOSPACE:
    case KHO_ECONFLICT:
    case KHO_ETOOFAR:
    case KHO_ESTALE:
    case KHO_ECLOCK:
    case KHO_ENOTREPLICA:
    case KHO_EMALFORMED:
    case KHO_ECHECKSUM:
    case KHO_EDENIED:
    case KHO_EQUOTA:
    case KHO_EHELD:
    case KHO_ELOCKED:
    case KHO_EAUDIT:
    case KHO_ENOCOLLECTION:
    case KHO_EKEYSIZE:
    case KHO_EVALUESIZE:
    case KHO_ETOOLARGE:
    case KHO_EPURGED:
    case KHO_ECOLLISION:
    case KHO_EPROMISED:
        return true;
    default:
        return false;
    }
}

/* `maybe_stored` lasts as long as the proposal, because a refusal says nothing about an earlier
 * request. */
void doubt_note_response(struct replica_op *replica_op, int status)
{
    replica_op->maybe_stored |= !doubt_refusal_is_certain(status);
}

/* A node that refuses a whole frame has not executed it. The exception is KHO_EEPOCHOLD, because
 * the node may have accepted the write before its epoch changed (R5). */
void doubt_note_unanswered(struct replica_op *replica_op, int status)
{
    replica_op->maybe_stored |= status == KHO_EUNAVAILABLE || status == KHO_EEPOCHOLD;
}

void doubt_note_ballot_end(struct key_op *key_op)
{
    if (key_op->state != KEY_OP_PROPOSING || ballot_of(key_op)->kind != BALLOT_WRITE)
        return;
    REPLICA_FOREACH (r, key_op)
        if (r->maybe_stored || (r->kind == REPLICA_OP_WRITE && r->stage == REPLICA_OP_SENT))
            key_op->doubt = DOUBT_SENT;
}

void doubt_note_leaving_run(struct key_op *put)
{
    /* Even a proposal that is still unsent will name the put. */
    const struct key_op *last = put->run->last;
    bool is_proposed = last->state == KEY_OP_PROPOSING && ballot_of(last)->kind == BALLOT_WRITE;
    if ((is_proposed || key_op_in_doubt(last)) && !KHO_MUTATION(run_leaver_has_no_doubt))
        put->doubt = DOUBT_SENT;
}

/* --- The verdict ------------------------------------------------------------------------------ */

void doubt_begin_read(struct key_op *key_op)
{
    KHO_ASSERT(writer_of(key_op)->own_saved);
    if (key_op_needs_verdict(key_op) && !KHO_MUTATION(verdict_above))
        proposer_of(key_op)->search.at_least = writer_of(key_op)->own.version;
}

/* Returns true if a proposal may have been applied without leaving a trace: a tombstone above it
 * may have been purged, an admin has accepted a loss of data since, or a copy such as a restored
 * backup has taken the place of its collection. */
static bool doubt_trace_may_be_gone(const struct client *client, const struct key_op *key_op)
{
    struct map_collection collection;
    bool found = map_find_collection(&client->map, key_op->call->collection, &collection);
    KHO_ASSERT(found);
    return key_op->ballot_epoch < collection.loss_epoch ||
           key_op->ballot_scope != doubt_scope(client, key_op) ||
           (writer_of(key_op)->own.version.counter <= client->map.watermark &&
            !KHO_MUTATION(verdict_watermark));
}

/* A record's origin is the ballot that first proposed its value, and its parent is the origin of
 * the value that it replaced. If another record has a parent below the write's origin, it has
 * replaced an older value, so the write has been overruled. */
enum kho_outcome doubt_verdict(const struct client *client, const struct key_op *key_op)
{
    const struct record *own = &writer_of(key_op)->own;
    KHO_ASSERT(writer_of(key_op)->own_saved && key_op_in_doubt(key_op));
    struct version origin = record_origin(own);
    struct lineage found = lineage_decode(key_op->record.lineage);
    if (versions_equal(found.origin, origin) || versions_equal(found.parent, origin) ||
        versions_equal(found.parent, own->version))
        return KHO_APPLIED;
    if (!key_op_needs_verdict(key_op)) /* the read may have found a record below the proposal */
        return KHO_IN_DOUBT;
    if (version_compare(found.parent, origin) > 0 && !KHO_MUTATION(verdict_parent))
        return KHO_IN_DOUBT;
    return doubt_trace_may_be_gone(client, key_op) ? KHO_IN_DOUBT : KHO_NOT_APPLIED;
}

void doubt_report(struct client *client, const struct key_op *key_op, struct kho_result *result)
{
    struct version origin = run_version(key_op, record_origin(&key_op->record));
    KHO_ASSERT(key_op_in_doubt(key_op) && result->status != 0);
    /* KHO_EINDOUBT invites a retry with the token, which cannot help after these two errors. */
    if (result->status != KHO_ECONFLICT && result->status != KHO_EUNDECIDABLE)
        result->status = KHO_EINDOUBT;
    result->outcome = KHO_IN_DOUBT;
    result->version = (struct kho_version){.counter = origin.counter, .writer = origin.writer};
    token_make(key_op, &result->token);
    client->writes_abandoned++;
}
