/* handle_stream.h: handles PULL, which streams records in disk order. */
#ifndef KHO_NODE_HANDLE_STREAM_H
#define KHO_NODE_HANDLE_STREAM_H

#include "node/rpc/backpressure.h"
#include "node/rpc/job.h"

enum serve_verdict serve_pull(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len);
enum job_result serve_pull_step(struct request *request);

#endif
