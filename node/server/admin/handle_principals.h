/* handle_principals.h: handles PRINCIPALS, which lists who uses the shard. */
#ifndef KHO_NODE_SERVER_ADMIN_HANDLE_PRINCIPALS_H
#define KHO_NODE_SERVER_ADMIN_HANDLE_PRINCIPALS_H

#include "node/rpc/backpressure.h"

enum frame_result handle_principals(struct conn *conn, const struct wire_header *header,
                                    const uint8_t *body, uint32_t len);

#endif
