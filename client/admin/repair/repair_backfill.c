/* repair_backfill.c: loads replicas that lack most of their records, because the node has joined,
 * has replaced another, or has been reinitialised.
 *
 * A normal repair would look up these records one by one. In a backfill, a source shard sends its
 * log in disk order and still compressed, and the client forwards the blocks to the target shard
 * (WRITE_BLOCKS). A stream connects one source shard to one target shard, and a source shard serves
 * one stream at a time. Each partition has one source: the complete replica that can supply the
 * most partitions. Few sources are better than many, because each source reads its whole log in any
 * case, and can send a block unchanged only if the target needs all its records.
 *
 * A backfill may miss large records, records that compaction moves meanwhile, and records that a
 * node refuses. The next pass finds these differences and copies them normally. Clearing a damage
 * marker or finishing a rebalance never relies on the backfill, so a failure only costs time. The
 * target does not store a record again if it has received it in the meantime.
 *
 * Only chosen versions may be copied (R8). A replica is therefore a source only if Q old replicas
 * reported its digest, and the stream ends at a commit that was durable before the digests were
 * taken. A streamed record is still live, so it was live then, and Q replicas had it. A restart
 * after corruption could make an older record live again, so the stream also ends if the connection
 * to the source is renewed.
 *
 * After an unrelated change of the map, a stream reads its unfinished pages again. A record is thus
 * written only in the epoch in which it was read (R7).
 *
 * The target trusts whatever an admin sends. In a secured cluster, the client therefore checks that
 * the source is a replica of each record, and ends the stream otherwise.
 *
 * A backfill is worthwhile only if the target needs enough of what the source reads
 * (BACKFILL_WANTED_DIVISOR). The partitions are grouped by their number of complete copies, and the
 * backfill covers the group with the fewest copies for which it is worthwhile. If it is worthwhile
 * for no single group, all groups are considered together. A partition that needs only a normal
 * repair is repaired before the backfill if it has no more copies than the backfill's partitions,
 * and otherwise after it (repair_next_partition()). */
#include "client/admin/repair/repair_backfill.h"

#include <lz4.h>

#include <internal/proto/value_codec.h>

#include "client/admin/repair/repair_throttle.h"

#define BACKFILL_STREAMS_MAX    128u
#define BACKFILL_ACTIVE_MAX     16u /* maximum number of streams that run at once */
#define BACKFILL_WANTED_DIVISOR 8u  /* a target must need 1/N of a log, or it is not streamed */
/* A cluster with more nodes than this gets no backfill, because two of its nodes share too few
 * partitions to make reading a whole log worthwhile. */
#define BACKFILL_NODES_MAX 64u
/* A replica is backfilled only if its record count is at most the fullest replica's divided by
 * this, because a backfill also sends the records that the replica already has. */
#define BACKFILL_NEARLY_EMPTY_DIVISOR 16u
/* A partition is not backfilled if the average record size of its largest collection exceeds this
 * many bytes, because copying such records one by one is just as fast. */
#define BACKFILL_RECORD_MAX 4096u
/* Used instead of a copy count for a partition that is not backfilled. */
#define BACKFILL_NONE       255u
#define BACKFILL_PAGE_BYTES (4u << 20) /* log bytes that a source scans per request (one page) */
/* Reading pauses while more bytes than this are in flight to the target. */
#define BACKFILL_IN_FLIGHT_BYTES (2u << 20)
/* When throttled, pages and frames are smaller, so that other requests are not delayed for long.
 * Log bytes that the source scans count towards the rate, divided by BACKFILL_SCAN_COST_DIVISOR. */
#define BACKFILL_THROTTLED_FRAME   (32u << 10)
#define BACKFILL_SCAN_COST_DIVISOR 4u

struct backfill_write {
    struct queue link; /* link in the stream's `writes` */
    struct backfill_stream *stream;
    struct request request;
    struct wire_stream_position page; /* the start of the page that the blocks are from */
    uint32_t raw_len;
    uint8_t body[];
};

