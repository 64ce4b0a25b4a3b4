/* log.c: fills commits, closes them and starts their writes (log.h).
 *
 * An appended record is encoded into the open block. When that block is full, it is packed and
 * added to the filling commit, each collection apart. A record that is too large for a packed block
 * gets a block of its own. To start a commit, the log chooses its position in a segment, has it
 * encoded (commit.h) and queues the write, followed by a footer if one is due. log_apply.c handles
 * completions, log_inflight.c tracks the keys in flight, and log_space.c checks capacity.
 *
 * If no commit is free, the result is -EAGAIN (backpressure). If the disk is full, the record is
 * refused before anything is appended. If a write fails, neither its commit nor a later one is
 * applied (R4). */
#include "node/store/log/log.h"

#include "node/store/log/log_inflight.h"
#include "node/store/log/log_space.h"
#include "node/store/state/usage.h"

/* --- Lifecycle -------------------------------------------------------------------------------- */

int log_init(struct log *log, struct store_state *shared)
{
    struct shard_env *env = shared->env;

    /* Besides the commits in flight, one is filling and one is ready. */
    uint32_t slots = shared->options.commits_max + 2;
    KHO_ASSERT(shared->options.commits_max >= 1 && slots <= LOG_SLOTS_MAX);

    /* Commit buffers should use at most a fifth of the memory, but the log needs three. */
    while (slots > 3 && slots * commit_memory(LOG_COMMIT_BUFFER) > shared->options.memory_max / 5)
        slots--;

    *log = (struct log){.shared = shared,
                        .slots = slots,
                        .in_flight_max = slots - 2,
                        .current = LOG_NO_SEGMENT,
                        .next = LOG_NO_SEGMENT,
                        .applied_segment = LOG_NO_SEGMENT};
    queue_init(&log->free);
    queue_init(&log->ready);
    queue_init(&log->in_flight);
    zero_ahead_init(&log->zero_ahead, shared);

    log->commits = env_allocate(env, slots * sizeof *log->commits, 0);
    log->raw = env_allocate(env, BLOCK_RAW_MAX, 0);
    log->footer.bytes =
        (uint32_t)footer_bytes(FOOTER_ENTRIES_MAX, FOOTERS_MAX, shared->options.alignment);
    log->footer.buffer = env_allocate(env, log->footer.bytes, state_buffer_alignment(shared));
    log->buckets = env_allocate(env, LOG_BUCKETS * sizeof *log->buckets, 0);
    if (log->commits != NULL)
        memset(log->commits, 0, slots * sizeof *log->commits); /* log_fini() reads every element */
    if (log->commits == NULL || log->raw == NULL || log->buckets == NULL ||
        log->footer.buffer == NULL)
        return -ENOMEM;

    memset(log->buckets, 0, LOG_BUCKETS * sizeof *log->buckets);
    for (uint32_t i = 0; i < slots; i++) {
        struct commit *c = &log->commits[i];
        if (commit_init(c, shared, LOG_COMMIT_BUFFER) != 0)
            return -ENOMEM;
        c->slot = i;
        queue_push(&log->free, &c->link);
    }
    return 0;
}

void log_fini(struct log *log)
{
    if (log->shared == NULL)
        return;
    struct shard_env *env = log->shared->env;

    for (uint32_t i = 0; log->commits != NULL && i < log->slots; i++)
        commit_fini(&log->commits[i]);

    zero_ahead_fini(&log->zero_ahead);
    env_release(env, log->commits, log->slots * sizeof *log->commits);
    env_release(env, log->raw, BLOCK_RAW_MAX);
    env_release(env, log->footer.buffer, log->footer.bytes);
    env_release(env, log->buckets, LOG_BUCKETS * sizeof *log->buckets);
    log->shared = NULL;
}

uint32_t log_areas(const struct log *log, struct io_area *ret_areas)
{
    for (uint32_t i = 0; i < log->slots; i++)
        ret_areas[i] = (struct io_area){log->commits[i].permanent_buffer, LOG_COMMIT_BUFFER};
    ret_areas[log->slots] = (struct io_area){log->footer.buffer, log->footer.bytes};
    return log->slots + 1;
}

/* --- Appending -------------------------------------------------------------------------------- */

static void commit_open(struct log *log)
{
    KHO_ASSERT(log->filling == NULL && !queue_empty(&log->free));
    log->filling = KHO_CONTAINER_OF(queue_pop(&log->free), struct commit, link);
    commit_begin(log->filling, ++log->sequence);
}

