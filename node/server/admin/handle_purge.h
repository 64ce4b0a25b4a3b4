/* handle_purge.h: handles TOMBSTONES and DROP, which find and purge tombstones (R7). */
#ifndef KHO_NODE_HANDLE_PURGE_H
#define KHO_NODE_HANDLE_PURGE_H

#include "node/rpc/backpressure.h"

enum serve_verdict serve_tombstones(struct conn *conn, const struct wire_head *head,
                                    const uint8_t *body, uint32_t len);
enum serve_verdict serve_drop(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len);

#endif
