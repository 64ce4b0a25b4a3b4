/* sampling.c: chooses a segment, reads one spot of it per step, and evaluates them (sampling.h).
 *
 * The result only affects when a segment is compacted, never which records are kept. Corrupt blocks
 * are therefore skipped, and a sample is abandoned if a read fails or memory is short. */
#include "node/store/maintenance/sampling.h"

#include <internal/base/quantities.h>

#include "node/store/read/liveness.h"
#include "node/store/state/usage.h"

static const uint64_t CHECK_NS = SECOND_NS;
static const uint64_t PAUSE_NS = 50000000ull; /* between two segments */

enum {
    SPOT_BYTES = 16 << 10, /* a spot ends with the block that reaches this size */
    STEP_BYTES = 64 << 10, /* the most that a step searches for the start of a block */
    MEMORY_BYTES = 4 * BLOCK_RAW_MAX
};

void sampling_init(struct sampling *sampling, struct store_state *shared)
{
    *sampling = (struct sampling){.shared = shared};
    block_iter_init(&sampling->block_iter, shared);
}

void sampling_fini(struct sampling *sampling)
{
    if (sampling->shared == NULL)
        return;
    block_iter_fini(&sampling->block_iter);
    env_release(sampling->shared->env, sampling->memory, MEMORY_BYTES);
    sampling->shared = NULL;
}

/* --- Choosing a segment ----------------------------------------------------------------------- */

static uint64_t dead_logical_bytes(const struct segment *s)
{
    return s->logical_bytes - kho_min(s->live_logical_bytes, s->logical_bytes);
}

/* Returns by how many dead bytes a segment is overdue for a sample, or 0 if it needs none. */
static uint64_t overdue_bytes(const struct segment *s)
{
    bool is_compressed = s->stored < s->logical_bytes - s->logical_bytes / 8;
    if (!s->sealed || !s->open || s->needs_recompaction || s->live_records == 0 || !is_compressed)
        return 0;

    /* A record takes about its logical size at most, which bounds the error of the estimate. */
    uint64_t due_bytes = kho_max(s->sample_due_bytes, s->stored / 8);
    return dead_logical_bytes(s) - kho_min(due_bytes, dead_logical_bytes(s));
}

static uint32_t choose_segment(const struct manifest *manifest, uint32_t victim)
{
    const struct segment *s;
    uint32_t chosen = MANIFEST_NO_SLOT;
    uint64_t most = 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (i != victim && overdue_bytes(s) > most) {
            chosen = i;
            most = overdue_bytes(s);
        }
    }
    return chosen;
}

static void sample_begin(struct sampling *sampling, uint32_t victim, struct kho_now now)
{
    struct store_state *shared = sampling->shared;
    uint32_t slot = choose_segment(&shared->manifest, victim);
    sampling->next_ns = env_next_check_ns(now.mono_ns, CHECK_NS);
    if (slot == MANIFEST_NO_SLOT)
        return;

    uint8_t *memory = env_allocate(shared->env, MEMORY_BYTES, 0);
    if (memory == NULL)
        return;
    sampling->memory = sampling->unpacked = memory;
    sampling->packed = sampling->unpacked + BLOCK_RAW_MAX;
    sampling->live = (struct sample_part){.raw = sampling->packed + BLOCK_RAW_MAX};
    sampling->dead = (struct sample_part){.raw = sampling->live.raw + BLOCK_RAW_MAX};
    sampling->spots_done = sampling->spot_bytes = 0;

    manifest_segment(&shared->manifest, slot)->readers++;
    block_iter_open(&sampling->block_iter, slot);
    sampling->block_iter.read_window.ahead_bytes = 3 * (uint64_t)SPOT_BYTES;
}

/* --- Measuring -------------------------------------------------------------------------------- */

static void part_pack(struct sampling *sampling, struct sample_part *part)
{
    uint8_t codec;
    if (part->raw_used > 0)
        part->stored_bytes += block_pack(NULL, part->raw, part->raw_used, sampling->packed, &codec);
    part->raw_used = 0;
}

static void part_add(struct sampling *sampling, struct sample_part *part,
                     const struct record_liveness *found, const uint8_t *raw)
{
    uint32_t size = (uint32_t)record_size(&found->record);
    part->logical_bytes += usage_logical_size(found->record.raw_len);

    /* A large record is stored as its client has sent it. */
    if (size > BLOCK_RAW_MAX) {
        part->stored_bytes += size;
        return;
    }

    /* As in the log, each collection is compressed apart (block.h). */
    if (part->raw_used + size > BLOCK_RAW_MAX || part->collection != found->record.collection)
        part_pack(sampling, part);
    part->collection = found->record.collection;
    memcpy(part->raw + part->raw_used, raw + found->end - size, size);
    part->raw_used += size;
}

static void add_block(struct sampling *sampling, const struct block_iter_item *block)
{
    const struct block_header *header = &block->header;
    const uint8_t *raw = block->body;
    struct record_liveness found[LIVENESS_BATCH_MAX];
    uint32_t count, offset = 0;
    if (!block->intact)
        return;

    if (header->codec != KHO_CODEC_NONE) {
        if (block_unpack(sampling->shared->zstd, header, block->body, sampling->unpacked) != 0)
            return;
        raw = sampling->unpacked;
    }

    while ((count = liveness_decode(sampling->shared, raw, header->raw_len, offset, found)) > 0) {
        liveness_lookup(sampling->shared, found, count);
        for (uint32_t i = 0; i < count; i++) {
            bool is_live = liveness_is_at(&found[i], sampling->block_iter.slot, header->offset);
            part_add(sampling, is_live ? &sampling->live : &sampling->dead, &found[i], raw);
        }
        offset = found[count - 1].end;
    }
}

