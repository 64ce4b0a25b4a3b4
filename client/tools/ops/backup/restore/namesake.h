/* namesake.h: finds the namesakes of a saved collection (R14.13).
 *
 * A *namesake* is an unrelated original that has had the same main name, in the target or in a
 * later cluster of the backup. Only an admin knows whether both are about the same people, so a
 * restore goes on by itself only if it replaces one that is empty. The functions may replace the
 * client's map. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_NAMESAKE_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_NAMESAKE_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* For the restore of a cluster. Returns true if a collection or a hold of the map `saved` needs the
 * admin's decision, and so must be left out. */
bool namesake_blocks(const struct restore_plan *plan, const struct policy_source *saved,
                     const struct kho_collection_info *listed);

/* For the restore of one collection, whose records belong to `dataset`. Sets plan->namesakes to
 * those that are about the same people. Returns 0, or OPS_EUSAGE if the options do not say that. */
int namesake_settle(struct restore_plan *plan, uint64_t dataset, struct ops_error *error);

#endif
