/* lost_erasures.h: gives a restore's target the erasures of a family that only the backup has, as
 * after a failover (R14.20). They apply to the whole family, whatever part of it is restored.
 *
 * A function that can fail returns 0, or an error of the catalog or the cluster. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_LOST_ERASURES_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_RESTORE_LOST_ERASURES_H

#include "client/tools/ops/backup/repository/inventory.h"
#include "client/tools/ops/erasure/ledger.h"

/* A zeroed struct has none. */
struct lost_erasures {
    uint64_t dataset;  /* the root whose ledger gets them */
    uint64_t namesake; /* the caller sets this if the restore joins that family, which lacks them */
    /* The caller sets this if the restored point is of another family, which the target's
     * continues. */
    uint64_t predecessor;
    struct ledger entries; /* the caller frees it */
    uint64_t older;        /* the target's records that they suppress */
    uint64_t newer;        /* those that it has stored under their keys since */
};

/* Returns the root of the data set's family, as far as the backup or the target shows it. */
uint64_t lost_erasures_root_of(const struct inventory *inventory, uint64_t dataset);
/* Finds the entries of the data set's family, and names the target's records under them to the
 * observer. Unless `keeps_newer` is set, it adds entries that suppress the newer records too.
 * `restored` is the data set that the restore fills, or 0. */
int lost_erasures_find(struct lost_erasures *lost, const struct inventory *inventory,
                       struct connection *connection, uint64_t dataset, uint64_t restored,
                       bool keeps_newer, struct ops_error *error);
/* Erases the records that the entries suppress, and stores the entries. */
int lost_erasures_apply(struct lost_erasures *lost, struct connection *connection,
                        const struct ops_observer *observer, struct ops_error *error);

#endif