/* Packs those records of the open block that have the collection of entries[0], and gives their
 * entries the new block. `raw` is the record of entries[0], and `count` records follow from there.
 * Returns false if the block would end after the offset `end`. */
static bool pack_collection(struct log *log, struct pending_record *entries, uint32_t count,
                            const uint8_t *raw, uint64_t end)
{
    struct commit *c = log->filling;
    uint8_t gathered[BLOCK_RAW_MAX], packed[BLOCK_RAW_MAX], codec;
    uint32_t raw_len = 0, records = 0, compressed_bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t size = (uint32_t)record_size_from_header(raw, &compressed_bytes);
        if (entries[i].collection == entries[0].collection) {
            memcpy(gathered + raw_len, raw, size);
            raw_len += size;
            records++;
            entries[i].block = (uint16_t)c->block_count;
        }
        raw += size;
    }

    uint32_t stored =
        packer_pack(&log->packer, entries[0].collection, gathered, raw_len, packed, &codec);
    if (c->used + block_span(stored) > end)
        return false;
    memcpy(commit_next_body(c), packed, stored);
    commit_add_block(c, entries[0].collection, raw_len, stored, records, codec);
    return true;
}

/* Closes an open block that has several collections, which must not be compressed together
 * (block.h). Each gets a block of its own if that saves space. Otherwise the records stay together,
 * uncompressed. Either way, they take no more space than log_check_capacity() has allowed for. */
static void close_mixed_block(struct log *log)
{
    struct commit *c = log->filling;
    struct pending_record *entries = c->entries + c->entry_count - log->raw_records;
    const uint32_t start = c->used, first_block = c->block_count, count = log->raw_records;
    const uint16_t unpacked = UINT16_MAX;
    const uint8_t *raw = log->raw;
    uint32_t compressed_bytes = 0;
    bool fits = true;
    for (uint32_t i = 0; i < count; i++)
        entries[i].block = unpacked;

    /* Half of the commit's blocks stay free for those that log_check_capacity() has counted. */
    for (uint32_t i = 0; i < count && fits; i++) {
        if (entries[i].block == unpacked)
            fits = c->block_count < COMMIT_BLOCKS_MAX / 2 &&
                   pack_collection(log, entries + i, count - i, raw,
                                   start + block_span(log->raw_used));
        raw += record_size_from_header(raw, &compressed_bytes);
    }
    if (fits)
        return;

    c->used = start;
    c->block_count = first_block;
    for (uint32_t i = 0; i < count; i++)
        entries[i].block = (uint16_t)first_block;
    memcpy(c->buffer + start + BLOCK_HEADER, log->raw, log->raw_used);
    commit_add_block(c, 0, log->raw_used, log->raw_used, count, KHO_CODEC_NONE);
}

/* Packs the open block into the filling commit. commit_add_record() has ensured that it fits. */
static void close_open_block(struct log *log)
{
    struct commit *c = log->filling;
    uint8_t codec;
    if (log->raw_records == 0)
        return;
    KHO_ASSERT(c->used + block_span(log->raw_used) <= c->buffer_bytes);

    if (log->raw_collection == 0 && !KHO_MUTATION(collections_share_block)) {
        close_mixed_block(log);
    } else {
        uint32_t stored = packer_pack(&log->packer, log->raw_collection, log->raw, log->raw_used,
                                      commit_next_body(c), &codec);
        commit_add_block(c, log->raw_collection, log->raw_used, stored, log->raw_records, codec);
    }
    log->raw_used = 0;
    log->raw_records = 0;
}

void log_close_commit(struct log *log)
{
    struct commit *c = log->filling;
    if (c == NULL)
        return;
    close_open_block(log);
    log->filling = NULL;
    c->state = COMMIT_READY;
    queue_push(&log->ready, &c->link);
}

/* Adds the record's bytes to the filling commit. */
static int commit_add_record(struct log *log, const struct record *record)
{
    struct commit *c = log->filling;
    uint32_t size = (uint32_t)record_size(record);
    /* In the worst case, the open block is closed and this record becomes a block of its own. */
    int error = commit_grow(c, block_span(BLOCK_RAW_MAX) + block_span(size));
    if (error != 0)
        return error;

    if (log->raw_used + size > BLOCK_RAW_MAX)
        close_open_block(log);
    if (size > BLOCK_RAW_MAX) {
        record_encode(record, commit_next_body(c));
        commit_add_block(c, record->collection, size, size, 1, KHO_CODEC_NONE);
        return 0;
    }

    /* A block with records of several collections has the collection 0 (block.h). */
    if (log->raw_records == 0)
        log->raw_collection = record->collection;
    else if (log->raw_collection != record->collection)
        log->raw_collection = 0;
    record_encode(record, log->raw + log->raw_used);
    log->raw_used += size;
    log->raw_records++;
    return 0;
}

