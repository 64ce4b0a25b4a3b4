/* stream.c: one pass over the log, for a backfill or a scan (see stream.h).
 *
 * The iterator returns one block at a time, and its records are looked up in the index together. If
 * all are wanted, an LZ4 block of sufficient size is forwarded straight from the read buffer.
 * Otherwise the wanted records are staged: copied to a buffer for repacking. Staged records are
 * compressed when they fill a block, and at the end of a page (one response of the stream).
 *
 * Failure: if compaction reclaims the current segment, the stream moves on to the next one. A
 * transient read error, such as lack of memory, ends the page, and the client requests it again. */
#include "node/store/read/stream.h"

#include "node/store/read/liveness.h"

#include <internal/base/quantities.h>
#include <internal/proto/block_codec.h>

enum {
    FORWARD_MIN = BLOCK_RAW_MAX / 2,    /* smaller blocks are repacked with others */
    UNOPENED_BLOCK_COST = 4,            /* cost of a block that is not decompressed, in records */
    OVERHANG_BYTES = 2 * BLOCK_RAW_MAX, /* covers the block that crosses the end of a page */
    JUMP_MIN = 64 << 10,                /* a shorter value costs less than a separate read */
    AHEAD_MIN = 8 << 10,                /* covers a commit's padding and the next headers */
    STAGED_MAX = 2 * BLOCK_RAW_MAX,
    PACKED_MAX = LZ4_COMPRESSBOUND(BLOCK_RAW_MAX),
    BUFFER_BYTES = BLOCK_RAW_MAX + STAGED_MAX + PACKED_MAX
};
static const uint64_t IDLE_NS = SECOND_NS;

void stream_init(struct stream *stream, struct store_state *shared)
{
    *stream = (struct stream){.shared = shared, .dense_bytes = READ_WINDOW_BYTES};
    block_iter_init(&stream->block_iter, shared);
    stream->block_iter.skips_large = true;
}

void stream_fini(struct stream *stream)
{
    if (stream->shared == NULL)
        return;
    env_release(stream->shared->env, stream->memory, BUFFER_BYTES);
    block_iter_fini(&stream->block_iter);
    stream->memory = NULL;
    stream->shared = NULL;
}

static uint8_t *unpack_buffer(const struct stream *stream)
{
    return stream->memory;
}
static uint8_t *staging_buffer(const struct stream *stream)
{
    return stream->memory + BLOCK_RAW_MAX;
}
static uint8_t *compress_buffer(const struct stream *stream)
{
    return stream->memory + BLOCK_RAW_MAX + STAGED_MAX;
}

/* --- Pages ------------------------------------------------------------------------------------ */

int stream_begin(struct stream *stream, void *owner, const uint8_t *wanted,
                 const struct wire_stream_request *request)
{
    if (stream->owner != NULL || stream->block_iter.read_in_flight)
        return KHO_EBUSY;

    if (stream->memory == NULL)
        stream->memory = env_allocate(stream->shared->env, BUFFER_BYTES, 0);
    if (stream->memory == NULL)
        return -ENOMEM;

    /* The iterator stays open only if this request continues the previous one. Its read buffer may
     * then hold the next blocks. */
    if (request->from.segment != stream->position.segment ||
        request->from.offset != stream->position.offset ||
        request->collection != stream->collection)
        stream->open = false;

    /* An iterator keeps its error until it is reopened, so every retry would fail too. */
    if (stream->block_iter.failed)
        stream->open = false;

    stream->position = request->from;
    stream->owner = owner;
    stream->wanted = wanted;
    stream->collection = request->collection;
    stream->all_partitions = request->all_partitions;
    stream->limit = request->limit;
    stream->scanned_bytes = stream->staged_bytes = 0;
    stream->read_completed = stream->done = false;
    return 0;
}

void stream_end(struct stream *stream, const void *owner, struct kho_now now)
{
    if (stream->owner == NULL || stream->owner != owner)
        return;
    stream->owner = NULL;
    stream->wanted = NULL;
    stream->idle_since_ns = now.mono_ns;
}

void stream_get_position(const struct stream *stream, struct wire_stream_header *ret)
{
    *ret =
        (struct wire_stream_header){.next = stream->position,
                                    .scanned = (uint32_t)kho_min(stream->scanned_bytes, UINT32_MAX),
                                    .done = stream->done};
}

