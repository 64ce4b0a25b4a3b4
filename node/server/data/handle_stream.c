/* serve_pull.c: PULL: small records of many partitions, in the order of the disk, for who fills a
 * replica or scans a collection (pull.h).
 *
 * Happy path: the ask's partitions are kept with the request; a job takes one block after the other
 * from the store and writes it into the frame as it is; the page ends when the log was looked at
 * for as long as was asked, and its last frame says where to go on. Pages of several who pull take
 * turns. What may fail: too many wait already, or there is no memory for one (KHO_EBUSY), also in
 * the middle of a page: what was sent until then counts, and the client goes on where the page
 * began. */
#include "node/server/data/handle_stream.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"

/* Each frame becomes one of WRITE_BLOCKS, which takes no more. */
enum { PULL_FRAME_BLOCKS = 64 };
/* Records that a pull looks at in a turn: some 0.2 ms, for which everybody else waits. */
enum { PULL_UNITS = 1024 };

/* Of what this node is no replica it may have something still, from before: that isn't given. The
 * previous layout is walked beside the table: a search of it for each partition took a millisecond
 * a page. */
static void pull_own(const struct serve *serve, uint8_t *wanted)
{
    const struct map *map = store_map(serve->store);
    uint32_t self = (uint32_t)store_map_self(serve->store);
    const uint8_t *row = map->previous;
    const uint8_t *rows_end = row + map->previous_count * map_row_size(map->width);
    for (uint32_t p = 0; p < map->partitions; p++) {
        bool moves = row < rows_end && kho_load32(row) == p;
        uint32_t rank = 0;
        while (wanted[p] != KHO_PULL_NOTHING && rank < map->width &&
               map_replica(map, p, rank) != self && !(moves && map_row_replica(row, rank) == self))
            rank++;
        wanted[p] = rank == map->width ? KHO_PULL_NOTHING : (uint8_t)kho_max(wanted[p], rank);
        if (moves)
            row += map_row_size(map->width);
    }
}

static bool all_zero(const uint8_t *bytes, size_t len)
{
    return bytes[0] == 0 && memcmp(bytes, bytes + 1, len - 1) == 0;
}

static int pull_allowed(const struct conn *conn, uint32_t collection)
{
    struct serve_policy policy = {0};
    if (collection != 0)
        return serve_policy(conn, &policy, collection, SERVE_VERB_LIST);
    return serve_allowed(conn, KHO_ALL, SERVE_VERB_LIST) ? 0 : KHO_EDENIED;
}

/* The request ends, in its turn or before. */
static void serve_pull_end(struct request *request)
{
    struct serve *serve = serve_of(request->conn);
    struct pull_line *line = &serve->pulls;
    uint32_t kept = 0;
    store_pull_end(serve->store, request, serve->host.now);
    for (uint32_t i = 0; i < line->count; i++)
        if (line->pages[i].request != request)
            line->pages[kept++] = line->pages[i];
    line->count = kept;
    if (kept == 0)
        return;
    serve_ready(line->pages[0].request->conn);
    serve->more_work = true; /* a connection may go when the turn's jobs are over */
}

enum serve_verdict serve_pull(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len)
{
    struct serve *serve = serve_of(conn);
    const struct map *map = store_map(serve->store);
    struct wire_pull_ask ask;
    uint32_t behind = WIRE_PULL_ASK + map->partitions;
    if (len != behind && len != behind + WIRE_PULL_COLLECTION)
        return SERVE_MALFORMED;
    wire_pull_ask_decode(body, &ask);
    if (ask.frame < KHO_BLOCK_RAW_MAX || ask.frame > KHO_FRAME_RAW_MAX)
        return SERVE_MALFORMED;
    if (len > behind)
        ask.collection = kho_load32(body + behind);
    int status =
        serve->pulls.count < SERVE_PULLS_MAX ? pull_allowed(conn, ask.collection) : KHO_EBUSY;
    if (status != 0) {
        serve_answer(conn, head->type, head->request, status);
        return SERVE_DONE;
    }
    struct request *request = request_begin(conn, head);
    if (request == NULL)
        return serve_wait(conn, CONN_WAIT_POOL);
    request->release = serve_pull_end;
    if (!request_body(request, map->partitions, false)) {
        request_end(request);
        conn->wait_bytes = map->partitions;
        conn->copy_waits = true;
        return serve_wait(conn, CONN_WAIT_SHARE);
    }
    memcpy(request->body, body + WIRE_PULL_ASK, map->partitions);
    ask.everywhere = all_zero(request->body, map->partitions);
    pull_own(serve, request->body);
    request->ask.limit = ask.frame;
    serve->pulls.pages[serve->pulls.count++] = (struct pull_page){.request = request, .ask = ask};
    job_begin(request);
    return SERVE_DONE;
}

