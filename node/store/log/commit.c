/* commit.c: fills, places and encodes a commit (commit.h). Only its allocations can fail. */
#include "node/store/log/commit.h"

#include "node/store/state/usage.h"

#include <assert.h>

static_assert(sizeof(struct pending_record) <= 80, "keep it small: 100,000 may be in flight");

static const size_t BLOCKS_BYTES = COMMIT_BLOCKS_MAX * sizeof(struct commit_block);
static const size_t ENTRIES_BYTES = COMMIT_RECORDS_MAX * sizeof(struct pending_record);

/* --- Lifecycle -------------------------------------------------------------------------------- */

uint64_t commit_memory(uint32_t buffer_bytes)
{
    return buffer_bytes + BLOCKS_BYTES + ENTRIES_BYTES;
}

int commit_init(struct commit *commit, struct store_state *shared, uint32_t buffer_bytes)
{
    struct shard_env *env = shared->env;
    *commit = (struct commit){.shared = shared, .permanent_bytes = buffer_bytes};
    commit->permanent_buffer = env_allocate(env, buffer_bytes, state_buffer_alignment(shared));
    commit->blocks = env_allocate(env, BLOCKS_BYTES, 0);
    commit->entries = env_allocate(env, ENTRIES_BYTES, 0);
    bool ok = commit->permanent_buffer != NULL && commit->blocks != NULL && commit->entries != NULL;
    return ok ? 0 : -ENOMEM;
}

static void buffer_release(struct commit *commit)
{
    if (commit->buffer != NULL && commit->buffer != commit->permanent_buffer) {
        commit->shared->env->transient_bytes -= commit->buffer_bytes;
        env_release(commit->shared->env, commit->buffer, commit->buffer_bytes);
    }
    commit->buffer = NULL;
}

void commit_fini(struct commit *commit)
{
    if (commit->shared == NULL)
        return;
    struct shard_env *env = commit->shared->env;
    buffer_release(commit);
    env_release(env, commit->permanent_buffer, commit->permanent_bytes);
    env_release(env, commit->blocks, BLOCKS_BYTES);
    env_release(env, commit->entries, ENTRIES_BYTES);
    *commit = (struct commit){0};
}

void commit_end(struct commit *commit)
{
    buffer_release(commit);
    commit->state = COMMIT_FREE;
}

/* --- Filling ---------------------------------------------------------------------------------- */

void commit_begin(struct commit *commit, uint64_t sequence)
{
    KHO_ASSERT(commit->state == COMMIT_FREE);
    commit->state = COMMIT_FILLING;
    commit->sequence = sequence;
    commit->epoch = commit->shared->epoch;
    commit->buffer = commit->permanent_buffer;
    commit->buffer_bytes = commit->permanent_bytes;
    commit->used = COMMIT_HEADER;
    commit->block_count = 0;
    commit->entry_count = 0;
    commit->applied = 0;
    commit->logical_bytes = 0;
    commit->copied_bytes = 0;
}

int commit_grow(struct commit *commit, uint64_t bytes)
{
    struct store_state *shared = commit->shared;
    uint32_t alignment = shared->options.alignment;
    uint64_t needed =
        kho_round_up(commit->used + bytes, alignment) + segment_extra_padding(alignment);
    if (needed <= commit->buffer_bytes)
        return 0;

    KHO_ASSERT(needed <= COMMIT_BYTES_MAX);
    uint8_t *buffer = env_allocate(shared->env, needed, state_buffer_alignment(shared));
    if (buffer == NULL)
        return -ENOMEM;

    /* This buffer is freed with the commit, so the store must not take it for a lasting lack of
     * memory. */
    shared->env->transient_bytes += needed;

    memcpy(buffer, commit->buffer, commit->used);
    buffer_release(commit);
    commit->buffer = buffer;
    commit->buffer_bytes = (uint32_t)needed;
    return 0;
}

void commit_add_block(struct commit *commit, uint32_t collection, uint32_t raw_len,
                      uint32_t stored_len, uint32_t records, uint8_t codec)
{
    uint32_t end = commit->used + (uint32_t)block_span(stored_len);
    uint32_t body_end = commit->used + BLOCK_HEADER + stored_len;
    KHO_ASSERT(commit->block_count < COMMIT_BLOCKS_MAX);
    KHO_ASSERT(body_end <= end && end <= commit->buffer_bytes);

    struct commit_block *block = &commit->blocks[commit->block_count++];
    *block = (struct commit_block){.offset = commit->used,
                                   .collection = collection,
                                   .raw_len = raw_len,
                                   .stored_len = stored_len,
                                   .records = records,
                                   .codec = codec};

    /* Hash the body while it is in the CPU cache. block_seal() hashes an encrypted body. */
    if (!manifest_encrypts(&commit->shared->manifest))
        block->hash = content_hash(commit_next_body(commit), stored_len);

    /* The buffer is reused, and recovery treats padding that is not zero as damage. */
    memset(commit->buffer + body_end, 0, end - body_end);
    commit->used = end;
}