/* Returns a commit that can accept `records` more records in `blocks` more blocks: the filling
 * commit, or a new one if that is full. Returns NULL if no commit is free. */
static struct commit *commit_for_append(struct log *log, uint32_t records, uint32_t blocks,
                                        struct kho_now now)
{
    if (log->filling != NULL && log_filling_full(log, records, blocks)) {
        log_close_commit(log);
        log_start_writes(log, false, now);
    }
    if (log->filling == NULL) {
        if (queue_empty(&log->free))
            return NULL;
        commit_open(log);
    }
    return log->filling;
}

static void pending_add(struct log *log, struct commit *c, uint32_t block, uint32_t partition,
                        struct key_fingerprint fingerprint, const struct record *record,
                        bool reserved)
{
    struct pending_link older =
        log_pending_link(log, c, record->collection, partition, fingerprint);
    c->entries[c->entry_count++] = (struct pending_record){
        .older = older,
        .collection = record->collection,
        .partition = partition,
        .fingerprint = fingerprint,
        .version = record->version,
        .hash = record_identity(record),
        .value_bytes = record->raw_len,
        .block = (uint16_t)block,
        .tombstone = record_is_tombstone(record),
        .reserved = reserved,
    };
    c->logical_bytes += usage_logical_size(record->raw_len);
    log->records_accepted++;
}

int log_append(struct log *log, uint32_t partition, struct key_fingerprint fingerprint,
               const struct record *record, bool reserved, struct kho_now now,
               uint64_t *ret_sequence)
{
    uint32_t size = (uint32_t)record_size(record);
    int error = log_check_space(log, block_span(size) + BLOCK_ALIGN, 1, false);
    if (error != 0)
        return error;

    struct commit *c = commit_for_append(log, 1, 1, now);
    if (c == NULL)
        return -EAGAIN;

    /* Without memory for a large record, waiting helps only if a commit in flight may free some. */
    if (commit_add_record(log, record) != 0)
        return log->in_flight_count > 0 ? -EAGAIN : KHO_EFULL;

    /* A small record is in the open block, and a large one is in the last closed block. */
    uint32_t block = c->block_count - (size > BLOCK_RAW_MAX);
    pending_add(log, c, block, partition, fingerprint, record, reserved);
    *ret_sequence = c->sequence;
    return 0;
}

int log_append_block(struct log *log, const struct store_entry *entries,
                     const struct received_block *block, struct kho_now now, uint64_t *ret_sequence)
{
    uint32_t count = block->records, stored_len = block->stored_len, raw_len = block->raw_len;
    uint32_t collection = entries[0].record.collection;
    KHO_ASSERT(stored_len < raw_len && raw_len <= BLOCK_RAW_MAX);
    for (uint32_t i = 1; i < count; i++)
        if (entries[i].record.collection != collection && !KHO_MUTATION(mixed_block_stored))
            return -EINVAL;

    int error = log_check_space(log, block_span(stored_len) + BLOCK_ALIGN, count, false);
    if (error != 0)
        return error;

    /* The commit needs room for two blocks: the open one and this one. */
    struct commit *c = commit_for_append(log, count, 2, now);
    if (c == NULL || commit_grow(c, block_span(BLOCK_RAW_MAX) + block_span(stored_len)) != 0)
        return -EAGAIN;

    /* The open block is closed first, because its records already refer to the next block
     * number. */
    close_open_block(log);

    for (uint32_t i = 0; i < count; i++) {
        const struct store_entry *e = &entries[i];
        pending_add(log, c, c->block_count, e->partition, key_fingerprint(e->hash), &e->record,
                    e->new_key);
    }

    memcpy(commit_next_body(c), block->stored, stored_len);
    commit_add_block(c, collection, raw_len, stored_len, count, KHO_CODEC_LZ4);
    *ret_sequence = c->sequence;
    return 0;
}

/* --- Copies made by compaction ---------------------------------------------------------------- */

uint64_t log_pending_copy_bytes(const struct log *log)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < log->slots; i++)
        bytes += log->commits[i].state != COMMIT_FREE ? log->commits[i].copied_bytes : 0;
    return bytes;
}