/* page_bytes and page_entries are of the open frame: bytes that it unpacks to, and blocks. */
static void pull_write(struct request *request, const struct store_pulled_block *block)
{
    struct conn *conn = request->conn;
    const struct wire_block_head head = {
        .raw_len = block->raw_len, .stored_len = block->stored_len, .records = block->records};
    if (conn_frame_body(conn, request) != NULL &&
        (request->page_bytes + block->raw_len > request->ask.limit ||
         request->page_entries == PULL_FRAME_BLOCKS ||
         conn->frame.count + block->records > KHO_FRAME_ENTRIES_MAX))
        conn_frame_close(conn);
    if (conn_frame_body(conn, request) == NULL)
        request->page_bytes = request->page_entries = 0;
    uint32_t bytes = WIRE_BLOCK_HEAD + block->stored_len;
    uint8_t *to = conn_frame(conn, request, WIRE_PULL, request->id, WIRE_PULL_HEAD, bytes);
    if (to == NULL)
        return;
    wire_block_head_encode(&head, to);
    memcpy(to + WIRE_BLOCK_HEAD, block->stored, block->stored_len);
    conn_frame_added(conn, bytes, block->records);
    request->page_bytes += block->raw_len;
    request->page_entries++;
}

static enum job_result pull_finish(struct request *request, int32_t status)
{
    struct conn *conn = request->conn;
    struct wire_pull_head head;
    store_pull_place(serve_of(conn)->store, &head);
    if (status == 0 &&
        conn_frame(conn, request, WIRE_PULL, request->id, WIRE_PULL_HEAD, 0) != NULL) {
        wire_pull_head_encode(&head, conn_frame_body(conn, request));
        conn_frame_end(conn, 0, 0);
    } else if (status != 0) {
        request_answer(request, status);
    }
    request_end(request);
    return JOB_DONE;
}

static enum job_result pull_go_on(struct request *request, uint32_t *units)
{
    struct serve *serve = serve_of(request->conn);
    for (;;) {
        struct store_pulled_block block;
        if (request->conn->unsent >= CONN_UNSENT_MAX)
            return JOB_BLOCKED;
        if (!serve_may_write(serve, SHARE_BUFFER_LARGE))
            return JOB_STARVED;
        switch (store_pull_next(serve->store, units, &block)) {
        case STORE_PULLED_BLOCK:
            pull_write(request, &block);
            break;
        case STORE_PULLED_WAITS:
            return JOB_BLOCKED;
        case STORE_PULLED_PAUSES:
            return JOB_UNITS;
        case STORE_PULLED_END:
            return pull_finish(request, 0);
        case STORE_PULLED_FAILED:
            return pull_finish(request, KHO_EBUSY);
        }
    }
}

enum job_result serve_pull_step(struct request *request)
{
    struct serve *serve = serve_of(request->conn);
    struct pull_page *first = &serve->pulls.pages[0];
    if (first->request != request)
        return JOB_BLOCKED;
    if (!first->begun && store_pull(serve->store, request, &first->ask, request->body) != 0)
        return pull_finish(request, KHO_EBUSY);
    first->begun = true;
    uint32_t units = (uint32_t)kho_min(serve->units, PULL_UNITS);
    serve->units -= units;
    enum job_result result = pull_go_on(request, &units);
    serve->units += units;
    return result;
}
