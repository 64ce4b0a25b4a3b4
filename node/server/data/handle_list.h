/* handle_list.h: handles LIST, which returns the entries of a range of partitions. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_LIST_H
#define KHO_NODE_SERVER_DATA_HANDLE_LIST_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

enum frame_result handle_list(struct conn *conn, const struct wire_header *header,
                              const uint8_t *body, uint32_t len);
enum coroutine_result handle_list_run(struct request *request);
void handle_list_done(struct read_slot *slot);

#endif