void *stream_take_woken(struct stream *stream)
{
    void *owner = stream->read_completed ? stream->owner : NULL;
    stream->read_completed = false;
    return owner;
}

void stream_completed(struct stream *stream, struct op *op)
{
    block_iter_completed(&stream->block_iter, op);
    if (stream->block_iter.read_in_flight)
        return;
    manifest_segment(&stream->shared->manifest, stream->slot)->readers--;
    stream->read_completed = true;
}

void stream_step(struct stream *stream, struct kho_now now)
{
    if (now.mono_ns < stream_deadline(stream))
        return;
    env_release(stream->shared->env, stream->memory, BUFFER_BYTES);
    stream->memory = NULL;
    stream->open = false;
    block_iter_close(&stream->block_iter);
}

uint64_t stream_deadline(const struct stream *stream)
{
    if (stream->memory == NULL || stream->owner != NULL || stream->block_iter.read_in_flight)
        return UINT64_MAX;
    return stream->idle_since_ns + IDLE_NS;
}

/* --- Segments --------------------------------------------------------------------------------- */

/* Returns true if a cold segment may have records that became durable after `until`. Its blocks do
 * not show which those are, so all of it is omitted. */
static bool has_later_copies(const struct stream *stream, const struct segment *s)
{
    return s->cold && s->origin_sequence > stream->position.until &&
           !KHO_MUTATION(stream_has_later_copies);
}

/* Opens the first readable segment whose id is at least `position.segment`, and that may have
 * wanted records. Returns false if there is none. */
static bool segment_open(struct stream *stream)
{
    const struct manifest *manifest = &stream->shared->manifest;
    uint32_t collection = stream->collection != 0 ? stream->collection : KHO_ALL;
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (s->id < stream->position.segment || !s->open || has_later_copies(stream, s) ||
            !summary_has_live(&s->summary, collection))
            continue;

        uint64_t start = segment_start(s->alignment);
        block_iter_open(&stream->block_iter, i);
        block_iter_select(&stream->block_iter, collection);

        /* The offset comes from the client, so it must be validated. */
        bool inside = s->id == stream->position.segment && stream->position.offset > start &&
                      stream->position.offset <= stream->block_iter.end &&
                      stream->position.offset % BLOCK_ALIGN == 0;
        stream->block_iter.position = inside ? stream->position.offset : start;

        stream->position.segment = s->id;
        stream->position.offset = stream->block_iter.position;

        /* The client's offset may point into a value, so only a segment's start is trusted. */
        stream->aligned = !inside;
        stream->slot = i;
        stream->open = true;
        return true;
    }
    return false;
}

static void segment_leave(struct stream *stream)
{
    stream->open = false;
    stream->position.segment++;
    stream->position.offset = 0;
}

/* Ensures that the iterator is open on a segment that still exists, and moves to the next segment
 * if necessary. Returns false at the end of the log. */
static bool segment_ready(struct stream *stream)
{
    const struct segment *s;
    if (stream->open) {
        s = manifest_segment(&stream->shared->manifest, stream->slot);
        if (s->state == SEGMENT_LISTED && s->id == stream->position.segment && s->open)
            return true;
        segment_leave(stream);
    }
    return segment_open(stream);
}

/* --- Blocks ----------------------------------------------------------------------------------- */

/* Returns the replication factor of a collection, or 0 if it has been dropped. */
static uint32_t replicas_of(const struct map *map, uint32_t collection)
{
    struct map_collection c;
    if (!map_find_collection(map, collection, &c))
        return 0;
    return c.replicas;
}

/* Keeps in `found` only the records that the requester selected and whose values their writer has
 * not compressed, without consulting the index. Returns their number. */
static uint32_t keep_wanted(const struct stream *stream, struct record_liveness *found,
                            uint32_t count)
{
    const struct map *map = &stream->shared->map;
    uint32_t kept_count = 0, collection = 0, replicas = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct record *record = &found[i].record;
        if (record->collection != collection) {
            collection = record->collection;
            bool asked = stream->collection == 0 || stream->collection == collection;
            replicas = asked ? replicas_of(map, collection) : 0;
        }
        if (record->codec == KHO_CODEC_NONE && stream->wanted[found[i].copy.partition] < replicas)
            found[kept_count++] = found[i];
    }
    return kept_count;
}

