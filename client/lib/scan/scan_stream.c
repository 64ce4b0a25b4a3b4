/* scan_stream.c: reads a scan's pending records from the log of its source.
 *
 * The log is read in pages of about STREAM_PAGE_BYTES. Pages are requested before the caller needs
 * them, and their frames are buffered in compressed form. A frame is decompressed when the caller
 * requests it. Each record is verified as in a get. If it is pending, it becomes a result without
 * being copied.
 *
 * The stream ends at the end of the log, when no record is pending, or when it has cost as much as
 * reading each record individually would have. The last limit matters if most of the log belongs to
 * other collections. The stream also ends if the source is unreachable, keeps refusing requests, or
 * sends malformed data. The records that are still pending are then listed. */
#include "client/lib/scan/scan_stream.h"

#include <lz4.h>

/* A page is not requested again after this timeout, because the source would only read it a second
 * time, once it has finished the first. */
#define STREAM_TIMEOUT_NS (2 * REQUEST_TIMEOUT_NS)

enum {
    STREAM_PAGE_BYTES = 1 << 20, /* log bytes that the source scans per request */
    /* The next page is requested while fewer bytes than this are buffered. */
    STREAM_READ_AHEAD_BYTES = 2 << 20,
    STREAM_BUFFERED_BYTES_MAX = 16 << 20, /* limit on buffered bytes; larger than any valid page */
    /* Scanning this many log bytes costs as much as reading one record. */
    STREAM_RECORD_COST_BYTES = 8 << 10,
    /* The source is abandoned when its failure score reaches this. A temporary refusal adds 1, a
     * timeout adds this limit, and any other failure adds half of it. */
    STREAM_FAILURE_SCORE_MAX = 64,
    STREAM_PREFETCH_BATCH = 32 /* number of records whose lookups are prefetched together */
};

struct stream_frame {
    struct queue link;
    uint32_t len;
    uint32_t raw_len, records; /* totals over all blocks of the frame */
    uint8_t blocks[];
};

void scan_stream_begin(struct kho_scan *scan)
{
    /* After its fixed part, the request has one byte per partition, and then the collection. */
    uint8_t *wanted = scan->request_body + WIRE_STREAM_REQUEST;
    scan->pending = 0;
    for (uint32_t p = 0; p < scan->partition_count; p++) {
        scan->pending += scan->partitions[p].pending_set.pending;

        /* The value 0 requests the partition, whatever the collection's number of replicas. */
        wanted[p] = scan->partitions[p].pending_set.pending > 0 ? 0 : KHO_STREAM_NOTHING;
    }

    /* Requesting all partitions is cheaper if at least half of the source's records are needed. To
     * omit records from a block, the source must recompress the others, which costs twice as much
     * per record as receiving an unwanted one. */
    if (scan->pending >= scan->source.records / 2)
        memset(wanted, 0, scan->partition_count);
    kho_store32(wanted + scan->partition_count, scan->part.collection);

    /* The stream may cost as much as reading each pending record on its own would. */
    scan->stream.position = (struct wire_stream_position){0};
    scan->stream.budget_bytes = scan->pending * STREAM_RECORD_COST_BYTES;
    scan->stream.failure_score = 0;
}

static void frame_free(struct client *client, struct scan_stream *stream,
                       struct stream_frame *frame)
{
    queue_remove(&frame->link);
    stream->frame_bytes -= frame->len;
    client_release(client, frame);
}

void scan_stream_stop(struct client *client, struct kho_scan *scan)
{
    request_drop(client, &scan->request);
    scan->stream.budget_bytes = 0;
    QUEUE_FOREACH_SAFE (link, &scan->stream.frames)
        frame_free(client, &scan->stream, KHO_CONTAINER_OF(link, struct stream_frame, link));
}

/* --- Pages of the log ------------------------------------------------------------------------- */

/* Validates the block headers of a frame, and buffers the blocks. Later code relies on this
 * validation. Returns false if the frame is malformed or cannot be buffered. */
