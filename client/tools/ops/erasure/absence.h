/* absence.h: finds the keys of an erasure of which the cluster has nothing, before any is erased.
 */
#ifndef KHO_CLIENT_TOOLS_OPS_ERASURE_ABSENCE_H
#define KHO_CLIENT_TOOLS_OPS_ERASURE_ABSENCE_H

#include "client/tools/ops/erasure/erase.h"

struct absence_search {
    const struct erase *erase; /* has the connection, the collection and the items */
    uint64_t dataset;          /* that of the collection */
    bool groups;               /* the items are groups */
    bool uuids;                /* a UUID is present if its text or its 16 bytes are */
    int separator;             /* that of the groups, or -1 */
};

/* Returns 0 if each item has a record or a tombstone in the family, or an entry in a ledger that
 * the caller may read. Otherwise it returns KHO_ENOTFOUND, and names the first items in `error`.
 * Any other status is that of kho_erase(), and leaves `error` untouched. It deletes nothing. */
int absence_check(const struct absence_search *search, struct ops_error *error);

#endif