/* Continues the current spot. Returns BLOCK_ITER_END after the last one. */
static enum block_iter_status read_spot(struct sampling *sampling)
{
    struct block_iter *iter = &sampling->block_iter;
    struct block_iter_item block;
    uint64_t budget = STEP_BYTES;
    while (sampling->spot_bytes < SPOT_BYTES) {
        enum block_iter_status status = block_iter_peek(iter, &budget, &block);
        if (status != BLOCK_ITER_FOUND)
            return status;
        add_block(sampling, &block);
        block_iter_advance(iter, &block, &budget);
        sampling->spot_bytes += (uint32_t)block_span(block.header.stored_len);
    }

    sampling->spot_bytes = 0;
    if (++sampling->spots_done == SAMPLING_SPOTS)
        return BLOCK_ITER_END;
    block_iter_skip_to(iter, iter->end / SAMPLING_SPOTS * sampling->spots_done);
    return BLOCK_ITER_PAUSED;
}

/* --- The result ------------------------------------------------------------------------------- */

/* Scales the stored size of a part of the sample up to all such records of the segment. */
static double extrapolate(const struct sample_part *part, uint64_t logical_bytes)
{
    return (double)part->stored_bytes * (double)logical_bytes / (double)part->logical_bytes;
}

/* Returns the live share of a segment's stored bytes. `logical_share` is that of its logical size,
 * which is the exact answer if all records compress equally well. */
static double live_share(const struct sampling *sampling, const struct segment *s,
                         double logical_share)
{
    const struct sample_part *live = &sampling->live, *dead = &sampling->dead;
    double share = logical_share, margin = 1.0 / SAMPLING_SPOTS;
    if (live->stored_bytes > 0 && dead->stored_bytes > 0) {
        double live_bytes = extrapolate(live, s->live_logical_bytes);
        share = live_bytes / (live_bytes + extrapolate(dead, dead_logical_bytes(s)));
        margin = 1.0 / 6; /* two standard deviations of `seen` */
    }

    /* If the spots have found nothing dead, for example because the dead blocks are corrupt, the
     * live records are measured by themselves. */
    if (dead->stored_bytes == 0)
        return extrapolate(live, s->live_logical_bytes) / (double)s->stored;

    /* The spots may miss records that compress so well that they take little space. The share that
     * they have seen is less exact, but does not depend on those. */
    double seen = (double)live->stored_bytes / (double)(live->stored_bytes + dead->stored_bytes);
    if (share > seen + margin)
        return seen + margin;
    return share < seen - margin ? seen - margin : share;
}

static void evaluate(struct sampling *sampling, struct segment *s)
{
    part_pack(sampling, &sampling->live);
    part_pack(sampling, &sampling->dead);
    if (s->live_records == 0 || sampling->live.stored_bytes + sampling->dead.stored_bytes == 0 ||
        KHO_MUTATION(compression_taken_for_even))
        return;

    double logical_share = (double)s->live_logical_bytes / (double)s->logical_bytes;
    s->live_correction = live_share(sampling, s, logical_share) / logical_share - 1;
}

static void sample_end(struct sampling *sampling, struct segment *s, struct kho_now now)
{
    /* The next sample is due once the estimate may be wrong by an eighth again. The other bounds
     * limit the work for records that compress very well, and for large ones. */
    uint64_t dead_bytes = dead_logical_bytes(s);
    uint64_t step_bytes = kho_max(s->stored / 8, kho_min(dead_bytes / 2, s->logical_bytes / 16));
    s->sample_due_bytes =
        dead_bytes + kho_max(step_bytes, sampling->block_iter.bytes_traversed / 2);
    s->readers--;

    block_iter_close(&sampling->block_iter);
    env_release(sampling->shared->env, sampling->memory, MEMORY_BYTES);
    sampling->memory = NULL;
    sampling->next_ns = now.mono_ns + PAUSE_NS;
    sampling->has_backlog = true;
}

/* --- Steps ------------------------------------------------------------------------------------ */

void sampling_step(struct sampling *sampling, uint32_t victim, struct kho_now now)
{
    const struct store_state *shared = sampling->shared;
    if (sampling->memory == NULL && now.mono_ns >= sampling->next_ns) {
        sampling->has_backlog = false;
        if (shared->index != NULL && shared->options.compact_rate != 0 && !shared->read_only)
            sample_begin(sampling, victim, now);
    }
    if (sampling->memory == NULL || sampling->block_iter.read_in_flight)
        return;

    /* A segment that has been reclaimed meanwhile must not wait for the rest of its sample. */
    struct segment *s = manifest_segment(&shared->manifest, sampling->block_iter.slot);
    enum block_iter_status status =
        s->state == SEGMENT_LISTED ? read_spot(sampling) : BLOCK_ITER_FAILED;
    if (status == BLOCK_ITER_WAITING || status == BLOCK_ITER_PAUSED)
        return;

    if (status == BLOCK_ITER_END)
        evaluate(sampling, s);
    sample_end(sampling, s, now);
}

uint64_t sampling_deadline(const struct sampling *sampling)
{
    if (sampling->memory != NULL)
        return sampling->block_iter.read_in_flight ? UINT64_MAX : 0;
    return sampling->has_backlog ? sampling->next_ns : UINT64_MAX;
}

void sampling_completed(struct sampling *sampling, struct op *op)
{
    block_iter_completed(&sampling->block_iter, op);
}
