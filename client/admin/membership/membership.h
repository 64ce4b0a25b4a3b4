/* membership.h: the call that adds, changes, drains, replaces or removes a node. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_H

#include <internal/api/intake.h>

#include "client/lib/base/result.h"

int client_change_membership(struct client *client, const struct kho_node_change *change,
                             uint32_t deadline_ms, void *context, struct kho_now now,
                             kho_call_id *ret_call);
/* The same call as a dry run for kho_node_intake(), unless `intake_cb` is NULL. */
int client_plan_intake(struct client *client, const struct kho_node_change *change,
                       kho_intake_cb intake_cb, void *intake_arg, uint32_t deadline_ms,
                       void *context, struct kho_now now, kho_call_id *ret_call);

#endif
