/* cold.c: fills, writes, syncs and seals the cold segments (cold.h).
 *
 * A block is accepted only if it fits into the current segment, together with the footers that it
 * needs. The filling commit thus never lacks space, and a segment is filled up to its last block.
 * cold_step() then does whatever is due first: a footer, the commit, the sync, or the seal. */
#include "node/store/maintenance/cold.h"

#include "node/store/format/location.h"

enum {
    /* This takes a record with a value of 1 MiB, such as an object's chunk, or any footer. */
    BUFFER_BYTES = COLD_COMMIT_BYTES_MAX + (64 << 10),
    FOOTER_BUILDER_BYTES = FOOTER_ENTRIES_MAX * (sizeof(struct footer_entry) + 16),
    /* The next segment is created while the last such part of the current one is filled. */
    AHEAD_DIVISOR = 4,
    PREFETCH_DISTANCE = 4 /* in records, for the search in the cache */
};

/* --- Lifecycle -------------------------------------------------------------------------------- */

void cold_init(struct cold *cold, struct store_state *shared, struct cache *const *cache)
{
    *cold = (struct cold){.shared = shared,
                          .cache = cache,
                          .current = MANIFEST_NO_SLOT,
                          .next = MANIFEST_NO_SLOT,
                          .commit_bytes = COLD_COMMIT_BYTES_MAX};
}

uint64_t cold_memory(void)
{
    return 2 * commit_memory(BUFFER_BYTES) + FOOTER_BUILDER_BYTES;
}

int cold_allocate(struct cold *cold)
{
    struct store_state *shared = cold->shared;
    KHO_ASSERT(!cold_is_allocated(cold) && FOOTER_BYTES_MAX <= BUFFER_BYTES);
    int error =
        footer_builder_init(&cold->pending_footer, shared->env, shared->options.footer_entries);
    for (size_t i = 0; i < KHO_COUNT_OF(cold->commits) && error == 0; i++)
        error = commit_init(&cold->commits[i], shared, BUFFER_BYTES);
    if (error != 0) {
        cold_release(cold);
        return error;
    }

    /* Each footer lists the earlier ones of its segment. */
    for (uint32_t i = 0; i < cold->footer_count; i++)
        footer_builder_add_ref(&cold->pending_footer, &cold->footers[i]);
    cold->filling = &cold->commits[0];
    return 0;
}

void cold_release(struct cold *cold)
{
    footer_builder_fini(&cold->pending_footer);
    cold->pending_footer = (struct footer_builder){0};
    for (size_t i = 0; i < KHO_COUNT_OF(cold->commits); i++)
        commit_fini(&cold->commits[i]);
    cold->filling = NULL;
}

/* --- Segments --------------------------------------------------------------------------------- */

struct segment *cold_current(const struct cold *cold)
{
    if (cold->current == MANIFEST_NO_SLOT)
        return NULL;
    return manifest_segment(&cold->shared->manifest, cold->current);
}

static bool has_blocks(const struct cold *cold)
{
    return cold_is_allocated(cold) && cold->filling->state == COMMIT_FILLING &&
           cold->filling->block_count > 0;
}

static bool is_flushed(const struct cold *cold)
{
    const struct segment *segment = cold_current(cold);
    return segment == NULL ||
           (cold->activity == COLD_IDLE && !has_blocks(cold) && segment->end == cold->position);
}

static void switch_segment(struct cold *cold)
{
    cold->current = cold->next;
    cold->next = MANIFEST_NO_SLOT;
    cold->position = segment_start(cold->shared->options.alignment);
    cold->sequence = 0;
    cold->chain = (struct kho_id){{0}};
    cold->footer_count = 0;
    footer_builder_reset(&cold->pending_footer);
}

void cold_add_segment(struct cold *cold, uint32_t slot)
{
    KHO_ASSERT(cold->next == MANIFEST_NO_SLOT);
    KHO_ASSERT(manifest_segment(&cold->shared->manifest, slot)->cold);
    cold->next = slot;
    if (cold->current == MANIFEST_NO_SLOT)
        switch_segment(cold);
}

