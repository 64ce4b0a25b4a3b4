/* copier.c: reads a victim, and packs its live records into blocks (copier.h).
 *
 * Copying can be interrupted at any record by a lack of commit buffers, memory or disk space. It
 * later resumes at the same record. After a failed read, it starts the victim again. */
#include "node/store/maintenance/copier.h"

#include <internal/base/quantities.h>

#include "node/store/log/log_space.h"
#include "node/store/read/liveness.h"
#include "node/store/state/usage.h"

static const uint64_t RETRY_NS = 10000000ull;
static const uint64_t REREAD_NS = SECOND_NS;
enum { COPIES_PER_BLOCK = BLOCK_RAW_MAX / (KHO_RECORD_HEADER + 1) };

#define OUT_COPIES_BYTES (COPIES_PER_BLOCK * sizeof(struct record_copy))
#define MEMORY_BYTES     (COPIER_OUTPUTS * (OUT_COPIES_BYTES + BLOCK_RAW_MAX) + BLOCK_RAW_MAX)

/* --- Memory ----------------------------------------------------------------------------------- */

void copier_init(struct copier *copier, struct store_state *shared, struct log *log,
                 struct cache *const *cache)
{
    *copier = (struct copier){.shared = shared, .log = log};
    cold_init(&copier->cold, shared, cache);
    block_iter_init(&copier->block_iter, shared);
}

void copier_release(struct copier *copier)
{
    env_release(copier->shared->env, copier->memory, MEMORY_BYTES);
    copier->memory = NULL;
    zstd_encoder_destroy(copier->zstd, copier->shared->env);
    copier->zstd = NULL;
    recluster_fini(&copier->recluster);
    cold_release(&copier->cold);
}

void copier_fini(struct copier *copier)
{
    block_iter_fini(&copier->block_iter);
    copier_release(copier);
}

uint64_t copier_memory_min(void)
{
    return MEMORY_BYTES + READ_WINDOW_BYTES;
}

static bool outputs_allocate(struct copier *copier)
{
    uint8_t *at = env_allocate(copier->shared->env, MEMORY_BYTES, 64);
    if (at == NULL)
        return false;

    copier->memory = at;
    for (uint32_t i = 0; i < COPIER_OUTPUTS; i++, at += OUT_COPIES_BYTES)
        copier->outputs[i] = (struct copier_output){.copies = (struct record_copy *)(void *)at};
    for (uint32_t i = 0; i < COPIER_OUTPUTS; i++, at += BLOCK_RAW_MAX)
        copier->outputs[i].raw = at;
    copier->scratch = at;
    return true;
}

bool copier_allocate(struct copier *copier)
{
    struct shard_env *env = copier->shared->env;
    struct cache *cache = *copier->cold.cache;
    uint32_t partitions = copier->shared->manifest.partitions;
    KHO_ASSERT(copier->phase == COPIER_DONE);
    bool is_new = copier->memory == NULL;
    if (is_new && !outputs_allocate(copier))
        return false;

    /* The block cache takes the free memory, so it must make room for the other buffers. Those for
     * cold segments matter most, and are given up only if the index needs their memory. */
    uint64_t wanted_bytes = cold_is_allocated(&copier->cold) ? 0 : cold_memory();
    cache_evict_for(cache, wanted_bytes);
    if (env->memory_bytes + wanted_bytes + READ_WINDOW_BYTES >= state_memory_for_keys(env))
        cold_release(&copier->cold);
    else if (wanted_bytes > 0)
        (void)cold_allocate(&copier->cold);
    if (!cold_is_allocated(&copier->cold))
        cold_seal_all(&copier->cold); /* their unused space must not count as space for copies */

    if (is_new) {
        cache_evict_for(cache, recluster_memory(env, partitions));
        recluster_init(&copier->recluster, env, partitions);
    }
    return true;
}

uint64_t copier_optional_bytes(const struct copier *copier)
{
    return copier->recluster.bytes + (cold_is_allocated(&copier->cold) ? cold_memory() : 0);
}

bool copier_is_fully_allocated(const struct copier *copier)
{
    const struct store_state *shared = copier->shared;
    return cold_is_allocated(&copier->cold) &&
           copier->recluster.bytes == recluster_memory(shared->env, shared->manifest.partitions);
}

