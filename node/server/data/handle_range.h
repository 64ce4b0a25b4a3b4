/* handle_range.h: the handler for a LIST of a group that has a range (key_range.h). Its reads
 * complete through handle_list_done(). */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_RANGE_H
#define KHO_NODE_SERVER_DATA_HANDLE_RANGE_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

/* Starts listing a range of one group. `len` must be at least WIRE_LIST_REQUEST. */
enum frame_result handle_range(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum coroutine_result handle_range_run(struct request *request);

#endif
