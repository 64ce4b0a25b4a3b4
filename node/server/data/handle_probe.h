/* handle_probe.h: handles PROBE, which returns the versions of keys from the index. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_PROBE_H
#define KHO_NODE_SERVER_DATA_HANDLE_PROBE_H

#include "node/rpc/backpressure.h"

enum frame_result handle_probe(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);

#endif
