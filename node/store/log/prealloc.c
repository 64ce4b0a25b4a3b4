/* prealloc.c: the state machine that creates the next segment (prealloc.h).
 *
 * ENOSPC abandons the attempt and sets store_state.no_space. The log then refuses records that do
 * not fit, and store.c tries again when the disk has space. A lack of file descriptors or memory
 * when opening the file is also transient: nothing was written, and writes wait for the next
 * attempt. If an old file cannot be reused, or another program has removed the temporary file, the
 * next attempt creates a new one. Other failures while preparing the file make the shard read-only
 * (R4). */
#include "node/store/log/prealloc.h"

#include <internal/base/quantities.h>

#include "node/store/format/manifest_keys.h"

enum {
    STEP_IDLE,
    STEP_REUSE,
    STEP_OPEN,
    STEP_ALLOCATE,
    STEP_ZERO,
    STEP_CLEAR,
    STEP_HEADER,
    STEP_SYNC,
    STEP_RENAME,
    STEP_SYNC_DIR,
    STEP_CLOSE,
    STEP_UNLINK
};

enum {
    CLEAR_STEPS = 64,          /* a whole file is cleared in this many steps */
    FIRST_BYTES_MIN = 32 << 20 /* the smallest segment that has room for the largest commit */
};

void prealloc_init(struct prealloc *prealloc, struct store_state *shared)
{
    *prealloc = (struct prealloc){
        .shared = shared,
    };
}

static void buffer_release(struct prealloc *prealloc)
{
    env_release(prealloc->shared->env, prealloc->buffer, PREALLOC_CHUNK);
    prealloc->buffer = NULL;
}

void prealloc_fini(struct prealloc *prealloc)
{
    if (prealloc->shared != NULL)
        buffer_release(prealloc);
}

static void start_step(struct prealloc *prealloc, uint8_t step, enum op_kind kind)
{
    struct op *op = &prealloc->op;
    bool final = step == STEP_SYNC_DIR;
    *op = (struct op){
        .file = prealloc->file,
        .conn = -1,
        .name = {.kind = FILE_SEGMENT, .temporary = !final, .id = prealloc->id},
        .target = {.kind = FILE_SEGMENT, .temporary = step == STEP_REUSE, .id = prealloc->id},
    };
    prealloc->step = step;

    /* A reused file first gets the temporary name of the new segment, and its final name only when
     * it is ready. */
    if (step == STEP_REUSE)
        op->name = (struct file_name){.kind = FILE_SEGMENT, .id = prealloc->recycled_id};
    if (kind == OP_OPEN)
        op->flags = OP_OPEN_DIRECT | (prealloc->recycled_id == 0 ? OP_OPEN_CREATE : 0);
    if (kind == OP_WRITE) {
        op->data = prealloc->buffer;
        op->len = PREALLOC_CHUNK;
        op->offset = step == STEP_HEADER ? 0 : prealloc->zeroed;
    }
    if (step == STEP_ALLOCATE)
        op->len = (uint32_t)prealloc->size;

    /* Clearing works backwards from the end of the file, until it meets the zeros that are written
     * from its start. */
    if (step == STEP_CLEAR) {
        op->len = (uint32_t)kho_min(kho_round_up(prealloc->size / CLEAR_STEPS, PREALLOC_CHUNK),
                                    prealloc->stale_end - prealloc->zeroed);
        op->offset = prealloc->stale_end - op->len;
        op->flags = OP_ALLOCATE_ZEROS;
    }

    state_push_op(prealloc->shared, op, kind, PURPOSE_PREALLOC, prealloc);
}

/* Returns the size of a new file. The first segment is randomly shorter by up to a half, if that
 * half is at least FIRST_BYTES_MIN. */
static uint64_t choose_size(struct store_state *shared)
{
    uint64_t size = shared->options.segment_bytes;
    KHO_ASSERT(size <= UINT32_MAX);
    if (manifest_has_segments(&shared->manifest) || size / 2 < FIRST_BYTES_MIN)
        return size;
    return size - (kho_random_below(&shared->env->random, size / 2 >> 20) << 20);
}

