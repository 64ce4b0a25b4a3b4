/* erased.h: decides which records of a chain its ledger keeps out of a restore.
 *
 * In a locked collection, an entry from the time of a record's lock may be forged (R20). It may
 * also be from before the lock was set or lengthened. The chain tells the two apart, because only a
 * real erasure has deleted the record. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_ERASED_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_ERASED_H

#include "client/tools/ops/backup/restore/restore_plan.h"

struct erased {
    const struct restore_plan *plan;
    const struct restore_item *item;
    struct kho_collection_info rules; /* only its lock is set */
    struct ledger confirmed;          /* the entries whose deletions the chain has */
};

/* Borrows the plan and the item, whose ledger is loaded. If the collection is locked and the ledger
 * has entries, it reads the points with changes. Returns 0 or an error of the catalog. Call
 * erased_fini() in any case. */
int erased_init(struct erased *erased, const struct restore_plan *plan,
                const struct restore_item *item, struct ops_error *error);
/* Returns true if a record of the chain must be left out. Any thread may call it. */
bool erased_has(const struct erased *erased, const struct kho_result *record);
void erased_fini(struct erased *erased);

#endif