/* Returns the zstd encoder, or NULL if there is no memory for it. */
static struct zstd_encoder *encoder_get(struct copier *copier)
{
    if (copier->zstd == NULL)
        copier->zstd = zstd_encoder_create(copier->shared->env);
    return copier->zstd;
}

bool copier_can_recluster(struct copier *copier)
{
    return copier->recluster.memory != NULL && cold_is_allocated(&copier->cold) &&
           (!copier->shared->map.has_zstd || encoder_get(copier) != NULL);
}

/* --- Blocks of copies ------------------------------------------------------------------------- */

static void wait_for_memory(struct copier *copier, struct kho_now now)
{
    copier->retry_ns = now.mono_ns + RETRY_NS;
    if (copier->no_memory_since_ns == 0)
        copier->no_memory_since_ns = now.mono_ns;
}

/* Returns true if a collection's copies get zstd now. If disk space is low, a segment that has zstd
 * blocks keeps zstd, so that it does not grow. */
static bool packs_with_zstd(const struct copier *copier, uint32_t collection)
{
    bool wanted = map_collection_is_zstd(&copier->shared->map, collection);
    if (state_disk_low(copier->shared))
        return wanted || copier->victim_has_zstd;
    return wanted && !copier->limits.avoids_zstd;
}

/* Appends a block to a cold segment, or else to the log. Returns false if the caller must retry
 * later. */
static bool submit_block(struct copier *copier, struct copy_block block, struct kho_now now)
{
    /* Only blocks of small records are compressed. Without memory for the encoder, they get LZ4. */
    if (block.raw_len <= BLOCK_RAW_MAX && packs_with_zstd(copier, block.collection))
        block.zstd = encoder_get(copier);
    copier->zstd_bytes += block.zstd != NULL ? block.raw_len : 0;

    block.origin_sequence =
        segment_origin_sequence(manifest_segment(&copier->shared->manifest, copier->job.victim));

    int error = KHO_ENOSPACE;
    if (cold_is_allocated(&copier->cold) && !KHO_MUTATION(copies_mix_with_puts))
        error = cold_copy(&copier->cold, &block, now);
    copier->awaits_cold = error == -EAGAIN;
    if (error == KHO_ENOSPACE)
        error = log_copy(copier->log, &block, now, &copier->log_sequence);

    /* A lack of disk space lets the log's next segment use the reserve (store.c). */
    copier->out_of_space = error == KHO_ENOSPACE;
    if (error == 0)
        copier->bytes_out += block.raw_len;
    else if (!copier->awaits_cold)
        copier->retry_ns = now.mono_ns + RETRY_NS;
    if (error == KHO_EFULL)
        wait_for_memory(copier, now);
    else
        copier->no_memory_since_ns = 0;
    return error == 0;
}

/* Removes the records whose version the index no longer has from an output block. */
static void output_drop_dead(const struct copier *copier, struct copier_output *out)
{
    struct record record;
    struct index_entry entry;
    uint32_t start = 0, end = 0, used = 0, count = 0;
    for (uint32_t i = 0; i < out->count; i++, start = end) {
        const struct record_copy *copy = &out->copies[i];
        int decoded = block_next(out->raw, out->used, &end, &record);
        KHO_ASSERT(decoded == 1);

        if (!index_get(copier->shared->index, out->collection, copy->partition, copy->fingerprint,
                       &entry) ||
            version_compare(entry.version, copy->version) != 0)
            continue;

        memmove(out->raw + used, out->raw + start, end - start);
        used += end - start;
        out->copies[count++] = *copy;
    }

    out->used = used;
    out->count = count;
}

static bool output_flush(struct copier *copier, struct copier_output *out, struct kho_now now)
{
    if (copier->recheck)
        output_drop_dead(copier, out);
    struct copy_block block = {.collection = out->collection,
                               .raw = out->raw,
                               .raw_len = out->used,
                               .copies = out->copies,
                               .count = out->count};
    if (out->count > 0 && !submit_block(copier, block, now))
        return false;
    out->used = 0;
    out->count = 0;
    return true;
}

