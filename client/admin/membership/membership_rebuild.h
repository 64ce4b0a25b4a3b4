/* membership_rebuild.h: the rules for replacing a node with a new one of the same name. */
#ifndef KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_REBUILD_H
#define KHO_CLIENT_ADMIN_MEMBERSHIP_MEMBERSHIP_REBUILD_H

#include "client/admin/membership/membership_internal.h"

/* Computes member->rebuild_plan. member->digest_set must be complete and of the current map. */
void member_rebuild_plan(const struct client *client, struct member *member);

/* Copies member->rebuild_plan to member->result. Returns 0, or KHO_EOVERLAP if the old node's data
 * may still be needed to restore a partition. The node must be in the current map. */
int member_rebuild_check(const struct client *client, struct member *member,
                         const struct map_update_parts *parts);

/* Returns true if the node is the map authority, and now runs at its old address with a new data
 * directory. The node must be in the current map. */
bool member_rebuild_lost_authority(const struct client *client, const struct member *member);

#endif