struct backfill_stream {
    struct repair *repair;
    uint32_t source, source_shard;
    uint32_t target, target_shard;
    uint64_t bytes; /* bytes that the target needs from this source */
    /* Body of the STREAM request: the fixed part, then one byte per partition. The byte is the
     * target's replica index, or KHO_STREAM_NOTHING if the partition is not wanted. */
    uint8_t *request_body;
    struct wire_stream_position page;    /* where the latest request began */
    struct wire_stream_header last_page; /* where the previous response ended */
    /* The stream ends if the connection to the source was made after this time. */
    uint64_t connected_by_ns;
    struct request read;
    bool reading;             /* a request for a page is in flight */
    bool begun, exhausted;    /* once `exhausted` is set, no more pages are requested */
    struct queue writes;      /* the struct backfill_write entries in flight */
    uint64_t bytes_in_flight; /* total size of `writes` */
    /* A step covers a page and its writes, or lasts until the next page is requested. */
    struct throttle_step step;
    uint32_t throttled_page_bytes;
};

struct repair_backfill {
    struct backfill_stream streams[BACKFILL_STREAMS_MAX];
    uint32_t count;
    uint32_t partitions;
    uint32_t partitions_reported; /* how many of them result.partitions_done includes */
    uint64_t sent_bytes;          /* uncompressed, like the streams' `bytes` */
    /* Per node, the number of partitions for which it could be the source. */
    uint32_t suppliable_partitions[BACKFILL_NODES_MAX];
};

/* --- Life cycle ------------------------------------------------------------------------------- */

/* Cancels the requests in flight, and returns to the first page that is not stored completely. */
static void stream_rewind(struct client *client, struct backfill_stream *stream)
{
    if (!queue_empty(&stream->writes))
        stream->page = KHO_CONTAINER_OF(stream->writes.next, struct backfill_write, link)->page;
    if (stream->reading || !queue_empty(&stream->writes)) {
        stream->last_page = (struct wire_stream_header){.next = stream->page};
        stream->reading = stream->exhausted = false;
    }

    request_drop(client, &stream->read);
    throttle_cancel(&stream->step);
    QUEUE_FOREACH_SAFE (link, &stream->writes) {
        struct backfill_write *write = KHO_CONTAINER_OF(link, struct backfill_write, link);
        request_drop(client, &write->request);
        client_release(client, write);
    }
    queue_init(&stream->writes);
    stream->bytes_in_flight = 0;
}

void repair_backfill_suspend(struct client *client, struct repair *repair)
{
    for (uint32_t i = 0; repair->backfill != NULL && i < repair->backfill->count; i++)
        stream_rewind(client, &repair->backfill->streams[i]);
}

void repair_backfill_stop(struct client *client, struct repair *repair)
{
    struct repair_backfill *backfill = repair->backfill;
    if (backfill == NULL)
        return;
    repair_backfill_suspend(client, repair);
    repair->backfill = NULL;
    for (uint32_t i = 0; i < backfill->count; i++)
        client_release(client, backfill->streams[i].request_body);
    client_release(client, backfill);
    memset(repair->backfilling, 0, (repair->partitions + 7) / 8);
}

/* --- Planning --------------------------------------------------------------------------------- */

/* The record counts of a partition's replicas, for the collection that has the most bytes in the
 * partition. */
struct backfill_view {
    uint16_t nodes[REPLICA_INDEXES_MAX];
    uint64_t counts[REPLICA_INDEXES_MAX];
    /* The replica can be a source: it has the most records, no damage, and only chosen versions. */
    bool complete[REPLICA_INDEXES_MAX];
    uint32_t replica_count, replicas, sources;
    /* Number of undamaged replicas that are nearly complete. They may lack a small share of the
     * records, to allow for writes in flight. */
    uint32_t copies;
    uint64_t max_records, bytes;
};

/* Returns true if a quorum has the same digest as the node, for this collection and partition. It
 * also returns true if the node has no such records, because it then sends none. */
static bool table_is_chosen(const struct client *client, const struct repair *repair, uint32_t node,
                            const struct map_collection *collection, uint32_t partition)
{
    const struct wire_digest_entry *own =
        digest_set_find(&repair->digest_set, node, collection->id, partition);
    if (own == NULL || own->count == 0)
        return true;

    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count =
        placements_nodes(&client->map, partition, collection->replicas, nodes, &placements);
    replica_mask_t equal = 0;
    for (uint32_t k = 0; k < count; k++) {
        const struct wire_digest_entry *other =
            digest_set_find(&repair->digest_set, nodes[k], collection->id, partition);
        if (repair_has_digests(repair, nodes[k]) && other != NULL && digests_equal(own, other))
            equal |= replica_bit(k);
    }

    /* During a rebalance, a version must be chosen in the old placement (R8.8). */
    return placement_has_quorum(placements.previous, equal);
}

