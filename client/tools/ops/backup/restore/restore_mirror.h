/* restore_mirror.h: keeps a restore from stopping a mirror that writes to the same cluster.
 *
 * A mirror's admin key is revoked in its source, so the source's backups contain that revocation.
 * A restore adopts all revocations, and none can be undone. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_MIRROR_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_RESTORE_MIRROR_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Fails with OPS_EUSAGE if plan->policy adds a revocation, and the cluster has a complete or
 * incomplete copy from a mirror whose source is in the backup. Without such a copy, it fails if the
 * plan revokes a key that a mirror has used here. It can also return an error of the cluster. */
int restore_mirror_check(struct restore_plan *plan, struct ops_error *error);

#endif