int log_copy(struct log *log, const struct copy_block *block, struct kho_now now,
             uint64_t *ret_sequence)
{
    uint64_t bytes = block_span(block->raw_len) + BLOCK_ALIGN + log_bytes_kept_for_deletes(log);
    int error = log_check_space(log, bytes, block->count, true);
    if (error != 0)
        return error;

    /* The commit needs room for two blocks: the open one and this one. */
    struct commit *c = commit_for_append(log, block->count, 2, now);
    if (c == NULL)
        return -EAGAIN;
    if (commit_grow(c, block_span(BLOCK_RAW_MAX) + block_span(block->raw_len)) != 0)
        return KHO_EFULL;

    /* The open block is closed first, because its records already refer to the next block number.
     * Space is short, so the copies must not miss a chance to be compressed. */
    close_open_block(log);
    commit_add_copies(c, NULL, block);
    *ret_sequence = c->sequence;
    return 0;
}

/* --- Footers ---------------------------------------------------------------------------------- */

/* Starts writing the pending footer, or skips it if the segment has no space for it or already has
 * FOOTERS_MAX footers. Returns false if it must wait for the previous footer's write. */
static bool footer_start(struct log *log)
{
    KHO_ASSERT(log->current != LOG_NO_SEGMENT);
    struct store_state *shared = log->shared;
    struct log_footer *f = &log->footer;
    struct segment *segment = manifest_segment(&shared->manifest, log->current);

    /* There is normally space, because each commit reserves space for its footer. The exception is
     * a footer that a power cut interrupted: it has used its space, and recovery has put its
     * entries back into the pending footer. If there is no space, the footer is skipped, and the
     * next start reads the blocks instead. */
    uint64_t max_footer_bytes = footer_bytes(shared->pending_footer.count,
                                             shared->pending_footer.ref_count, segment->alignment);
    if (shared->pending_footer.ref_count == FOOTERS_MAX ||
        log->position + max_footer_bytes > segment->size) {
        footer_builder_abandon_range(&shared->pending_footer);
        return true;
    }

    /* The log has only one buffer for footers. */
    if (f->in_flight && !KHO_MUTATION(footer_buffer_reused))
        return false;

    struct footer_header header = {.segment = segment->id,
                                   .offset = log->position,
                                   .last = segment->last_sequence,
                                   .predecessor = log->predecessor};
    struct identity identity = manifest_segment_identity(&shared->manifest, segment);
    footer_encode(&shared->pending_footer, &identity, segment->alignment, &header, f->buffer);

    f->in_flight = true;
    f->segment = log->current;
    f->after_sequence = header.last;
    f->op = (struct op){.flags = OP_WRITE_DURABLE,
                        .file = segment->file,
                        .conn = -1,
                        .offset = log->position,
                        .data = f->buffer,
                        .len = header.length};
    log->position += header.length;
    KHO_ASSERT(log->position <= segment->size);
    state_push_op(shared, &f->op, OP_WRITE, PURPOSE_FOOTER, log);
    return true;
}

/* --- Starting writes -------------------------------------------------------------------------- */

static void switch_segment(struct log *log)
{
    struct manifest *manifest = &log->shared->manifest;
    KHO_ASSERT(log->next != LOG_NO_SEGMENT && !log->shared->pending_footer.has_commits);
    if (log->current != LOG_NO_SEGMENT) {
        struct segment *old = manifest_segment(manifest, log->current);
        old->end = log->position;
        old->last_checksum = log->predecessor;
        log->unsealed_count++;
    }
    log->current = log->next;
    log->next = LOG_NO_SEGMENT;
    log->position = segment_start(manifest_segment(manifest, log->current)->alignment);
    log->unzeroed_bytes = 0;
    footer_builder_reset(&log->shared->pending_footer);
}

/* Returns true if the log must leave the current segment so that it can be compacted. A
 * recompaction first waits for one commit in the segment, because an empty segment cannot be
 * sealed. */
static bool must_leave_current(const struct log *log)
{
    const struct segment *current = manifest_segment(&log->shared->manifest, log->current);
    return segment_must_compact(current) ||
           (log_recompaction_waits(log) && log->position > segment_start(current->alignment));
}

static bool zeros_in_flight(const struct log *log)
{
    return zero_ahead_limit(&log->zero_ahead) != UINT64_MAX;
}

/* Moves the log to where a commit can be written, and first writes a footer if one is required.
 * Returns false if no segment has space, or if the commit or that footer cannot be written yet. */
