/* request.c: owns the pool of requests, and writes status responses.
 *
 * The pool grows in chunks up to SERVER_REQUESTS_MAX and never shrinks. A request is charged to
 * its connection from request_begin() to request_end(). If the pool is exhausted, request_begin()
 * returns NULL and the frame waits (backpressure.h). */
#include "node/rpc/request.h"

#include "node/rpc/auditing.h"
#include "node/rpc/gathering.h"
#include "node/rpc/shedding.h"
#include "node/rpc/write_queue.h"

enum { REQUESTS_PER_CHUNK = 64 };
struct request_chunk {
    struct queue link;
    struct request requests[REQUESTS_PER_CHUNK];
};

/* --- Requests in flight ----------------------------------------------------------------------- */

static bool request_chunk_add(struct server *server)
{
    if (server->requests_allocated + REQUESTS_PER_CHUNK > SERVER_REQUESTS_MAX)
        return false;
    struct request_chunk *chunk = buffers_allocate_admitted(&server->shared.budget, sizeof *chunk);
    if (chunk == NULL)
        return false;
    memset(chunk, 0, sizeof *chunk);
    queue_push(&server->request_chunks, &chunk->link);
    for (int i = 0; i < REQUESTS_PER_CHUNK; i++)
        queue_push(&server->free_requests, &chunk->requests[i].link);
    server->requests_allocated += REQUESTS_PER_CHUNK;
    return true;
}

void request_pool_fini(struct server *server)
{
    struct queue *link;
    while ((link = queue_pop(&server->request_chunks)) != NULL) {
        struct request_chunk *chunk = KHO_CONTAINER_OF(link, struct request_chunk, link);
        for (int i = 0; i < REQUESTS_PER_CHUNK; i++) {
            free(chunk->requests[i].statuses);
            free(chunk->requests[i].body);
            free((void *)chunk->requests[i].labels.bytes);
        }
        free(chunk);
    }
}

struct request *request_begin(struct conn *conn, const struct wire_header *header)
{
    struct server *server = server_of(conn);
    if (queue_empty(&server->free_requests) && !request_chunk_add(server))
        return NULL;

    /* The labels point into the frame, which is valid only until the handler returns. */
    const struct wire_labels *labels = &server->auditing.labels;
    uint8_t *copy = NULL;
    if (labels->len > 0 &&
        (copy = buffers_allocate_admitted(&server->shared.budget, labels->len)) == NULL)
        return NULL;

    struct queue *link = queue_pop(&server->free_requests);
    KHO_ASSERT(link != NULL);
    struct request *request = KHO_CONTAINER_OF(link, struct request, link);
    memset(request, 0, sizeof *request);
    queue_init(&request->link);
    queue_init(&request->queued_slots);
    request->conn = conn;
    request->id = header->request;
    request->epoch = header->epoch;
    request->frame_bytes = header->length;
    request->count = header->count;
    request->type = header->type;
    request->flags = header->flags;
    if (copy != NULL)
        request->labels = (struct wire_labels){memcpy(copy, labels->bytes, labels->len),
                                               labels->count, labels->len};

    /* The request takes over the frame's metrics. The flag keeps the dispatcher from recording them
     * too. */
    request->tally = server->metrics.frame;
    server->metrics.frame_has_request = true;
    server->requests_in_flight++;
    conn_request_began(conn, request->frame_bytes);
    return request;
}

void request_end(struct request *request)
{
    struct server *server = server_of(request->conn);
    if (server->auditing.coroutine != NULL)
        auditing_coroutine_end(request);
    metrics_count(&server->metrics, &request->tally, server->shared.now.mono_ns);
    request_undo(request);
}

void request_undo(struct request *request)
{
    struct conn *conn = request->conn;
    struct server *server = server_of(conn);
    KHO_ASSERT(request->reads_in_flight == 0 && queue_empty(&request->queued_slots));
    shedding_note_disk_wait(request, false);
    if (request->release != NULL)
        request->release(request);

    /* The next request may get the same address, and must not continue this one's frame. */
    if (conn->frame.owner == request)
        conn_frame_seal_partial(conn);

    request_body_release(request);
    buffers_release(&server->shared.budget, request->statuses,
                    sizeof *request->statuses * request->count);
    request->statuses = NULL;
    buffers_release(&server->shared.budget, (void *)request->labels.bytes, request->labels.len);
    request->labels = (struct wire_labels){0};

    queue_remove(&request->link);
    queue_push_front(&server->free_requests, &request->link);
    KHO_ASSERT(server->requests_in_flight > 0);
    server->requests_in_flight--;
    conn_request_ended(conn, request->frame_bytes);
}

