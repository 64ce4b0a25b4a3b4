/* handle_large.h: handles WRITE_LARGE and DATA, which carry one value in several frames. */
#ifndef KHO_NODE_HANDLE_LARGE_H
#define KHO_NODE_HANDLE_LARGE_H

#include "node/rpc/backpressure.h"

enum serve_verdict serve_large(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                               uint32_t len);
enum serve_verdict serve_data(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len);

#endif
