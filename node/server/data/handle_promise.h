/* handle_promise.h: handles PREPARE and FENCE, which ask the shard to refuse low ballots (R8),
 * and CLOCK, which lets it accept high ones (R15). */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_PROMISE_H
#define KHO_NODE_SERVER_DATA_HANDLE_PROMISE_H

#include "node/rpc/backpressure.h"

enum frame_result handle_prepare(struct conn *conn, const struct wire_header *header,
                                 const uint8_t *body, uint32_t len);
enum frame_result handle_fence(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum frame_result handle_clock(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
/* Responds to the waiting requests whose promise mark has become durable or has failed. */
void handle_promise_acknowledge(struct server *server);

#endif