void cold_seal(struct cold *cold)
{
    KHO_ASSERT(is_flushed(cold));
    cold->sealing = false;
    if (cold->current == MANIFEST_NO_SLOT)
        return;
    cold_current(cold)->sealed = true;
    cold->shared->manifest_dirty = true;
    switch_segment(cold);
}

void cold_rest(struct cold *cold)
{
    if (cold->next != MANIFEST_NO_SLOT) {
        manifest_segment(&cold->shared->manifest, cold->next)->sealed = true;
        cold->shared->manifest_dirty = true;
        cold->next = MANIFEST_NO_SLOT;
    }
    if (!state_disk_roomy(cold->shared) && !KHO_MUTATION(cold_segment_hoards_space))
        cold_seal(cold);
}

void cold_seal_all(struct cold *cold)
{
    while (cold->current != MANIFEST_NO_SLOT && is_flushed(cold))
        cold_seal(cold);
}

uint64_t cold_unwritten_bytes(const struct cold *cold)
{
    uint64_t bytes = 0;
    if (cold->current != MANIFEST_NO_SLOT)
        bytes += cold_current(cold)->size - cold->position;
    if (cold->next != MANIFEST_NO_SLOT)
        bytes += manifest_segment(&cold->shared->manifest, cold->next)->size;
    return bytes;
}

/* Returns true if a segment is being created, or could be. The last free ones are left to the log,
 * in which deletes can use them too (R4). */
static bool can_get_segment(const struct cold *cold)
{
    const struct store_state *shared = cold->shared;
    bool has_space =
        state_has_spare_file(shared) || shared->disk_free >= state_new_segment_bytes(shared);
    if (shared->no_space && !KHO_MUTATION(copies_await_cold_segment))
        return false;

    /* A node that the map no longer has creates no segments. */
    return cold->segment_ordered || (has_space && state_disk_roomy(shared) && shared->self >= 0);
}

bool cold_wants_segment(const struct cold *cold)
{
    uint64_t left_bytes = cold_unwritten_bytes(cold);
    return cold_is_allocated(cold) && cold->next == MANIFEST_NO_SLOT && !cold->shared->read_only &&
           cold->expected_bytes > left_bytes &&
           left_bytes < cold->shared->options.segment_bytes / AHEAD_DIVISOR &&
           can_get_segment(cold);
}

/* --- Copying ---------------------------------------------------------------------------------- */

/* Returns true if the current segment has space for the filling commit with one more block. A
 * footer may have to precede that commit, and another follows it. */
static bool segment_takes(const struct cold *cold, const struct copy_block *block)
{
    const struct segment *segment = cold_current(cold);
    const struct commit *commit = cold->filling;
    uint32_t alignment = segment->alignment, footers = cold->footer_count + 2;
    uint64_t commit_end = segment_padded_end(
        cold->position, commit->used + block_span(block->raw_len), alignment, true);
    uint64_t footers_bytes = footer_bytes(commit->entry_count + block->count, footers, alignment);
    if (cold->pending_footer.has_commits)
        footers_bytes += footer_bytes(cold->pending_footer.count, footers, alignment);
    return footers < FOOTERS_MAX && commit_end + footers_bytes <= segment->size;
}

/* Returns true if the filling commit can take another block. A new epoch need not end it, because
 * all its records come from one victim, which is older than the commit (R5). */
static bool commit_takes(const struct cold *cold, const struct copy_block *block)
{
    const struct commit *commit = cold->filling;
    uint64_t end = commit->used + block_span(block->raw_len);
    return end <= COLD_COMMIT_BYTES_MAX && commit->block_count < COMMIT_BLOCKS_MAX &&
           commit->entry_count + block->count <= COMMIT_RECORDS_MAX;
}

