/* review.h: decides whether an old chain may continue, instead of being replaced by a full point.
 *
 * A new chain lets pruning remove the values that were replaced, deleted, erased or expired. It
 * also shows the loss check which records have vanished. Neither is needed if the chain has no
 * deletion, and if the collection still has each of the chain's records with the same value. A
 * *review* checks exactly that, for every record.
 *
 * It reads the chain, but the nodes read only their index, and the records that were rewritten. It
 * needs 16 bytes per key of the collection. If that exceeds an eighth of the machine's memory, it
 * reads the chain once per share of the keys. An interrupted review is continued (review_mark.h).
 */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_REVIEW_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_REVIEW_H

#include "client/tools/ops/backup/create/backup.h"
#include "client/tools/ops/copy/remote.h"

enum { REVIEW_PASSED, REVIEW_OUTDATED };

/* All pointers are borrowed during review_run(). */
struct review {
    const struct backup_options *options;
    struct remote *remote;
    const struct catalog *catalog; /* it need not be locked */
    const struct kho_map *map;
    const struct kho_collection_info *collection;
};

/* Reviews the collection's latest chain. Returns REVIEW_PASSED once the mark says so. Returns
 * REVIEW_OUTDATED if a full point is needed, which is also so if the chain is damaged, or if most
 * of its records are repetitions. Otherwise it returns KHO_ECANCELED, or an error of the cluster or
 * the directory. */
int review_run(const struct review *review, struct ops_error *error);

#endif