/* Returns true if a quorum had all of the node's records in the partition, so all may be copied. */
static bool partition_is_chosen(const struct client *client, const struct repair *repair,
                                uint32_t node, uint32_t partition)
{
    if (KHO_MUTATION(backfill_copies_unchosen))
        return true;
    for (uint32_t c = 0; c < client->map.collection_count; c++) {
        struct map_collection collection;
        map_collection(&client->map, c, &collection);
        if (!table_is_chosen(client, repair, node, &collection, partition))
            return false;
    }
    return repair->digest_epoch == client->map.epoch;
}

/* Describes a partition's replicas by its largest collection, which dominates the cost of the
 * copy. */
static void view_build(const struct client *client, const struct repair *repair, uint32_t partition,
                       struct backfill_view *ret)
{
    *ret = (struct backfill_view){0};
    for (uint32_t c = 0; c < client->map.collection_count; c++) {
        struct backfill_view view = {0};
        struct map_collection collection;
        struct placements placements;
        map_collection(&client->map, c, &collection);
        view.replicas = collection.replicas;
        view.replica_count =
            placements_nodes(&client->map, partition, view.replicas, view.nodes, &placements);

        for (uint32_t k = 0; k < view.replica_count; k++) {
            const struct wire_digest_entry *entry =
                repair_has_digests(repair, view.nodes[k])
                    ? digest_set_find(&repair->digest_set, view.nodes[k], collection.id, partition)
                    : NULL;
            view.counts[k] = entry != NULL ? entry->count : 0;
            if (view.counts[k] <= view.max_records)
                continue;
            view.max_records = view.counts[k];
            view.bytes = entry->bytes;
        }

        if (view.bytes > ret->bytes)
            *ret = view;
    }

    /* A source sends all collections of the partition, so its records must be chosen in all of them
     * (R8.8). */
    for (uint32_t k = 0; k < ret->replica_count; k++) {
        const struct repair_node *node = &repair->nodes[ret->nodes[k]];
        ret->complete[k] = ret->counts[k] == ret->max_records &&
                           !repair_bit(node->damaged, partition) &&
                           partition_is_chosen(client, repair, ret->nodes[k], partition);
        ret->sources += ret->complete[k];
        ret->copies +=
            ret->counts[k] >= ret->max_records - ret->max_records / BACKFILL_NEARLY_EMPTY_DIVISOR &&
            !repair_bit(node->damaged, partition);
    }
}

/* Returns the node index of the complete replica that can supply the most partitions. */
static uint32_t view_choose_source(const struct repair_backfill *backfill,
                                   const struct backfill_view *view)
{
    uint32_t source = UINT32_MAX;
    for (uint32_t k = 0; k < view->replica_count; k++) {
        uint32_t node = view->nodes[k];
        if (view->complete[k] &&
            (source == UINT32_MAX ||
             backfill->suppliable_partitions[node] > backfill->suppliable_partitions[source] ||
             (backfill->suppliable_partitions[node] == backfill->suppliable_partitions[source] &&
              node < source)))
            source = node;
    }
    KHO_ASSERT(source != UINT32_MAX);
    return source;
}

/* Limits a new stream to the records that its source node had before it reported its digests. */
static void stream_limit_to_digests(const struct repair *repair, struct backfill_stream *stream)
{
    const struct repair_marker_query *query =
        repair_marker_query_of(repair, stream->source, stream->source_shard);
    /* Start at segment 1, the lowest id. With segment 0, the source would choose `until` itself. */
    stream->last_page.next = (struct wire_stream_position){.segment = 1, .until = query->durable};
    stream->connected_by_ns = query->responded_ns;
}

/* Finds or creates the stream between the partition's shards on the two nodes. Returns NULL if the
 * stream limit is reached or memory runs out. */
