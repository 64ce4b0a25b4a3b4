/* shards.h: spreads the cells of each node evenly over its shards. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_SHARDS_H
#define KHO_CLIENT_ADMIN_PLACEMENT_SHARDS_H

#include "client/admin/placement/placement_table.h"

/* Exchanges cells between nodes, until no shard holds more than 1.1 times its part of the node's
 * target, rounded up, or no exchange helps. Every node keeps its load. Returns 0 or -ENOMEM. */
int placement_spread_shards(struct placement *p, const struct map_node *nodes);

#endif