void prealloc_start(struct prealloc *prealloc, bool cold)
{
    struct store_state *shared = prealloc->shared;
    KHO_ASSERT(!prealloc_busy(prealloc) && !prealloc->awaiting_manifest);
    prealloc->buffer = env_allocate(shared->env, PREALLOC_CHUNK, state_buffer_alignment(shared));
    if (prealloc->buffer == NULL)
        return;
    if (manifest_reserve_slot(&shared->manifest, &prealloc->slot) != 0) {
        buffer_release(prealloc);
        return;
    }

    memset(prealloc->buffer, 0, PREALLOC_CHUNK);
    prealloc->id = shared->manifest.next_segment++;
    prealloc->cold = cold;
    prealloc->file = state_segment_file(prealloc->slot);
    prealloc->zeroed = 0;

    /* prealloc_completed() writes the first chunk of zeros at once. The rest waits for
     * prealloc_throttle(). */
    prealloc->pace = (struct prealloc_pace){.zeroed_bytes = PREALLOC_CHUNK, .at_once = cold};
    prealloc->hurried_ns = 0;
    prealloc->waiting = false;
    prealloc->error = 0;

    prealloc->recycled_id = state_has_spare_file(shared) ? shared->spare_segment_id : 0;
    if (prealloc->recycled_id == 0) {
        prealloc->size = choose_size(shared);
        prealloc->stale_end = 0;
        start_step(prealloc, STEP_OPEN, OP_OPEN);
        return;
    }

    shared->spare_segment_id = 0;

    /* The preallocator now owns the spare file. All of it holds old bytes, which must be zeroed or
     * cleared. */
    prealloc->size = prealloc->stale_end = shared->options.segment_bytes;
    start_step(prealloc, STEP_REUSE, OP_RENAME);
}

/* Ends an attempt that created no segment. */
static void end_attempt(struct prealloc *prealloc)
{
    buffer_release(prealloc);
    manifest_free_slot(&prealloc->shared->manifest, prealloc->slot);
    prealloc->step = STEP_IDLE;
}

/* Handles a failure to rename the reclaimed file, or a shutdown at that step (`error` is then 0).
 * If the rename failed although the file exists, reuse of files is disabled. The next attempt
 * creates a new file. */
static void reuse_failed(struct prealloc *prealloc, int error)
{
    struct store_state *shared = prealloc->shared;
    char text[96];
    if (error != 0)
        env_log(shared->env, EVENT_WARNING, "cannot reuse segment-%016llx: %s; creating a new file",
                (unsigned long long)prealloc->recycled_id,
                env_error_text(error, text, sizeof text));
    shared->stray_files += error == -EIO; /* the file may have its old or its new name */
    if (error != 0 && error != -ENOENT && shared->spare_segment_id == 0) {
        shared->spare_segment_id = prealloc->recycled_id;
        shared->recycling_fails = true;
    }
    end_attempt(prealloc);
}

/* Returns true if an error from clearing a reused file means that the file system lacks that
 * feature. EIO, ENOSPC and EDQUOT do not mean that, because a new file would get them too. */
static bool clearing_unsupported(int error)
{
    return error != 0 && error != -EIO && error != -ENOSPC && error != -EDQUOT;
}

/* Abandons the attempt. If the file was opened, it is closed and then removed. During shutdown it
 * is only closed, and the next start removes it. */
