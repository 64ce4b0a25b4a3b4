/* quota.h: enforces the quota of a collection of objects. Only this directory uses it.
 *
 * An object lies on one shard, so a shard accepts objects up to the whole quota, and not only up to
 * its share. Nodes do not talk to each other, so the writers check the sum of all shards. */
#ifndef KHO_CLIENT_LIB_OBJECT_QUOTA_H
#define KHO_CLIENT_LIB_OBJECT_QUOTA_H

#include "client/lib/object/store.h"

/* Returns KHO_EQUOTA if the collection has used up its quota. Otherwise it counts `bytes`, which
 * the caller is about to write, and returns 0. It normally notices other processes' writes within a
 * second. If the collection cannot be measured, only the nodes' limits apply. */
int quota_admit(const struct object_store *store, uint64_t bytes);
/* Returns true if quota_admit() would now measure the collection. A measurement misses the writes
 * that are in flight, so the caller should first wait for its own. */
bool quota_would_measure(const struct object_store *store);

#endif
