/* write.c: the caller's record and its condition (R8.5).
 *
 * The promises tell only the highest ballot and whether it is a tombstone. If that does not prove
 * the condition, a read decides, so a write never fails against a version that is not chosen. If
 * the record that was read meets the condition, it becomes the base, and the next ballot's promises
 * must report exactly that version. */
#include "client/lib/kv/quorum/write.h"

#include <internal/base/quantities.h>

#include "client/lib/kv/quorum/locked.h"
#include "client/lib/kv/quorum/read.h"
#include "client/lib/kv/replica/replica_op.h"

#define WRITER_PARENT_WAIT_MIN_NS (80 * MS_NS) /* enough for a read from a slow disk */

static const struct version writer_unbounded = {KHO_COUNTER_MAX, UINT32_MAX};

/* Sets the origin and the parent of the caller's record, for a proposal under `ballot`. */
static void writer_set_lineage(struct key_op *key_op, struct version ballot, struct version parent)
{
    struct key_condition condition = key_op_condition(key_op);
    struct version origin = condition.kind == KHO_IF_NEWER ? condition.version : ballot;
    if (condition.born_ms != 0)
        origin = version_aged(ballot);
    lineage_encode((struct lineage){origin, parent}, proposer_of(key_op)->lineage);
}

void writer_adopt_token(struct key_op *key_op)
{
    KHO_ASSERT(key_op->doubt == DOUBT_TOKEN);
    writer_set_lineage(key_op, key_op->record.version, (struct version){0});
}

/* --- From the promises to the proposal -------------------------------------------------------- */

void writer_plan_ballot(struct key_op *key_op)
{
    struct ballot *ballot = ballot_of(key_op);
    struct key_condition condition = key_op_condition(key_op);
    KHO_ASSERT(kv_call_is_write(key_op->call) && !key_op_needs_verdict(key_op));
    if (!writer_of(key_op)->has_base)
        ballot->bound = condition.kind == KHO_IF_VERSION || condition.kind == KHO_IF_NEWER
                            ? condition.version
                            : writer_unbounded;
    ballot->kind = BALLOT_WRITE;
    key_op->attested = false;
}

/* Returns true if a record with this origin and state meets the condition. */
static bool writer_condition_met(const struct key_op *key_op, struct version origin,
                                 enum wire_state state)
{
    struct key_condition condition = key_op_requirement(key_op);
    int order = version_compare(origin, condition.version);

    switch (condition.kind) {
    case KHO_IF_VERSION: /* only a delete that keeps its age may name a tombstone */
        return order == 0 &&
               (state == WIRE_PRESENT || (key_op->call->verb == CLIENT_DEL &&
                                          !version_is_zero(key_op_condition(key_op).previous)));
    case KHO_IF_ABSENT: /* a version excludes later deletes; a purged one has the origin zero */
        return state == WIRE_ABSENT ||
               (state == WIRE_TOMBSTONE && (version_is_zero(condition.version) || order <= 0));
    case KHO_IF_NEWER:
        return order < 0;
    case KHO_ALWAYS:
    case KHO_IF_VERSION_KEEP_AGE: /* no key op has this kind */
        break;
    }
    return true;
}

enum writer_outcome writer_check_promises(const struct client *client, struct key_op *key_op)
{
    struct key_writer *writer = writer_of(key_op);
    const struct ballot *ballot = ballot_of(key_op);
    KHO_ASSERT(key_op->state == KEY_OP_PREPARING && ballot->kind == BALLOT_WRITE);

    /* The promises report the record's ballot, whereas a condition is about its origin, which is
     * the ballot that first proposed its value. An origin is never above the ballot, so a ballot
     * below the condition's version proves KHO_IF_NEWER. A ballot equal to that version belongs to
     * the first record with that origin, which proves KHO_IF_VERSION. */
    writer->must_read = writer->has_base
                            ? !versions_equal(ballot->highest, ballot->bound)
                            : !writer_condition_met(key_op, ballot->highest, ballot->highest_state);
    if (!writer->has_base && ballot->highest_state != WIRE_ABSENT &&
        ballot->highest_state != WIRE_TOMBSTONE)
        writer->must_read |= key_op->call->lock.period_s != 0 && locked_applies(client, key_op);
    if (writer->must_read)
        return WRITER_MUST_READ;

