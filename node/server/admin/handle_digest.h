/* handle_digest.h: handles DIGEST, which returns the digests of a range of partitions. */
#ifndef KHO_NODE_HANDLE_DIGEST_H
#define KHO_NODE_HANDLE_DIGEST_H

#include "node/rpc/backpressure.h"
#include "node/rpc/job.h"

enum serve_verdict serve_digest(struct conn *conn, const struct wire_head *head,
                                const uint8_t *body, uint32_t len);
enum job_result serve_digest_step(struct request *request);

#endif