/* Appends the wanted records of a decompressed block to the staging buffer. Returns their
 * number. */
static uint32_t stage_wanted(struct stream *stream, const struct block_header *header,
                             const uint8_t *raw)
{
    struct record_liveness found[LIVENESS_BATCH_MAX];
    uint32_t count, wanted = 0, offset = 0;
    while ((count = liveness_decode(stream->shared, raw, header->raw_len, offset, found)) > 0) {
        offset = found[count - 1].end;
        count = keep_wanted(stream, found, count);
        liveness_lookup(stream->shared, found, count);

        for (uint32_t i = 0; i < count; i++) {
            if (!liveness_is_at(&found[i], stream->slot, header->offset))
                continue;
            uint32_t size = (uint32_t)record_size(&found[i].record);
            memcpy(staging_buffer(stream) + stream->staged_bytes, raw + found[i].end - size, size);
            stream->staged_bytes += size;
            wanted++;
        }
    }
    return wanted;
}

/* Returns true if all records of a block are known to be wanted without decompressing it. This
 * holds if the block contains only the scan's collection, the scan wants all partitions, and every
 * record in the segment is still live, which is usual for append-only events. */
static bool whole_block_wanted(const struct stream *stream, const struct block_header *header)
{
    const struct segment *segment = manifest_segment(&stream->shared->manifest, stream->slot);
    return stream->aligned && stream->all_partitions && stream->collection != 0 &&
           header->collection == stream->collection &&
           segment->live_logical_bytes == segment->logical_bytes;
}

/* Returns true if the block can be forwarded as stored. Otherwise stages its wanted records. Stores
 * in `*ret_cost` the amount to subtract from the step's budget of records. */
static bool process_block(struct stream *stream, const struct block_iter_item *block,
                          uint32_t *ret_cost)
{
    const struct block_header *header = &block->header;
    const uint8_t *raw = block->body;
    uint32_t before = stream->staged_bytes;
    *ret_cost = UNOPENED_BLOCK_COST;

    /* A stream omits corrupt blocks, and the large records that the iterator has skipped. The
     * client finds the latter with a listing. */
    if (!block->intact)
        return false;

    /* The wire carries only LZ4 blocks, so a block with another codec is always repacked. */
    if (header->codec == KHO_CODEC_LZ4 && whole_block_wanted(stream, header))
        return true;

    *ret_cost = header->records;
    if (header->codec != KHO_CODEC_NONE) {
        if (block_unpack(stream->shared->zstd, header, block->body, unpack_buffer(stream)) != 0)
            return false;
        raw = unpack_buffer(stream);
    }

    /* If the index points to the block, it is real, and not an imitation inside a value. */
    uint32_t wanted = stage_wanted(stream, header, raw);
    stream->aligned = stream->aligned || wanted > 0;

    /* A small block is repacked even if all of it is wanted, so that it is compressed together with
     * other records. */
    if (wanted < header->records || header->codec != KHO_CODEC_LZ4 || header->raw_len < FORWARD_MIN)
        return false;

    /* The whole block is forwarded, so its staged records would be duplicates. */
    stream->staged_bytes = before;
    return true;
}

/* Compresses up to one block of records from the staging buffer. Returns false if they do not
 * compress, in which case the stream omits them. */
static bool compress_staged(struct stream *stream, struct store_stream_block *ret)
{
    struct record record;
    uint32_t offset = 0, end = 0, records = 0;
    while (block_next(staging_buffer(stream), stream->staged_bytes, &offset, &record) == 1 &&
           offset <= BLOCK_RAW_MAX) {
        end = offset;
        records++;
    }
    KHO_ASSERT(records > 0);

    uint32_t n = compress_block(staging_buffer(stream), end, compress_buffer(stream), PACKED_MAX);
    KHO_ASSERT(end <= stream->staged_bytes);
    stream->staged_bytes -= end;
    memmove(staging_buffer(stream), staging_buffer(stream) + end, stream->staged_bytes);

    if (n == 0 || n >= end)
        return false;
    *ret = (struct store_stream_block){
        .stored = compress_buffer(stream), .stored_len = n, .raw_len = end, .records = records};
    return true;
}

