/* handle_lease.h: handles LEASE, which decides which daemon repairs the cluster. */
#ifndef KHO_NODE_SERVER_ADMIN_HANDLE_LEASE_H
#define KHO_NODE_SERVER_ADMIN_HANDLE_LEASE_H

#include "node/rpc/backpressure.h"

enum frame_result handle_lease(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);

#endif
