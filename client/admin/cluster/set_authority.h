/* set_authority.h: the call that hands the map authority to etcd or to a node. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_SET_AUTHORITY_H
#define KHO_CLIENT_ADMIN_CLUSTER_SET_AUTHORITY_H

#include "client/lib/base/result.h"

int client_set_authority(struct client *client, const struct kho_set_authority *move,
                         uint32_t deadline_ms, void *context, struct kho_now now,
                         kho_call_id *ret_call);

#endif
