/* lease.h: the call that acquires, renews or releases a lease. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_LEASE_H
#define KHO_CLIENT_ADMIN_CLUSTER_LEASE_H

#include "client/lib/base/result.h"

int client_lease(struct client *client, const char *name, uint32_t ttl_ms, uint32_t deadline_ms,
                 void *context, struct kho_now now, kho_call_id *ret_call);

#endif
