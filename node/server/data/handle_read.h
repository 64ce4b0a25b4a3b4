/* handle_read.h: handles READ, which returns records. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_READ_H
#define KHO_NODE_SERVER_DATA_HANDLE_READ_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

enum frame_result handle_read(struct conn *conn, const struct wire_header *header,
                              const uint8_t *body, uint32_t len);
enum coroutine_result handle_read_run(struct request *request);
/* Handles a completed read. Returns true if the request has ended or was stopped; the caller must
 * then not use it. */
bool handle_read_done(struct read_slot *slot);
/* Continues to send the connection's large value. Returns false if it must wait for the buffer
 * budget. */
bool handle_read_send_large(struct conn *conn);
/* Abandons the large values of a closed connection. */
void handle_read_cancel_large(struct conn *conn);

#endif
