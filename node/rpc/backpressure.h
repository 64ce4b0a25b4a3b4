/* backpressure.h: decides whether a frame is handled now, or waits for memory or for the store. */
#ifndef KHO_NODE_RPC_BACKPRESSURE_H
#define KHO_NODE_RPC_BACKPRESSURE_H

#include "node/rpc/context.h"

/* The result of handling a frame. */
enum frame_result {
    FRAME_DONE,     /* the frame was consumed */
    FRAME_SHED,     /* the frame was consumed without being executed (shedding.h) */
    FRAME_WAIT,     /* the frame must be retried; conn->wait_reason gives the reason */
    FRAME_MALFORMED /* the frame is invalid, and the connection will be closed */
};

/* Records why the connection waits, and returns FRAME_WAIT. */
enum frame_result backpressure_wait(struct conn *conn, enum conn_wait why);
/* Returns true if the store can accept `records` records of `bytes` in total now. Otherwise the
 * connection waits. `is_repair` is set for the writes of repair
 * (KHO_FRAME_COPY), which may use the store capacity that user writes must leave free. In a
 * secured cluster, only those of an admin may. */
bool backpressure_check_store(struct conn *conn, uint64_t bytes, uint32_t records, bool is_repair);
/* Returns true if this step may still check signatures, for an attested request or a relayed map.
 * Otherwise the connection waits for its turn in a later step. */
bool backpressure_check_signatures(struct conn *conn);
/* Returns true if the connection is within its limits and the buffer budget has memory for the
 * response. Otherwise the connection waits. */
bool backpressure_check(struct server *server, struct conn *conn, const struct wire_header *header);
/* Returns true if the resource that the connection waits for may be available. The caller passes
 * the same `store_full` flag for all paused connections, in their order. The flag is set once
 * a connection finds no capacity in the store, so that later user writes do not overtake that
 * connection. */
bool backpressure_may_resume(struct server *server, const struct conn *conn, bool *store_full);

#endif
