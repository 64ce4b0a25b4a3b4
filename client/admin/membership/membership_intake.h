/* membership_intake.h: computes what each node would receive, for kho_node_intake(). */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_INTAKE_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_INTAKE_H

#include "client/admin/membership/membership_internal.h"

/* Calls the member's `intake_cb`, if it has one. `target` is the table after the last round. */
void member_report_intake(const struct client *client, const struct member *member,
                          const struct map_update_parts *parts, const uint16_t *target);

#endif
