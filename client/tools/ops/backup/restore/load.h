/* load.h: copies the records of a chain into a collection, with their versions. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_LOAD_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_LOAD_H

#include "client/tools/ops/backup/restore/restore_plan.h"

/* Fills the item's collection, without the records that its ledger suppresses, and sets its
 * results. It continues after item->copied, and keeps the journal once it has run for a while.
 * Returns 0, KHO_ECANCELED, or an error of the catalog or the cluster. In a cluster that is in use,
 * it stops with KHO_EFULL or KHO_ENOSPACE before it fills a node. */
int load_chain(struct restore_plan *plan, struct restore_item *item, struct ops_error *error);

#endif