/* Returns the output block for a collection, with space for `size` more bytes. Returns NULL if a
 * block must be flushed first, and that is not possible now. */
static struct copier_output *output_for_collection(struct copier *copier, uint32_t collection,
                                                   uint32_t size, struct kho_now now)
{
    struct copier_output *fullest = &copier->outputs[0], *empty = NULL;
    for (uint32_t i = 0; i < COPIER_OUTPUTS; i++) {
        struct copier_output *out = &copier->outputs[i];
        if (out->count == 0) {
            empty = out;
        } else if (out->collection == collection) {
            if (out->used + size <= BLOCK_RAW_MAX)
                return out;
            return output_flush(copier, out, now) ? out : NULL;
        } else if (out->used > fullest->used) {
            fullest = out;
        }
    }

    /* The collection has no block yet. If none is free, the fullest one wastes the least space. */
    if (empty == NULL && !output_flush(copier, fullest, now))
        return NULL;
    struct copier_output *out = empty != NULL ? empty : fullest;
    out->collection = collection;
    return out;
}

/* Adds a record to the output block of its collection. Returns false if the caller must retry
 * later. */
static bool add_to_output(struct copier *copier, uint32_t collection, const uint8_t *bytes,
                          uint32_t size, const struct record_copy *copy, struct kho_now now)
{
    struct copier_output *out = output_for_collection(copier, collection, size, now);
    if (out == NULL)
        return false;
    KHO_ASSERT(out->count < COPIES_PER_BLOCK && out->collection == collection);
    out->copies[out->count++] = *copy;
    memcpy(out->raw + out->used, bytes, size);
    out->used += size;
    return true;
}

/* --- Reading ---------------------------------------------------------------------------------- */

/* Returns true if the record's collection is being copied, and the index points to the record or
 * has its version but no value. */
static bool needs_copy(const struct copier *copier, const struct record_liveness *found,
                       const struct block_header *header)
{
    const struct copy_job *job = &copier->job;
    if (job->collection != KHO_ALL && job->collection != found->record.collection)
        return false;
    return found->current && (found->copy.old_location == LOCATION_UNKNOWN ||
                              liveness_is_at(found, job->victim, header->offset));
}

/* Copies one record. A large record is a block of its own. A small one goes to the recluster
 * buffer, or to an output block if it is not sorted. Returns false if the caller must retry later.
 */
static bool copy_record(struct copier *copier, const struct record_liveness *found,
                        const uint8_t *raw, const struct block_header *header, struct kho_now now)
{
    uint32_t collection = found->record.collection;
    uint32_t size = (uint32_t)record_size(&found->record);
    const uint8_t *bytes = raw + found->end - size;
    if (header->raw_len > BLOCK_RAW_MAX) {
        struct copy_block block = {.collection = collection,
                                   .raw = raw,
                                   .raw_len = header->raw_len,
                                   .copies = &found->copy,
                                   .count = 1};
        return submit_block(copier, block, now);
    }

    if (copier->recluster.memory == NULL || copier->job.frugal)
        return add_to_output(copier, collection, bytes, size, &found->copy, now);
    copier->draining = !recluster_add(&copier->recluster, collection, bytes, size, &found->copy);
    return !copier->draining;
}

/* Copies the live records of a block, starting at `resume_offset`. Returns false if the caller must
 * retry later. */
static bool copy_live_records(struct copier *copier, const struct block_iter_item *block,
                              struct kho_now now)
{
    const struct block_header *header = &block->header;
    const uint8_t *raw = block->body;
    struct record_liveness found[LIVENESS_BATCH_MAX];
    uint32_t count;

    /* A corrupt block is skipped. Compaction notices at the end if it held live records. */
    if (!block->intact)
        return true;

    copier->victim_has_zstd |= header->codec == BLOCK_CODEC_ZSTD;
    if (header->codec != KHO_CODEC_NONE) {
        if (block_unpack(copier->shared->zstd, header, block->body, copier->scratch) != 0)
            return true;
        raw = copier->scratch;
    }

