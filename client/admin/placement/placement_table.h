/* placement_table.h: the table under construction, shared by the stages that placement.c
 * lists. A node's deficit is its target minus its load. */
#ifndef KHO_CLIENT_ADMIN_PLACEMENT_PLACEMENT_TABLE_H
#define KHO_CLIENT_ADMIN_PLACEMENT_PLACEMENT_TABLE_H

#include "client/admin/placement/targets.h"

#define NO_INDEX UINT32_MAX

struct placement;

/* A heap of zones, or of the nodes of one zone, with the largest deficit first. */
struct heap {
    uint32_t *items, *position; /* position[item] is the item's index in `items` */
    uint32_t count;
    uint64_t (*key)(const struct placement *p, uint32_t item);
};

struct placement {
    struct targets targets;
    uint32_t partitions, width;
    uint16_t *table;
    const uint16_t *current; /* the current table, or NULL */
    uint32_t *load, *target; /* per node: the cells that it holds, and that it should hold */
    uint32_t *zone_load, *zone_target;
    /* The targets of the head, and each node's load there, if the table is wider than its head. */
    struct targets head;
    uint32_t *head_load;
    bool checks_head; /* the rules for a row apply to the head too */
    struct heap zones;
    struct heap *nodes; /* one heap per zone */
    uint32_t *memory;   /* one allocation for all of the arrays of uint32_t */
    uint32_t *order;    /* the row numbers, shuffled */
};

static inline uint64_t placement_hash(uint64_t a, uint64_t b)
{
    uint64_t state = (a << 32) ^ b;
    return kho_splitmix(&state);
}

static inline uint16_t *row_of(const struct placement *p, uint32_t row)
{
    return p->table + (size_t)row * p->width;
}
/* Returns true if `node` may replace the holder of cell number `except` in the row `cells`. The
 * node must be eligible, must not be in the row yet, and must not exceed the row's limits for its
 * machine and its zone. It must not cross between the head and the tail of the current row. */
bool row_allows(const struct placement *p, const uint16_t *cells, uint32_t except, uint32_t node);
/* Assigns the cell to the node, and updates the loads and the heaps. */
void cell_set(struct placement *p, uint16_t *cell, uint32_t node);
/* Builds the heaps. `items` must have space for targets.eligible_count + targets.node_count
 * entries. */
void heaps_build(struct placement *p, uint32_t *items);
/* These return the zone, or the node of `zone`, that is furthest below its target among those
 * allowed in cell `k` of the row `cells`. They return NO_INDEX if there is none. */
uint32_t neediest_zone(const struct placement *p, const uint16_t *cells, uint32_t k);
uint32_t neediest_node(const struct placement *p, uint32_t zone, const uint16_t *cells, uint32_t k);
/* Returns the neediest node of the neediest zone, or else any node that is allowed in that cell, or
 * NO_INDEX. */
uint32_t neediest_allowed(const struct placement *p, const uint16_t *cells, uint32_t k);
/* Returns how many more cells the node should hold in the part of the table, head or tail, that has
 * column `k`. The result is negative if it holds too many. */
int64_t part_deficit(const struct placement *p, uint32_t node, uint32_t k);

#endif
