/* targets.c: computes the targets (targets.h).
 *
 * Targets are proportional to the weights, up to a limit: a row holds a node at most once, and a
 * zone at most `per_row` times. The excess is divided among the others, again by weight
 * (water-filling). This is done first among the zones, and then among the nodes of each zone. All
 * values are integers in parts of 1 / TARGETS_ONE of a cell, so that every machine computes the
 * same result. */
#include "client/placement/targets.h"

#include <errno.h>
#include <stdlib.h>

typedef unsigned __int128 wide;

static bool target_eligible(const struct map_node *node)
{
    return node->weight > 0 && (node->state == MAP_NODE_UP || node->state == MAP_NODE_JOINING);
}

/* A zone or a node that receives a share in target_divide(). */
struct taker {
    uint64_t weight;
    uint64_t bound; /* the most parts that it can take */
    uint64_t ret;   /* result: the parts that it gets */
    bool full;
};

/* --- Dividing --------------------------------------------------------------------------------- */

/* Divides `parts` by weight, without exceeding any taker's bound. The bounds must add up to at
 * least `parts`. */
static void target_divide(struct taker *takers, uint32_t count, uint64_t parts)
{
    for (bool again = true; again;) {
        uint64_t left = parts;
        wide weights = 0;
        again = false;
        for (uint32_t i = 0; i < count; i++) {
            if (takers[i].full)
                left -= takers[i].bound;
            else
                weights += takers[i].weight;
        }
        for (uint32_t i = 0; i < count; i++) {
            struct taker *t = &takers[i];
            KHO_ASSERT(t->full || weights > 0);
            t->ret = t->full ? t->bound : (uint64_t)((wide)left * t->weight / weights);
            if (!t->full && t->ret > t->bound) {
                t->full = again = true;
                t->ret = t->bound;
            }
        }
    }
}

/* --- Zones ------------------------------------------------------------------------------------ */

/* Numbers the zones of the eligible nodes in order of first appearance. `table` is a scratch hash
 * table from zone name to node. Its `size` is a power of two above node_count, and all entries
 * start as UINT32_MAX. */
static void target_zones(struct targets *targets, const struct map_node *nodes, uint32_t *table,
                         uint32_t size)
{
    KHO_ASSERT(size > targets->node_count && (size & (size - 1)) == 0);
    for (uint32_t i = 0; i < targets->node_count; i++) {
        targets->zone[i] = UINT32_MAX;
        if (!target_eligible(&nodes[i]))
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
        targets->members[targets->zone[i]]++;
        targets->eligible++;
    }
}

/* --- Targets ---------------------------------------------------------------------------------- */

/* Divides each zone's parts among its nodes. `takers` is scratch space grouped by zone, and `first`
 * receives the index of each zone's first taker. */
static void target_nodes(struct targets *targets, const struct map_node *nodes,
                         const struct taker *zones, struct taker *takers, uint32_t *first,
                         uint32_t partitions)
{
    uint32_t at = 0;
    for (uint32_t z = 0; z < targets->zone_count; z++) {
        first[z] = at;
        at += targets->members[z];
        targets->members[z] = 0;
    }
    for (uint32_t i = 0; i < targets->node_count; i++) {
        uint32_t z = targets->zone[i];
        if (z != UINT32_MAX)
            takers[first[z] + targets->members[z]++] =
                (struct taker){.weight = nodes[i].weight, .bound = partitions * TARGETS_ONE};
    }
    for (uint32_t z = 0; z < targets->zone_count; z++) {
        targets->zone_parts[z] = zones[z].ret;
        target_divide(takers + first[z], targets->members[z], zones[z].ret);
        targets->members[z] = 0;
    }
    for (uint32_t i = 0; i < targets->node_count; i++) {
        uint32_t z = targets->zone[i];
        if (z == UINT32_MAX)
            continue;
        targets->node_parts[i] = takers[first[z] + targets->members[z]++].ret;
    }
}

