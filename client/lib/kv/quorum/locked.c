/* locked.c: see locked.h. Nothing here can fail. */
#include "client/lib/kv/quorum/locked.h"

#include <internal/proto/map_signature.h>

#include "client/lib/kv/quorum/draw.h"
#include "client/lib/kv/replica/proof.h"

static enum lock_class class_of(const struct key_op *key_op)
{
    return lock_class_of(key_op->call->lock, key_op->record.key, key_op->record.key_len);
}

/* One wrong clock cannot move the time of three replicas. With fewer, ours must agree too. */
static bool is_running(const struct client *client, const struct key_op *key_op,
                       struct lock_date date, struct kho_now now)
{
    const uint64_t node_ms = draw_node_time(client, key_op, now);
    const uint64_t time_ms = key_op->call->replicas >= 3 ? node_ms : kho_min(node_ms, now.wall_ms);
    return time_ms < lock_end_ms(key_op->call->lock, date);
}

/* Such a delete follows an entry that may be forged, and no look at the chunk's head. */
static bool applies_ledger(const struct key_op *key_op)
{
    return key_op->call->is_erasure && key_op_condition(key_op).kind == KHO_IF_NEWER;
}

/* An insecure cluster cannot erase, so it applies a ledger by plain deletes, without flags. */
static bool follows_loss(const struct client *client, const struct kv_call *call)
{
    struct map_collection collection;
    if (map_is_signed(&client->map))
        return call->follows_loss && !client_is_restricted(client);
    return map_find_collection(&client->map, call->collection, &collection) &&
           collection.loss_epoch != 0;
}

/* Returns true for a delete that repeats an erasure from a gap in the record's lock. */
static bool repeats_erasure(const struct client *client, const struct key_op *key_op,
                            struct lock_date date)
{
    const struct kv_call *call = key_op->call;
    const struct key_condition condition = key_op_condition(key_op);
    if (call->verb != CLIENT_DEL || key_op_requirement(key_op).kind != KHO_IF_NEWER)
        return false;
    return follows_loss(client, call) &&
           lock_had_gap(call->lock, map_lock_history(&client->map, call->collection), date,
                        condition.version);
}

bool locked_needs_vouchers(const struct client *client, const struct key_op *key_op)
{
    return key_op->call->lock.period_s != 0 && client_is_restricted(client) && !key_op->attested;
}

bool locked_applies(const struct client *client, const struct key_op *key_op)
{
    if (key_op->call->lock.period_s == 0 || !kv_call_is_write(key_op->call))
        return false;
    const bool sweeps = key_op->call->verb == CLIENT_DEL && !client_is_restricted(client) &&
                        !applies_ledger(key_op);
    return class_of(key_op) == LOCK_RECORD || (class_of(key_op) == LOCK_CHUNK && !sweeps);
}

enum locked_verdict locked_judge(const struct client *client, const struct key_op *key_op,
                                 struct kho_now now)
{
    const struct record *stored = &key_op->record, *own = &writer_of(key_op)->own;
    if (!locked_applies(client, key_op))
        return LOCKED_ALLOWED;

    /* An erased object's chunks must not wait for the end of their longer lock. */
    struct lock_date date = lock_date_of(key_op->call->lock, stored);
    if (applies_ledger(key_op) && !client_is_restricted(client))
        date.class = LOCK_RECORD;
    if (!is_running(client, key_op, date, now) || repeats_erasure(client, key_op, date))
        return LOCKED_ALLOWED;

    if (record_is_tombstone(own) || own->raw_len != stored->raw_len ||
        !kho_id_equal(&own->hash, &stored->hash) || own->expires_s != stored->expires_s)
        return LOCKED_REFUSED;

    /* The sweep relies on a new version of the head that it writes back (object/commit.h). */
    if (version_is_zero(key_op_condition(key_op).previous))
        return LOCKED_REPEATED;
    return client_is_restricted(client) ? LOCKED_REFUSED : LOCKED_ALLOWED;
}

bool locked_needs_attestation(const struct client *client, const struct key_op *key_op,
                              struct kho_now now)
{
    const struct kv_call *call = key_op->call;
    const struct record *stored = &key_op->record;
    if (call->lock.period_s == 0 || !kv_call_is_write(call) || !client_is_restricted(client) ||
        record_is_tombstone(stored))
        return false;

    const struct lock_date seen =
        lock_date_of_ballot(call->lock, stored->version, class_of(key_op));
    return is_running(client, key_op, seen, now) &&
           !is_running(client, key_op, lock_date_of(call->lock, stored), now) &&
           client_has_right(client, call->collection, KHO_RIGHT_READ, now);
}
