/* cas.c: what a put, del, append, get or stat does (R8).
 *
 * A write takes a ballot (ballot.c). If the promises show that its condition holds, it proposes the
 * caller's record, and ends after two round trips. The promises tell only the highest ballot and
 * whether it is a tombstone. If that does not prove the condition, a read decides (chosen.c), so a
 * write never fails against a version that is not chosen.
 *
 * A proposal that may be stored but is not known to be chosen is never sent again. The write reads
 * a record at or above the proposal's ballot, whose lineage gives the verdict. If the proposal can
 * never be applied, the write starts again with a new ballot. A write with a token asks only for
 * the verdict. The write stays in doubt if the read fails, or if later writes hide the answer. */
#include "client/lib/kv/cas.h"

#include "client/lib/kv/key_op.h"
#include "client/lib/kv/proof.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/read.h"
#include "client/lib/kv/replica_op.h"
#include "client/lib/kv/state/key_queue.h"

#define CAS_PARENT_WAIT_MIN_NS (80 * CLIENT_MS_NS) /* enough for a read from a slow disk */

static const struct version cas_unbounded = {KHO_COUNTER_MAX, UINT32_MAX};

static bool cas_same(struct version a, struct version b)
{
    return version_compare(a, b) == 0;
}

static void cas_report_version(struct key_op *key_op, struct version version)
{
    key_op->call->results[key_op->index].version =
        (struct kho_version){.counter = version.counter, .writer = version.writer};
}

/* --- The caller's record ---------------------------------------------------------------------- */

static void cas_save_own(struct key_op *key_op)
{
    struct proposer *proposer = proposer_of(key_op);
    if (proposer->own_saved)
        return;
    proposer->own = key_op_record(key_op);
    proposer->own.lineage = memcpy(proposer->own_lineage, key_op->lineage, KHO_LINEAGE_SIZE);
    proposer->own_saved = true;
}

static void cas_restore_own(struct key_op *key_op)
{
    struct proposer *proposer = proposer_of(key_op);
    if (proposer->own_saved)
        key_op_set_record(key_op, &proposer->own);
    proposer->own_saved = false;
}

/* Sets the origin and the parent of the caller's record, for a proposal under `ballot`. */
static void cas_set_lineage(struct key_op *key_op, struct version ballot, struct version parent)
{
    struct key_condition condition = key_op_condition(key_op);
    struct version origin = condition.kind == KHO_IF_NEWER ? condition.version : ballot;
    lineage_encode((struct lineage){origin, parent}, key_op->lineage);
}

/* Withdraws the read's requests, and sets `acks` to the replicas that have the key op's version. */
static void cas_count_holders(struct client *client, struct key_op *key_op)
{
    key_op->acks = 0;
    REPLICA_FOREACH (r, key_op) {
        replica_op_detach(client, r);
        key_op->acks |= reader_replica_has(r, key_op->version) ? replica_op_bit(r) : 0;
    }
}

void cas_applied(struct client *client, struct key_op *key_op, struct kho_now now)
{
    const struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(kv_call_is_write(key_op->call));
    KHO_ASSERT(proposer->step == PROPOSER_PROPOSING || key_op_in_doubt(key_op));
    if (key_op->phase == KEY_OP_READ)
        cas_count_holders(client, key_op);
    key_op_applied(client, key_op, now);
    if (proposer->own_saved) {
        struct kho_result *result = &key_op->call->results[key_op->index];
        cas_report_version(key_op, record_origin(&proposer->own));
        result->value_len = proposer->own.raw_len;
        memcpy(result->hash, proposer->own.hash.bytes, sizeof result->hash);
    }
}

/* --- Conditions ------------------------------------------------------------------------------- */

/* Returns true if the promises prove the condition, so that the record need not be read. They
 * report the record's ballot, whereas a condition is about its origin, which is the ballot that
 * first proposed its value. An origin is never above the ballot, so a ballot below the condition's
 * version proves KHO_IF_NEWER. A ballot equal to that version belongs to the first record with
 * that origin, which proves KHO_IF_VERSION. */
