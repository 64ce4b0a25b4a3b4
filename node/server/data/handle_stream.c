/* handle_stream.c: streams the small records of many partitions in disk order, for backfills and
 * scans (stream.h).
 *
 * The request keeps the list of wanted partitions. A coroutine takes blocks from the store and
 * copies them unchanged into response frames. The response to one request is called a page. A page
 * ends once the requested amount of the log has been examined, and its last frame has the next
 * position. Pages of different requests are served one at a time, in order of arrival.
 *
 * The status is KHO_EBUSY if too many requests are waiting, if memory is short or a read fails
 * transiently, or if a non-admin's page keeps other principals waiting for too long. That may
 * happen in the middle of a page. The records sent so far stay valid, and the client restarts the
 * page. */
#include "node/server/data/handle_stream.h"

#include "node/rpc/access.h"
#include "node/rpc/auditing.h"
#include "node/rpc/coroutine.h"

/* A backfill forwards each frame as one WRITE_BLOCKS, which allows at most this many blocks. */
enum { STREAM_FRAME_BLOCKS = 64 };
/* The maximum number of records that a stream examines per step. They take about 0.2 ms, during
 * which all other requests wait. */
enum { STREAM_UNITS = 1024 };
/* How long a non-admin principal's STREAM request may keep other principals' requests waiting. */
static const uint64_t STREAM_TURN_NS = 2ull * 1000 * 1000 * 1000;

/* Returns a node's lowest position among a partition's replicas in either placement, or map->width
 * if it has none. `previous` is the partition's row of the previous placement, or NULL. */
static uint32_t replica_index_of(const struct map *map, uint32_t partition, const uint8_t *previous,
                                 uint32_t node)
{
    for (uint32_t k = 0; k < map->width; k++) {
        if (map_replica(map, partition, k) == node)
            return k;
        if (previous != NULL && k < map->previous_width && map_row_replica(previous, k) == node)
            return k;
    }
    return map->width;
}

/* Restricts `wanted` to the data of which this node is a replica, because the node may still have
 * old data of other partitions. Partition p is read for the collections with more than wanted[p]
 * replicas (see STREAM in wire.h). `replica_index` is the node's position among the partition's
 * replicas, from 0, so the node holds only the collections with more than `replica_index` replicas.
 *
 * The previous placement is traversed alongside the current one, because searching it for each
 * partition would cost a millisecond per page. */
static void stream_restrict(const struct server *server, uint8_t *wanted)
{
    const struct map *map = store_map(server->store);
    uint32_t self = (uint32_t)store_map_self(server->store);
    const uint8_t *row = map->previous;
    const uint8_t *rows_end = row + map->previous_count * map_row_size(map->width);
    for (uint32_t p = 0; p < map->partitions; p++) {
        bool rebalancing = row < rows_end && kho_load32(row) == p;
        if (wanted[p] != KHO_STREAM_NOTHING) {
            uint32_t replica_index = replica_index_of(map, p, rebalancing ? row : NULL, self);
            wanted[p] = replica_index == map->width ? KHO_STREAM_NOTHING
                                                    : (uint8_t)kho_max(wanted[p], replica_index);
        }
        if (rebalancing)
            row += map_row_size(map->width);
    }
}

static bool all_zero(const uint8_t *bytes, size_t len)
{
    return bytes[0] == 0 && memcmp(bytes, bytes + 1, len - 1) == 0;
}

/* Returns 0 if the request may join the queue. A non-admin principal may fill half of it. */
static int stream_admit(const struct conn *conn, uint32_t collection)
{
    const struct server *server = server_of(conn);
    struct access_policy policy = {0};
    uint32_t own = 0;
    for (uint32_t i = 0; i < server->streams.count; i++)
        own += server->streams.pages[i].request->conn->account == conn->account;
    if (server->streams.count == SERVER_STREAMS_MAX ||
        (own >= SERVER_STREAMS_MAX / 2 && access_restricted(conn)))
        return KHO_EBUSY;
    return collection != 0 ? access_policy_load(server, &policy, collection) : 0;
}

/* Removes a request from the stream queue, whether or not it has run, and schedules the next. */
static void stream_release(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct stream_queue *queue = &server->streams;
    uint32_t remaining = 0;
    store_stream_end(server->store, request, server->shared.now);
    for (uint32_t i = 0; i < queue->count; i++)
        if (queue->pages[i].request != request)
            queue->pages[remaining++] = queue->pages[i];
    queue->count = remaining;

    if (remaining == 0)
        return;
    coroutine_schedule(queue->pages[0].request->conn);
    /* This may run after the step's coroutines, when a connection closes, so request another step.
     */
    server->more_work = true;
}

enum frame_result handle_stream(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len)
{
    struct server *server = server_of(conn);
    const struct map *map = store_map(server->store);
    struct wire_stream_request query;

    /* The fixed fields are followed by one byte per partition, and optionally by a collection. The
     * frames that the client asks for must be able to hold any block. */
    uint32_t collection_offset = WIRE_STREAM_REQUEST + map->partitions;
    if (len != collection_offset && len != collection_offset + WIRE_STREAM_COLLECTION)
        return FRAME_MALFORMED;
    wire_stream_request_decode(body, &query);
    if (query.frame < KHO_BLOCK_RAW_MAX || query.frame > KHO_FRAME_RAW_MAX)
        return FRAME_MALFORMED;
    if (len > collection_offset)
        query.collection = kho_load32(body + collection_offset);

