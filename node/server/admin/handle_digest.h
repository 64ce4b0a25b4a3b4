/* handle_digest.h: handles DIGEST, which returns the digests of a range of partitions. */
#ifndef KHO_NODE_SERVER_ADMIN_HANDLE_DIGEST_H
#define KHO_NODE_SERVER_ADMIN_HANDLE_DIGEST_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

enum frame_result handle_digest(struct conn *conn, const struct wire_header *header,
                                const uint8_t *body, uint32_t len);
enum coroutine_result handle_digest_run(struct request *request);

#endif