void commit_add_copies(struct commit *commit, struct packer *packer, const struct copy_block *block)
{
    KHO_ASSERT(commit->entry_count + block->count <= COMMIT_RECORDS_MAX);
    uint8_t codec, *body = commit_next_body(commit);
    uint32_t stored =
        packer != NULL && block->zstd == NULL
            ? packer_pack(packer, block->collection, block->raw, block->raw_len, body, &codec)
            : block_pack(block->zstd, block->raw, block->raw_len, body, &codec);

    for (uint32_t i = 0; i < block->count; i++) {
        const struct record_copy *copy = &block->copies[i];
        commit->entries[commit->entry_count++] =
            (struct pending_record){.collection = block->collection,
                                    .partition = copy->partition,
                                    .fingerprint = copy->fingerprint,
                                    .version = copy->version,
                                    .old_location = copy->old_location,
                                    .value_bytes = copy->value_bytes,
                                    .block = (uint16_t)commit->block_count,
                                    .copy = true,
                                    .tombstone = copy->tombstone};
        commit->logical_bytes += usage_logical_size(copy->value_bytes);
    }

    commit_add_block(commit, block->collection, block->raw_len, stored, block->count, codec);

    /* loose_bytes() reads these flags. `zstd` is set even if the block did not shrink, so that it
     * is not repacked again in vain. */
    commit->blocks[commit->block_count - 1].copy = true;
    commit->blocks[commit->block_count - 1].zstd = block->zstd != NULL;
    commit->copied_bytes += (uint32_t)block_span(stored);
}

/* --- Writing ---------------------------------------------------------------------------------- */

/* Estimates the bytes that repacking a placed commit would save (usage.h). */
static uint32_t loose_bytes(const struct commit *commit)
{
    const struct map *map = &commit->shared->map;
    uint32_t loose = 0, client_bodies = 0;
    for (uint32_t i = 0; i < commit->block_count; i++) {
        const struct commit_block *b = &commit->blocks[i];
        bool wants_zstd =
            b->collection == 0 ? map->has_zstd : map_collection_is_zstd(map, b->collection);
        if (b->raw_len <= BLOCK_RAW_MAX && b->zstd != wants_zstd)
            loose += b->stored_len / 4;
        client_bodies += b->copy ? 0 : b->stored_len;
    }
    if (client_bodies == 0)
        return loose;
    return loose + commit->length - commit->copied_bytes - client_bodies;
}

uint64_t commit_place(struct commit *commit, uint32_t slot, uint64_t offset, struct kho_now now)
{
    struct segment *segment = manifest_segment(&commit->shared->manifest, slot);
    uint64_t end = segment_padded_end(offset, commit->used, segment->alignment,
                                      commit->used >= LARGE_COMMIT_BYTES);
    KHO_ASSERT(!segment->sealed && end <= segment->size);
    commit->segment = slot;
    commit->offset = offset;
    commit->length = (uint32_t)(end - offset);

    segment->stored += commit->used - COMMIT_HEADER;
    segment->logical_bytes += commit->logical_bytes;
    segment->copied_bytes += commit->copied_bytes;
    segment->loose_bytes += loose_bytes(commit);

    /* The summary precedes the write, because a write that fails may leave its bytes in the file
     * too (R14). */
    for (uint32_t i = 0; i < commit->entry_count; i++) {
        struct summary_entry *entry = summary_add(&segment->summary, commit->entries[i].collection);
        if (!commit->entries[i].copy)
            entry->written_ns = now.mono_ns;
    }
    return end;
}

/* Encodes the block headers, and returns their chained hash. In an encrypted segment, the bodies
 * are encrypted in place. */
static struct kho_id encode_blocks(struct commit *commit, const struct identity *identity,
                                   uint64_t segment)
{
    struct kho_id headers_hash = {{0}};
    for (uint32_t i = 0; i < commit->block_count; i++) {
        const struct commit_block *b = &commit->blocks[i];
        struct block_header header = {.sequence = commit->sequence,
                                      .segment = segment,
                                      .offset = commit->offset + b->offset,
                                      .collection = b->collection,
                                      .raw_len = b->raw_len,
                                      .stored_len = b->stored_len,
                                      .records = b->records,
                                      .codec = b->codec,
                                      .body_hash = b->hash};
        block_seal(header, identity, commit->buffer + b->offset);
        commit_hash_block_header(&headers_hash, commit->buffer + b->offset);
    }
    return headers_hash;
}

