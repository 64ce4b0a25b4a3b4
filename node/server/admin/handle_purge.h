/* handle_purge.h: handles the requests that find and purge tombstones (R7). */
#ifndef KHO_NODE_SERVER_ADMIN_HANDLE_PURGE_H
#define KHO_NODE_SERVER_ADMIN_HANDLE_PURGE_H

#include "node/rpc/backpressure.h"

enum frame_result handle_tombstones(struct conn *conn, const struct wire_header *header,
                                    const uint8_t *body, uint32_t len);
enum frame_result handle_purge(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);

#endif
