/* membership_edit.h: computes the cluster map that a change of membership leads to. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_EDIT_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_EDIT_H

#include "client/admin/membership/membership_internal.h"

/* The edit of a change whose owner is a member (change.h); it fills the member's result. -EALREADY:
 * the map says it already; KHO_EUNAVAILABLE: it isn't known yet who answers; else 0, or why the
 * change is refused. */
int member_edit(struct client *client, struct change *change, struct change_parts *parts);

#endif
