/* handle_read.h: handles READ, which returns records. */
#ifndef KHO_NODE_HANDLE_READ_H
#define KHO_NODE_HANDLE_READ_H

#include "node/rpc/backpressure.h"
#include "node/rpc/job.h"

enum serve_verdict serve_read(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len);
enum job_result serve_read_step(struct request *request);
/* True: the request isn't to be looked at any more. */
bool serve_read_done(struct read_slot *slot);
/* Goes on sending the connection's large value. False: the share is in its way. */
bool serve_read_pump(struct conn *conn);
/* The connection is gone: large values aren't sent any further. */
void serve_read_drop(struct conn *conn);

#endif