static struct backfill_stream *stream_find_or_create(struct client *client, struct repair *repair,
                                                     uint32_t source, uint32_t target,
                                                     uint32_t partition)
{
    struct repair_backfill *backfill = repair->backfill;
    uint32_t source_shard = routing_shard(client, source, partition);
    uint32_t target_shard = routing_shard(client, target, partition);
    for (uint32_t i = 0; i < backfill->count; i++) {
        struct backfill_stream *stream = &backfill->streams[i];
        if (stream->source == source && stream->source_shard == source_shard &&
            stream->target == target && stream->target_shard == target_shard)
            return stream;
    }

    if (backfill->count == BACKFILL_STREAMS_MAX)
        return NULL;
    uint8_t *query = client_allocate(client, WIRE_STREAM_REQUEST + (size_t)repair->partitions);
    if (query == NULL)
        return NULL;
    memset(query + WIRE_STREAM_REQUEST, KHO_STREAM_NOTHING, repair->partitions);

    struct backfill_stream *stream = &backfill->streams[backfill->count++];
    *stream = (struct backfill_stream){.repair = repair,
                                       .source = source,
                                       .source_shard = source_shard,
                                       .target = target,
                                       .target_shard = target_shard,
                                       .request_body = query,
                                       .step.shard_count = 2,
                                       .throttled_page_bytes = THROTTLE_STEP_BYTES,
                                       .connected_by_ns = CLIENT_NEVER};

    /* Only the records that the digests have shown to be chosen may be copied (R8.8), so the stream
     * stops before later ones. */
    if (!KHO_MUTATION(backfill_after_digests))
        stream_limit_to_digests(repair, stream);
    queue_init(&stream->writes);
    return stream;
}

/* Returns true if replica `k` needs a backfill. Callers check only the replicas of the new
 * placement, which have the lowest indices. */
static bool view_needs_backfill(const struct repair *repair, const struct backfill_view *view,
                                uint32_t k)
{
    return repair_has_digests(repair, view->nodes[k]) &&
           view->counts[k] <= view->max_records / BACKFILL_NEARLY_EMPTY_DIVISOR;
}

/* Returns the number of nearly complete copies of a partition that needs a backfill. It also
 * increments `suppliable_partitions` for each node that could be its source. Returns BACKFILL_NONE
 * if no replica needs a backfill, if the partition has already had one, if there is no source, or
 * if the records are large. */
static uint8_t partition_copies(const struct client *client, struct repair *repair,
                                uint32_t partition)
{
    struct backfill_view view;
    if (!repair_bit(repair->needs_work, partition) || repair_bit(repair->backfilled, partition))
        return BACKFILL_NONE;

    view_build(client, repair, partition, &view);
    if (view.sources == 0 || view.max_records == 0 ||
        view.bytes / view.max_records > BACKFILL_RECORD_MAX)
        return BACKFILL_NONE;

    uint32_t lacking = 0;
    for (uint32_t k = 0; k < view.replicas; k++)
        lacking += view_needs_backfill(repair, &view, k);
    if (lacking == 0)
        return BACKFILL_NONE;

    for (uint32_t k = 0; k < view.replica_count; k++)
        repair->backfill->suppliable_partitions[view.nodes[k]] += view.complete[k];
    return (uint8_t)view.copies;
}

static void plan_partition(struct client *client, struct repair *repair, uint32_t partition)
{
    struct backfill_view view;
    view_build(client, repair, partition, &view);
    for (uint32_t k = 0; k < view.replicas; k++) {
        uint32_t target = view.nodes[k];
        if (!view_needs_backfill(repair, &view, k))
            continue;
        struct backfill_stream *stream = stream_find_or_create(
            client, repair, view_choose_source(repair->backfill, &view), target, partition);
        if (stream == NULL)
            continue;
        stream->request_body[WIRE_STREAM_REQUEST + partition] = (uint8_t)k;
        stream->bytes += view.bytes;
        stream->step.restores |= repair_restores(client, repair, partition);
    }
}

/* Returns the number of streams that have the same source shard as this one. */
static uint32_t stream_target_count(const struct repair_backfill *backfill,
                                    const struct backfill_stream *stream)
{
    uint32_t targets = 0;
    for (uint32_t i = 0; i < backfill->count; i++)
        targets += backfill->streams[i].source == stream->source &&
                   backfill->streams[i].source_shard == stream->source_shard;
    return targets;
}

/* Returns true if the target needs enough bytes to justify reading the source's whole log.
 * `targets` is the number of streams from this source shard, which reads its log once for each. */