    while ((count = liveness_decode(copier->shared, raw, header->raw_len, copier->resume_offset,
                                    found)) > 0) {
        liveness_lookup(copier->shared, found, count);
        for (uint32_t i = 0; i < count; copier->resume_offset = found[i++].end)
            if (needs_copy(copier, &found[i], header) &&
                !copy_record(copier, &found[i], raw, header, now))
                return false;
    }

    copier->resume_offset = 0;
    return true;
}

static bool step_is_over(const struct copier *copier, uint64_t packed_bytes)
{
    return packed_bytes >= copier->limits.slice_bytes ||
           copier->zstd_bytes >= copier->limits.zstd_bytes;
}

/* Packs one step's share of the recluster buffer into blocks. Returns true if it is now empty. */
static bool drain_recluster_buffer(struct copier *copier, struct copy_work *work,
                                   struct kho_now now)
{
    struct recluster *recluster = &copier->recluster;
    const struct recluster_item *item;
    const uint8_t *bytes;
    uint64_t packed = 0, used = recluster->used;
    while ((item = recluster_peek(recluster, &bytes)) != NULL && !step_is_over(copier, packed) &&
           add_to_output(copier, item->collection, bytes, item->size, &item->copy, now)) {
        packed += item->size;
        recluster_pop(recluster);
    }

    work->packed_bytes += packed;
    work->source_bytes += packed > 0 ? copier->buffered_source_bytes * packed / used : 0;
    copier->draining = item != NULL;
    if (item == NULL)
        copier->buffered_source_bytes = 0;
    return item == NULL;
}

static void victim_open(struct copier *copier)
{
    const struct store_state *shared = copier->shared;
    block_iter_open(&copier->block_iter, copier->job.victim);
    copier->resume_offset = 0;

    /* Skipping regions is safe only if no value can imitate a block header, and if no lost value
     * may turn up in them. */
    if (copier->job.is_pass && manifest_encrypts(&shared->manifest) && shared->damaged_values == 0)
        block_iter_select(&copier->block_iter, copier->job.collection);
}

/* Reads one slice of the victim, and copies its live records. */
static void read_slice(struct copier *copier, struct copy_work *work, struct kho_now now)
{
    struct block_iter *iter = &copier->block_iter;
    uint64_t budget = copier->limits.slice_bytes, before = iter->bytes_traversed;
    struct block_iter_item block;
    enum block_iter_status found;
    while ((found = block_iter_peek(iter, &budget, &block)) == BLOCK_ITER_FOUND &&
           copy_live_records(copier, &block, now)) {
        block_iter_advance(iter, &block, &budget);
        copier->no_memory_since_ns = 0;
        if (step_is_over(copier, 0)) /* records that are not sorted are packed at once */
            break;
    }

    work->read_bytes = iter->bytes_traversed - before;
    copier->bytes_in += work->read_bytes;
    copier->buffered_source_bytes += work->read_bytes;

    if (found == BLOCK_ITER_END)
        copier->phase = COPIER_DRAINING;
    if (found == BLOCK_ITER_NO_MEMORY)
        wait_for_memory(copier, now);
    if (found != BLOCK_ITER_FAILED)
        return;

    /* A read has failed, or copier_restart() was called. Records whose copies are applied are no
     * longer live in the victim, and are skipped. The recluster buffer is emptied first, because it
     * may still have records of this attempt. */
    victim_open(copier);
    copier->draining = true;
    copier->retry_ns = now.mono_ns + REREAD_NS;
}

static void drain_all_buffers(struct copier *copier, struct copy_work *work, struct kho_now now)
{
    if (!drain_recluster_buffer(copier, work, now))
        return;
    for (uint32_t i = 0; i < COPIER_OUTPUTS; i++)
        if (!output_flush(copier, &copier->outputs[i], now))
            return;
    block_iter_close(&copier->block_iter);
    copier->phase = COPIER_FLUSHING;
}

/* --- Jobs ------------------------------------------------------------------------------------- */

/* Tells the cold segments how much is left to copy. A lost value may turn up in any victim. */
static void announce_copies(struct copier *copier)
{
    const struct manifest *manifest = &copier->shared->manifest;
    copier->cold.expected_bytes = 0;
    if (copier_copies(copier))
        copier->cold.expected_bytes =
            usage_live_bytes(manifest_segment(manifest, copier->job.victim)) + BLOCK_RAW_MAX;
}