static bool cas_condition_proven(const struct key_op *key_op)
{
    const struct proposer *proposer = proposer_of(key_op);
    struct key_condition condition = key_op_requirement(key_op);
    int order = version_compare(proposer->promised_version, condition.version);
    switch (condition.kind) {
    case KHO_IF_VERSION:
        return order == 0 && proposer->promised_state == WIRE_PRESENT;
    case KHO_IF_ABSENT:
        return proposer->promised_state == WIRE_ABSENT ||
               proposer->promised_state == WIRE_TOMBSTONE;
    case KHO_IF_NEWER:
        return order < 0;
    case KHO_ALWAYS:
    case KHO_IF_VERSION_KEEP_AGE: /* no key op has this kind */
        break;
    }
    return true;
}

/* Returns true if the record that the key op has read meets the condition. */
static bool cas_condition_holds(const struct key_op *key_op)
{
    struct key_condition condition = key_op_requirement(key_op);
    int order = version_compare(key_op_origin(key_op), condition.version);
    switch (condition.kind) {
    case KHO_IF_VERSION:
        return order == 0 && !key_op->tombstone;
    case KHO_IF_ABSENT:
        return key_op->tombstone;
    case KHO_IF_NEWER:
        return order < 0;
    case KHO_ALWAYS:
    case KHO_IF_VERSION_KEEP_AGE: /* no key op has this kind */
        break;
    }
    return true;
}

static void cas_end_changed(struct client *client, struct key_op *key_op, struct version current,
                            struct kho_now now)
{
    KHO_ASSERT(!key_op_in_doubt(key_op));
    client->observed.cas_conflicts++;
    key_op_reset_replicas(client, key_op); /* so that the error's detail names no replica */
    key_op_abort(client, key_op, KHO_ECHANGED, now);
    cas_report_version(key_op, current);
}

/* --- Attempts --------------------------------------------------------------------------------- */

static void cas_prepare(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    struct key_condition condition = key_op_condition(key_op);
    KHO_ASSERT(kv_call_is_write(key_op->call) && !key_op_in_doubt(key_op));
    if (!proposer->has_base)
        proposer->bound = condition.kind == KHO_IF_VERSION || condition.kind == KHO_IF_NEWER
                              ? condition.version
                              : cas_unbounded;
    proposer->rewriting = key_op->attested = false;
    ballot_begin(client, key_op, now);
}

void cas_attempt(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    /* A verdict may need a tombstone, which a ledger refuses, so its entry is simply put again. */
    if (key_op->call->in_ledger && key_op->doubt == DOUBT_SENT)
        key_op->doubt = DOUBT_NONE;
    bool in_doubt = key_op_in_doubt(key_op);
    KHO_ASSERT(key_op_running(key_op) && key_op->replica_count > 0);
    if (!kv_call_is_write(key_op->call)) {
        /* After a lost rewrite, a read leaves the key queue, so that it does not block writes. */
        if (proposer->step == PROPOSER_BACKING_OFF)
            key_queue_leave(client, key_op);
        chosen_read(client, key_op, now);
    } else if (in_doubt || proposer->must_read) {
        cas_save_own(key_op);
        if (in_doubt && !KHO_MUTATION(verdict_above))
            proposer->at_least = proposer->own.version;
        key_op->want_value = false;
        proposer->has_base = false;
        chosen_read(client, key_op, now);
    } else {
        cas_prepare(client, key_op, now);
    }
}

/* Returns a number that identifies the call's cluster and collection, even after a rename. */
static uint32_t cas_scope(const struct client *client, const struct key_op *key_op)
{
    return kho_load32(client->map.cluster.bytes) + key_op->call->collection;
}

static void cas_propose(struct client *client, struct key_op *key_op, struct version parent,
                        struct kho_now now)
{
    /* Proposing again could apply the write twice. A retry with a token must never write. */
    KHO_ASSERT(!key_op_in_doubt(key_op));
    KHO_ASSERT(!proposer_of(key_op)->rewriting && !key_op->attested);
    cas_restore_own(key_op);
    cas_set_lineage(key_op, proposer_of(key_op)->ballot, parent);
    key_op->ballot_epoch = (uint32_t)client->map.epoch;
    key_op->ballot_scope = cas_scope(client, key_op);
    client->has_written = true;
    ballot_propose(client, key_op, now);
}

/* Reads the origin of the rewritten record that the promises have reported. The origin must become
 * the new record's parent, because the earlier writer looks for it to learn whether its write was
 * applied. If no replica supplies the header in time, the record's ballot serves as the parent, so
 * that a write can still replace an unreadable record. */
