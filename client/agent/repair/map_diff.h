/* map_diff.h: describes the difference between two cluster maps, for the log. */
#ifndef KHO_CLIENT_AGENT_REPAIR_MAP_DIFF_H
#define KHO_CLIENT_AGENT_REPAIR_MAP_DIFF_H

#include <kho/admin.h>

/* Returns the changes to nodes, collections, rebalancing and the map authority as one line, such as
 * "node d added at 10.0.0.4:7700; rebalancing 12 partitions". The caller frees it. The line is
 * empty if nothing of this kind has changed, as after a repair that only raised the epoch. */
char *map_diff(const struct kho_map *before, const struct kho_map *after);

#endif
