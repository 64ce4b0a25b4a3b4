/* repair.h: the call that repairs replicas, moves partitions and purges tombstones. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_H

#include "client/lib/base/result.h"

/* Submits CLIENT_REPAIR. If `options` is NULL, all collections are repaired at the default rate. */
int client_repair(struct client *client, const struct kho_repair_options *options, void *context,
                  struct kho_now now, kho_call_id *ret_call);

#endif
