/* rebalance_status.h: the call that reports the progress of a rebalance. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_REBALANCE_STATUS_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_REBALANCE_STATUS_H

#include "client/lib/base/result.h"

int client_rebalance_status(struct client *client, uint32_t deadline_ms, void *context,
                            struct kho_now now, kho_call_id *ret_call);

#endif
