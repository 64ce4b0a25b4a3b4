/* audit.h: the call that fetches blocks of a shard's audit log. include/internal/api/audit.h has
 * its contract. */
#ifndef KHO_CLIENT_ADMIN_SECURITY_AUDIT_H
#define KHO_CLIENT_ADMIN_SECURITY_AUDIT_H

#include "client/lib/base/result.h"

int client_audit(struct client *client, const struct kho_audit_request *request,
                 uint32_t deadline_ms, void *context, struct kho_now now, kho_call_id *ret_call);

#endif