void commit_encode(struct commit *commit, uint64_t durable, struct kho_id *chain,
                   struct kho_now now)
{
    const struct manifest *manifest = &commit->shared->manifest;
    const struct segment *segment = manifest_segment(manifest, commit->segment);
    KHO_ASSERT(commit->length <= commit->buffer_bytes);
    memset(commit->buffer + commit->used, 0, commit->length - commit->used);
    struct commit_header header = {.sequence = commit->sequence,
                                   .segment = segment->id,
                                   .offset = commit->offset,
                                   .durable = durable,
                                   .epoch = commit->epoch,
                                   .written_ms = now.wall_ms,
                                   .blocks = commit->block_count,
                                   .length = commit->length,
                                   .records = commit->entry_count,
                                   .predecessor = *chain};

    /* The commit's header is encoded last, because it describes the blocks as they are stored. */
    struct identity identity = manifest_segment_identity(manifest, segment);
    KHO_ASSERT(identity_encrypts(&identity) == manifest_encrypts(manifest));
    header.headers_hash = encode_blocks(commit, &identity, segment->id);
    /* The first sector holds the header, so it is never zero. */
    header.zero_sectors = zero_sectors(commit->buffer + SECTOR, commit->length - SECTOR);
    commit_header_encode(&header, &identity, commit->buffer, chain);

    commit->state = COMMIT_IN_FLIGHT;
    commit->started_ns = now.mono_ns;
    commit->op = (struct op){.file = segment->file,
                             .conn = -1,
                             .offset = commit->offset,
                             .data = commit->buffer,
                             .len = commit->length};
}

void commit_add_to_footer(const struct commit *commit, struct footer_builder *footer)
{
    footer_builder_add_commit(footer, commit->offset, commit->sequence, commit->epoch);
    footer_builder_add_stored_bytes(footer, commit->used - COMMIT_HEADER);
    for (uint32_t i = 0; i < commit->entry_count; i++) {
        const struct pending_record *p = &commit->entries[i];
        struct footer_entry entry = {.collection = p->collection,
                                     .partition = (uint16_t)p->partition,
                                     .fingerprint = p->fingerprint,
                                     .version = p->version,
                                     .value_bytes = p->value_bytes,
                                     .location = location_in_segment(commit_location(commit, p)),
                                     .tombstone = p->tombstone};
        footer_builder_add(footer, &entry);
    }
}

/* --- Applying --------------------------------------------------------------------------------- */

uint64_t commit_location(const struct commit *commit, const struct pending_record *record)
{
    const struct commit_block *block = &commit->blocks[record->block];
    return location_encode(commit->segment, commit->offset + block->offset,
                           BLOCK_HEADER + block->stored_len);
}

bool commit_apply_copy(const struct commit *commit, const struct pending_record *copy)
{
    struct store_state *shared = commit->shared;
    struct index_entry old;
    if (!index_get(shared->index, copy->collection, copy->partition, copy->fingerprint, &old))
        return false;

    bool replaces_entry = version_compare(old.version, copy->version) == 0 &&
                          (old.location == copy->old_location || old.location == LOCATION_UNKNOWN);
    if (!replaces_entry && !KHO_MUTATION(compact_repoints_blindly))
        return false;

    uint64_t location = commit_location(commit, copy);
    index_set_location(shared->index, copy->collection, copy->partition, copy->fingerprint,
                       location);
    usage_remove(&shared->manifest, copy->collection, old.location, old.value_bytes);
    if (KHO_MUTATION(compact_drops_deletes) && copy->tombstone &&
        index_remove(shared->index, copy->collection, copy->partition, copy->fingerprint))
        return false;
    usage_add(&shared->manifest, copy->collection, location, old.value_bytes);

    /* The original was found damaged after compaction had read it, so the copy restores the
     * value. */
    if (old.location == LOCATION_UNKNOWN && shared->damaged_values > 0)
        shared->damaged_values--;
    return true;
}

uint32_t commit_prefetch(const struct commit *commit)
{
    struct index_key keys[INDEX_GROUP];
    uint32_t count = (uint32_t)kho_min(INDEX_GROUP, commit->entry_count - commit->applied);
    for (uint32_t i = 0; i < count; i++) {
        const struct pending_record *p = &commit->entries[commit->applied + i];
        keys[i] = (struct index_key){p->collection, p->partition, p->fingerprint};
    }
    index_prefetch_puts(commit->shared->index, keys, count);
    return commit->applied + count;
}
