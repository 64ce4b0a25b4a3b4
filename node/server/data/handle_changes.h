/* handle_changes.h: handles CHANGES, which is a shard's part in a round of the feed (R9). */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_CHANGES_H
#define KHO_NODE_SERVER_DATA_HANDLE_CHANGES_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

enum frame_result handle_changes(struct conn *conn, const struct wire_header *header,
                                 const uint8_t *body, uint32_t len);
/* Starts each waiting CHANGES request once its fence and all earlier writes are durable. Refuses
 * the request if they cannot be made durable. */
void handle_changes_resume(struct server *server);
enum coroutine_result handle_changes_run(struct request *request);

#endif