/* Processes the next block of the log. Returns STORE_STREAM_BLOCK if `*ret` forwards it as stored,
 * STORE_STREAM_YIELD if there is nothing to send yet, STORE_STREAM_WAIT or STORE_STREAM_FAILED. The
 * caller limits the work by records, so the iterator needs no byte budget. */
static enum store_stream_result next_block(struct stream *stream, uint32_t *record_budget,
                                           struct store_stream_block *ret)
{
    struct block_iter_item block;
    uint64_t budget = UINT64_MAX, before = stream->block_iter.bytes_traversed;
    /* Read only to the end of the page. Anything further would be read twice if the client pauses,
     * or if another stream has the next turn. A large value is often followed by another, so the
     * reads are short after one, and then grow again. */
    uint64_t ahead_bytes = kho_min(AHEAD_MIN + stream->dense_bytes, READ_WINDOW_BYTES);
    stream->block_iter.read_window.ahead_bytes =
        kho_min(stream->limit - stream->scanned_bytes + OVERHANG_BYTES, ahead_bytes);
    enum block_iter_status found = block_iter_peek(&stream->block_iter, &budget, &block);
    bool forward_as_stored = false;

    /* After a jump, the iterator may have found a header inside a value. */
    stream->aligned &= !stream->block_iter.jumped;
    stream->block_iter.jumped = false;

    /* Sequences increase along the log, so all later blocks of the segment are beyond `until` too.
     * For a cold segment, segment_open() has decided that. */
    if (found == BLOCK_ITER_FOUND && block.header.sequence > stream->position.until &&
        !manifest_segment(&stream->shared->manifest, stream->slot)->cold)
        found = BLOCK_ITER_END;
    if (found == BLOCK_ITER_FOUND) {
        uint32_t cost;
        forward_as_stored = process_block(stream, &block, &cost);
        if (forward_as_stored)
            *ret = (struct store_stream_block){.stored = block.body,
                                               .stored_len = block.header.stored_len,
                                               .raw_len = block.header.raw_len,
                                               .records = block.header.records};
        block_iter_advance(&stream->block_iter, &block, &budget);
        *record_budget -= (uint32_t)kho_min(*record_budget, cost);

        /* A scan, which names a collection, counts as client load that slows compaction. */
        stream->shared->scanned_records += stream->collection != 0 ? block.header.records : 0;
    }

    uint64_t traversed = stream->block_iter.bytes_traversed - before;
    bool jumps = found == BLOCK_ITER_FOUND && block.header.raw_len >= JUMP_MIN;
    stream->dense_bytes = jumps ? 0 : stream->dense_bytes + traversed;
    stream->scanned_bytes += traversed;
    stream->position.offset = stream->block_iter.position;
    if (found == BLOCK_ITER_END)
        segment_leave(stream);

    /* The count of readers keeps the segment's file open until stream_completed(). */
    if (found == BLOCK_ITER_WAITING)
        manifest_segment(&stream->shared->manifest, stream->slot)->readers++;
    if (found == BLOCK_ITER_WAITING)
        return STORE_STREAM_WAIT;
    if (found == BLOCK_ITER_NO_MEMORY || found == BLOCK_ITER_FAILED)
        return STORE_STREAM_FAILED;
    return forward_as_stored ? STORE_STREAM_BLOCK : STORE_STREAM_YIELD;
}

enum store_stream_result stream_next(struct stream *stream, uint32_t *record_budget,
                                     struct store_stream_block *ret)
{
    if (stream->block_iter.read_in_flight)
        return STORE_STREAM_WAIT;

    for (;;) {
        stream->done = stream->done || !segment_ready(stream);
        bool page_complete = stream->done || stream->scanned_bytes >= stream->limit;

        /* Staged records wait until they fill a block. The end of a page sends all of them, because
         * the page's position is already past them. */
        while (stream->staged_bytes > (page_complete ? 0 : BLOCK_RAW_MAX))
            if (compress_staged(stream, ret))
                return STORE_STREAM_BLOCK;
        if (page_complete)
            return STORE_STREAM_END;

        if (*record_budget == 0)
            return STORE_STREAM_YIELD;

        /* STORE_STREAM_YIELD here only means that this block has given nothing to send yet. */
        enum store_stream_result result = next_block(stream, record_budget, ret);
        if (result != STORE_STREAM_YIELD)
            return result;
    }
}