int cold_copy(struct cold *cold, const struct copy_block *block, struct kho_now now)
{
    KHO_ASSERT(cold_is_allocated(cold));
    if (cold->current == MANIFEST_NO_SLOT)
        return can_get_segment(cold) ? -EAGAIN : KHO_ENOSPACE;

    if (has_blocks(cold) && !commit_takes(cold, block))
        cold->commit_is_full = true;
    if (cold->commit_is_full)
        cold_step(cold, now);
    if (cold->commit_is_full || cold->sealing)
        return -EAGAIN;

    struct commit *commit = cold->filling;
    if (!has_blocks(cold)) {
        commit_end(commit);
        commit_begin(commit, cold->sequence + 1);
    }
    if (!segment_takes(cold, block)) {
        /* If not even an empty segment is enough, the next one would not be either. */
        cold->sealing = cold->sequence > 0 || has_blocks(cold);
        return cold->sealing ? -EAGAIN : KHO_ENOSPACE;
    }

    /* The commit in flight may give back the memory that a large record needs. */
    if (commit_grow(commit, block_span(block->raw_len)) != 0)
        return cold->activity == COLD_IDLE ? KHO_EFULL : -EAGAIN;
    commit_add_copies(commit, &cold->packer, block);
    cold->commit_is_full = commit->used >= cold->commit_bytes;

    struct segment *segment = cold_current(cold);
    segment->origin_sequence = kho_max(segment->origin_sequence, block->origin_sequence);
    return 0;
}

bool cold_is_busy(const struct cold *cold)
{
    return cold->activity != COLD_IDLE ||
           (cold->current == MANIFEST_NO_SLOT && can_get_segment(cold));
}

/* --- Writing ---------------------------------------------------------------------------------- */

static struct commit *other_commit(struct cold *cold)
{
    return &cold->commits[cold->filling == &cold->commits[0]];
}

static void start_op(struct cold *cold, enum cold_activity activity, struct op op)
{
    KHO_ASSERT(cold->activity == COLD_IDLE);
    cold->activity = (uint8_t)activity;
    cold->op = op;
    state_push_op(cold->shared, &cold->op, activity == COLD_SYNCS ? OP_SYNC : OP_WRITE,
                  PURPOSE_COLD, cold);
}

static void commit_start(struct cold *cold, struct kho_now now)
{
    struct commit *commit = cold->filling;
    KHO_ASSERT(commit->sequence == cold->sequence + 1);
    cold->filling = other_commit(cold);
    cold->commit_is_full = false;
    cold->sequence = commit->sequence;

    cold->position = commit_place(commit, cold->current, cold->position, now);
    commit_encode(commit, 0, &cold->chain, now);
    commit_add_to_footer(commit, &cold->pending_footer);
    start_op(cold, COLD_WRITES_COMMIT, commit->op);
}

static void footer_start(struct cold *cold)
{
    const struct segment *segment = cold_current(cold);
    struct identity identity = manifest_segment_identity(&cold->shared->manifest, segment);
    struct footer_header header = {.segment = segment->id,
                                   .offset = cold->position,
                                   .last = cold->sequence,
                                   .predecessor = cold->chain};
    uint8_t *buffer = other_commit(cold)->permanent_buffer;
    footer_encode(&cold->pending_footer, &identity, segment->alignment, &header, buffer);

    KHO_ASSERT(cold->pending_footer.ref_count == cold->footer_count + 1);
    cold->footers[cold->footer_count] = cold->pending_footer.refs[cold->footer_count];
    cold->footer_count++;
    cold->position += header.length;
    KHO_ASSERT(cold->position <= segment->size);
    start_op(cold, COLD_WRITES_FOOTER,
             (struct op){.file = segment->file,
                         .conn = -1,
                         .offset = header.offset,
                         .data = buffer,
                         .len = header.length});
}

/* Lets the next manifest cover all that has been written, and has now been synced. */
static void publish(struct cold *cold, struct segment *segment)
{
    const struct footer_ref *last_footer = &cold->footers[cold->footer_count - 1];
    KHO_ASSERT(cold->footer_count > 0 && !has_blocks(cold));
    KHO_ASSERT(last_footer->offset + last_footer->length == cold->position);
    segment->end = cold->position;
    segment->last_sequence = cold->sequence;
    segment->last_checksum = cold->chain;
    segment->footer = last_footer->offset;
    segment->footer_bytes = last_footer->length;
}

