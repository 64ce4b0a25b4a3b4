/* oversized.h: finds out whether a node is short of room because of a single partition.
 *
 * A group, like an object, lies in one partition. If most keys of a collection have the same
 * prefix, the few replicas of that partition fill up, and further nodes do not relieve them. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_OVERSIZED_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_OVERSIZED_H

#include "client/tools/ops/health/snapshot.h"

/* Returns true if one partition explains that the node is short of memory, if `of_memory` is set,
 * or of disk space. */
bool oversized_is_cause(const struct snapshot *snapshot, const struct snapshot_node *node,
                        bool of_memory);
/* Adds a warning that names the collection, if some finding has got REMEDY_split_partition. */
void oversized_warn(struct snapshot *snapshot);

#endif
