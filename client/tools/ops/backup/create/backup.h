/* backup.h: backs up a cluster's policy and collections to a directory. Each backup of a collection
 * is called a point (point.h). A point that was interrupted is continued. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_BACKUP_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_BACKUP_H

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/backup/repository/finding.h"
#include "client/tools/ops/cluster/target.h"

/* All pointers are borrowed during the call. */
struct backup_options {
    const char *dir;
    /* The collections, ended by NULL. They include their holds and ledgers. An empty list selects
     * all but the other reserved ones, and the unused copies that the client cannot read
     * (unused_copy.h). The trash and unfinished copies are never backed up. */
    const char *const *names;
    struct keyring keyring; /* if it is not empty, new points are encrypted */
    bool unencrypted;       /* allow an empty keyring for a secured cluster */
    bool accept_new;        /* skip succession.h, and take a silent owner for lost (handover.h) */
    bool full;              /* start new chains */
    /* Start a new chain once its full point and its last review (review.h) are this old, unless it
     * passes another review; 0 for never. The chain of a ledger gets no reviews. */
    uint64_t full_every_ms;
    /* A job looks for a collection's changes whenever another `every_ms` has passed since its
     * latest point, and normally writes no point if there are none. It has already done so up to
     * `checked_ms`, which may be 0. A ledger or a policy that has changed is always copied. */
    uint64_t every_ms, checked_ms;
    /* This backup interrupts other work of a job. It takes no full point of an ordinary collection,
     * and waits for no lock. If the records are locked, it copies only the policy and the ledgers.
     */
    bool interim;
    /* Also write the reports of skipped collections, which may still show an earlier failure. */
    bool renew_reports;
    /* Receives each point that was written, or that was checked and can be restored. */
    void (*done)(void *arg, const struct point *point);
    /* Receives the name of each collection whose chain has passed a review. NULL is allowed. */
    void (*reviewed)(void *arg, const char *name);
    /* Receives the failure of one collection or point. The others are still processed. */
    void (*failed)(void *arg, const struct ops_error *failure);
    /* Unless this is NULL, it receives each point that cannot be read or lacks its predecessor.
     * Returns true if that is durably recorded, so that no later run needs to see it again. */
    bool (*damaged)(void *arg, const struct catalog *catalog, const struct catalog_entry *entry,
                    const struct ops_error *failure);
    /* Returns true if the point's chain is known to be damaged at or before it. If that applies to
     * a latest point, the backup starts a new chain. NULL is allowed. */
    bool (*is_damaged)(void *arg, const struct catalog *catalog, const struct catalog_entry *entry);
    /* Is called if a point's report has failed, and is worth renewing. NULL is allowed. */
    void (*unreported)(void *arg);
    /* Is called between pages and files, and returns false to cancel. Other backups may run
     * before it returns. NULL is allowed. */
    bool (*proceed)(void *arg);
    void *arg;
    const struct ops_observer *observer;
};

/* Fails with OPS_EUSAGE if the backup of a secured cluster has neither a key nor `unencrypted`. */
int backup_check_encryption(const struct target *target, const struct backup_options *options,
                            struct ops_error *error);
/* Returns 0 if it has tried every collection. Otherwise it returns -EBUSY if another backup has
 * locked the directory for longer than the deadline, KHO_ECANCELED, an error of
 * backup_check_encryption(), handover.h or succession.h, or an error of the directory or the
 * connection. If `every_ms` is 0 and none of the names exists, it writes nothing and returns
 * KHO_ENOCOLLECTION. */
int backup_run(const struct target *target, const struct backup_options *options,
               struct ops_error *error);
/* Returns the result of the options' `is_damaged`, or false if they have none. */
bool backup_knows_damage(const struct backup_options *options, const struct catalog *catalog,
                         const struct catalog_entry *entry);

#endif
