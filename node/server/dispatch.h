/* dispatch.h: passes each frame, and each step of a job, to the handler of its request type.
 *
 * A handler receives the connection, the decoded header and the body, which is valid only during
 * the call. It returns a serve_verdict (backpressure.h). The handlers are in data/ and admin/. */
#ifndef KHO_NODE_DISPATCH_H
#define KHO_NODE_DISPATCH_H

#include "node/rpc/context.h"

/* Carries out what the connection holds and then `bytes`. */
void serve_consume(struct serve *serve, struct conn *conn, const uint8_t *bytes, size_t len);
/* Offers each waiting connection its turn, first come first. */
void serve_resume(struct serve *serve);
/* Runs the jobs that can go on. */
void serve_work(struct serve *serve);

#endif