static bool stream_is_worthwhile(struct client *client, const struct backfill_stream *stream,
                                 uint32_t targets)
{
    const struct digest_set_node *digests = &stream->repair->digest_set.nodes[stream->source];
    uint64_t bytes = 0;
    for (size_t i = 0; i < digests->count; i++)
        if (routing_shard(client, stream->source, digests->entries[i].partition) ==
            stream->source_shard)
            bytes += digests->entries[i].bytes;
    return stream->bytes >= bytes / BACKFILL_WANTED_DIVISOR * targets;
}

static void plan_reset(struct client *client, struct repair *repair)
{
    struct repair_backfill *backfill = repair->backfill;
    for (uint32_t i = 0; i < backfill->count; i++)
        client_release(client, backfill->streams[i].request_body);
    backfill->count = backfill->partitions = 0;
    memset(repair->backfilling, 0, (repair->partitions + 7) / 8);
}

/* Plans streams for the partitions whose number of copies, copies[partition], is from `min_copies`
 * to `max_copies`. Returns false if no stream is worthwhile. If the two bounds are equal, it also
 * returns false if the streams cover less than half of those partitions. */
static bool plan_streams(struct client *client, struct repair *repair, const uint8_t *copies,
                         uint32_t min_copies, uint32_t max_copies)
{
    struct repair_backfill *backfill = repair->backfill;
    uint32_t wanted = 0;
    for (uint32_t p = 0; p < repair->partitions; p++) {
        if (copies[p] < min_copies || copies[p] > max_copies)
            continue;
        plan_partition(client, repair, p);
        wanted++;
    }

    uint32_t count = backfill->count, targets[BACKFILL_STREAMS_MAX];
    for (uint32_t i = 0; i < count; i++)
        targets[i] = stream_target_count(backfill, &backfill->streams[i]);

    /* Keep only the worthwhile streams. Their targets were counted first, because this loop
     * overwrites the array. */
    backfill->count = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct backfill_stream *stream = &backfill->streams[i];
        if (!stream_is_worthwhile(client, stream, targets[i])) {
            client_release(client, stream->request_body);
            continue;
        }

        for (uint32_t p = 0; p < repair->partitions; p++)
            if (stream->request_body[WIRE_STREAM_REQUEST + p] != KHO_STREAM_NOTHING &&
                !repair_bit(repair->backfilling, p)) {
                repair_bit_set(repair->backfilling, p);
                backfill->partitions++;
            }

        /* An empty queue points to itself, so it must be initialised again after the move. */
        struct backfill_stream kept = *stream;
        backfill->streams[backfill->count] = kept;
        queue_init(&backfill->streams[backfill->count++].writes);
    }

    if (min_copies == max_copies && 2 * backfill->partitions < wanted)
        plan_reset(client, repair);
    return backfill->count > 0;
}

void repair_backfill_plan(struct client *client, struct repair *repair)
{
    repair_backfill_stop(client, repair);

    /* The work postpones the partitions with more copies than `backfill_copies`, so this value
     * postpones none. A stream has all collections, so the repair of a single one gets no
     * backfill. */
    repair->backfill_copies = REPLICA_INDEXES_MAX;
    if (!repair->all_collections || repair->node_count > BACKFILL_NODES_MAX)
        return;

    uint8_t *copies = client_allocate(client, repair->partitions);
    repair->backfill = client_allocate_zeroed(client, sizeof *repair->backfill);
    if (copies != NULL && repair->backfill != NULL) {
        uint32_t copy_counts_seen =
            0; /* bit n is set if a partition with n copies needs a backfill */
        for (uint32_t p = 0; p < repair->partitions; p++) {
            copies[p] = partition_copies(client, repair, p);
            if (copies[p] == BACKFILL_NONE)
                continue;
            copy_counts_seen |= 1u << copies[p];
            repair->copies[p] = copies[p]; /* this sets its priority in case it is not backfilled */
        }

        /* The fewer copies a partition has, the more urgent it is. The first group that is
         * worthwhile therefore gets the backfill. */
        uint32_t n = 0;
        while (n <= REPLICA_INDEXES_MAX &&
               ((copy_counts_seen >> n & 1) == 0 || !plan_streams(client, repair, copies, n, n)))
            n++;
        repair->backfill_copies = (uint32_t)kho_min(n, (uint64_t)REPLICA_INDEXES_MAX);

        /* If no group is worthwhile alone, all of them together may be. */
        if (n > REPLICA_INDEXES_MAX && copy_counts_seen != 0)
            (void)plan_streams(client, repair, copies, 0, REPLICA_INDEXES_MAX);
    }

    client_release(client, copies);
    if (repair->backfill != NULL && repair->backfill->count == 0)
        repair_backfill_stop(client, repair); /* the pass runs without a backfill */
}

