/* targets.c: computes the targets (targets.h).
 *
 * The table is divided among the zones, each zone's share among its machines, and each machine's
 * share among its nodes. Shares are proportional to the weights, up to what the rules for a row
 * allow. The excess is divided among the others, again by weight (water-filling). All values are
 * integers in parts of 1 / TARGETS_PARTS_PER_CELL of a cell, so that every machine computes the
 * same result. */
#include "client/admin/placement/targets.h"

#include <errno.h>
#include <stdlib.h>

#include "client/admin/placement/domain.h"

typedef unsigned __int128 wide_uint;

/* The levels of the tree of recipients. Each has `node_count` entries, and unused ones are zero. */
enum level { LEVEL_TABLE, LEVEL_ZONE, LEVEL_MACHINE, LEVEL_NODE, LEVELS };

struct recipient {
    struct recipient *parent;
    uint64_t weight;
    uint32_t row_cells_max; /* the most cells of one row that it may hold */
    uint64_t parts;         /* its share */
    bool capped;            /* the share is the most, or the least, that it may hold */
    /* While its share is divided: what is left for the children that are not capped, and their
     * total weight. */
    uint64_t open_parts, open_weight;
    uint32_t load, cells; /* while rounding: the cells that it holds, and its rounded share */
    uint32_t open_cells;  /* how many more of its children must be rounded up */
};

static struct recipient *level_of(const struct targets *targets, enum level level)
{
    return targets->tree + (size_t)level * targets->node_count;
}

static bool node_eligible(const struct map_node *node)
{
    return node->weight > 0 && (node->state == MAP_NODE_UP || node->state == MAP_NODE_JOINING);
}

/* --- The tree --------------------------------------------------------------------------------- */

/* Links the eligible nodes to their machines and zones, and numbers the zones in order of first
 * appearance. */
static void tree_build(struct targets *targets, const struct map_node *nodes,
                       const struct domain *domains)
{
    uint32_t *zone_numbers = targets->zone_row_cells_max; /* scratch space: number + 1, or 0 */
    for (uint32_t i = 0; i < targets->node_count; i++) {
        targets->zone[i] = UINT32_MAX;
        targets->machine[i] = domains[i].machine;
        if (!node_eligible(&nodes[i]))
            continue;

        if (zone_numbers[domains[i].zone] == 0)
            zone_numbers[domains[i].zone] = ++targets->zone_count;
        targets->zone[i] = zone_numbers[domains[i].zone] - 1;
        targets->zone_node_counts[targets->zone[i]]++;
        targets->eligible_count++;

        struct recipient *node = &level_of(targets, LEVEL_NODE)[i];
        node->row_cells_max = 1;
        node->parent = &level_of(targets, LEVEL_MACHINE)[targets->machine[i]];
        node->parent->parent = &level_of(targets, LEVEL_ZONE)[targets->zone[i]];
        node->parent->parent->parent = targets->tree;
        for (struct recipient *at = node; at != NULL; at = at->parent)
            at->weight += nodes[i].weight;
    }
}

/* Sets `row_cells_max` on one level, from that on the level below. Returns the limit that it has
 * applied, which is the lowest that still fills a row. */
static uint32_t level_limit(const struct targets *targets, enum level level)
{
    struct recipient *all = level_of(targets, level), *children = level_of(targets, level + 1);
    uint32_t count = targets->node_count, limit = 0;
    for (uint32_t i = 0; i < count; i++)
        if (children[i].parent != NULL)
            children[i].parent->row_cells_max += children[i].row_cells_max;

    /* Raising the limit by one adds a cell for each recipient that can hold more. */
    for (uint32_t cells = 0; cells < targets->width; limit++)
        for (uint32_t i = 0; i < count; i++)
            cells += all[i].row_cells_max > limit;

    for (uint32_t i = 0; i < count; i++)
        all[i].row_cells_max = (uint32_t)kho_min(all[i].row_cells_max, limit);
    return limit;
}

/* Computes the shares on one level, from those on the level above. */
static void level_divide(const struct targets *targets, enum level level)
{
    struct recipient *all = level_of(targets, level), *end = all + targets->node_count;

    /* Capping one share leaves more for the others, which may then reach their own caps. */
    for (bool again = true; again;) {
        again = false;

        /* The levels are adjacent in the tree's array, so the parents end where `all` begins. */
        for (struct recipient *parent = level_of(targets, level - 1); parent < all; parent++) {
            parent->open_parts = parent->parts;
            parent->open_weight = 0;
        }
        for (struct recipient *r = all; r < end; r++) {
            if (r->capped)
                r->parent->open_parts -= r->parts;
            else if (r->parent != NULL)
                r->parent->open_weight += r->weight;
        }

        for (struct recipient *r = all; r < end; r++) {
            if (r->capped || r->parent == NULL)
                continue;
            uint64_t most = r->row_cells_max * TARGETS_PARTS_PER_CELL * targets->partitions;
            uint64_t parts =
                (uint64_t)((wide_uint)r->parent->open_parts * r->weight / r->parent->open_weight);
            r->parts = kho_min(parts, most);
            r->capped = parts > most;
            again |= r->capped;
        }

        /* With three zones, each is in the head of every row, however small it is. */
        const bool has_floor =
            level == LEVEL_ZONE && targets->zone_count == HEAD_WIDTH && targets->width > HEAD_WIDTH;
        const uint64_t least = TARGETS_PARTS_PER_CELL * targets->partitions;
        for (struct recipient *r = all; has_floor && !again && r < all + HEAD_WIDTH; r++) {
            if (r->parts >= least)
                continue;
            r->parts = least;
            r->capped = again = true;
        }
    }
}

