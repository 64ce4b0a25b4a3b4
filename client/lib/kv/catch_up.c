/* catch_up.c: brings an applied write to the replicas that refused it (R8.8).
 *
 * A healthy replica refuses a write if it has promised a higher ballot, possibly for another key.
 * The write then stays retained for a short pause, in which the write of that ballot can arrive. A
 * catch-up is an internal stat of all such keys of a call, with that call's deadline. A key is done
 * if every replica has the write's version or a higher one. Otherwise the stat rewrites the record
 * (R8.7), under a ballot that all replicas have promised. The rewrite is retained like any write,
 * so it may get a catch-up of its own.
 *
 * The write is abandoned if the stat fails, or if a replica cannot answer or promise. */
#include "client/lib/kv/items.h"
#include "client/lib/kv/key_op.h"
#include "client/lib/kv/kv_call.h"
#include "client/lib/kv/lifetime.h"
#include "client/lib/kv/proof.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/read.h"
#include "client/lib/kv/state/flush.h"
#include "client/lib/kv/state/key_queue.h"

bool catch_up_schedule(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kv_call *call = key_op->call;
    if (key_op->acks == placements_all(key_op->placements))
        return false;
    if (call->internal_end != NULL && !call->is_catch_up)
        return false; /* the call belongs to an erasure, which checks the replicas itself */
    REPLICA_FOREACH (r, key_op)
        if (r->proposal == PROPOSAL_REFUSED && r->error != KHO_EPROMISED)
            return false;
    call->catch_up_ns =
        kho_min(call->catch_up_ns, now.mono_ns + proposer_patience_ns(proposer_of(key_op)));
    if (call->call.ended)
        kv_call_set_retained_timer(client, call);
    return true;
}

static bool catch_up_awaited_by(const struct key_op *key_op)
{
    return key_op->retained && key_op_pending_replicas(key_op) == 0;
}

/* Ignores the results of a catch-up, because key_op_end_read() has already counted its failures. */
static void catch_up_ended(struct client *client, struct kv_call *call, struct kho_now now)
{
    (void)client;
    (void)call;
    (void)now;
}

/* Starts a stat call for the `count` writes that need a catch-up. Returns NULL if out of memory. */
static struct kv_call *catch_up_create(struct client *client, const struct kv_call *call,
                                       uint32_t count, uint64_t key_bytes, struct kho_now now)
{
    struct kv_call *stat = kv_call_create(client, CLIENT_STAT, count, key_bytes, false);
    if (stat == NULL)
        return NULL;
    uint32_t index = 0;
    for (const struct key_op *key_op = call->key_ops; index < count; key_op++) {
        if (!catch_up_awaited_by(key_op))
            continue;
        struct kho_item item = {.key = key_op->key, .key_len = key_op->key_len};
        int status = items_set(client, stat, index++, &item);
        KHO_ASSERT(status == 0);
    }
    if (kv_call_start_internal(client, stat, call->collection, call->call.deadline_ns,
                               catch_up_ended, now) != 0)
        return NULL;
    stat->is_catch_up = true;
    stat->label = call->label;
    stat->serial = call->serial;
    client->unsettled_writes++;
    flush_extend(client, call->serial);
    return stat;
}

void catch_up_start(struct client *client, struct kv_call *call, struct kho_now now)
{
    uint32_t count = 0, index = 0;
    uint64_t key_bytes = 0;
    KHO_ASSERT(call->call.ended && call->retained_count > 0);
    call->catch_up_ns = CLIENT_NEVER;
    for (uint32_t i = 0; i < call->count; i++) {
        if (catch_up_awaited_by(&call->key_ops[i])) {
            count++;
            key_bytes += call->key_ops[i].key_len;
        }
    }
    if (count == 0)
        return;
    struct kv_call *stat = catch_up_create(client, call, count, key_bytes, now);
    for (uint32_t i = 0; index < count; i++) {
        struct key_op *key_op = &call->key_ops[i];
        if (!catch_up_awaited_by(key_op))
            continue;
        if (stat == NULL) {
            key_op_retained_end(client, key_op);
        } else {
            proposer_of(&stat->key_ops[index])->at_least = key_op->version;
            key_op->retained = false;
            kv_call_key_op_settled(client, call);
        }
        index++;
    }
}

bool catch_up_needs_rewrite(struct client *client, struct key_op *key_op, struct kho_now now)
{
    const struct proposer *proposer = proposer_of(key_op);
    bool pending = false, hopeless = false;
    reader_probe_all(client, key_op, now);
    key_op->acks = 0;
    REPLICA_FOREACH (r, key_op) {
        if (r->report == REPORT_VERSION && version_compare(r->version, proposer->at_least) >= 0)
            key_op->acks |= replica_op_bit(r);
        pending |= r->report != REPORT_VERSION;
        hopeless |=
            r->session->unavailable || (r->report != REPORT_VERSION && r->stage == REPLICA_OP_IDLE);
    }
    if (key_op->acks == placements_all(key_op->placements))
        key_op_end_read(client, key_op, 0);
    else if (pending && !hopeless)
        key_queue_leave(client, key_op); /* a slow replica must not block this client's writes */
    else if (hopeless || key_op->acks == 0)
        key_op_abort(client, key_op, KHO_EUNAVAILABLE, now);
    else
        return true;
    return false;
}
