/* targets.c: computes the targets (targets.h).
 *
 * Targets are proportional to the weights, up to a limit: a row holds a node at most once, and a
 * zone at most `zone_limit_per_row` times. The excess is divided among the others, again by weight
 * (water-filling). This is done first among the zones, and then among the nodes of each zone. All
 * values are integers in parts of 1 / TARGETS_PARTS_PER_CELL of a cell, so that every machine
 * computes the same result. */
#include "client/lib/placement/targets.h"

#include <errno.h>
#include <stdlib.h>

typedef unsigned __int128 wide_uint;

static bool node_eligible(const struct map_node *node)
{
    return node->weight > 0 && (node->state == MAP_NODE_UP || node->state == MAP_NODE_JOINING);
}

/* A zone or a node that receives a share in target_divide(). */
struct recipient {
    uint64_t weight;
    uint64_t max_parts; /* the most parts (fractions of a cell) that it can take */
    uint64_t share;     /* result: the parts that it gets */
    bool capped;
};

/* --- Dividing --------------------------------------------------------------------------------- */

/* Divides `parts` among the recipients by weight, without exceeding any recipient's maximum. The
 * maximums must add up to at least `parts`. */
static void target_divide(struct recipient *recipients, uint32_t count, uint64_t parts)
{
    for (bool again = true; again;) {
        uint64_t left = parts;
        wide_uint weights = 0;
        again = false;
        for (uint32_t i = 0; i < count; i++) {
            if (recipients[i].capped)
                left -= recipients[i].max_parts;
            else
                weights += recipients[i].weight;
        }
        for (uint32_t i = 0; i < count; i++) {
            struct recipient *t = &recipients[i];
            KHO_ASSERT(t->capped || weights > 0);
            t->share = t->capped ? t->max_parts : (uint64_t)((wide_uint)left * t->weight / weights);
            if (!t->capped && t->share > t->max_parts) {
                t->capped = again = true;
                t->share = t->max_parts;
            }
        }
    }
}

/* --- Zones ------------------------------------------------------------------------------------ */

/* Numbers the zones of the eligible nodes in order of first appearance. `table` is a scratch hash
 * table from zone name to node. Its `size` is a power of two above node_count, and all entries
 * start as UINT32_MAX. */
static void number_zones(struct targets *targets, const struct map_node *nodes, uint32_t *table,
                         uint32_t size)
{
    KHO_ASSERT(size > targets->node_count && (size & (size - 1)) == 0);
    for (uint32_t i = 0; i < targets->node_count; i++) {
        targets->zone[i] = UINT32_MAX;
        if (!node_eligible(&nodes[i]))
            continue;
        size_t len = strlen(nodes[i].zone);
        uint64_t hash = XXH3_64bits(nodes[i].zone, len);
        uint32_t at = (uint32_t)hash & (size - 1);
        while (len > 0 && table[at] != UINT32_MAX &&
               strcmp(nodes[table[at]].zone, nodes[i].zone) != 0)
            at = (at + 1) & (size - 1);
        if (len > 0 && table[at] != UINT32_MAX) {
            targets->zone[i] = targets->zone[table[at]];
        } else {
            targets->zone[i] = targets->zone_count++;
            if (len > 0)
                table[at] = i;
        }
        targets->zone_node_counts[targets->zone[i]]++;
        targets->eligible_count++;
    }
}

/* --- Targets ---------------------------------------------------------------------------------- */

/* Divides each zone's share among its nodes. `zones` holds the zones' shares. `recipients` is
 * scratch space for the nodes, grouped by zone, and `first` receives the index at which each zone's
 * group begins. */
