/* verify_values.h: the call that finds replicas with different values for the same version. */
#ifndef KHO_CLIENT_LIB_ADMIN_VERIFY_VERIFY_VALUES_H
#define KHO_CLIENT_LIB_ADMIN_VERIFY_VERIFY_VALUES_H

#include "client/lib/base/result.h"

/* Submits CLIENT_VERIFY_VALUES. kho_verify_values() describes the options and the result. */
int client_verify_values(struct client *client, const struct kho_verify_deep_options *options,
                         void *context, struct kho_now now, kho_call_id *ret_call);

#endif