static void tree_divide(struct targets *targets)
{
    targets->machine_limit_per_row = level_limit(targets, LEVEL_MACHINE);
    targets->zone_limit_per_row = level_limit(targets, LEVEL_ZONE);
    targets->tree->cells = targets->partitions * targets->width;
    targets->tree->parts = targets->tree->cells * TARGETS_PARTS_PER_CELL;
    for (enum level level = LEVEL_ZONE; level < LEVELS; level++)
        level_divide(targets, level);
    for (uint32_t i = 0; i < targets->node_count; i++) {
        targets->node_parts[i] = level_of(targets, LEVEL_NODE)[i].parts;
        targets->zone_row_cells_max[i] = level_of(targets, LEVEL_ZONE)[i].row_cells_max;
    }
}

int targets_init(struct targets *targets, const struct map_node *nodes, uint32_t node_count,
                 uint32_t partitions, uint32_t width)
{
    /* The extra entry avoids an allocation of zero bytes. Four arrays share that of `zone`. */
    size_t size = node_count + 1u;
    *targets = (struct targets){.node_count = node_count, .partitions = partitions, .width = width};
    targets->zone = calloc(4 * size, sizeof *targets->zone);
    targets->node_parts = calloc(size, sizeof *targets->node_parts);
    targets->tree = calloc(LEVELS * size, sizeof *targets->tree);
    struct domain *domains = calloc(size, sizeof *domains);

    int rc = -ENOMEM;
    if (targets->zone != NULL && targets->node_parts != NULL && targets->tree != NULL &&
        domains != NULL) {
        targets->machine = targets->zone + size;
        targets->zone_node_counts = targets->machine + size;
        targets->zone_row_cells_max = targets->zone_node_counts + size;
        domains_find(nodes, node_count, domains);
        tree_build(targets, nodes, domains);
        rc = targets->eligible_count < width ? -EINVAL : 0;
    }

    if (rc == 0)
        tree_divide(targets);
    free(domains);
    return rc;
}

void targets_fini(struct targets *targets)
{
    free(targets->zone);
    free(targets->node_parts);
    free(targets->tree);
    *targets = (struct targets){0};
}

/* --- Rounding to whole cells ------------------------------------------------------------------ */

/* A qsort() comparison that orders recipients by their priority for being rounded up. A share
 * without a fractional part comes last. It is rounded up only if truncation in the division has
 * left too few others. */
static int rounding_compare(const void *a, const void *b)
{
    const struct recipient *x = *(struct recipient *const *)a, *y = *(struct recipient *const *)b;
    uint64_t x_fraction = x->parts % TARGETS_PARTS_PER_CELL;
    uint64_t y_fraction = y->parts % TARGETS_PARTS_PER_CELL;
    if ((x_fraction > 0) == (y_fraction > 0) && (x->load > x->cells) != (y->load > y->cells))
        return x->load > x->cells ? -1 : 1;
    if (x_fraction != y_fraction)
        return x_fraction > y_fraction ? -1 : 1;
    return (x > y) - (x < y);
}

/* Rounds the shares on one level, so that they add up to the rounded shares on the level above.
 * `order` is scratch space for `node_count` entries. */
static void level_round(const struct targets *targets, enum level level, struct recipient **order)
{
    struct recipient *all = level_of(targets, level);
    uint32_t count = 0;

    /* The levels are adjacent in the tree's array, so the parents end where `all` begins. */
    for (struct recipient *parent = level_of(targets, level - 1); parent < all; parent++)
        parent->open_cells = parent->cells;

    for (struct recipient *r = all; r < all + targets->node_count; r++) {
        if (r->parent == NULL)
            continue;
        r->cells = (uint32_t)(r->parts / TARGETS_PARTS_PER_CELL);
        r->parent->open_cells -= r->cells;
        order[count++] = r;
    }

    /* All shares are rounded down so far. The cells that are left go to the first children in this
     * order. */
    qsort(order, count, sizeof(struct recipient *), rounding_compare);
    for (uint32_t i = 0; i < count; i++) {
        if (order[i]->parent->open_cells == 0)
            continue;
        order[i]->parent->open_cells--;
        order[i]->cells++;
    }
}

int targets_round(const struct targets *targets, const uint32_t *load, uint32_t *ret_targets,
                  uint32_t *ret_zone_targets)
{
    struct recipient *nodes = level_of(targets, LEVEL_NODE);
    KHO_ASSERT(nodes != NULL);
    struct recipient **order = calloc(targets->node_count, sizeof(struct recipient *));
    if (order == NULL)
        return -ENOMEM;

    /* The rounding considers the present loads, so each machine and zone needs the sum of its
     * nodes. */
    for (uint32_t i = 0; i < targets->node_count; i++)
        for (struct recipient *at = &nodes[i]; at != NULL; at = at->parent)
            at->load += load[i];
    for (enum level level = LEVEL_ZONE; level < LEVELS; level++)
        level_round(targets, level, order);

    for (uint32_t i = 0; i < targets->node_count; i++)
        ret_targets[i] = nodes[i].cells;
    for (uint32_t z = 0; z < targets->zone_count; z++)
        ret_zone_targets[z] = level_of(targets, LEVEL_ZONE)[z].cells;
    free(order);
    return 0;
}
