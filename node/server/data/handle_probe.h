/* handle_probe.h: handles PROBE, which returns the versions of keys from the index. */
#ifndef KHO_NODE_HANDLE_PROBE_H
#define KHO_NODE_HANDLE_PROBE_H

#include "node/rpc/backpressure.h"

enum serve_verdict serve_probe(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                               uint32_t len);

#endif