/* --- Streams ---------------------------------------------------------------------------------- */

static void write_frame(struct client *client, struct request *request,
                        const struct wire_header *header, const uint8_t *body, size_t len,
                        struct kho_now now)
{
    struct backfill_write *write = KHO_CONTAINER_OF(request, struct backfill_write, request);
    struct kho_repair_result *result = &write->stream->repair->result;
    uint32_t stored = 0;
    (void)client;
    (void)now;

    for (uint32_t i = 0; i < header->count && len >= WIRE_STATUS_RESPONSE; i++) {
        int32_t status = (int32_t)kho_load32(body);
        stored += status == 0;
        /* After these errors, all further writes would fail too. The next pass encounters the error
         * again and reports it. */
        if (status == KHO_ENOSPACE || status == KHO_EFULL || status == KHO_EREADONLY)
            write->stream->exhausted = true;
        body += WIRE_STATUS_RESPONSE;
        len -= WIRE_STATUS_RESPONSE;
    }

    /* The blocks do not give the size of each record, so the bytes are an estimate. */
    result->records_copied += stored;
    result->records_backfilled += stored;
    result->bytes_copied += (uint64_t)write->raw_len * stored / request->count;
}

static void write_ended(struct client *client, struct request *request, int status)
{
    struct backfill_write *write = KHO_CONTAINER_OF(request, struct backfill_write, request);
    struct backfill_stream *stream = write->stream;
    queue_remove(&write->link);
    stream->bytes_in_flight -= request->body_len;
    client_release(client, write);
    stream->exhausted |= status != 0;
}

static bool node_holds_record(const struct map *map, uint32_t node, const struct record *record)
{
    struct map_collection collection;
    struct key_hash hash;
    if (!map_find_collection(map, record->collection, &collection))
        return false;
    struct key_scheme scheme = map_key_scheme(map, record->collection);
    uint32_t partition = key_locate(&scheme, record->key, record->key_len, &hash);
    return map_is_replica_in_any_placement(map, partition, collection.replicas, node);
}

/* Returns true if `node` is a replica of every record in the compressed block at `stored`. */
static bool node_holds_block(const struct client *client, uint32_t node,
                             const struct wire_block_header *header, const uint8_t *stored)
{
    _Static_assert(KHO_BLOCK_RAW_MAX <= KHO_CHUNK_MAX, "a block must fit in the scratch buffer");
    uint8_t *raw = client->chunk_scratch;
    if (LZ4_decompress_safe((const char *)stored, (char *)raw, (int)header->stored_len,
                            (int)header->raw_len) != (int)header->raw_len)
        return false;
    for (uint32_t at = 0; at < header->raw_len;) {
        struct record record;
        int used = record_decode(raw + at, header->raw_len - at, &record);
        if (used < 0 || !node_holds_record(&client->map, node, &record))
            return false;
        at += (uint32_t)used;
    }
    return true;
}

