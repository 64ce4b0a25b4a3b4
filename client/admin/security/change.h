/* change.h: the call that signs the map, and changes grants, limits and revocations. */
#ifndef KHO_CLIENT_ADMIN_SECURITY_CHANGE_H
#define KHO_CLIENT_ADMIN_SECURITY_CHANGE_H

#include "client/lib/base/result.h"

int client_security_change(struct client *client, const struct kho_security_change *change,
                           uint32_t deadline_ms, void *context, struct kho_now now,
                           kho_call_id *ret_call);

#endif
