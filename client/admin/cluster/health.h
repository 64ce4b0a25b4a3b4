/* health.h: the call that determines whether the cluster can serve reads and writes. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_HEALTH_H
#define KHO_CLIENT_ADMIN_CLUSTER_HEALTH_H

#include "client/lib/base/result.h"

/* Submits CLIENT_HEALTH. `options` is copied; NULL is allowed. */
int client_health(struct client *client, const struct kho_health_options *options,
                  uint32_t deadline_ms, void *context, struct kho_now now, kho_call_id *ret_call);

#endif
