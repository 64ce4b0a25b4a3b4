/* rename.h: gives a collection a name: a rename, a take-over, or a return from the trash.
 *
 * The caller has called connection_refresh(). An interrupted call may be repeated. */
#ifndef KHO_CLIENT_OPS_COLLECTION_RENAME_H
#define KHO_CLIENT_OPS_COLLECTION_RENAME_H

#include "client/ops/cluster/connection.h"

struct rename {
    const char *from; /* the collection's present name, which may be kho.trash.ID */
    const char *to;
    bool take_over;       /* move a collection that is named `to` to the trash */
    bool accept_erasures; /* see rename_run() */
    const struct ops_observer *observer;
};

/* Describes the rename that has last given up a name. Take-overs do not count. */
struct rename_vacancy {
    uint64_t dataset; /* 0 if there is no such rename */
    bool moved_aside; /* it has neither succeeded another collection nor returned to its name */
};

/* Checks whether the rename is possible, and changes nothing. Returns 0, -EALREADY if it has been
 * done already, KHO_ENOCOLLECTION, KHO_ECOLLECTIONEXISTS, or OPS_EUSAGE for a collection that
 * is incomplete, a hold or a ledger. -EMEDIUMTYPE means that objects would replace records, or the
 * reverse, KHO_EHELD that the collection would leave a family with a legal hold, and KHO_EDENIED
 * that a mirror's copy would join another data set. For a copy, it also returns like
 * rename_check_copy_name() and ledger_check_name(). An original gets the name of an unrelated,
 * dropped copy only with `accept_erasures`, and otherwise OPS_EUSAGE. */
int rename_check(struct connection *connection, const struct rename *rename,
                 struct ops_error *error);
/* Checks that a copy of the data set's records may get a name that no collection has. `id` is that
 * of the copy, or 0 if it does not exist yet. Returns 0, or OPS_EUSAGE if an original is in use and
 * has given that name up. Services would then use the copy, in which they cannot erase. The cluster
 * may not remember that rename, so set `had_name` if something else shows that the records have had
 * the name. */
int rename_check_copy_name(struct connection *connection, uint64_t dataset, uint32_t id,
                           const char *name, bool had_name, struct ops_error *error);
/* Finds the rename that has last given up the name. Call it as an admin. Returns 0, or an error of
 * libkho if the cluster cannot tell. */
int rename_find_vacancy(struct connection *connection, const char *name,
                        struct rename_vacancy *ret_vacancy, struct ops_error *error);
/* Renames the collection as kho_collection_rename() does, after rename_check() has allowed it. If
 * the collection comes from the trash or succeeds another, the erased records are first removed
 * from it. Returns 0, or an error of libkho. OPS_EUNHEALTHY means that the collection has its new
 * name, but may have missed a concurrent erasure.
 *
 * The collection brings its ledgers along. Any entry may be forged, so if one covers a record that
 * its data set still has, the call fails with OPS_EUSAGE unless `accept_erasures` is set. The same
 * holds if the new name has erasures that cover its records, unless it takes over from a relative
 * the name that its last rename has given up. If they cover a record of a legal hold, the call
 * fails with KHO_EHELD in any case. */
int rename_run(struct connection *connection, const struct rename *rename, struct ops_error *error);

#endif
