/* restore.h: carries out the plan of a restore (restore_plan.h). */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Reads all points that the plan copies. Returns 0, KHO_ECANCELED or an error of the catalog. */
int restore_verify(struct restore_plan *plan, struct ops_error *error);

/* Calls restore_verify(). It then commits the policy, stores the ledgers, and copies the
 * collections. No service can use those, and nothing in them expires, until all are complete. The
 * results are in the plan's items.
 *
 * Returns 0, KHO_ECANCELED, KHO_ECHANGED (another admin has interfered), or an error of the catalog
 * or the cluster. After any failure or crash, the same restore can be planned and run again. */
int restore_run(struct restore_plan *plan, struct ops_error *error);

#endif
