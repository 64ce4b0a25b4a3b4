/* backpressure.h: decides whether a frame is handled now, or waits for memory or for the store. */
#ifndef KHO_NODE_BACKPRESSURE_H
#define KHO_NODE_BACKPRESSURE_H

#include "node/rpc/context.h"

/* What became of a frame. */
enum serve_verdict {
    SERVE_DONE,     /* the frame is consumed */
    SERVE_WAIT,     /* it is to be offered again: conn->waiting says when */
    SERVE_MALFORMED /* it breaks the layout: the connection ends */
};

/* Records why the connection waits, and returns SERVE_WAIT. */
enum serve_verdict serve_wait(struct conn *conn, enum conn_wait why);
/* True if the store takes `bytes` in `records` now; false: the connection waits. */
bool serve_room(struct conn *conn, uint64_t bytes, uint32_t records, bool copy);
/* Returns true if the connection is within its limits and the buffer budget has memory for the
 * response. Otherwise the connection waits. */
bool serve_admits(struct serve *serve, struct conn *conn, const struct wire_head *head);
/* Returns true if what the connection waits for may be available. `*room_denied` is set once a
 * connection finds no capacity in the store, so that later user writes do not overtake it. */
bool serve_may_resume(struct serve *serve, const struct conn *conn, bool *room_denied);

#endif
