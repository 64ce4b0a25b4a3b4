/* verify_deep.h: the call that reads and checks the records of every replica. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_VERIFY_DEEP_H
#define KHO_CLIENT_ADMIN_CLUSTER_VERIFY_DEEP_H

#include "client/lib/base/result.h"

/* Submits CLIENT_VERIFY_DEEP. kho_verify_deep() describes the options and the result. */
int client_verify_deep(struct client *client, const struct kho_verify_deep_options *options,
                       void *context, struct kho_now now, kho_call_id *ret_call);

#endif