void copier_begin(struct copier *copier, struct copy_job job)
{
    KHO_ASSERT(copier->phase == COPIER_DONE && copier->memory != NULL);
    copier->phase = COPIER_READING;
    copier->job = job;
    copier->victim_has_zstd = copier->recheck = false;
    copier->awaits_cold = copier->out_of_space = false;
    copier->log_sequence = copier->no_memory_since_ns = 0;
    victim_open(copier);
}

uint64_t copier_deadline(const struct copier *copier)
{
    bool waits =
        copier->block_iter.read_in_flight || (copier->awaits_cold && cold_is_busy(&copier->cold));
    return waits ? UINT64_MAX : copier->retry_ns;
}

/* Adapts the limits to the log, in which the copies of each step are a commit of their own. Small
 * ones would be mostly padding, which is dead space, so that they would be compacted again. */
static struct copy_limits limits_for_log(const struct copier *copier, struct copy_limits limits)
{
    limits.slice_bytes = COPIER_SLICE_BYTES;
    limits.zstd_bytes = COPIER_SLICE_BYTES;
    if (copier->job.frugal)
        limits.slice_bytes = (uint32_t)kho_max(log_frugal_commit_bytes(copier->log), BLOCK_RAW_MAX);
    return limits;
}

struct copy_work copier_copy(struct copier *copier, struct copy_limits limits, struct kho_now now)
{
    struct copy_work work = {0};
    KHO_ASSERT(copier_copies(copier));
    bool uses_log = !cold_is_allocated(&copier->cold) || cold_current(&copier->cold) == NULL;
    copier->limits = uses_log ? limits_for_log(copier, limits) : limits;
    copier->cold.commit_bytes = limits.commit_bytes;
    copier->zstd_bytes = 0;
    copier->awaits_cold = false;

    if (copier->phase == COPIER_READING &&
        (!copier->draining || drain_recluster_buffer(copier, &work, now)))
        read_slice(copier, &work, now);
    if (copier->phase == COPIER_DRAINING)
        drain_all_buffers(copier, &work, now);
    return work;
}

void copier_step(struct copier *copier, struct kho_now now)
{
    announce_copies(copier);
    cold_step(&copier->cold, now);
    if (copier->phase != COPIER_FLUSHING)
        return;

    bool is_flushed = cold_flush(&copier->cold, now);
    if (is_flushed &&
        (copier->log->durable >= copier->log_sequence || KHO_MUTATION(compact_frees_early)))
        copier->phase = COPIER_DONE;
}

void copier_completed(struct copier *copier, struct op *op)
{
    if (op->purpose == PURPOSE_COLD)
        cold_completed(&copier->cold, op);
    else
        block_iter_completed(&copier->block_iter, op);
}

/* Discards the copies that are not in a commit yet. The victim still holds those records. */
static void discard_buffered(struct copier *copier)
{
    const uint8_t *bytes;
    while (recluster_peek(&copier->recluster, &bytes) != NULL)
        recluster_pop(&copier->recluster);
    for (uint32_t i = 0; i < COPIER_OUTPUTS; i++)
        copier->outputs[i].used = copier->outputs[i].count = 0;
}

void copier_abandon(struct copier *copier)
{
    KHO_ASSERT(copier_copies(copier));
    discard_buffered(copier);
    block_iter_close(&copier->block_iter);
    copier->phase = COPIER_FLUSHING;
}

void copier_restart(struct copier *copier)
{
    if (!copier_copies(copier))
        return;
    discard_buffered(copier);

    /* A read may be in flight. When it completes, read_slice() starts the victim again. */
    copier->block_iter.failed = true;
    copier->phase = COPIER_READING;
}

void copier_drop_dead_copies(struct copier *copier)
{
    copier->recheck = !KHO_MUTATION(boundary_before_copies);
}

uint64_t copier_frugal_unread_bytes(const struct copier *copier)
{
    const struct block_iter *iter = &copier->block_iter;
    bool reads = copier->phase == COPIER_READING && copier->job.frugal;
    return reads ? iter->end - kho_min(iter->position, iter->end) : 0;
}