static bool frame_buffer(struct client *client, struct scan_stream *stream, const uint8_t *blocks,
                         uint32_t len)
{
    uint32_t raw_len = 0, records = 0;
    for (uint32_t at = 0; at < len;) {
        struct wire_block_header header;
        int used = wire_block_header_decode(blocks + at, len - at, &header);
        if (used < 0 || header.raw_len > KHO_FRAME_RAW_MAX - raw_len)
            return false;
        raw_len += header.raw_len;
        records += header.records;
        at += (uint32_t)used;
    }

    if (len == 0)
        return true;
    if (stream->frame_bytes + len > STREAM_BUFFERED_BYTES_MAX)
        return false;

    struct stream_frame *frame = client_allocate(client, sizeof *frame + len);
    if (frame == NULL)
        return false;

    *frame = (struct stream_frame){.len = len, .raw_len = raw_len, .records = records};
    memcpy(frame->blocks, blocks, len);
    queue_push(&stream->frames, &frame->link);
    stream->frame_bytes += len;
    return true;
}

static void stream_frame(struct client *client, struct request *request,
                         const struct wire_header *header, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    struct scan_stream *stream = &scan->stream;
    struct wire_stream_header page;
    scan_wake(client, scan, now);

    if (len < WIRE_STREAM_HEADER || !frame_buffer(client, stream, body + WIRE_STREAM_HEADER,
                                                  (uint32_t)len - WIRE_STREAM_HEADER)) {
        scan_stream_stop(client, scan);
        return;
    }

    /* Only a page's last frame says where to continue. */
    if ((header->flags & KHO_FRAME_MORE) != 0)
        return;
    wire_stream_header_decode(body, &page);
    stream->position = page.next;
    /* Also read what is appended to the log during the stream, because compaction may move pending
     * records there. */
    stream->position.until = UINT64_MAX;

    /* Every page costs at least its nominal size, so that a source that makes no progress uses up
     * the budget too. */
    uint64_t scanned = page.done ? UINT64_MAX : kho_max(page.scanned, STREAM_PAGE_BYTES);
    stream->budget_bytes -= kho_min(stream->budget_bytes, scanned);
}

static void stream_request(struct client *client, struct kho_scan *scan, struct kho_now now);

static void stream_ended(struct client *client, struct request *request, int status,
                         struct kho_now now)
{
    struct kho_scan *scan = request->owner;
    scan_wake(client, scan, now);
    if (status == KHO_EDEADLINE) {
        scan->stream.failure_score += STREAM_FAILURE_SCORE_MAX;
        return;
    }
    if (status != 0) {
        bool transient = status == KHO_EBUSY || status == KHO_EEPOCHOLD;
        scan->stream.failure_score += transient ? 1 : STREAM_FAILURE_SCORE_MAX / 2;
        return;
    }
    scan->stream.failure_score = 0;
    stream_request(client, scan, now);
}

/* Requests the next page, if one is needed now and the source is still usable. */
static void stream_request(struct client *client, struct kho_scan *scan, struct kho_now now)
{
    const struct scan_stream *stream = &scan->stream;
    if (scan_in_flight(scan) || stream->budget_bytes == 0 ||
        stream->failure_score >= STREAM_FAILURE_SCORE_MAX ||
        stream->frame_bytes >= STREAM_READ_AHEAD_BYTES)
        return;

    /* A new map may have renumbered or removed the source since the plan. */
    int node = map_node_by_incarnation(&client->map, &scan->source.incarnation);
    if (node < 0 || scan->source.shard >= client->endpoints[node]->shards)
        return;

    struct wire_stream_request query = {
        .from = stream->position, .limit = STREAM_PAGE_BYTES, .frame = KHO_FRAME_RAW_MAX};
    wire_stream_request_encode(&query, scan->request_body);
    scan->request = (struct request){.type = WIRE_STREAM,
                                     .label = &scan->part.label,
                                     .count = 1,
                                     .body = scan->request_body,
                                     .body_len = scan_query_bytes(scan->partition_count),
                                     .deadline_ns = now.mono_ns + STREAM_TIMEOUT_NS,
                                     .stall_ns = STREAM_TIMEOUT_NS,
                                     .frame = stream_frame,
                                     .end = stream_ended,
                                     .owner = scan};

    /* If nothing is sent, the stream ends, and the REMAINDER phase lists the pending records. */
    (void)request_send(client, &scan->request, (uint32_t)node, scan->source.shard, now);
}

/* --- Records ---------------------------------------------------------------------------------- */

struct streamed {
    struct record record;
    struct pending_set *pending_set;
    struct key_fingerprint fingerprint;
};

static void streamed_find_pending_set(struct kho_scan *scan, struct streamed *streamed)
{
    const struct record *r = &streamed->record;
    struct key_hash hash;
    uint32_t partition = key_locate(&scan->keys, r->key, r->key_len, &hash);
    streamed->pending_set = &scan->partitions[partition].pending_set;
    streamed->fingerprint = key_fingerprint(hash);
    kho_prefetch_write(streamed->pending_set);
}

