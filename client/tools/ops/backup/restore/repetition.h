/* repetition.h: keeps a repeated or continued restore from ignoring options that have changed.
 *
 * A restore of the cluster only adds what the cluster lacks. It takes back no collection, grant or
 * erasure that an earlier run has added, so it cannot apply another time to those. The cluster
 * therefore remembers the options of that run, in kho.health. Without such a record, they count as
 * the defaults.
 *
 * The same --trust-until proves nothing if the directory has other points, or if a collection has
 * been replaced since. So the cluster also remembers the *origin* of each collection that such a
 * restore creates, which is a checksum of the time and the trusted points.
 *
 * The functions return 0, or a negative status with `error` filled in. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_REPETITION_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_REPETITION_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Compares a plan that has all its items with the earlier run, and sets plan->stores_options. If
 * the options cannot take effect, it fails with OPS_EUSAGE, and names the way to apply them. */
int repetition_check(struct restore_plan *plan, struct ops_error *error);

/* Stores the plan's options. Call it before the restore's first change. It changes the map if the
 * cluster has no kho.health yet. */
int repetition_store_options(struct restore_plan *plan, struct ops_error *error);

/* Stores the origin of an item whose collection has its id, if the restore has --trust-until. */
int repetition_store_origin(struct restore_plan *plan, struct restore_item *item,
                            struct ops_error *error);

#endif
