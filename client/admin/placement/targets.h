/* targets.h: computes how many cells (replicas of partitions; see placement.h) each node should
 * hold, from the weights, machines and zones alone. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_TARGETS_H
#define KHO_CLIENT_ADMIN_PLACEMENT_TARGETS_H

#include "client/admin/placement/placement.h"

struct targets {
    uint32_t node_count, zone_count;
    /* Per node: its zone, below zone_count, or UINT32_MAX if it is ineligible. */
    uint32_t *zone;
    uint32_t *machine;            /* per node: its machine (domain.h) */
    uint32_t *zone_node_counts;   /* per zone: the number of eligible nodes */
    uint32_t *zone_row_cells_max; /* per zone: the most cells of one row that it can hold */
    /* Per node: its target in fixed point; TARGETS_PARTS_PER_CELL parts are one cell. */
    uint64_t *node_parts;
    struct recipient *tree; /* private */
    /* The most replicas of one partition that any zone, and any machine, may hold. */
    uint32_t zone_limit_per_row, machine_limit_per_row;
    uint32_t eligible_count;
    uint32_t partitions, width;
};

#define TARGETS_PARTS_PER_CELL (UINT64_C(1) << 20)

/* Computes the targets. Returns 0, -EINVAL if fewer than `width` nodes are eligible, or -ENOMEM.
 * The caller must call targets_fini() in every case. */
int targets_init(struct targets *targets, const struct map_node *nodes, uint32_t node_count,
                 uint32_t partitions, uint32_t width);
void targets_fini(struct targets *targets);

/* Rounds each target up or down to whole cells, so that they add up to the size of the table.
 * `load` is what each node holds now, and nodes that already hold more than the rounded-down target
 * are rounded up first. Fills ret_targets[node_count] and ret_zone_targets[zone_count]. Returns 0
 * or -ENOMEM. It may be called only once. */
int targets_round(const struct targets *targets, const uint32_t *load, uint32_t *ret_targets,
                  uint32_t *ret_zone_targets);

#endif
