/* handle_audit.h: handles AUDIT, with which an auditor collects the shard's audit log. */
#ifndef KHO_NODE_SERVER_ADMIN_HANDLE_AUDIT_H
#define KHO_NODE_SERVER_ADMIN_HANDLE_AUDIT_H

#include "node/rpc/backpressure.h"
#include "node/rpc/coroutine.h"

enum frame_result handle_audit(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len);
enum coroutine_result handle_audit_run(struct request *request);

#endif
