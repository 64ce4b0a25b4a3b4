/* restore.h: rebuilds a collection from the chain of a backup point. */
#ifndef KHO_CLIENT_OPS_BACKUP_RESTORE_H
#define KHO_CLIENT_OPS_BACKUP_RESTORE_H

#include "client/ops/backup/catalog.h"
#include "client/ops/cluster/target.h"

/* Finds the chain of the collection's point `number`, or of its latest if that is 0. The chain
 * borrows from the catalog. Returns 0, KHO_ENOCOLLECTION if there is no such point, or an error of
 * the catalog. If the catalog has a master key, a chain that is not encrypted fails with
 * KHO_ECHECKSUM. */
int restore_find_chain(const struct catalog *catalog, const char *collection, uint32_t number,
                       struct point_chain *ret_chain, struct ops_error *error);

struct restore_options {
    struct point_chain chain;
    const char *name; /* the name that the collection gets; see remote_check_name() */
    bool take_over;   /* rename a collection that has the name, instead of failing */
    /* Returns true for a record that was erased and must be left out. */
    bool (*is_erased)(void *arg, const struct kho_result *record);
    /* Returns false to cancel the restore. It is called before the first change of the cluster, and
     * then between blocks. */
    bool (*proceed)(void *arg);
    void *arg;
    const struct ops_observer *observer;
};

struct restore_result {
    uint64_t records;                    /* records applied, including deletions */
    uint64_t erased;                     /* records left out because they were erased */
    char replaced[COLLECTION_NAME_SIZE]; /* the new name of the previous collection, or "" */
};

/* Returns 0, KHO_ECOLLECTIONEXISTS, KHO_ECANCELED, or an error of the catalog or the
 * cluster. */
int restore_run(const struct target *target, const struct restore_options *options,
                struct restore_result *ret_result, struct ops_error *error);

#endif
