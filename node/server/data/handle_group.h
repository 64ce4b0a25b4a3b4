/* handle_group.h: the handler for a LIST with the mode KHO_LIST_GROUP. Its reads complete through
 * handle_list_done(). */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_GROUP_H
#define KHO_NODE_SERVER_DATA_HANDLE_GROUP_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

/* Starts listing the keys of one group. `len` must be at least WIRE_LIST_REQUEST. */
enum frame_result handle_group(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum coroutine_result handle_group_run(struct request *request);

#endif
