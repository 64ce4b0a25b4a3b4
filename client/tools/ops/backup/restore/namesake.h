/* namesake.h: decides how a saved data set relates to a *namesake*, which is an original that
 * another cluster has created under the same name, as after a failover (R14.13).
 *
 * Erasures begin in the namesake, so a restore must leave no records of those people outside its
 * family. These functions cannot fail, but they may replace the client's map. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_NAMESAKE_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_NAMESAKE_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Returns true if a data set may arrive in the target under the name that it has in the backup. If
 * it has ever been renamed, or if the target cannot verify the backup's policy, as with another CA,
 * it joins only an unused namesake, such as one that a policy has created. */
bool namesake_may_arrive(const struct restore_plan *plan, const char *name, uint64_t dataset);

/* Returns the data set in whose family a restore under another name makes its copy. That is the
 * namesake of the saved collection or of its original, and otherwise `dataset`. `name` is the
 * collection's name in the backup. */
uint64_t namesake_original(const struct restore_plan *plan, const char *name, uint64_t dataset);

/* Returns true if a copy or a hold that keeps this data set would be *stranded*: its original has a
 * namesake, whose erasures would neither reach the copy nor respect the hold. */
bool namesake_strands(const struct restore_plan *plan, uint64_t dataset);

#endif
