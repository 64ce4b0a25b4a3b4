/* request.h: the requests that a shard cannot complete at once, and the responses that consist
 * only of statuses. */
#ifndef KHO_NODE_REQUEST_H
#define KHO_NODE_REQUEST_H

#include "node/rpc/context.h"

struct request {
    struct queue link; /* free, or serve->waiting, or conn->jobs, or conn->assemblies */
    struct conn *conn;
    uint64_t id;
    uint64_t epoch;
    uint32_t charged; /* to the connection */
    uint16_t count;
    uint8_t type;
    uint8_t flags;
    uint64_t sequence; /* WRITE, FLUSH: answered when it is durable */
    int32_t *statuses; /* of `count` entries; NULL: all 0 */
    int32_t refused;   /* why the whole of it is refused, or 0 */
    uint32_t left;     /* entries (READ) or changes (admin) without an answer */
    uint32_t reads;    /* under way */
    uint32_t slots;    /* that it holds: those reads, and what waits to be written */
    uint8_t *body;     /* copied, or a value that is being put together */
    uint32_t body_len;
    uint32_t body_size;       /* as allocated */
    bool body_large;          /* counted in share.large_used */
    uint32_t offset;          /* READ: of the next entry; WRITE_LARGE: bytes that are there */
    struct queue window;      /* LIST: reads in order; READ: what waits behind a large value */
    struct read_slot *large;  /* READ: its large value that is being sent or waits to be */
    bool alone;               /* READ: the read under way is of a large value */
    bool done;                /* LIST: nothing more to issue */
    struct wire_list_ask ask; /* LIST, DIGEST: the range; partition_from and tag are the cursor */
    uint32_t page_bytes, page_entries;
    uint32_t replicas; /* LIST: of its collection */
    uint64_t drops;    /* WRITE_LARGE */

    /* If not NULL, request_end() calls this first, so that the handler can release its state. */
    void (*release)(struct request *request);
};

/* A request in flight, zeroed but for conn, id, epoch, type, flags and count; NULL: none is free.
 * It is charged to the connection. */
struct request *request_begin(struct conn *conn, const struct wire_head *head);
/* Frees what it holds, gives its charge back. */
void request_end(struct request *request);
/* Memory for its body; false: not now. */
bool request_body(struct request *request, uint32_t size, bool large);
/* The same for a request whose frame was admitted with its body's size; false: the heap has none.
 */
bool request_body_admitted(struct request *request, uint32_t size);
void request_body_release(struct request *request);

/* Answers without entries: `status` for the whole request, with the map where it is
 * KHO_EEPOCHOLD. */
void serve_answer(struct conn *conn, uint8_t type, uint64_t id, int32_t status);
static inline void request_answer(struct request *request, int32_t status)
{
    serve_answer(request->conn, request->type, request->id, status);
}
/* { status 4, reserved 4 } x count. */
void serve_answer_statuses(struct conn *conn, uint8_t type, uint64_t id, uint32_t count,
                           const int32_t *statuses);

/* Puts a write or flush among those that wait for a commit. */
void serve_await(struct serve *serve, struct request *request);

/* Frees the pool of requests, including those that are still in flight. */
void request_pool_fini(struct serve *serve);

#endif