static int target_all(struct targets *targets, const struct map_node *nodes, uint32_t partitions,
                      uint32_t width)
{
    struct taker *zones = calloc(targets->zone_count, sizeof *zones);
    struct taker *takers = calloc(targets->eligible, sizeof *takers);
    uint32_t *first = calloc(targets->zone_count, sizeof *first);
    int rc = zones != NULL && takers != NULL && first != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        /* If there are fewer zones than columns, a zone appears in a row more than once. A small
         * zone is limited by its number of nodes, so the large zones must take the rest. */
        uint64_t rows = 0;
        for (targets->per_row = 0; rows < width;) {
            targets->per_row++;
            rows = 0;
            for (uint32_t z = 0; z < targets->zone_count; z++)
                rows += kho_min(targets->per_row, targets->members[z]);
        }
        for (uint32_t i = 0; i < targets->node_count; i++)
            if (targets->zone[i] != UINT32_MAX)
                zones[targets->zone[i]].weight += nodes[i].weight;
        for (uint32_t z = 0; z < targets->zone_count; z++)
            zones[z].bound =
                kho_min(targets->per_row, targets->members[z]) * (partitions * TARGETS_ONE);
        target_divide(zones, targets->zone_count, (uint64_t)partitions * width * TARGETS_ONE);
        target_nodes(targets, nodes, zones, takers, first, partitions);
    }
    free(zones);
    free(takers);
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
    targets->members = calloc(node_count + 1u, sizeof *targets->members);
    uint32_t *table = malloc(size * sizeof *table);
    int rc = -ENOMEM;
    if (targets->zone != NULL && targets->node_parts != NULL && targets->zone_parts != NULL &&
        targets->members != NULL && table != NULL) {
        memset(table, 0xFF, size * sizeof *table);
        target_zones(targets, nodes, table, size);
        rc = targets->eligible < width ? -EINVAL : target_all(targets, nodes, partitions, width);
    }
    free(table);
    return rc;
}

void targets_fini(struct targets *targets)
{
    free(targets->zone);
    free(targets->node_parts);
    free(targets->zone_parts);
    free(targets->members);
    *targets = (struct targets){0};
}

/* --- Rounding to whole cells ------------------------------------------------------------------ */

/* A zone or a node whose target is being rounded. */
struct rounder {
    uint32_t index;
    bool keeps;    /* it now holds more than its rounded-down target */
    uint64_t rest; /* the fractional part of its target, in parts */
};

/* Sorts those that should be rounded up to the front. */
static int rounder_order(const void *a, const void *b)
{
    const struct rounder *x = a, *y = b;
    if (x->keeps != y->keeps)
        return x->keeps ? -1 : 1;
    if (x->rest != y->rest)
        return x->rest > y->rest ? -1 : 1;
    return (x->index > y->index) - (x->index < y->index);
}

/* Gives one more cell to the first `extra` entries that have a fractional part. If cells remain
 * because of truncation in the division, they go to the other entries. */
static void round_up(struct rounder *rounders, uint32_t count, uint64_t extra, uint32_t *cells)
{
    qsort(rounders, count, sizeof *rounders, rounder_order);
    for (int pass = 0; pass < 2; pass++)
        for (uint32_t i = 0; i < count && extra > 0; i++) {
            if ((pass == 0) != (rounders[i].rest > 0))
                continue;
            cells[rounders[i].index]++;
            extra--;
        }
    KHO_ASSERT(extra == 0);
}

static void round_zones(const struct targets *targets, const uint32_t *load,
                        struct rounder *scratch, uint32_t *zone_load, uint32_t *ret_zone_targets)
{
    uint64_t extra = (uint64_t)targets->partitions * targets->width;
    memset(zone_load, 0, targets->zone_count * sizeof *zone_load);
    for (uint32_t i = 0; i < targets->node_count; i++)
        if (targets->zone[i] != UINT32_MAX)
            zone_load[targets->zone[i]] += load[i];
    for (uint32_t z = 0; z < targets->zone_count; z++) {
        uint64_t whole = targets->zone_parts[z] / TARGETS_ONE;
        ret_zone_targets[z] = (uint32_t)whole;
        scratch[z] =
            (struct rounder){z, zone_load[z] > whole, targets->zone_parts[z] % TARGETS_ONE};
        extra -= whole;
    }
    round_up(scratch, targets->zone_count, extra, ret_zone_targets);
}

int targets_round(const struct targets *targets, const uint32_t *load, uint32_t *ret_targets,
                  uint32_t *ret_zone_targets)
{
    struct rounder *scratch = calloc(targets->node_count + 1u, sizeof *scratch);
    uint32_t *at = calloc(targets->zone_count + 1u, sizeof *at);
    int rc = scratch != NULL && at != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        uint32_t first = 0;
        round_zones(targets, load, scratch, at, ret_zone_targets);
        for (uint32_t z = 0; z < targets->zone_count; z++) {
            at[z] = first;
            first += targets->members[z];
        }
        for (uint32_t i = 0; i < targets->node_count; i++) {
            uint64_t whole = targets->node_parts[i] / TARGETS_ONE;
            ret_targets[i] = (uint32_t)whole;
            if (targets->zone[i] != UINT32_MAX)
                scratch[at[targets->zone[i]]++] =
                    (struct rounder){i, load[i] > whole, targets->node_parts[i] % TARGETS_ONE};
        }
        for (uint32_t z = 0; z < targets->zone_count; z++) {
            struct rounder *members = scratch + at[z] - targets->members[z];
            uint64_t extra = ret_zone_targets[z];
            for (uint32_t i = 0; i < targets->members[z]; i++)
                extra -= ret_targets[members[i].index];
            round_up(members, targets->members[z], extra, ret_targets);
        }
    }
    free(scratch);
    free(at);
    return rc;
}
