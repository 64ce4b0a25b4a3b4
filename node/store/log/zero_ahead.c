/* zero_ahead.c: decides when zeros pay off, and writes them one chunk at a time (zero_ahead.h).
 *
 * A failed or short write makes the shard read-only, like any other write to a segment (R4). */
#include "node/store/log/zero_ahead.h"

enum {
    MEAN_COMMITS = 16, /* about this many commits make up the moving average */
    /* A larger commit counts as this, so that the average soon forgets it. */
    COMMIT_BYTES_COUNTED = 8 * LARGE_COMMIT_BYTES,
    /* New zeros begin at least this far ahead, so that the next commits need not wait for them. */
    GAP_BYTES = LARGE_COMMIT_BYTES
};

void zero_ahead_init(struct zero_ahead *ahead, struct store_state *shared)
{
    *ahead = (struct zero_ahead){.shared = shared, .commit_bytes = COMMIT_BYTES_COUNTED};
}

static void buffer_release(struct zero_ahead *ahead)
{
    struct shard_env *env = ahead->shared->env;
    env->transient_bytes -= ahead->op.len;
    env_release(env, ahead->op.data, ahead->op.len);
    ahead->op.data = NULL;
}

void zero_ahead_fini(struct zero_ahead *ahead)
{
    if (ahead->op.data != NULL)
        buffer_release(ahead);
}

void zero_ahead_note_commit(struct zero_ahead *ahead, uint32_t bytes)
{
    ahead->commit_bytes -= ahead->commit_bytes / MEAN_COMMITS;
    ahead->commit_bytes += kho_min(bytes, COMMIT_BYTES_COUNTED) / MEAN_COMMITS;
}

/* Returns true if the zeros that are spent on each commit cost less than they save it. */
static bool pays_off(const struct zero_ahead *ahead)
{
    return ahead->commit_bytes < LARGE_COMMIT_BYTES || KHO_MUTATION(zeros_precede_large_commits);
}

void zero_ahead_step(struct zero_ahead *ahead, uint32_t slot, uint64_t position, bool idle)
{
    struct store_state *shared = ahead->shared;
    const struct segment *segment = manifest_segment(&shared->manifest, slot);
    if (ahead->op.data != NULL || shared->read_only || !pays_off(ahead))
        return;

    /* The write starts on a page of its own, because a file system may rewrite whole pages. */
    uint32_t alignment = state_buffer_alignment(shared);
    uint64_t offset = kho_round_up(kho_max(segment->zeroed_end, position + GAP_BYTES), alignment);

    /* Zeros delay the commits beside them, so a busy log puts them off in the hope of a pause. */
    uint64_t lead_bytes = idle ? ZERO_AHEAD_CHUNK : ZERO_AHEAD_CHUNK / 2;
    if (offset >= position + lead_bytes || offset >= segment->size)
        return;

    uint32_t len = (uint32_t)kho_min(ZERO_AHEAD_CHUNK, segment->size - offset);
    uint8_t *zeros = env_allocate(shared->env, len, alignment);
    if (zeros == NULL)
        return;
    memset(zeros, 0, len);
    shared->env->transient_bytes += len;

    /* The write is synced, or the next commit would have to wait for the journal in its place. */
    ahead->segment = slot;
    ahead->op = (struct op){.flags = OP_WRITE_DURABLE,
                            .file = segment->file,
                            .conn = -1,
                            .offset = offset,
                            .data = zeros,
                            .len = len};
    state_push_op(shared, &ahead->op, OP_WRITE, PURPOSE_ZERO_AHEAD, ahead);
}

void zero_ahead_completed(struct zero_ahead *ahead, struct op *op)
{
    KHO_ASSERT(op == &ahead->op && op->data != NULL);
    struct store_state *shared = ahead->shared;
    struct segment *segment = manifest_segment(&shared->manifest, ahead->segment);
    buffer_release(ahead);

    if (op->result < 0 || (uint32_t)op->result != op->len) {
        int error = op->result < 0 ? op->result : -EIO;
        if (!shared->read_only)
            state_fail_read_only(shared, "a write to", segment->id, op->offset, error);
        return;
    }

    segment->zeroed_end = op->offset + op->len;
    ahead->zeroed_bytes += op->len;
}

uint64_t zero_ahead_limit(const struct zero_ahead *ahead)
{
    bool in_flight = ahead->op.data != NULL && !KHO_MUTATION(commit_races_zeros);
    return in_flight ? ahead->op.offset : UINT64_MAX;
}
