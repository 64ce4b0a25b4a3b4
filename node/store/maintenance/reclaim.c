/* reclaim.c: removes a segment from the manifest and its file from the directory (see reclaim.h).
 *
 * A file that is kept for reuse stays on the manifest's reclaimed list until the preallocator has
 * renamed it, so a restart unlinks it.
 *
 * Reads that started before the segment's last record was moved may still refer to it. They
 * complete before the file is closed and the slot is reused.
 *
 * Failure: a file that cannot be unlinked stays on the reclaimed list for the next start. A failed
 * directory sync makes the shard read-only (R4). */
#include "node/store/maintenance/reclaim.h"

enum { STEP_IDLE, STEP_WAITING, STEP_CLOSE, STEP_UNLINK, STEP_SYNC_DIR };

void reclaim_init(struct reclaim *reclaim, struct store_state *shared, struct reader *reader)
{
    *reclaim = (struct reclaim){.shared = shared, .reader = reader};
}

int reclaim_start(struct reclaim *reclaim, uint32_t slot)
{
    struct store_state *shared = reclaim->shared;
    const struct segment *segment = manifest_segment(&shared->manifest, slot);
    KHO_ASSERT(!reclaim_busy(reclaim) && segment->live_records == 0);

    /* This precedes manifest_reclaim(), which forgets the segment's damage. */
    reclaim->id = segment->id;
    reclaim->intact = segment->open && !segment->needs_recompaction &&
                      segment->size == shared->options.segment_bytes &&
                      !manifest_has_damage(&shared->manifest, segment->id);
    int error = manifest_reclaim(&shared->manifest, slot);
    if (error != 0)
        return error;

    reclaim->step = STEP_WAITING;
    reclaim->slot = slot;
    reclaim->durable = false;
    reclaim->cache_cursor = 0;

    /* The file must stay until the next manifest, which no longer lists it, is durable. */
    reclaim->generation = shared->manifest.generation + 1;
    shared->manifest_dirty = true;
    return 0;
}

uint64_t reclaim_pending_bytes(const struct reclaim *reclaim)
{
    const struct store_state *shared = reclaim->shared;
    uint64_t files = reclaim_busy(reclaim);
    files += reclaim->spare_step != STEP_IDLE;
    files += shared->spare_segment_id != 0;
    return files * shared->options.segment_bytes;
}

void reclaim_manifest_durable(struct reclaim *reclaim, uint64_t generation)
{
    if (reclaim->step == STEP_WAITING && reclaim->generation <= generation)
        reclaim->durable = true;
}

/* Returns the flags of an op. Files are unlinked gradually, unless their space is needed now. */
static uint8_t op_flags(const struct reclaim *reclaim, enum op_kind kind)
{
    return kind == OP_UNLINK && !state_disk_low(reclaim->shared) ? OP_UNLINK_GRADUAL : 0;
}

static void start_step(struct reclaim *reclaim, uint8_t step, enum op_kind kind)
{
    reclaim->step = step;
    reclaim->op = (struct op){.flags = op_flags(reclaim, kind),
                              .file = state_segment_file(reclaim->slot),
                              .conn = -1,
                              .name = {.kind = FILE_SEGMENT, .id = reclaim->id}};
    state_push_op(reclaim->shared, &reclaim->op, kind, PURPOSE_RECLAIM, reclaim);
}

static bool worth_keeping(const struct reclaim *reclaim)
{
    const struct store_state *shared = reclaim->shared;
    return reclaim->intact && shared->spare_segment_id == 0 && !shared->recycling_fails &&
           !shared->read_only && !state_disk_low(shared) &&
           manifest_may_recycle(&shared->manifest, reclaim->id);
}

/* Frees the slot, which is no longer in use, and keeps or unlinks the file. Returns true if the
 * reclaim is complete. */
static bool keep_or_unlink_file(struct reclaim *reclaim)
{
    manifest_free_slot(&reclaim->shared->manifest, reclaim->slot);
    KHO_ASSERT(reclaim_busy(reclaim));
    reclaim->segments++;
    if (!worth_keeping(reclaim)) {
        start_step(reclaim, STEP_UNLINK, OP_UNLINK);
        return false;
    }
    reclaim->shared->spare_segment_id = reclaim->id;
    reclaim->step = STEP_IDLE;
    return true;
}