static void abandon(struct prealloc *prealloc, int error)
{
    struct store_state *shared = prealloc->shared;
    uint8_t step = prealloc->step;
    prealloc->error = error;
    if (step == STEP_REUSE) {
        reuse_failed(prealloc, error);
        return;
    }

    /* A file system that cannot clear a range is no disk failure. The shard only stops reusing
     * files. */
    if (step == STEP_CLEAR && clearing_unsupported(error)) {
        shared->recycling_fails = true;
        error = 0;
    }
    if (step == STEP_RENAME && error == -ENOENT)
        error = 0; /* another program has removed the file, so the next attempt creates a new one */

    if (error == -ENOSPC || error == -EDQUOT) {
        /* If another shard was faster to take the space, compaction may free more. */
        shared->no_space = true;
        shared->space_is_outdated = !KHO_MUTATION(outdated_space_trusted);
        if (!shared->no_space_logged && !state_compaction_will_free(shared, 0)) {
            env_log(shared->env, EVENT_WARNING,
                    "no disk space for segment-%016llx (%llu bytes): writes are refused until "
                    "space is freed",
                    (unsigned long long)prealloc->id, (unsigned long long)prealloc->size);
            shared->no_space_logged = true;
        }
    } else if (error != 0 && !shared->read_only) {
        uint64_t offset = step < STEP_HEADER ? prealloc->zeroed : 0;
        state_fail_read_only(shared, "creating", prealloc->id, offset, error);
    }

    if (step == STEP_OPEN) {
        /* A reused file stays behind with its old records, which an erasure must know (R14.5). */
        shared->stray_files += prealloc->recycled_id != 0;
        end_attempt(prealloc);
        return;
    }
    start_step(prealloc, STEP_CLOSE, OP_CLOSE_FILE);
}

static const uint64_t RETRY_NS = SECOND_NS;

/* Schedules a retry after a transient failure to open the file. A file that was going to be reused
 * is removed. */
static void retry_open_later(struct prealloc *prealloc, int error, struct kho_now now)
{
    char text[96];
    prealloc->retry_ns = now.mono_ns + RETRY_NS;
    if (!prealloc->open_error_logged)
        env_log(prealloc->shared->env, EVENT_WARNING, "cannot create segment-%016llx: %s; retrying",
                (unsigned long long)prealloc->id, env_error_text(error, text, sizeof text));
    prealloc->open_error_logged = true;
    if (prealloc->recycled_id != 0)
        start_step(prealloc, STEP_UNLINK, OP_UNLINK);
    else
        end_attempt(prealloc);
}

static void header_write(struct prealloc *prealloc, struct kho_now now)
{
    KHO_ASSERT(prealloc->buffer != NULL);
    struct store_state *shared = prealloc->shared;
    struct segment_header header = {.segment = prealloc->id,
                                    .size = prealloc->size,
                                    .created_ms = now.wall_ms,
                                    .alignment = shared->options.alignment};
    const struct segment segment = {.id = prealloc->id}; /* a segment header needs no data key */
    struct identity identity = manifest_segment_identity(&shared->manifest, &segment);

    segment_header_encode(&header, &identity, prealloc->buffer);
    start_step(prealloc, STEP_HEADER, OP_WRITE);
}

/* Writes the next chunk of zeros, clears the next part, writes the header, or pauses. The header
 * contains the cluster id, so it must wait for the first map. */
static void continue_zeroing(struct prealloc *prealloc, struct kho_now now)
{
    const struct prealloc_pace *pace = &prealloc->pace;
    bool left_as_is = KHO_MUTATION(recycled_not_zeroed) && prealloc->recycled_id != 0;
    bool finishing = pace->at_once || pace->unzeroed;
    bool unwritten = !finishing && prealloc->zeroed < prealloc->size && !left_as_is;
    bool stale = prealloc->zeroed < prealloc->stale_end && !left_as_is;

    prealloc->waiting = false;
    if (unwritten && prealloc->zeroed < pace->zeroed_bytes)
        start_step(prealloc, STEP_ZERO, OP_WRITE);
    else if (stale && (finishing || prealloc->size - prealloc->stale_end < pace->cleared_bytes))
        start_step(prealloc, STEP_CLEAR, OP_ALLOCATE);
    else if (!unwritten && !stale && prealloc->shared->map.bytes != NULL)
        header_write(prealloc, now);
    else
        prealloc->waiting = true;
}

void prealloc_throttle(struct prealloc *prealloc, struct prealloc_pace pace, struct kho_now now)
{
    pace.at_once |= prealloc->pace.at_once;
    prealloc->pace = pace;
    if (prealloc->waiting)
        continue_zeroing(prealloc, now);
}

uint64_t prealloc_hurry(struct prealloc *prealloc, struct kho_now now)
{
    enum { BYTES_PER_MS = 4096 };
    if (prealloc->hurried_ns == 0)
        prealloc->hurried_ns = now.mono_ns;
    return (now.mono_ns - prealloc->hurried_ns) / 1000000 * BYTES_PER_MS;
}