    int status = stream_admit(conn, query.collection);
    if (status != 0) {
        request_send_status(conn, header->type, header->request, status);
        return FRAME_DONE;
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);
    request->release = stream_release;
    if (!request_body_allocate(request, map->partitions, false)) {
        request_undo(request);
        conn->wait_bytes = map->partitions;
        conn->wait_may_use_reserve = true;
        return backpressure_wait(conn, CONN_WAIT_BUDGET);
    }

    memcpy(request->body, body + WIRE_STREAM_REQUEST, map->partitions);

    /* A zero byte asks for a whole partition. If all are zero, the store may send whole blocks
     * without filtering them. This test must see the client's own bytes, which stream_restrict()
     * changes. */
    query.all_partitions = all_zero(request->body, map->partitions);
    stream_restrict(server, request->body);

    /* The dispatcher checks the right to this collection before each run. For a stream, `limit`
     * bounds the uncompressed bytes of a frame. */
    request->query.collection = query.collection;
    request->query.limit = query.frame;

    server->streams.pages[server->streams.count++] =
        (struct stream_page){.request = request, .query = query};
    coroutine_begin(request);
    return FRAME_DONE;
}

/* Appends a block to the response. page_bytes and page_entries count the uncompressed bytes and the
 * blocks of the open frame. */
static void stream_write(struct request *request, const struct store_stream_block *block)
{
    struct conn *conn = request->conn;
    const struct wire_block_header header = {
        .raw_len = block->raw_len, .stored_len = block->stored_len, .records = block->records};

    /* A backfill forwards each frame as one WRITE_BLOCKS, so a frame must stay within the limits of
     * that request. */
    if (conn_frame_body(conn, request) != NULL &&
        (request->page_bytes + block->raw_len > request->query.limit ||
         request->page_entries == STREAM_FRAME_BLOCKS ||
         conn->frame.count + block->records > KHO_FRAME_ENTRIES_MAX))
        conn_frame_seal_partial(conn);
    if (conn_frame_body(conn, request) == NULL)
        request->page_bytes = request->page_entries = 0;

    uint32_t bytes = WIRE_BLOCK_HEADER + block->stored_len;
    uint8_t *to =
        conn_frame_reserve(conn, request, WIRE_STREAM, request->id, WIRE_STREAM_HEADER, bytes);
    if (to == NULL)
        return;

    wire_block_header_encode(&header, to);
    memcpy(to + WIRE_BLOCK_HEADER, block->stored, block->stored_len);
    conn_frame_added(conn, bytes, block->records);

    request->tally.entries += block->records;
    request->page_bytes += block->raw_len;
    request->page_entries++;
}

static enum coroutine_result stream_finish(struct request *request, int32_t status)
{
    struct conn *conn = request->conn;
    struct wire_stream_header header;
    store_stream_position(server_of(conn)->store, &header);
    if (status == 0 && conn_frame_reserve(conn, request, WIRE_STREAM, request->id,
                                          WIRE_STREAM_HEADER, 0) != NULL) {
        wire_stream_header_encode(&header, conn_frame_body(conn, request));
        conn_frame_end(conn, 0, 0);
    } else if (status != 0) {
        request_respond(request, status);
    }
    request_end(request);
    return COROUTINE_DONE;
}

static enum coroutine_result stream_continue(struct request *request, uint32_t *units)
{
    struct server *server = server_of(request->conn);
    for (;;) {
        struct store_stream_block block;
        if (request->conn->unsent_bytes >= CONN_UNSENT_MAX)
            return COROUTINE_BLOCKED;
        if (!coroutine_may_write(server, RESPONSE_BUFFER_LARGE))
            return COROUTINE_STARVED;
        switch (store_stream_next(server->store, units, &block)) {
        case STORE_STREAM_BLOCK:
            stream_write(request, &block);
            break;
        case STORE_STREAM_WAIT:
            return COROUTINE_BLOCKED;
        case STORE_STREAM_YIELD:
            return COROUTINE_YIELD;
        case STORE_STREAM_END:
            return stream_finish(request, 0);
        case STORE_STREAM_FAILED:
            return stream_finish(request, KHO_EBUSY);
        }
    }
}

enum coroutine_result handle_stream_run(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct stream_page *first = &server->streams.pages[0];
    KHO_ASSERT(server->streams.count > 0 && server->streams.count <= SERVER_STREAMS_MAX);

    /* The store has only one stream, so the pages take turns. */
    if (first->request != request)
        return COROUTINE_BLOCKED;

    if (!first->begun &&
        store_stream_begin(server->store, request, &first->query, request->body) != 0)
        return stream_finish(request, KHO_EBUSY);

    /* The page's whole range is logged before any record is sent. handle_stream_preempt() measures
     * the page's turn from now. */
    if (!first->begun) {
        first->begun_ns = server->shared.now.mono_ns;
        auditing_stream(request->conn, request->query.collection, request->body);
    }
    first->begun = true;

    /* The stream borrows a part of the step's work units, and returns those that it has not
     * used. */
    uint32_t units = (uint32_t)kho_min(server->work_units_left, STREAM_UNITS);
    server->work_units_left -= units;
    enum coroutine_result result = stream_continue(request, &units);
    server->work_units_left += units;
    return result;
}

void handle_stream_preempt(struct server *server)
{
    const struct stream_queue *queue = &server->streams;
    struct request *running = queue->pages[0].request;
    if (queue->count < 2 || !queue->pages[0].begun || !access_restricted(running->conn) ||
        server->shared.now.mono_ns - queue->pages[0].begun_ns < STREAM_TURN_NS)
        return;
    for (uint32_t i = 1; i < queue->count; i++)
        if (queue->pages[i].request->conn->account != running->conn->account) {
            coroutine_stop(running, KHO_EBUSY);
            return;
        }
}