static void streamed_return_if_pending(struct kho_scan *scan, const struct streamed *streamed,
                                       struct scan_records *records)
{
    static const struct kho_result blank;
    const struct record *r = &streamed->record;

    /* Taking the record comes last, so that one that fails a check stays pending for the REMAINDER
     * phase. */
    if (streamed->pending_set->pending == 0 || r->collection != scan->part.collection ||
        r->codec != KHO_CODEC_NONE || record_is_tombstone(r) || !record_value_matches(r) ||
        !pending_set_take(streamed->pending_set, streamed->fingerprint, r->version))
        return;
    scan->pending--;

    struct kho_result *result = &records->results[records->count++];
    *result = blank;
    struct version origin = record_origin(r);
    result->version = (struct kho_version){origin.counter, origin.writer};
    result->expires_s = r->expires_s;
    result->key = r->key;
    result->key_len = r->key_len;
    result->value = r->value;
    result->value_len = r->raw_len;
    memcpy(result->hash, r->hash.bytes, sizeof result->hash);
}

/* Appends to `records` those records of one decompressed block (`raw`) that are pending, and marks
 * them as returned. It decodes at most as many records as the header declares.
 *
 * The records are processed in batches of STREAM_PREFETCH_BATCH, so that their lookups in the
 * pending sets can be prefetched together. A malformed record ends the block, and its whole batch
 * is dropped. The dropped records stay pending, and the REMAINDER phase returns them. */
static void block_collect_pending(struct kho_scan *scan, const struct wire_block_header *header,
                                  const uint8_t *raw, struct scan_records *records)
{
    struct streamed group[STREAM_PREFETCH_BATCH];
    uint32_t at = 0;
    for (uint32_t first = 0; first < header->records; first += STREAM_PREFETCH_BATCH) {
        uint32_t count = (uint32_t)kho_min(STREAM_PREFETCH_BATCH, header->records - first);
        for (uint32_t i = 0; i < count; i++) {
            int used = record_decode(raw + at, header->raw_len - at, &group[i].record);
            if (used < 0)
                return;
            at += (uint32_t)used;
            streamed_find_pending_set(scan, &group[i]);
        }

        /* Prefetch in a separate loop: the shorter the loop, the more cache misses overlap. */
        for (uint32_t i = 0; i < count; i++)
            pending_set_prefetch(group[i].pending_set, group[i].fingerprint);
        for (uint32_t i = 0; i < count; i++)
            streamed_return_if_pending(scan, &group[i], records);
    }
}

/* Decompresses a frame, and returns its pending records. Their keys and values lie in the
 * allocation of the results. Returns 0 or -ENOMEM. */
static int frame_collect_pending(struct client *client, struct kho_scan *scan,
                                 const struct stream_frame *frame, struct scan_records *ret_records)
{
    struct kho_result *results =
        client_allocate(client, frame->records * sizeof *results + frame->raw_len);
    if (results == NULL)
        return -ENOMEM;
    *ret_records = (struct scan_records){.results = results};
    uint8_t *raw = (uint8_t *)(results + frame->records);

    for (uint32_t at = 0; at < frame->len;) {
        struct wire_block_header header;
        int used = wire_block_header_decode(frame->blocks + at, frame->len - at, &header);
        KHO_ASSERT(used > 0);

        /* A block that does not decompress is skipped. Its records stay pending. */
        if (LZ4_decompress_safe((const char *)frame->blocks + at + WIRE_BLOCK_HEADER, (char *)raw,
                                (int)header.stored_len, (int)header.raw_len) == (int)header.raw_len)
            block_collect_pending(scan, &header, raw, ret_records);
        raw += header.raw_len;
        at += (uint32_t)used;
    }
    return 0;
}

int scan_stream_next(struct client *client, struct kho_scan *scan, struct kho_now now,
                     struct scan_records *ret_records)
{
    if (scan->pending == 0) {
        scan_stream_stop(client, scan);
        return 0;
    }

    stream_request(client, scan, now);
    if (queue_empty(&scan->stream.frames))
        return 0;

    struct stream_frame *frame =
        KHO_CONTAINER_OF(scan->stream.frames.next, struct stream_frame, link);
    int rc = frame_collect_pending(client, scan, frame, ret_records);
    if (rc != 0)
        return rc;
    frame_free(client, &scan->stream, frame);
    return 1;
}