static void step_after_close(struct prealloc *prealloc)
{
    if (prealloc->step == STEP_CLOSE && !prealloc->stopping) {
        start_step(prealloc, STEP_UNLINK, OP_UNLINK);
        return;
    }
    /* A reused file that was not removed may still hold old records, so it counts as stray. */
    bool removed = prealloc->step == STEP_UNLINK &&
                   (prealloc->op.result == 0 || prealloc->op.result == -ENOENT);
    prealloc->shared->stray_files += prealloc->recycled_id != 0 && !removed;
    end_attempt(prealloc);
}

static void finish_segment(struct prealloc *prealloc, struct kho_now now,
                           struct segment *ret_segment)
{
    struct store_state *shared = prealloc->shared;
    buffer_release(prealloc);
    prealloc->step = STEP_IDLE;

    /* A reused file is now durably zeroed and renamed, so its old records are gone (R14.5). */
    if (prealloc->recycled_id != 0)
        manifest_reclaimed_file_gone(&shared->manifest, prealloc->recycled_id);
    prealloc->recycled_segments += prealloc->recycled_id != 0;

    *ret_segment = (struct segment){
        .id = prealloc->id,
        .size = prealloc->size,
        .alignment = shared->options.alignment,
        .end = segment_start(shared->options.alignment),
        .written_end = segment_start(shared->options.alignment),
        .cold = prealloc->cold,
        .checked_ms = now.wall_ms,
        .zeroed_end = prealloc->zeroed,
        .file = prealloc->file,
        .open = true,
    };
    manifest_draw_key(&shared->manifest, ret_segment);
}

bool prealloc_completed(struct prealloc *prealloc, struct op *op, struct kho_now now,
                        struct segment *ret_segment)
{
    KHO_ASSERT(op == &prealloc->op && prealloc_busy(prealloc));
    if (prealloc->step == STEP_CLOSE || prealloc->step == STEP_UNLINK) {
        step_after_close(prealloc);
        return false;
    }

    int error = op->result < 0 ? op->result : 0;

    /* A short write counts as a failure (R4). */
    if (error == 0 && op->kind == OP_WRITE && (uint32_t)op->result != op->len)
        error = -EIO;
    if (prealloc->step == STEP_OPEN && env_open_error_transient(error)) {
        retry_open_later(prealloc, error, now);
        return false;
    }
    if (error != 0 || prealloc->stopping) {
        abandon(prealloc, error);
        return false;
    }

    switch (prealloc->step) {
    case STEP_REUSE:
        start_step(prealloc, STEP_OPEN, OP_OPEN);
        return false;
    case STEP_OPEN:
        prealloc->open_error_logged = false;
        start_step(prealloc, STEP_ALLOCATE, OP_ALLOCATE);
        return false;
    case STEP_ALLOCATE:
        start_step(prealloc, STEP_ZERO, OP_WRITE);
        return false;
    case STEP_ZERO:
        prealloc->zeroed += PREALLOC_CHUNK;
        prealloc->zeroed_bytes += PREALLOC_CHUNK;
        continue_zeroing(prealloc, now);
        return false;
    case STEP_CLEAR:
        prealloc->stale_end = op->offset;
        continue_zeroing(prealloc, now);
        return false;
    case STEP_HEADER:
        start_step(prealloc, STEP_SYNC, OP_SYNC);
        return false;
    case STEP_SYNC:
        start_step(prealloc, STEP_RENAME, OP_RENAME);
        return false;
    case STEP_RENAME:
        start_step(prealloc, STEP_SYNC_DIR, OP_SYNC_DIR);
        return false;
    default:
        KHO_ASSERT(prealloc->step == STEP_SYNC_DIR);
    }

    finish_segment(prealloc, now, ret_segment);
    return true;
}

void prealloc_stop(struct prealloc *prealloc)
{
    prealloc->stopping = true;
    if (prealloc->waiting) {
        prealloc->waiting = false;
        abandon(prealloc, 0);
    }
}
