/* handle_stream.h: handles the request that streams records in disk order. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_STREAM_H
#define KHO_NODE_SERVER_DATA_HANDLE_STREAM_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

enum frame_result handle_stream(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len);
enum coroutine_result handle_stream_run(struct request *request);
/* Ends the running STREAM request with KHO_EBUSY if it has kept another client waiting too long. */
void handle_stream_preempt(struct server *server);

#endif