/* Forwards blocks unchanged to the target. */
static int stream_write(struct client *client, struct backfill_stream *stream, uint32_t records,
                        const uint8_t *blocks, uint32_t len, struct kho_now now)
{
    struct repair *repair = stream->repair;
    struct backfill_write *write = client_allocate(client, sizeof *write + len);
    if (write == NULL)
        return -ENOMEM;

    *write = (struct backfill_write){.stream = stream, .page = stream->page};
    memcpy(write->body, blocks, len);
    write->request = (struct request){.type = WIRE_WRITE_BLOCKS,
                                      .flags = KHO_FRAME_COPY,
                                      .count = (uint16_t)records,
                                      .body = write->body,
                                      .body_len = len,
                                      .frame = write_frame};

    /* The target trusts an admin. In a secured cluster, the client must therefore keep a source
     * from supplying records of which it is no replica. */
    bool trusted =
        client->map.security.level == KHO_SECURITY_OFF || KHO_MUTATION(backfill_any_partition);
    for (uint32_t at = 0; at < len;) {
        struct wire_block_header header;
        int used = wire_block_header_decode(blocks + at, len - at, &header);
        if (used < 0 || (!trusted && !node_holds_block(client, stream->source, &header,
                                                       blocks + at + WIRE_BLOCK_HEADER))) {
            client_release(client, write);
            return KHO_EMALFORMED;
        }
        write->raw_len += header.raw_len;
        at += (uint32_t)used;
    }

    if (repair_send(client, repair, &write->request, stream->target, stream->target_shard, now) !=
        0) {
        client_release(client, write);
        return -ENOMEM;
    }

    queue_push(&stream->writes, &write->link);
    stream->bytes_in_flight += len;
    repair->backfill->sent_bytes += write->raw_len;
    throttle_charge(&repair->throttle, &stream->step, write->raw_len, now.mono_ns);
    return 0;
}

static void read_frame(struct client *client, struct request *request,
                       const struct wire_header *header, const uint8_t *body, size_t len,
                       struct kho_now now)
{
    struct backfill_stream *stream = KHO_CONTAINER_OF(request, struct backfill_stream, read);
    int error = len < WIRE_STREAM_HEADER ? KHO_EMALFORMED : 0;

    /* A new connection may mean that the source has restarted, which can make an older record live
     * again. */
    if (request->session->state_since_ns > stream->connected_by_ns)
        error = KHO_EUNAVAILABLE;

    /* The last frame of the response says where the next page begins. */
    if (error == 0 && (header->flags & KHO_FRAME_MORE) == 0)
        wire_stream_header_decode(body, &stream->last_page);
    if (error == 0 && header->count > 0)
        error = stream_write(client, stream, header->count, body + WIRE_STREAM_HEADER,
                             (uint32_t)len - WIRE_STREAM_HEADER, now);

    /* A frame's callback cannot return an error. These flags take effect when a request ends. */
    stream->repair->out_of_memory |= error == -ENOMEM;
    stream->exhausted |= error != 0;
}

static void read_ended(struct request *request, int status, struct kho_now now)
{
    struct backfill_stream *stream = KHO_CONTAINER_OF(request, struct backfill_stream, read);
    struct repair *repair = stream->repair;
    stream->reading = false;

    /* A response that does not advance the position would make the stream request the same page for
     * ever. */
    struct wire_stream_request query;
    wire_stream_request_decode(stream->request_body, &query);
    const struct wire_stream_position *from = &query.from, *to = &stream->last_page.next;
    bool advanced =
        to->segment > from->segment || (to->segment == from->segment && to->offset > from->offset);

    /* A source that serves too many streams or lacks memory refuses the request. The stream then
     * ends, and the next pass copies the records without a backfill. */
    stream->exhausted |= status != 0 || stream->last_page.done || !advanced;

    /* Scanning the log loads the source even if little of it is sent, so it counts towards the rate
     * too. The source reports that amount itself, so the cap keeps a wrong report from stalling the
     * repair. */
    uint64_t scanned = kho_min(stream->last_page.scanned, UINT64_C(2) * query.limit);
    throttle_charge(&repair->throttle, &stream->step, scanned / BACKFILL_SCAN_COST_DIVISOR,
                    now.mono_ns);

    /* A stream reads one page at a time, so slower pages must be larger to reach the reserved
     * rate. */
    stream->throttled_page_bytes = throttle_serial_bytes(&stream->step, now.mono_ns);
}

/* Requests the next page of the source's log. */
static int stream_read(struct client *client, struct backfill_stream *stream, struct kho_now now)
{
    bool throttled = stream->repair->throttle.max_rate != 0;
    const struct wire_stream_request query = {
        .from = stream->last_page.next,
        .limit = throttled ? stream->throttled_page_bytes : BACKFILL_PAGE_BYTES,
        .frame = throttled ? BACKFILL_THROTTLED_FRAME : KHO_FRAME_RAW_MAX};
    wire_stream_request_encode(&query, stream->request_body);

    /* A request that fails must not be charged for the previous page's scan. If the pass is
     * suspended, stream_rewind() returns to `page`. */
    stream->last_page.scanned = 0;
    stream->page = query.from;

    /* From now until it ends, the stream occupies its source shard and counts as running, even
     * between two pages (stream_may_begin()). */
    stream->begun = true;

    stream->read = (struct request){.type = WIRE_STREAM,
                                    .count = 1,
                                    .body = stream->request_body,
                                    .body_len = WIRE_STREAM_REQUEST + stream->repair->partitions,
                                    .frame = read_frame};
    int rc = repair_send(client, stream->repair, &stream->read, stream->source,
                         stream->source_shard, now);
    stream->reading = rc == 0;
    return rc;
}

