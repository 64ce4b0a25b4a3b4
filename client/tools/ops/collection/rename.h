/* rename.h: gives a collection a name: a rename, a take-over, or a return from the trash.
 *
 * The caller has called connection_refresh(). An interrupted call may be repeated. */
#ifndef KHO_CLIENT_TOOLS_OPS_COLLECTION_RENAME_H
#define KHO_CLIENT_TOOLS_OPS_COLLECTION_RENAME_H

#include "client/tools/ops/cluster/connection.h"

struct rename {
    const char *from; /* the collection's present name, which may be kho.trash.ID */
    const char *to;
    bool take_over;     /* move a collection that is named `to` to the trash */
    bool erase_again;   /* see rename_run() */
    const char *listed; /* the digest of the keys to which that applies (consent.h), or NULL */
    const struct ops_observer *observer;
};

/* Checks whether the rename is possible, and changes nothing. Returns 0, -EALREADY if it has been
 * done already, KHO_ENOCOLLECTION, KHO_ECOLLECTIONEXISTS, or an error of names_check(). OPS_EUSAGE
 * also means that the collection is incomplete, a hold or a ledger, or that an original would
 * replace its copy. -EMEDIUMTYPE means that objects would replace records, or the reverse, and
 * KHO_EDENIED that a mirror's copy would join another data set. */
int rename_check(struct connection *connection, const struct rename *rename,
                 struct ops_error *error);
/* Renames the collection as kho_collection_rename() does, after rename_check() has allowed it. If
 * the collection comes from the trash or succeeds another, the erased records are first removed
 * from it. Returns 0, or an error of libkho. OPS_EUNHEALTHY means that the collection has its new
 * name, but may have missed a concurrent erasure.
 *
 * Any entry may be forged, so if one covers a record that the data set still has, the call fails
 * with OPS_EUSAGE unless `erase_again` is set. The same holds if the new name has the erasures
 * of a copy alone (former_names.h), or if revival_check() finds records. If such erasures cover a
 * record of a legal hold, the call fails with KHO_EHELD in any case. */
int rename_run(struct connection *connection, const struct rename *rename, struct ops_error *error);

#endif
