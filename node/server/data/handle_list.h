/* handle_list.h: handles LIST, which returns the entries of a range of partitions. */
#ifndef KHO_NODE_HANDLE_LIST_H
#define KHO_NODE_HANDLE_LIST_H

#include "node/rpc/backpressure.h"
#include "node/rpc/job.h"

enum serve_verdict serve_list(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                              uint32_t len);
enum job_result serve_list_step(struct request *request);
void serve_list_done(struct read_slot *slot);

#endif
