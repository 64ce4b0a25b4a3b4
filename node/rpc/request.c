/* request.c: owns the pool of requests, and writes status responses.
 *
 * The pool grows in chunks up to SERVE_REQUESTS_MAX and never shrinks. A request is charged to
 * its connection from request_begin() to request_end(). If the pool is exhausted, request_begin()
 * returns NULL and the frame waits (backpressure.h). */
#include "node/rpc/request.h"

enum { SERVE_CHUNK = 64 };
struct request_chunk {
    struct queue link;
    struct request requests[SERVE_CHUNK];
};

/* --- Requests in flight ----------------------------------------------------------------------- */

static bool request_chunk_add(struct serve *serve)
{
    if (serve->requests_made + SERVE_CHUNK > SERVE_REQUESTS_MAX)
        return false;
    struct request_chunk *chunk = share_allocate_admitted(&serve->host.share, sizeof *chunk);
    if (chunk == NULL)
        return false;
    memset(chunk, 0, sizeof *chunk);
    queue_push(&serve->chunks, &chunk->link);
    for (int i = 0; i < SERVE_CHUNK; i++)
        queue_push(&serve->free_requests, &chunk->requests[i].link);
    serve->requests_made += SERVE_CHUNK;
    return true;
}

void request_pool_fini(struct serve *serve)
{
    struct queue *link;
    while ((link = queue_pop(&serve->chunks)) != NULL) {
        struct request_chunk *chunk = KHO_CONTAINER_OF(link, struct request_chunk, link);
        for (int i = 0; i < SERVE_CHUNK; i++) {
            free(chunk->requests[i].statuses);
            free(chunk->requests[i].body);
        }
        free(chunk);
    }
}

struct request *request_begin(struct conn *conn, const struct wire_head *head)
{
    struct serve *serve = serve_of(conn);
    if (queue_empty(&serve->free_requests) && !request_chunk_add(serve))
        return NULL;
    struct queue *link = queue_pop(&serve->free_requests);
    KHO_ASSERT(link != NULL);
    struct request *request = KHO_CONTAINER_OF(link, struct request, link);
    memset(request, 0, sizeof *request);
    queue_init(&request->link);
    queue_init(&request->window);
    request->conn = conn;
    request->id = head->request;
    request->epoch = head->epoch;
    request->charged = head->length;
    request->count = head->count;
    request->type = head->type;
    request->flags = head->flags;
    serve->requests++;
    conn_request_began(conn, request->charged);
    return request;
}

void request_end(struct request *request)
{
    struct conn *conn = request->conn;
    struct serve *serve = serve_of(conn);
    KHO_ASSERT(request->reads == 0 && queue_empty(&request->window));
    if (request->release != NULL)
        request->release(request);
    if (conn->frame.owner == request)
        conn_frame_close(conn);
    request_body_release(request);
    share_release(&serve->host.share, request->statuses,
                  sizeof *request->statuses * request->count);
    request->statuses = NULL;
    queue_remove(&request->link);
    queue_push_front(&serve->free_requests, &request->link);
    KHO_ASSERT(serve->requests > 0);
    serve->requests--;
    conn_request_ended(conn, request->charged);
}

bool request_body_admitted(struct request *request, uint32_t size)
{
    request->body = share_allocate_admitted(&request->conn->host->share, size);
    request->body_size = size;
    return request->body != NULL;
}

bool request_body(struct request *request, uint32_t size, bool large)
{
    struct share *share = &request->conn->host->share;
    request->body = share_allocate(share, size);
    if (request->body == NULL)
        return false;
    request->body_size = size;
    request->body_large = large;
    if (large)
        share->large_used += size;
    return true;
}

void request_body_release(struct request *request)
{
    struct share *share = &request->conn->host->share;
    if (request->body != NULL && request->body_large)
        share->large_used -= request->body_size;
    share_release(share, request->body, request->body_size);
    request->body = NULL;
}

/* Sequences rise from frame to frame, but for one whose records are covered by older commits. */
void serve_await(struct serve *serve, struct request *request)
{
    struct queue *before = serve->waiting.prev;
    while (before != &serve->waiting &&
           KHO_CONTAINER_OF(before, struct request, link)->sequence > request->sequence)
        before = before->prev;
    queue_push_front(before, &request->link);
}

/* --- Answers ---------------------------------------------------------------------------------- */

void serve_answer(struct conn *conn, uint8_t type, uint64_t id, int32_t status)
{
    struct serve *serve = serve_of(conn);
    const struct map *map = store_map(serve->store);
    if (status < 0)
        serve->refused++;
    /* A client that doesn't take its answers isn't sent one more map for each of its requests. */
    bool with_map =
        status == KHO_EEPOCHOLD && map != NULL && conn->unsent + map->length <= CONN_UNSENT_MAX;
    uint32_t bytes = with_map ? map->length : 0;
    uint8_t *to = conn_frame(conn, NULL, type, id, 0, bytes);
    if (to == NULL)
        return;
    if (with_map)
        memcpy(to, map->bytes, bytes);
    conn_frame_added(conn, bytes, 0);
    conn_frame_end(conn, 0, status);
}

void serve_answer_statuses(struct conn *conn, uint8_t type, uint64_t id, uint32_t count,
                           const int32_t *statuses)
{
    uint32_t bytes = count * WIRE_STATUS_ANSWER;
    uint8_t *to = conn_frame(conn, NULL, type, id, 0, bytes);
    if (to == NULL)
        return;
    if (statuses == NULL) {
        memset(to, 0, bytes);
    } else {
        for (uint32_t i = 0; i < count; i++) {
            kho_store32(to + (size_t)i * WIRE_STATUS_ANSWER, (uint32_t)statuses[i]);
            kho_store32(to + (size_t)i * WIRE_STATUS_ANSWER + 4, 0);
        }
    }
    conn_frame_added(conn, bytes, count);
    conn_frame_end(conn, 0, 0);
}
