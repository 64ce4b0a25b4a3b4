/* handle_blocks.h: handles WRITE_BLOCKS, which carries records that the client has compressed. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_BLOCKS_H
#define KHO_NODE_SERVER_DATA_HANDLE_BLOCKS_H

#include "node/rpc/backpressure.h"

enum frame_result handle_blocks(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len);

#endif
