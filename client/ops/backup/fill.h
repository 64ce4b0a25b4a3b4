/* fill.h: copies the records of a chain into a collection, with their versions. */
#ifndef KHO_CLIENT_OPS_BACKUP_FILL_H
#define KHO_CLIENT_OPS_BACKUP_FILL_H

#include "client/ops/backup/catalog.h"
#include "client/ops/copy/remote.h"

/* All pointers are borrowed during the call. */
struct fill {
    struct remote *remote;
    const struct point_chain *chain;
    const char *collection;
    const struct ledger *ledger; /* the records that it suppresses are left out */
    bool (*proceed)(void *arg);  /* is called between blocks, and returns false to cancel */
    void *arg;
    const struct ops_observer *observer;
    uint64_t records; /* result: the records that were written, including deletions */
    uint64_t erased;  /* result: the records that were left out */
};

/* Returns 0, KHO_ECANCELED, or an error of the catalog or the cluster. */
int fill_run(struct fill *fill, struct ops_error *error);

#endif