static void cas_read_parent(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(proposer->step == PROPOSER_PREPARING && !proposer->has_base);
    proposer->step = PROPOSER_READING_PARENT;
    proposer->wake_ns = 0;
    key_op->want_value = false;
    REPLICA_FOREACH (r, key_op)
        if (r->report == REPORT_VERSION)
            replica_op_submit(client, r, REPLICA_OP_READ, now);
    /* Limit the wait, so that we propose before our promises time out (R8.1) or the call does. */
    uint64_t wait_ns = kho_max(2 * (uint64_t)proposer->round_trip_ns, CAS_PARENT_WAIT_MIN_NS);
    uint64_t left_ns = kho_max(key_op->call->call.deadline_ns, now.mono_ns) - now.mono_ns;
    cas_sleep(client, key_op, kho_min(wait_ns, left_ns / 2), now);
}

void cas_parent_response(struct client *client, struct key_op *key_op, const struct record *record,
                         struct kho_now now)
{
    struct version promised = proposer_of(key_op)->promised_version;
    KHO_ASSERT(cas_reads_parent(key_op));
    if (record != NULL && cas_same(record->version, promised))
        cas_propose(client, key_op, record_origin(record), now);
    else if (!reader_read_outstanding(client, key_op, false, now))
        cas_propose(client, key_op, promised, now);
}

void cas_promised(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(proposer->step == PROPOSER_PREPARING && kv_call_is_write(key_op->call));
    bool holds = proposer->has_base ? cas_same(proposer->promised_version, proposer->bound)
                                    : cas_condition_proven(key_op);
    proposer->must_read = !holds;
    if (!holds && KHO_MUTATION(condition_chosen)) {
        cas_end_changed(client, key_op, proposer->promised_version, now);
    } else if (!holds) {
        ballot_back_off(client, key_op, now);
    } else if (proposer->has_base) {
        cas_propose(client, key_op, proposer->base_origin, now);
    } else if ((proposer->promised_version.writer & CAS_WRITER_REWRITE) != 0 &&
               key_op_condition(key_op).kind != KHO_IF_VERSION) {
        cas_read_parent(client, key_op, now);
    } else {
        cas_propose(client, key_op, proposer->promised_version, now);
    }
}

/* --- After a read ----------------------------------------------------------------------------- */

/* Returns true if a proposal may have been applied without leaving a trace: a tombstone above it
 * may have been purged, an admin has accepted a loss of data since, or a copy such as a restored
 * backup has taken the place of its collection. */
static bool cas_trace_may_be_gone(const struct client *client, const struct key_op *key_op)
{
    struct map_collection collection;
    bool found = map_find_collection(&client->map, key_op->call->collection, &collection);
    KHO_ASSERT(found);
    return key_op->ballot_epoch < collection.loss_epoch ||
           key_op->ballot_scope != cas_scope(client, key_op) ||
           (proposer_of(key_op)->own.version.counter <= client->map.watermark &&
            !KHO_MUTATION(verdict_watermark));
}

/* Decides from the record that was read whether the write in doubt was applied. A record's parent
 * is the value that it replaced. If another record has a parent below the write's origin, it has
 * replaced an older value, so the write has been overruled. */
static enum kho_outcome cas_verdict(const struct client *client, const struct key_op *key_op)
{
    const struct record *own = &proposer_of(key_op)->own;
    KHO_ASSERT(proposer_of(key_op)->own_saved && key_op_in_doubt(key_op));
    struct version origin = record_origin(own);
    struct lineage found = lineage_decode(key_op->lineage);
    if (cas_same(found.origin, origin) || cas_same(found.parent, origin) ||
        cas_same(found.parent, own->version))
        return KHO_APPLIED;
    if (version_compare(found.parent, origin) > 0 && !KHO_MUTATION(verdict_parent))
        return KHO_IN_DOUBT;
    return cas_trace_may_be_gone(client, key_op) ? KHO_IN_DOUBT : KHO_NOT_APPLIED;
}

/* Checks the write's condition against the record read, then ends the write or starts a ballot. */
static void cas_check_condition(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    struct version origin = key_op_origin(key_op), ballot = key_op->version;
    KHO_ASSERT(proposer->own_saved && !key_op_in_doubt(key_op));
    if (!cas_condition_holds(key_op)) {
        cas_end_changed(client, key_op, key_op->tombstone ? (struct version){0} : origin, now);
        key_op->version = ballot; /* an erasure needs the version that the replicas have */
        return;
    }
    key_op->highest_version = version_max(key_op->highest_version, key_op->version);
    proposer->has_base = key_op_condition(key_op).kind != KHO_ALWAYS;
    proposer->bound = key_op->version;
    proposer->base_origin = origin;
    proposer->must_read = false;
    proposer->at_least = (struct version){0};
    cas_prepare(client, key_op, now);
}

