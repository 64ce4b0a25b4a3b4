/* restore_room.h: estimates from the points' headers whether a restore fits into the nodes. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_ROOM_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_ROOM_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Fails with KHO_EFULL or KHO_ENOSPACE if the plan's items would fill a node of a cluster that is
 * in use. It only warns if they may still fit, or if the cluster has no collection in use. An
 * estimate must not prevent the recovery of a lost cluster. */
int restore_room_check(const struct restore_plan *plan, struct ops_error *error);
/* Returns true if the cluster has a collection in use, whose puts full nodes would stop. */
bool restore_room_is_shared(const struct restore_plan *plan);

#endif
