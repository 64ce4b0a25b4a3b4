/* placement.h: computes the assignment table of a map, which says which nodes hold each partition.
 * Only admin tools compute it. Clients read the table from the map.
 *
 * The table has one row per partition, stored consecutively, and `width` cells per row, one per
 * replica. A cell holds a node index or PLACEMENT_NONE. A row never contains a node twice. It
 * contains two nodes of one machine only if there are too few machines, and two of one zone only if
 * there are too few zones (domain.h). These are then used as evenly as possible. A node is
 * ineligible, and holds nothing, if it is draining, is out or has weight 0.
 *
 * A collection with k replicas uses only the first k columns. In a wider table, the first three
 * columns, its *head*, therefore also follow the rules for a row of three. The others are its
 * *tail*.
 *
 * A node's load is the number of cells that it holds, and its target is the number that it should
 * hold. The target is proportional to the node's weight, as far as the rules for a row allow. If
 * those rules cap a node with a large weight, its excess goes to the other nodes.
 *
 * There must be fewer than PLACEMENT_NONE nodes. Only memory limits the number of partitions. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_PLACEMENT_H
#define KHO_CLIENT_ADMIN_PLACEMENT_PLACEMENT_H

#include <internal/proto/map.h>

#define PLACEMENT_NONE UINT16_MAX
enum { HEAD_WIDTH = 3 };

/* Fills `ret_table` so that every node is within a cell or two of its target, and its shards are
 * balanced (shards.h). The result differs little from the table `current`, and a node that remains
 * in its row keeps its column. If `current` is NULL, the first k columns are also balanced by
 * weight and spread over the zones, for every k. The same input gives the same table on every
 * machine.
 *
 * If a head needs a node of its own tail, the result only takes that node out of the row, which may
 * keep an ineligible node meanwhile. Call again with each result, until it no longer changes. A
 * head stays in breach of the rules if no node can take that place in the tail.
 *
 * Returns 0, -ENOMEM, or -EINVAL if `width` is not in 1..KHO_MAP_REPLICAS_MAX, fewer than `width`
 * nodes are eligible, or there are too many nodes. After an error, `ret_table` is unchanged. */
int placement_balance(const struct map_node *nodes, uint32_t node_count, uint32_t partitions,
                      uint32_t width, const uint16_t *current, uint16_t *ret_table);

/* Returns the highest ratio of a node's load to its target, in thousandths. Returns 0 if too few
 * nodes are eligible or memory runs out. */
uint32_t placement_fullest(const struct map_node *nodes, uint32_t node_count, uint32_t partitions,
                           uint32_t width, const uint16_t *table);

#endif