    /* writer_end_read() has already taken the parent from the base. */
    if (writer->has_base)
        return WRITER_READY;

    /* A record names the origin of the one that it replaces. A rewrite's ballot is not its origin,
     * so the write tries to read that, unless KHO_IF_VERSION has just shown that the two are
     * equal. */
    writer->parent = ballot->highest;
    bool rewritten = (ballot->highest.writer & BALLOT_WRITER_REWRITE) != 0;
    return rewritten && key_op_condition(key_op).kind != KHO_IF_VERSION ? WRITER_LACKS_PARENT
                                                                        : WRITER_READY;
}

uint64_t writer_read_parent(struct client *client, struct key_op *key_op, struct kho_now now)
{
    KHO_ASSERT(!writer_of(key_op)->has_base);
    key_op->want_value = false;
    REPLICA_FOREACH (r, key_op)
        if (r->report == REPORT_VERSION)
            replica_op_submit(client, r, REPLICA_OP_READ, now);
    /* Limit the wait, so that we propose before our promises time out (R8.1) or the call does. */
    uint64_t wait_ns =
        kho_max(2 * (uint64_t)proposer_of(key_op)->round_trip_ns, WRITER_PARENT_WAIT_MIN_NS);
    uint64_t left_ns = kho_max(key_op->call->call.deadline_ns, now.mono_ns) - now.mono_ns;
    return kho_min(wait_ns, left_ns / 2);
}

bool writer_note_parent(const struct client *client, struct key_op *key_op,
                        const struct record_response *response, struct kho_now now)
{
    if (response == NULL || response->status != 0 ||
        !versions_equal(response->record.version, ballot_of(key_op)->highest))
        return !reader_read_outstanding(client, key_op, NULL, false, now);
    writer_of(key_op)->parent = record_origin(&response->record);
    return true;
}

void writer_make_proposal(struct key_op *key_op)
{
    KHO_ASSERT(ballot_of(key_op)->kind == BALLOT_WRITE && !key_op->attested);
    writer_restore_record(key_op);
    writer_set_lineage(key_op, ballot_of(key_op)->version, writer_of(key_op)->parent);
}

/* --- Reading ---------------------------------------------------------------------------------- */

void writer_begin_read(struct key_op *key_op)
{
    struct key_writer *writer = writer_of(key_op);
    if (!writer->own_saved) {
        writer->own = key_op->record;
        writer->own.lineage = memcpy(writer->own_lineage, key_op->record.lineage, KHO_LINEAGE_SIZE);
        writer->own_saved = true;
    }
    writer->has_base = writer->proves_base = false;
    key_op->want_value = false;
}

void writer_restore_record(struct key_op *key_op)
{
    struct key_writer *writer = writer_of(key_op);
    if (writer->own_saved)
        key_op_set_record(key_op, writer->own);
    writer->own_saved = false;
}

bool writer_condition_holds(const struct key_op *key_op)
{
    return writer_condition_met(key_op, record_origin(&key_op->record),
                                record_is_tombstone(&key_op->record) ? WIRE_TOMBSTONE
                                                                     : WIRE_PRESENT);
}

void writer_end_read(struct key_op *key_op)
{
    struct key_writer *writer = writer_of(key_op);
    KHO_ASSERT(writer->own_saved && !key_op_needs_verdict(key_op));
    key_op->highest_version = version_max(key_op->highest_version, key_op->record.version);
    ballot_of(key_op)->bound = key_op->record.version;
    writer->has_base = key_op_is_conditional(key_op);
    writer->parent = record_origin(&key_op->record);
    writer->must_read = false;
    proposer_of(key_op)->search = (struct chosen_search){0};
}
