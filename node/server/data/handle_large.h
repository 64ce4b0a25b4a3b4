/* handle_large.h: handles WRITE_LARGE and DATA, which carry one value in several frames. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_LARGE_H
#define KHO_NODE_SERVER_DATA_HANDLE_LARGE_H

#include "node/rpc/backpressure.h"

enum frame_result handle_large(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum frame_result handle_data(struct conn *conn, const struct wire_header *header,
                              const uint8_t *body, uint32_t len);

#endif
