/* principals.h: the call that lists the parties whose certificates are in use. */
#ifndef KHO_CLIENT_ADMIN_SECURITY_PRINCIPALS_H
#define KHO_CLIENT_ADMIN_SECURITY_PRINCIPALS_H

#include "client/lib/base/result.h"

int client_principals(struct client *client, uint32_t deadline_ms, void *context,
                      struct kho_now now, kho_call_id *ret_call);

#endif