static bool advance_to_space(struct log *log, const struct commit *c)
{
    struct store_state *shared = log->shared;
    const struct space_demand demand = log_commit_demand(log, c);
    bool fits = log_fits_current(log, &demand), next_fits = log_fits_next(log, &demand);
    if (!fits && !next_fits)
        return false;

    /* If the current segment must be compacted, switch to the next one now, because compaction
     * handles only sealed segments. `current` is valid here: there is never a next segment without
     * a current one. */
    if (next_fits && must_leave_current(log))
        fits = false;

    /* A footer covers one segment, one epoch and a limited number of records. If this commit cannot
     * join the pending footer, that footer must precede it. */
    bool needs_footer =
        shared->pending_footer.has_commits &&
        (!fits || !footer_builder_accepts(&shared->pending_footer, c->epoch, c->entry_count));

    /* Zeros in flight would overwrite what is written in their range, and their segment must not be
     * sealed. Only a plain commit that ends below them can start. */
    if (zeros_in_flight(log) && (!fits || needs_footer ||
                                 log->position + demand.bytes > zero_ahead_limit(&log->zero_ahead)))
        return false;

    if (needs_footer && !footer_start(log))
        return false;
    if (!fits)
        switch_segment(log);
    return true;
}

static bool commit_start(struct log *log, struct commit *c, struct kho_now now)
{
    if (!advance_to_space(log, c))
        return false;

    log->position = commit_place(c, log->current, log->position, now);
    manifest_segment(&log->shared->manifest, log->current)->last_sequence = c->sequence;
    log_account_commit(log, c);

    commit_encode(c, log->durable, &log->predecessor, now);
    c->op.flags = KHO_MUTATION(commit_not_synced) ? 0 : OP_WRITE_DURABLE;
    queue_push(&log->in_flight, &c->link);
    log->in_flight_count++;
    state_push_op(log->shared, &c->op, OP_WRITE, PURPOSE_COMMIT, c);

    /* If a footer is due while another or zeros are in flight, a later commit starts it. */
    commit_add_to_footer(c, &log->shared->pending_footer);
    (void)KHO_MUTATION_RUN(index_before_durable, log, c);
    if (footer_due(&log->shared->pending_footer, log->position) && !zeros_in_flight(log))
        footer_start(log);
    return true;
}

void log_start_writes(struct log *log, bool include_filling, struct kho_now now)
{
    while (!log->shared->read_only && log->in_flight_count < log->in_flight_max) {
        if (queue_empty(&log->ready)) {
            if (!include_filling || log->filling == NULL)
                return;
            log_close_commit(log);
        }

        struct commit *c = KHO_CONTAINER_OF(log->ready.next, struct commit, link);
        queue_remove(&c->link);
        if (!commit_start(log, c, now)) {
            queue_push_front(&log->ready, &c->link);
            return;
        }
    }
}

void log_zero_ahead(struct log *log)
{
    /* A commit that is waiting, perhaps for the last zeros, must not have to wait for more. */
    if (log->current != LOG_NO_SEGMENT && queue_empty(&log->ready) && !log->bandwidth_is_short)
        zero_ahead_step(&log->zero_ahead, log->current, log->position, log_idle(log));
}

bool log_idle(const struct log *log)
{
    if (!queue_empty(&log->in_flight) || log->footer.in_flight)
        return false;
    return log->shared->read_only || (log->filling == NULL && queue_empty(&log->ready));
}

/* Returns true if a purge or a recompaction is waiting for the current segment to be compacted, and
 * the next segment is available. */
static bool needs_segment_switch(const struct log *log)
{
    return log->next != LOG_NO_SEGMENT &&
           (manifest_segment(&log->shared->manifest, log->current)->has_shadowed ||
            log_recompaction_waits(log));
}

bool log_wants_empty_commit(const struct log *log)
{
    return log_idle(log) && !log->shared->read_only &&
           (log->durable != log->empty_sequence || needs_segment_switch(log));
}

void log_write_empty_commit(struct log *log, struct kho_now now)
{
    KHO_ASSERT(log_wants_empty_commit(log));
    if (queue_empty(&log->free) || !log_has_space(log, COMMIT_HEADER, 0, true)) {
        /* Skip the empty commit. The manifest records the sequence when the segment is sealed. */
        log->empty_sequence = log->durable;
        return;
    }
    commit_open(log);
    log->empty_sequence = log->filling->sequence;
    log_start_writes(log, true, now);
}

/* --- Segments --------------------------------------------------------------------------------- */

void log_add_segment(struct log *log, uint32_t slot)
{
    KHO_ASSERT(log->next == LOG_NO_SEGMENT);
    log->next = slot;
    if (log->current == LOG_NO_SEGMENT)
        switch_segment(log);
}
