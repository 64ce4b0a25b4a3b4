/* readmit.h: the calls that readmit a reinitialised node, and that push the current map to all
 * nodes. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_READMIT_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_READMIT_H

#include "client/lib/base/result.h"

int client_map_push(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                    kho_call_id *ret_call);
int client_readmit(struct client *client, const char *node, uint32_t deadline_ms, void *context,
                   struct kho_now now, kho_call_id *ret_call);

#endif
