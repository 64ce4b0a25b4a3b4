/* membership_edit.h: computes the cluster map that a change of membership leads to. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_EDIT_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_EDIT_H

#include "client/admin/membership/membership_internal.h"

/* The edit callback (map_update.h) of a map update that a `struct member` owns. It also fills in
 * the call's result. Returns 0, -EALREADY if the map already contains the change, KHO_EUNAVAILABLE
 * if it is not yet known which nodes respond, or the reason why the change is refused. */
int member_edit(struct client *client, struct map_update *change, struct map_update_parts *parts);

#endif
