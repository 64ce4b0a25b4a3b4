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

enum { STEP_IDLE, STEP_LISTED, STEP_CLOSE, STEP_UNLINK, STEP_SYNC_DIR };

void reclaim_init(struct reclaim *reclaim, struct store_state *shared, struct reader *reader)
{
    *reclaim = (struct reclaim){.shared = shared, .reader = reader};
}

int reclaim_start(struct reclaim *reclaim, uint32_t slot)
{
    struct store_state *shared = reclaim->shared;
    const struct segment *segment = manifest_segment(&shared->manifest, slot);
    KHO_ASSERT(!reclaim_busy(reclaim) && segment->live_records == 0);
    reclaim->id = segment->id;
    reclaim->intact = segment->open && !segment->rewrite &&
                      segment->size == shared->options.segment_bytes &&
                      !manifest_has_damage(&shared->manifest, segment->id);
    int error = manifest_reclaim(&shared->manifest, slot);
    if (error != 0)
        return error;
    reclaim->step = STEP_LISTED;
    reclaim->slot = slot;
    reclaim->durable = false;
    reclaim->generation = shared->manifest.generation + 1;
    shared->manifest_dirty = true;
    return 0;
}

void reclaim_manifest_durable(struct reclaim *reclaim, uint64_t generation)
{
    if (reclaim->step == STEP_LISTED && reclaim->generation <= generation)
        reclaim->durable = true;
}

static void push(struct reclaim *reclaim, uint8_t step, enum op_kind kind)
{
    reclaim->step = step;
    reclaim->op = (struct op){.file = state_segment_file(reclaim->slot),
                              .conn = -1,
                              .name = {.kind = FILE_SEGMENT, .id = reclaim->id}};
    state_push(reclaim->shared, &reclaim->op, kind, PURPOSE_RECLAIM, reclaim);
}

static bool worth_keeping(const struct reclaim *reclaim)
{
    const struct store_state *shared = reclaim->shared;
    return reclaim->intact && shared->kept == 0 && !shared->recycling_fails && !shared->read_only &&
           !state_disk_low(shared);
}

/* Frees the slot, which is no longer in use, and keeps or unlinks the file. Returns true if the
 * reclaim is complete. */
static bool file_end(struct reclaim *reclaim)
{
    manifest_free_slot(&reclaim->shared->manifest, reclaim->slot);
    KHO_ASSERT(reclaim_busy(reclaim));
    reclaim->segments++;
    if (!worth_keeping(reclaim)) {
        push(reclaim, STEP_UNLINK, OP_UNLINK);
        return false;
    }
    reclaim->shared->kept = reclaim->id;
    reclaim->step = STEP_IDLE;
    return true;
}

static void kept_push(struct reclaim *reclaim, uint8_t step, enum op_kind kind)
{
    reclaim->kept_step = step;
    reclaim->kept_op =
        (struct op){.file = -1, .conn = -1, .name = {.kind = FILE_SEGMENT, .id = reclaim->kept_id}};
    state_push(reclaim->shared, &reclaim->kept_op, kind, PURPOSE_RECLAIM, reclaim);
}

/* Unlinks the kept file if disk space is low or the file cannot be reused. */
static void kept_unlink(struct reclaim *reclaim)
{
    struct store_state *shared = reclaim->shared;
    bool unwanted = state_disk_low(shared) || shared->recycling_fails;
    if (shared->kept == 0 || shared->read_only || !unwanted || reclaim->kept_step != STEP_IDLE)
        return;
    reclaim->kept_id = shared->kept;
    shared->kept = 0;
    kept_push(reclaim, STEP_UNLINK, OP_UNLINK);
}

void reclaim_step(struct reclaim *reclaim)
{
    struct reader *reader = reclaim->reader;
    kept_unlink(reclaim);
    if (reclaim->step != STEP_LISTED ||
        (!reclaim->durable && !KHO_MUTATION(reclaim_before_manifest)) ||
        reader_uses_segment(reader, reclaim->slot))
        return;
    struct segment *segment = manifest_segment(&reclaim->shared->manifest, reclaim->slot);
    if (segment->readers > 0)
        return;
    /* The last reads may have found damage after the segment was removed from the manifest. */
    reclaim->intact = reclaim->intact && !segment->rewrite;
    cache_invalidate_segment(reader->cache, reclaim->slot);
    if (segment->open || segment->foreign) {
        segment->open = segment->foreign = false;
        push(reclaim, STEP_CLOSE, OP_CLOSE_FILE);
    } else {
        file_end(reclaim);
    }
}

static void unlink_failed(struct reclaim *reclaim, uint64_t id, int result)
{
    char text[96];
    env_log(reclaim->shared->env, EVENT_WARNING,
            "segment-%016llx is no longer needed but cannot be removed: %s; the node will retry at "
            "its next start",
            (unsigned long long)id, state_error_text(result, text, sizeof text));
}

static void dir_synced(struct reclaim *reclaim, uint64_t id, int result)
{
    struct store_state *shared = reclaim->shared;
    if (result == 0)
        manifest_reclaimed_file_gone(&shared->manifest, id);
    else if (!shared->read_only)
        state_fail(shared, "syncing the directory after removing", id, 0, result);
}

static bool kept_completed(struct reclaim *reclaim, int result)
{
    if (reclaim->kept_step == STEP_UNLINK && (result == 0 || result == -ENOENT)) {
        kept_push(reclaim, STEP_SYNC_DIR, OP_SYNC_DIR);
        return false;
    }
    if (reclaim->kept_step == STEP_UNLINK)
        unlink_failed(reclaim, reclaim->kept_id, result);
    else
        dir_synced(reclaim, reclaim->kept_id, result);
    reclaim->kept_step = STEP_IDLE;
    return true;
}

bool reclaim_completed(struct reclaim *reclaim, struct op *op)
{
    int result = op->result;
    if (op == &reclaim->kept_op)
        return kept_completed(reclaim, result);
    KHO_ASSERT(op == &reclaim->op);
    switch (reclaim->step) {
    case STEP_CLOSE:
        return file_end(reclaim);
    case STEP_UNLINK:
        if (result == 0 || result == -ENOENT) {
            push(reclaim, STEP_SYNC_DIR, OP_SYNC_DIR);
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