static void divide_among_nodes(struct targets *targets, const struct map_node *nodes,
                               const struct recipient *zones, struct recipient *recipients,
                               uint32_t *first, uint32_t partitions)
{
    uint32_t at = 0;
    for (uint32_t z = 0; z < targets->zone_count; z++) {
        first[z] = at;
        at += targets->zone_node_counts[z];
        targets->zone_node_counts[z] = 0;
    }
    for (uint32_t i = 0; i < targets->node_count; i++) {
        uint32_t z = targets->zone[i];
        if (z != UINT32_MAX)
            recipients[first[z] + targets->zone_node_counts[z]++] = (struct recipient){
                .weight = nodes[i].weight, .max_parts = partitions * TARGETS_PARTS_PER_CELL};
    }
    for (uint32_t z = 0; z < targets->zone_count; z++) {
        targets->zone_parts[z] = zones[z].share;
        target_divide(recipients + first[z], targets->zone_node_counts[z], zones[z].share);
        targets->zone_node_counts[z] = 0;
    }
    for (uint32_t i = 0; i < targets->node_count; i++) {
        uint32_t z = targets->zone[i];
        if (z == UINT32_MAX)
            continue;
        targets->node_parts[i] = recipients[first[z] + targets->zone_node_counts[z]++].share;
    }
}

static int compute_targets(struct targets *targets, const struct map_node *nodes,
                           uint32_t partitions, uint32_t width)
{
    struct recipient *zones = calloc(targets->zone_count, sizeof *zones);
    struct recipient *recipients = calloc(targets->eligible_count, sizeof *recipients);
    uint32_t *first = calloc(targets->zone_count, sizeof *first);
    int rc = zones != NULL && recipients != NULL && first != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        /* If there are fewer zones than columns, a zone holds several cells of one row. A small
         * zone is limited by its number of nodes, so the large zones must take the rest. */
        uint64_t rows = 0;
        for (targets->zone_limit_per_row = 0; rows < width;) {
            targets->zone_limit_per_row++;
            rows = 0;
            for (uint32_t z = 0; z < targets->zone_count; z++)
                rows += kho_min(targets->zone_limit_per_row, targets->zone_node_counts[z]);
        }
        for (uint32_t i = 0; i < targets->node_count; i++)
            if (targets->zone[i] != UINT32_MAX)
                zones[targets->zone[i]].weight += nodes[i].weight;
        for (uint32_t z = 0; z < targets->zone_count; z++)
            zones[z].max_parts =
                kho_min(targets->zone_limit_per_row, targets->zone_node_counts[z]) *
                (partitions * TARGETS_PARTS_PER_CELL);
        target_divide(zones, targets->zone_count,
                      (uint64_t)partitions * width * TARGETS_PARTS_PER_CELL);
        divide_among_nodes(targets, nodes, zones, recipients, first, partitions);
    }
    free(zones);
    free(recipients);
    free(first);
    return rc;
}

int targets_init(struct targets *targets, const struct map_node *nodes, uint32_t node_count,
                 uint32_t partitions, uint32_t width)
{
    uint32_t size = 2;
    while (size <= node_count)
        size *= 2;
    *targets = (struct targets){.node_count = node_count, .partitions = partitions, .width = width};
    targets->zone = calloc(node_count + 1u, sizeof *targets->zone);
    targets->node_parts = calloc(node_count + 1u, sizeof *targets->node_parts);
    targets->zone_parts = calloc(node_count + 1u, sizeof *targets->zone_parts);
    targets->zone_node_counts = calloc(node_count + 1u, sizeof *targets->zone_node_counts);
    uint32_t *table = malloc(size * sizeof *table);
    int rc = -ENOMEM;
    if (targets->zone != NULL && targets->node_parts != NULL && targets->zone_parts != NULL &&
        targets->zone_node_counts != NULL && table != NULL) {
        memset(table, 0xFF, size * sizeof *table);
        number_zones(targets, nodes, table, size);
        rc = targets->eligible_count < width ? -EINVAL
                                             : compute_targets(targets, nodes, partitions, width);
    }
    free(table);
    return rc;
}

void targets_fini(struct targets *targets)
{
    free(targets->zone);
    free(targets->node_parts);
    free(targets->zone_parts);
    free(targets->zone_node_counts);
    *targets = (struct targets){0};
}

/* --- Rounding to whole cells ------------------------------------------------------------------ */