static void start_spare_step(struct reclaim *reclaim, uint8_t step, enum op_kind kind)
{
    reclaim->spare_step = step;
    reclaim->spare_op = (struct op){.flags = op_flags(reclaim, kind),
                                    .file = -1,
                                    .conn = -1,
                                    .name = {.kind = FILE_SEGMENT, .id = reclaim->spare_id}};
    state_push_op(reclaim->shared, &reclaim->spare_op, kind, PURPOSE_RECLAIM, reclaim);
}

void reclaim_remove_file(struct reclaim *reclaim, uint64_t id)
{
    if (reclaim->spare_step != STEP_IDLE)
        return;
    reclaim->spare_id = id;
    start_spare_step(reclaim, STEP_UNLINK, OP_UNLINK);
}

/* Unlinks the file that was kept for reuse, if disk space is low or it can no longer be reused. */
static void unlink_unwanted_spare(struct reclaim *reclaim)
{
    struct store_state *shared = reclaim->shared;
    bool unwanted = state_disk_low(shared) || !state_has_spare_file(shared);
    if (shared->spare_segment_id == 0 || shared->read_only || !unwanted ||
        reclaim->spare_step != STEP_IDLE)
        return;
    reclaim_remove_file(reclaim, shared->spare_segment_id);
    shared->spare_segment_id = 0;
}

bool reclaim_can_continue(const struct reclaim *reclaim)
{
    return reclaim->step == STEP_WAITING &&
           (reclaim->durable || KHO_MUTATION(reclaim_before_manifest)) &&
           !reader_uses_segment(reclaim->reader, reclaim->slot) &&
           manifest_segment(&reclaim->shared->manifest, reclaim->slot)->readers == 0;
}

void reclaim_step(struct reclaim *reclaim)
{
    unlink_unwanted_spare(reclaim);
    if (!reclaim_can_continue(reclaim)) {
        reclaim->cache_cursor = 0; /* a read that is in flight may still publish a block */
        return;
    }

    /* The cache identifies blocks by slot, and another segment will reuse this slot. */
    if (!cache_invalidate_segment(reclaim->reader->cache, reclaim->slot, &reclaim->cache_cursor))
        return;

    struct segment *segment = manifest_segment(&reclaim->shared->manifest, reclaim->slot);
    /* The last reads may have found damage after the segment was removed from the manifest. */
    reclaim->intact = reclaim->intact && !segment->needs_recompaction;
    if (segment->open || segment->foreign) {
        segment->open = segment->foreign = false;
        start_step(reclaim, STEP_CLOSE, OP_CLOSE_FILE);
    } else {
        keep_or_unlink_file(reclaim);
    }
}

static void unlink_failed(struct reclaim *reclaim, uint64_t id, int result)
{
    char text[96];
    env_log(reclaim->shared->env, EVENT_WARNING,
            "segment-%016llx is no longer needed but cannot be removed: %s; the node will retry at "
            "its next start",
            (unsigned long long)id, env_error_text(result, text, sizeof text));
}

static void dir_synced(struct reclaim *reclaim, uint64_t id, int result)
{
    struct store_state *shared = reclaim->shared;
    if (result == 0)
        manifest_reclaimed_file_gone(&shared->manifest, id);
    else if (!shared->read_only)
        state_fail_read_only(shared, "syncing the directory after removing", id, 0, result);
}

static bool spare_op_completed(struct reclaim *reclaim, int result)
{
    if (reclaim->spare_step == STEP_UNLINK && (result == 0 || result == -ENOENT)) {
        start_spare_step(reclaim, STEP_SYNC_DIR, OP_SYNC_DIR);
        return false;
    }
    if (reclaim->spare_step == STEP_UNLINK)
        unlink_failed(reclaim, reclaim->spare_id, result);
    else
        dir_synced(reclaim, reclaim->spare_id, result);
    reclaim->spare_step = STEP_IDLE;
    return true;
}

bool reclaim_completed(struct reclaim *reclaim, struct op *op)
{
    int result = op->result;
    if (op == &reclaim->spare_op)
        return spare_op_completed(reclaim, result);

    KHO_ASSERT(op == &reclaim->op);
    switch (reclaim->step) {
    case STEP_CLOSE:
        return keep_or_unlink_file(reclaim);
    case STEP_UNLINK:
        if (result == 0 || result == -ENOENT) {
            start_step(reclaim, STEP_SYNC_DIR, OP_SYNC_DIR);
            return false;
        }
        unlink_failed(reclaim, reclaim->id, result);
        break;
    default:
        KHO_ASSERT(reclaim->step == STEP_SYNC_DIR);
        dir_synced(reclaim, reclaim->id, result);
    }

    reclaim->step = STEP_IDLE;
    return true;
}
