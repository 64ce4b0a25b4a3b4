/* handle_probe.h: handles PROBE, which returns the versions of keys from the index. */
#ifndef KHO_NODE_SERVER_DATA_HANDLE_PROBE_H
#define KHO_NODE_SERVER_DATA_HANDLE_PROBE_H

#include "node/rpc/access.h"
#include "node/rpc/backpressure.h"

enum frame_result handle_probe(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
/* Looks up 1 to STORE_LOOKUP_BATCH keys as PROBE does, and checks each for the access `kind`.
 * They start at entry `first` of the frame. `policy` caches the collection's settings, and starts
 * zeroed. */
void handle_probe_keys(struct conn *conn, struct access_policy *policy, enum access_kind kind,
                       const struct wire_probe_request *queries, uint32_t first, uint32_t count,
                       struct wire_probe_response *ret_responses);

#endif
