/* loss_check.h: compares the new points of a backup directory with the earlier ones, and raises an
 * alarm (alarm.h) if the cluster has lost data. It asks no cluster. If no backup job has ever used
 * the directory, it raises only `vanished`. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_LOSS_CHECK_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_LOSS_CHECK_H

#include "client/tools/ops/backup/create/backup.h"

/* Checks all collections and holds. It reads `lanes` files at a time, or the default if that is 0.
 * Of the options, it uses `dir`, `keyring`, `damaged`, `is_damaged`, `proceed` and `observer`. With
 * `interim`, it stops before any full point. With `damaged`, it also reads the ledgers' new points.
 * Returns 0, -EBUSY if another check is running, KHO_ECANCELED, KHO_EDAMAGED if the saved
 * thresholds are damaged, or -errno. After an error, an alarm may be missing, so prune nothing. */
int loss_check_run(const struct backup_options *options, unsigned lanes, struct ops_error *error);
/* Returns true if a backup job has ever run such a check in the directory, or if that is unknown.
 */
bool loss_check_is_used(const char *dir);

#endif