static bool stream_ended(const struct backfill_stream *stream)
{
    return stream->exhausted && !stream->reading && queue_empty(&stream->writes);
}

/* --- Scheduling the streams ------------------------------------------------------------------- */

/* Returns true if the stream's source shard is idle and fewer than BACKFILL_ACTIVE_MAX streams are
 * running. */
static bool stream_may_begin(const struct repair_backfill *backfill,
                             const struct backfill_stream *stream)
{
    uint32_t active = 0;
    for (uint32_t i = 0; i < backfill->count; i++) {
        const struct backfill_stream *other = &backfill->streams[i];
        if (!other->begun || stream_ended(other))
            continue;
        active++;
        if (other->source == stream->source && other->source_shard == stream->source_shard)
            return false;
    }
    return active < BACKFILL_ACTIVE_MAX;
}

/* Counts partitions as done in proportion to the bytes sent, so that the remaining time can be
 * estimated. In fact, a stream completes all its partitions only when it ends. */
static void backfill_report_progress(struct repair *repair, bool ended)
{
    struct repair_backfill *backfill = repair->backfill;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < backfill->count; i++)
        bytes += backfill->streams[i].bytes;
    uint32_t done = backfill->partitions;
    if (!ended && backfill->sent_bytes < bytes)
        done = (uint32_t)((double)backfill->sent_bytes / (double)bytes * done);
    repair->result.partitions_done += done - backfill->partitions_reported;
    backfill->partitions_reported = done;
}

/* Ends the backfill after all streams have completed or failed. The next pass finds what is still
 * missing. */
static void backfill_end(struct client *client, struct repair *repair)
{
    for (uint32_t p = 0; p < repair->partitions; p++)
        if (repair_bit(repair->backfilling, p))
            repair_bit_set(repair->backfilled, p);
    repair->interrupted = true;
    repair->backfill_count++;
    repair_backfill_stop(client, repair);
}

int repair_backfill(struct client *client, struct repair *repair, struct kho_now now)
{
    struct repair_backfill *backfill = repair->backfill;
    KHO_ASSERT(backfill != NULL);
    bool ended = true;

    /* End the finished steps first, so that the throttle lets other streams use their shards. */
    for (uint32_t i = 0; i < backfill->count; i++)
        if (!backfill->streams[i].reading && queue_empty(&backfill->streams[i].writes))
            throttle_end(&backfill->streams[i].step, now.mono_ns);

    for (uint32_t i = 0; i < backfill->count; i++) {
        struct backfill_stream *stream = &backfill->streams[i];
        ended = ended && stream_ended(stream);
        if (stream->exhausted || stream->reading ||
            stream->bytes_in_flight > BACKFILL_IN_FLIGHT_BYTES ||
            (!stream->begun && !stream_may_begin(backfill, stream)))
            continue;

        stream->step.shards[0] = repair_shard(client, repair, stream->source, stream->source_shard);
        stream->step.shards[1] = repair_shard(client, repair, stream->target, stream->target_shard);
        if (!repair_step_begin(client, repair, &stream->step, now))
            continue;
        if (stream_read(client, stream, now) != 0)
            return -ENOMEM;
    }

    backfill_report_progress(repair, ended);
    if (ended)
        backfill_end(client, repair);
    return ended ? REPAIR_DONE : REPAIR_PENDING;
}

int repair_backfill_request_ended(struct client *client, struct request *request, int status,
                                  struct kho_now now)
{
    struct repair *repair = request->owner;
    if (request->type == WIRE_STREAM)
        read_ended(request, status, now);
    else
        write_ended(client, request, status);
    return repair_backfill(client, repair, now);
}