void cas_read_done(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(proposer->step == PROPOSER_READING ||
               (proposer->step == PROPOSER_PROPOSING && proposer->rewriting));
    if (!kv_call_is_write(key_op->call)) {
        key_op_end_read(client, key_op, key_op->tombstone ? KHO_ENOTFOUND : 0);
        return;
    }
    enum kho_outcome verdict =
        key_op_in_doubt(key_op) ? cas_verdict(client, key_op) : KHO_NOT_APPLIED;
    proposer->disagreed_ns = 0;
    if (verdict == KHO_APPLIED) {
        cas_applied(client, key_op, now);
        return;
    }
    key_op_reset_replicas(client, key_op);
    if (verdict == KHO_IN_DOUBT) {
        key_op_abort(client, key_op, KHO_EUNDECIDABLE, now);
    } else if (key_op->doubt == DOUBT_TOKEN) {
        key_op->doubt = DOUBT_NONE;
        key_op_abort(client, key_op, KHO_ENOTAPPLIED, now);
    } else {
        key_op->doubt = DOUBT_NONE;
        cas_check_condition(client, key_op, now);
    }
}

/* --- Pauses ----------------------------------------------------------------------------------- */

static void cas_timer_advance(struct client *client, struct kv_call *call, uint64_t wake_ns)
{
    if (wake_ns < call->call.timer_ns)
        call_timer_set(client, &call->call, wake_ns);
}

void cas_sleep(struct client *client, struct key_op *key_op, uint64_t pause_ns, struct kho_now now)
{
    struct proposer *proposer = proposer_of(key_op);
    KHO_ASSERT(key_op_running(key_op));
    if (proposer->wake_ns != 0)
        return;
    proposer->wake_ns = now.mono_ns + pause_ns;
    cas_timer_advance(client, key_op->call, proposer->wake_ns);
}

void cas_timer(struct client *client, struct kv_call *call, struct kho_now now)
{
    for (uint32_t i = 0; i < call->count && !call->call.ended; i++) {
        struct key_op *key_op = &call->key_ops[i];
        struct proposer *proposer = proposer_of(key_op);
        if (!key_op_running(key_op) || proposer->wake_ns == 0)
            continue;
        if (proposer->wake_ns > now.mono_ns) {
            cas_timer_advance(client, call, proposer->wake_ns);
            continue;
        }
        proposer->wake_ns = 0;
        if (proposer->step == PROPOSER_READING)
            chosen_wake(client, key_op, now);
        else if (proposer->step == PROPOSER_READING_PARENT)
            cas_propose(client, key_op, proposer->promised_version, now);
        else if (proposer->step == PROPOSER_BACKING_OFF)
            cas_attempt(client, key_op, now);
        else
            ballot_advance(client, key_op, now);
    }
}

/* --- Starting --------------------------------------------------------------------------------- */

int cas_bind(struct client *client, struct kv_call *call)
{
    call->proposers = call_pool_get(client, call->count * sizeof(struct proposer));
    if (call->proposers.block == NULL)
        return -ENOMEM;
    for (uint32_t i = 0; i < call->count; i++) {
        struct key_op *key_op = &call->key_ops[i];
        struct proposer *proposer = proposer_of(key_op);
        memset(proposer, 0, offsetof(struct proposer, base_origin));
        key_op->lineage = proposer->lineage;
        if (key_op->doubt == DOUBT_TOKEN)
            cas_set_lineage(key_op, key_op->version, (struct version){0});
    }
    return 0;
}

/* Starts or restarts a key op. After a map change, it forgets the old epoch's ballot (R8.6). */
void cas_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    if (KHO_MUTATION_RUN(same_epoch, client, key_op, now) ||
        KHO_MUTATION_RUN(promises_of_one_epoch, client, key_op, now))
        return;
    proposer_of(key_op)->step = PROPOSER_IDLE;
    proposer_of(key_op)->far_replicas = 0;
    cas_attempt(client, key_op, now);
}

void cas_withdraw(struct key_op *key_op)
{
    if (!proposer_of(key_op)->rewriting && key_op_attempt_may_be_stored(key_op))
        key_op->doubt = DOUBT_SENT;
    cas_restore_own(key_op);
}
