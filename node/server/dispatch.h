/* dispatch.h: passes each frame and each runnable coroutine to the handler of its request type.
 *
 * A handler receives the connection, the decoded header and the body, which is valid only during
 * the call. It returns a frame_result (backpressure.h). The handlers are in the subdirectories. */
#ifndef KHO_NODE_SERVER_DISPATCH_H
#define KHO_NODE_SERVER_DISPATCH_H

#include "node/rpc/context.h"

/* Handles the connection's buffered input and then `bytes`. Bytes that cannot be handled yet are
 * buffered. */
void dispatch_bytes(struct server *server, struct conn *conn, const uint8_t *bytes, size_t len);
/* Retries the frames of the paused connections, whose tenants take turns (fair_queue.h). */
void dispatch_resume(struct server *server);
/* Runs the coroutines that can make progress. */
void dispatch_coroutines(struct server *server);

#endif
