/* bootstrap.h: the call that creates a cluster. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_BOOTSTRAP_H
#define KHO_CLIENT_ADMIN_CLUSTER_BOOTSTRAP_H

#include "client/lib/base/result.h"

/* Implements kho_cluster_init. The client must come from client_create_unseeded(), and must make no
 * other call. An invalid plan is reported in the call's result, with a message. */
int client_cluster_init(struct client *client, const struct kho_cluster_plan *plan,
                        uint32_t deadline_ms, void *context, struct kho_now now,
                        kho_call_id *ret_call);

#endif