/* A zone or a node whose target is being rounded. */
struct rounding {
    uint32_t index;
    bool above_floor;  /* it now holds more than its rounded-down target */
    uint64_t fraction; /* the fractional part of its target, in parts of a cell */
};

/* A qsort() comparison that orders the entries by their priority for being rounded up. */
static int rounding_compare(const void *a, const void *b)
{
    const struct rounding *x = a, *y = b;
    if (x->above_floor != y->above_floor)
        return x->above_floor ? -1 : 1;
    if (x->fraction != y->fraction)
        return x->fraction > y->fraction ? -1 : 1;
    return (x->index > y->index) - (x->index < y->index);
}

/* Rounds up `extra` of the entries, by adding one to their element of `cells`. Entries whose target
 * has a fractional part go first. The others are rounded up only if `extra` is larger than the
 * number of those entries, which truncation in the division can cause. */
static void round_up(struct rounding *roundings, uint32_t count, uint64_t extra, uint32_t *cells)
{
    qsort(roundings, count, sizeof *roundings, rounding_compare);
    for (int pass = 0; pass < 2; pass++)
        for (uint32_t i = 0; i < count && extra > 0; i++) {
            if ((pass == 0) != (roundings[i].fraction > 0))
                continue;
            cells[roundings[i].index]++;
            extra--;
        }
    KHO_ASSERT(extra == 0);
}

static void round_zones(const struct targets *targets, const uint32_t *load,
                        struct rounding *scratch, uint32_t *zone_load, uint32_t *ret_zone_targets)
{
    uint64_t extra = (uint64_t)targets->partitions * targets->width;
    memset(zone_load, 0, targets->zone_count * sizeof *zone_load);
    for (uint32_t i = 0; i < targets->node_count; i++)
        if (targets->zone[i] != UINT32_MAX)
            zone_load[targets->zone[i]] += load[i];
    for (uint32_t z = 0; z < targets->zone_count; z++) {
        uint64_t floor_cells = targets->zone_parts[z] / TARGETS_PARTS_PER_CELL;
        ret_zone_targets[z] = (uint32_t)floor_cells;
        scratch[z] = (struct rounding){z, zone_load[z] > floor_cells,
                                       targets->zone_parts[z] % TARGETS_PARTS_PER_CELL};
        extra -= floor_cells;
    }
    round_up(scratch, targets->zone_count, extra, ret_zone_targets);
}

int targets_round(const struct targets *targets, const uint32_t *load, uint32_t *ret_targets,
                  uint32_t *ret_zone_targets)
{
    struct rounding *scratch = calloc(targets->node_count + 1u, sizeof *scratch);
    uint32_t *at = calloc(targets->zone_count + 1u, sizeof *at);
    int rc = scratch != NULL && at != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        uint32_t first = 0;
        round_zones(targets, load, scratch, at, ret_zone_targets);
        for (uint32_t z = 0; z < targets->zone_count; z++) {
            at[z] = first;
            first += targets->zone_node_counts[z];
        }
        for (uint32_t i = 0; i < targets->node_count; i++) {
            uint64_t floor_cells = targets->node_parts[i] / TARGETS_PARTS_PER_CELL;
            ret_targets[i] = (uint32_t)floor_cells;
            if (targets->zone[i] != UINT32_MAX)
                scratch[at[targets->zone[i]]++] = (struct rounding){
                    i, load[i] > floor_cells, targets->node_parts[i] % TARGETS_PARTS_PER_CELL};
        }
        for (uint32_t z = 0; z < targets->zone_count; z++) {
            struct rounding *members = scratch + at[z] - targets->zone_node_counts[z];
            uint64_t extra = ret_zone_targets[z];
            for (uint32_t i = 0; i < targets->zone_node_counts[z]; i++)
                extra -= ret_targets[members[i].index];
            round_up(members, targets->zone_node_counts[z], extra, ret_targets);
        }
    }
    free(scratch);
    free(at);
    return rc;
}
