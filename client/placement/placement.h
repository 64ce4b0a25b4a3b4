/* placement.h: computes the assignment table of a map, which says which nodes hold each partition.
 * Only admin tools compute it. Clients read the table from the map.
 *
 * The table has one row per partition, stored consecutively, and `width` cells per row. A cell
 * holds a node index or PLACEMENT_NONE. A row never contains a node twice, and contains two nodes
 * of one zone only if there are too few zones. The zones are then used as evenly as possible. A
 * node without a zone name forms its own zone. Nodes that are draining, are out or have weight 0
 * hold nothing.
 *
 * A node's target is its due number of cells. It is proportional to the node's weight, as far as
 * the rules for a row allow. What a heavy node cannot take goes to the others.
 *
 * Only memory limits the numbers of nodes and partitions here. */
#ifndef KHO_CLIENT_PLACEMENT_PLACEMENT_H
#define KHO_CLIENT_PLACEMENT_PLACEMENT_H

#include <base/base.h>
#include <proto/map.h>

#define PLACEMENT_NONE UINT16_MAX

/* Fills `ret_table` so that every node is within one cell of its target. The result differs as
 * little as possible from the table `current`, and a node that stays in a row keeps its replica
 * index. If `current` is NULL, the first k columns also follow the weights on their own, for every
 * k, because a collection may use fewer replicas than the table's width. The same input gives the
 * same table on every machine.
 *
 * Returns 0, -EINVAL if fewer than `width` nodes are eligible, or -ENOMEM. After an error,
 * `ret_table` is unchanged. */
int placement_balance(const struct map_node *nodes, uint32_t node_count, uint32_t partitions,
                      uint32_t width, const uint16_t *current, uint16_t *ret_table);

/* Returns the highest ratio of a node's load to its target, in thousandths. Returns 0 if too few
 * nodes are eligible or memory runs out. */
uint32_t placement_fullest(const struct map_node *nodes, uint32_t node_count, uint32_t partitions,
                           uint32_t width, const uint16_t *table);

#endif
