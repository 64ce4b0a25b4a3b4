/* recovery_point.h: saves the present records before an undo or a restore changes them. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_RECOVERY_POINT_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_RECOVERY_POINT_H

#include "client/tools/ops/backup/create/backup.h"

/* Takes a point of each collection that an undo or a restore is about to change. The arguments are
 * as in struct backup_options. Returns like backup_run(), but also fails if any point does. */
int backup_for_recovery(const struct target *target, const char *dir, const char *const *names,
                        const struct keyring *keyring, const struct ops_observer *observer,
                        struct ops_error *error);
/* Stands in for backup_for_recovery() in a plan. Returns 0, or -errno if `dir` is not writable. */
int backup_plan_recovery(const char *dir, struct ops_error *error);

#endif