bool request_body_allocate_admitted(struct request *request, uint32_t size)
{
    KHO_ASSERT(request->body == NULL);
    request->body = buffers_allocate_admitted(&request->conn->shared->budget, size);
    request->body_size = size;
    return request->body != NULL;
}

bool request_body_allocate(struct request *request, uint32_t size, bool large)
{
    struct buffer_budget *budget = &request->conn->shared->budget;
    KHO_ASSERT(request->body == NULL);
    request->body = buffers_allocate(budget, size);
    if (request->body == NULL)
        return false;
    request->body_size = size;
    request->body_is_large = large;
    if (large)
        budget->large_used += size;
    return true;
}

void request_body_release(struct request *request)
{
    struct buffer_budget *budget = &request->conn->shared->budget;
    if (request->body != NULL && request->body_is_large) {
        KHO_ASSERT(budget->large_used >= request->body_size);
        budget->large_used -= request->body_size;
    }
    buffers_release(budget, request->body, request->body_size);
    request->body = NULL;
}

/* The queue is sorted by the sequence number of the awaited commit. The search for the position
 * starts at the tail, because sequences normally rise from frame to frame. The exception is a frame
 * whose records are already in older commits. */
void request_await_commit(struct server *server, struct request *request)
{
    KHO_ASSERT(server == server_of(request->conn));
    struct queue *before = server->awaiting_commit.prev;
    while (before != &server->awaiting_commit &&
           KHO_CONTAINER_OF(before, struct request, link)->sequence > request->sequence)
        before = before->prev;
    queue_push_front(before, &request->link);
    request->accepted_ns = server->shared.now.mono_ns;
    write_queue_add(request);
    gathering_note_write(request);
}

/* --- Responses -------------------------------------------------------------------------------- */

static void send_status(struct conn *conn, uint8_t type, uint64_t id, int32_t status)
{
    struct server *server = server_of(conn);
    const struct map *map = store_map(server->store);
    if (status < 0)
        server->refused_count++;

    /* Omit the map if the client is not reading, so that unsent copies do not accumulate. */
    bool with_map = status == KHO_EEPOCHOLD && map != NULL &&
                    conn->unsent_bytes + map->length <= CONN_UNSENT_MAX;
    uint32_t bytes = with_map ? map->length : 0;

    uint8_t *to = conn_frame_reserve(conn, NULL, type, id, 0, bytes);
    if (to == NULL)
        return;
    if (with_map)
        memcpy(to, map->bytes, bytes);
    conn_frame_added(conn, bytes, 0);
    conn_frame_end(conn, 0, status);
}

static void send_statuses(struct conn *conn, uint8_t type, uint64_t id, uint32_t count,
                          const int32_t *statuses)
{
    uint32_t bytes = count * WIRE_STATUS_RESPONSE;
    uint8_t *to = conn_frame_reserve(conn, NULL, type, id, 0, bytes);
    if (to == NULL)
        return;

    if (statuses == NULL) {
        memset(to, 0, bytes);
    } else {
        for (uint32_t i = 0; i < count; i++) {
            kho_store32(to + (size_t)i * WIRE_STATUS_RESPONSE, (uint32_t)statuses[i]);
            kho_store32(to + (size_t)i * WIRE_STATUS_RESPONSE + 4, 0);
        }
    }

    conn_frame_added(conn, bytes, count);
    conn_frame_end(conn, 0, 0);
}

void request_send_status(struct conn *conn, uint8_t type, uint64_t id, int32_t status)
{
    metrics_note_statuses(&server_of(conn)->metrics.frame, &status, 1);
    send_status(conn, type, id, status);
}

void request_send_statuses(struct conn *conn, uint8_t type, uint64_t id, uint32_t count,
                           const int32_t *statuses)
{
    metrics_note_statuses(&server_of(conn)->metrics.frame, statuses, count);
    send_statuses(conn, type, id, count, statuses);
}

void request_respond(struct request *request, int32_t status)
{
    metrics_note_statuses(&request->tally, &status, 1);
    send_status(request->conn, request->type, request->id, status);
}

void request_respond_statuses(struct request *request, const int32_t *statuses)
{
    metrics_note_statuses(&request->tally, statuses, request->count);
    send_statuses(request->conn, request->type, request->id, request->count, statuses);
}