static bool must_be_compacted(const struct cold *cold)
{
    const struct segment *segment = cold_current(cold);
    bool awaited = manifest_must_recompact(&cold->shared->manifest, segment) &&
                   !KHO_MUTATION(erasure_awaits_cold_segment);
    return awaited || segment_must_compact(segment) || segment->seal_early;
}

void cold_step(struct cold *cold, struct kho_now now)
{
    const struct footer_builder *footer = &cold->pending_footer;
    if (cold->current == MANIFEST_NO_SLOT || cold->activity != COLD_IDLE || cold->shared->read_only)
        return;

    cold->sealing |= must_be_compacted(cold);
    bool ends = cold->flushing || cold->sealing;
    bool commit_due = has_blocks(cold) && (cold->commit_is_full || ends);
    bool footer_comes_first = commit_due ? !footer_builder_accepts(footer, cold->filling->epoch,
                                                                   cold->filling->entry_count)
                                         : ends && footer->has_commits;

    if (footer_comes_first || footer_due(footer, cold->position))
        footer_start(cold);
    else if (commit_due)
        commit_start(cold, now);
    else if (ends && !is_flushed(cold) && KHO_MUTATION(cold_not_synced))
        publish(cold, cold_current(cold));
    else if (ends && !is_flushed(cold))
        start_op(cold, COLD_SYNCS, (struct op){.file = cold_current(cold)->file, .conn = -1});
    else if (cold->sealing)
        cold_seal(cold);
}

bool cold_flush(struct cold *cold, struct kho_now now)
{
    cold->flushing = !is_flushed(cold);
    cold_step(cold, now);
    return !cold->flushing;
}

/* --- Completions ------------------------------------------------------------------------------ */

static struct record_id original_of(const struct pending_record *copy)
{
    return record_id_of(copy->old_location, copy->fingerprint.high);
}

static void commit_apply(struct cold *cold, struct commit *commit)
{
    for (uint32_t prefetched = 0; commit->applied < commit->entry_count; commit->applied++) {
        const struct pending_record *copy = &commit->entries[commit->applied];
        if (commit->applied == prefetched)
            prefetched = commit_prefetch(commit);
        if (commit->applied + PREFETCH_DISTANCE < commit->entry_count)
            record_cache_prefetch(cache_records(*cold->cache),
                                  original_of(copy + PREFETCH_DISTANCE));
        if (copy->dead || !commit_apply_copy(commit, copy) || KHO_MUTATION(cached_record_stays))
            continue;
        cache_move_record(*cold->cache, original_of(copy), copy->version,
                          location_block(commit_location(commit, copy)));
    }

    cold->commits_written++;
    cold->commit_bytes_written += commit->length;
    commit_end(commit);
}

void cold_completed(struct cold *cold, struct op *op)
{
    KHO_ASSERT(op == &cold->op && cold->activity != COLD_IDLE);
    struct segment *segment = cold_current(cold);
    enum cold_activity activity = cold->activity;
    cold->activity = COLD_IDLE;

    /* The victim still has every record, and no manifest will drop it or cover these bytes. */
    bool failed = op->result < 0 || (uint32_t)op->result != op->len;
    if (failed && !KHO_MUTATION(cold_failure_ignored)) {
        if (!cold->shared->read_only)
            state_fail_read_only(cold->shared, activity == COLD_SYNCS ? "a sync of" : "a write to",
                                 segment->id, op->offset, op->result < 0 ? op->result : -EIO);
        return;
    }

    segment->written_end = cold->position;
    if (activity == COLD_WRITES_COMMIT)
        commit_apply(cold, other_commit(cold));
    else if (activity == COLD_WRITES_FOOTER)
        cold->footer_bytes_written += op->len;
    else
        publish(cold, segment);
}

void cold_discard(struct cold *cold, uint32_t collection, uint32_t partition)
{
    for (size_t i = 0; i < KHO_COUNT_OF(cold->commits); i++) {
        const struct commit *commit = &cold->commits[i];
        for (uint32_t k = 0; commit->state != COMMIT_FREE && k < commit->entry_count; k++)
            commit->entries[k].dead |=
                commit_entry_is_of(&commit->entries[k], collection, partition);
    }
}
