/* erasures.h: finds the erasures that a restore must obey. Each function returns 0, or an error of
 * the catalog or the cluster. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_ERASURES_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_ERASURES_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Loads the ledger that the restore will store for each item, and sets the item's `at_stake`. It
 * lists the cluster's records that are at stake to the observer. */
int erasures_plan(struct restore_plan *plan, struct ops_error *error);

/* Sets `lost` in the first item of each family, and raises its `at_stake`. */
int erasures_plan_lost(struct restore_plan *plan, struct ops_error *error);

/* Returns OPS_EUSAGE if records are newer than an erasure that their cluster lacked, and no option
 * decides on them, or if an option is meant for other keys (consent.h). Call it after both
 * functions above, which list those keys. */
int erasures_check_consent(const struct restore_plan *plan, struct ops_error *error);

/* Adds the ledgers of each data set that the item's records have belonged to, or will join. With
 * `keys_only`, it leaves out the live collection's own ledgers. */
int erasures_load(struct restore_plan *plan, struct restore_item *item, struct ledger *ledger,
                  struct ops_error *error);

#endif
