/* quota.h: refuses the puts of a collection that has used up its quota. */
#ifndef KHO_NODE_SERVER_DATA_QUOTA_H
#define KHO_NODE_SERVER_DATA_QUOTA_H

#include "node/rpc/access.h"

/* Returns 0 or KHO_EQUOTA for an ordinary put or delete (not a copy, not attested). `policy` is
 * that of the entry's collection, which has a quota. The entry must have its partition and its
 * hash. */
int quota_check(struct server *server, const struct access_policy *policy,
                const struct store_entry *entry);
/* Sets the statistics quota_percent and quota_collection, which must be 0. */
void quota_stats(struct server *server, uint64_t *stats);

#endif
