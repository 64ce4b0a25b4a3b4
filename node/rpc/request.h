/* request.h: the requests that a shard cannot complete at once, and the responses that consist
 * only of statuses. */
#ifndef KHO_NODE_RPC_REQUEST_H
#define KHO_NODE_RPC_REQUEST_H

#include "node/rpc/context.h"

struct request {
    /* In server->free_requests, server->map_pushes, one of the queues server->awaiting_*,
     * conn->coroutines or conn->incoming_values. */
    struct queue link;
    struct conn *conn;
    uint64_t id;
    uint64_t epoch;
    uint32_t frame_bytes; /* the size of the request's frame, which counts towards CONN_BYTES_MAX */
    uint16_t count;
    uint8_t type;
    uint8_t flags;
    struct wire_labels labels; /* a copy of the frame's labels, which the request owns */
    struct tally tally;        /* this request's metrics, which request_end() records */
    uint64_t sequence;      /* WRITE, FLUSH: the commit that must be durable before the response */
    uint64_t accepted_ns;   /* WRITE, FLUSH: when it began to wait for that commit */
    uint64_t mark;          /* PREPARE, FENCE, CHANGES: the promise mark that must be durable */
    int32_t *statuses;      /* one per entry; NULL if all are 0 */
    int32_t error;          /* the error for the whole request, or 0 */
    uint32_t pending_count; /* entries (READ) or changes (admin requests) that are still pending */
    uint32_t reads_in_flight;
    uint32_t slots_held; /* read slots: reads in flight, and results not yet written */
    uint8_t *body;       /* the request body, a large value being assembled, or a response */
    uint32_t body_len;
    uint32_t body_size; /* the allocated size of `body` */
    bool body_is_large; /* `body` is counted in budget.large_used */
    /* READ: the offset of the next entry; WRITE_LARGE: the bytes received. */
    uint32_t body_offset;
    /* LIST: all of its slots, in the order of the listing. READ: the slots whose results wait until
     * a large value has been sent. */
    struct queue queued_slots;
    struct read_slot *large_slot; /* READ: the large value that is being sent or waits to be sent */
    bool is_first_round, awaits_disk; /* READ: for the queue for the disk (shedding.h) */
    bool in_write_queue;              /* WRITE, FLUSH: it waits for the disk (write_queue.h) */
    bool in_short_queue;              /* WRITE, FLUSH: it and those ahead of it are small */
    bool awaits_slot;                 /* its latest call of slot_await() has returned false */
    bool has_turn;                    /* it has taken a slot in its current run */
    bool reading_large;               /* READ: the read in flight is for a large value */
    bool done;                        /* LIST: all reads have been issued */
    bool values_only;                 /* DIGEST: the bytes leave out the tombstones */
    /* LIST, CHANGES, DIGEST: the range. partition_from and the fingerprint are the cursor. */
    struct wire_list_request query;
    uint32_t page_bytes, page_entries;
    uint32_t page_batches;       /* CHANGES: the number of batches listed in this page */
    uint64_t last_high;          /* LIST of a group: the highest fingerprint_high in the group */
    struct range_listing *range; /* LIST of a group's range: its state, within `body` */
    uint64_t after;              /* CHANGES: only versions with a higher counter are listed */
    /* READ: an accepted entry is in an audited collection. LIST, CHANGES: an audited run has begun.
     */
    bool audited;
    struct audit_key unlogged_from; /* LIST, CHANGES: where the next logged range starts */
    uint32_t replicas;              /* LIST, CHANGES: the collection's replica count */

    /* If not NULL, request_end() calls this first, so that the handler can release its state. */
    void (*release)(struct request *request);
};

/* Takes a request from the pool and counts it towards the connection's limits. The request is
 * zeroed, except for the connection and the fields and labels of the current frame. Returns NULL if
 * the pool or the heap is exhausted. */
struct request *request_begin(struct conn *conn, const struct wire_header *header);
/* Releases the request's memory, stops counting it towards the connection's limits, and returns it
 * to the pool. The request is counted in the metrics. */
void request_end(struct request *request);
/* Like request_end(), for a request whose frame must wait. It is not counted in the metrics,
 * because the frame will be dispatched again. */
void request_undo(struct request *request);
/* Allocates the request's body from the buffer budget. `large` is set for a WRITE_LARGE value,
 * which also counts in budget.large_used. Returns false if there is no memory now. */
bool request_body_allocate(struct request *request, uint32_t size, bool large);
/* Allocates the body even if that exceeds the budget. Use it only if backpressure_check() has
 * already allowed for this memory. Returns false if the heap is exhausted. */
bool request_body_allocate_admitted(struct request *request, uint32_t size);
void request_body_release(struct request *request);

/* Sends a response that has no entries, with `status` for the whole request. KHO_EEPOCHOLD is sent
 * with the current map, unless the connection has too many unsent bytes. */
void request_send_status(struct conn *conn, uint8_t type, uint64_t id, int32_t status);
/* Sends a response of `count` entries, each a 4-byte status and 4 reserved bytes. If `statuses` is
 * NULL, all are 0. */
void request_send_statuses(struct conn *conn, uint8_t type, uint64_t id, uint32_t count,
                           const int32_t *statuses);
/* Like request_send_status() and request_send_statuses(), but for a request from
 * request_begin(). */
void request_respond(struct request *request, int32_t status);
void request_respond_statuses(struct request *request, const int32_t *statuses);

/* Delays the response to a write or flush until the commit request->sequence is durable. */
void request_await_commit(struct server *server, struct request *request);

/* Frees the pool of requests, including those that are still in flight. */
void request_pool_fini(struct server *server);

#endif
