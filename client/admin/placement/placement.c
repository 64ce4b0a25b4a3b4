/* placement.c: computes the assignment table from the nodes' targets (targets.h), in four stages:
 *
 * - keep_valid_cells() copies the current table. It leaves empty the cells of ineligible nodes, and
 *   those that break the rules for a row.
 * - fill_empty_cells() gives each empty cell to the allowed zone that is furthest below its target,
 *   and within it to the node that is furthest below its target.
 * - placement_equalise() takes cells from nodes above their target. A cell goes to another zone if
 *   its whole zone is above its target, and otherwise stays within the zone. The data of each cell
 *   moves at most once.
 * - placement_spread_shards() exchanges cells between nodes to balance the shards of each.
 *
 * A table with a tail has two more stages, which head.h describes.
 *
 * The order of the rows and the tie-breaks come from a hash, not from indexes. Otherwise six nodes
 * would always form the same two triples, and the loss of one node would load only two others.
 *
 * A direct move may be impossible, because no node below its target is allowed in any row of the
 * overloaded node. The cell then passes through other nodes (a chain). If none is found, the table
 * is valid but misses the targets by a cell or two. */
#include "client/admin/placement/placement.h"

#include <errno.h>
#include <stdlib.h>

#include "client/admin/placement/balance.h"
#include "client/admin/placement/head.h"
#include "client/admin/placement/placement_table.h"
#include "client/admin/placement/shards.h"

/* --- Emptying and filling --------------------------------------------------------------------- */

/* Copies the cells of the current table that may stay. If a row has too many nodes of one zone or
 * machine, the most loaded of them are removed. */
static void keep_valid_cells(struct placement *p, const uint16_t *current)
{
    size_t cells = (size_t)p->partitions * p->width;
    for (size_t i = 0; i < cells; i++)
        p->table[i] = PLACEMENT_NONE;

    for (uint32_t i = 0; current != NULL && i < p->partitions; i++) {
        const uint16_t *from = current + (size_t)p->order[i] * p->width;
        uint16_t *to = row_of(p, p->order[i]);

        /* The least loaded nodes are placed first, so the rules for a row exclude the most loaded
         * ones. */
        for (uint32_t taken = 0, round = 0; round < p->width; round++) {
            /* `width` stands for no candidate. An empty cell has no valid node index. */
            uint32_t best = p->width;
            for (uint32_t k = 0; k < p->width; k++)
                if ((taken >> k & 1) == 0 && from[k] < p->targets.node_count &&
                    (best == p->width || p->load[from[k]] < p->load[from[best]]))
                    best = k;
            if (best == p->width)
                break;

            taken |= 1u << best;
            if (!row_allows(p, to, best, from[best]))
                continue;
            to[best] = from[best];
            p->load[from[best]]++;
            p->head_load[from[best]] += best < HEAD_WIDTH;
            p->zone_load[p->targets.zone[from[best]]]++;
        }
    }
}

/* Returns how much the node has in common with the first `k` cells. A machine outweighs any zones.
 */
static uint32_t closeness(const struct targets *targets, const uint16_t *cells, uint32_t k,
                          uint32_t node)
{
    uint32_t sum = 0;
    for (uint32_t i = 0; i < k; i++)
        sum += (targets->machine[cells[i]] == targets->machine[node] ? KHO_MAP_REPLICAS_MAX : 0) +
               (targets->zone[cells[i]] == targets->zone[node]);
    return sum;
}

/* Orders the cells of a new row, so that the first columns are spread over the machines and zones,
 * and each node appears in them in proportion to its target. prefix_counts[k * node_count + n]
 * counts how often node n appears in columns 0 to k. */
static void order_new_row(const struct placement *p, uint32_t row, uint32_t *prefix_counts)
{
    uint16_t *cells = row_of(p, row);
    for (uint32_t k = 0; k < p->width; k++) {
        uint32_t *counts = prefix_counts + (size_t)k * p->targets.node_count;
        uint32_t best = k;

        for (uint32_t i = k + 1; i < p->width; i++) {
            uint32_t close = closeness(&p->targets, cells, k, cells[i]);
            uint32_t best_close = closeness(&p->targets, cells, k, cells[best]);

            /* Compare the ratios of count to target, multiplied out to stay in integers. */
            uint64_t left = (uint64_t)counts[cells[i]] * p->target[cells[best]];
            uint64_t right = (uint64_t)counts[cells[best]] * p->target[cells[i]];
            if (close != best_close)
                best = close < best_close ? i : best;
            else if (left != right)
                best = left < right ? i : best;
            else if (placement_hash(row, cells[i]) < placement_hash(row, cells[best]))
                best = i;
        }

        /* A node in column k is also part of every longer prefix of the row. */
        uint16_t node = cells[best];
        cells[best] = cells[k];
        cells[k] = node;
        for (uint32_t i = k; i < p->width; i++)
            prefix_counts[(size_t)i * p->targets.node_count + node]++;
    }
}

/* Puts each node that keeps a partition back at its previous replica index. */
static void restore_columns(struct placement *p)
{
    for (uint32_t i = 0; i < p->partitions; i++) {
        const uint16_t *previous = p->current + (size_t)i * p->width;
        uint16_t *cells = row_of(p, i);
        for (uint32_t k = 0; k < p->width; k++)
            for (uint32_t j = 0; j < p->width; j++)
                if (cells[j] == previous[k]) {
                    cells[j] = cells[k];
                    cells[k] = previous[k];
                }
    }
}

static void fill_empty_cells(struct placement *p)
{
    for (uint32_t i = 0; i < p->partitions; i++) {
        uint16_t *cells = row_of(p, p->order[i]);
        for (uint32_t k = 0; k < p->width; k++) {
            if (cells[k] != PLACEMENT_NONE)
                continue;
            uint32_t node = neediest_allowed(p, cells, k);

            /* The nodes that the head needs may all be in the tail. */
            if (node == NO_INDEX && p->checks_head) {
                p->checks_head = false;
                node = neediest_allowed(p, cells, k);
                p->checks_head = true;
            }
            KHO_ASSERT(node != NO_INDEX);
            cell_set(p, &cells[k], node);
        }
    }
}

/* --- Running all stages ----------------------------------------------------------------------- */

static void shuffle_rows(struct placement *p)
{
    for (uint32_t i = 0; i < p->partitions; i++)
        p->order[i] = i;
    for (uint32_t i = p->partitions; i > 1; i--) {
        uint32_t other = (uint32_t)(placement_hash(i, p->partitions) % i), row = p->order[i - 1];
        p->order[i - 1] = p->order[other];
        p->order[other] = row;
    }
}

static int placement_run(struct placement *p, const struct map_node *nodes, const uint16_t *current)
{
    const struct targets *targets = &p->targets;
    uint32_t n = targets->node_count, z = targets->zone_count;
    size_t numbers = 3 * (size_t)n + 4 * (size_t)z + targets->eligible_count + n + p->partitions;
    uint32_t *prefix_counts = NULL;
    p->memory = calloc(numbers, sizeof *p->memory);
    p->nodes = calloc(z, sizeof *p->nodes);
    if (current == NULL)
        prefix_counts = calloc((size_t)n * p->width, sizeof *prefix_counts);
    int rc = p->memory == NULL || p->nodes == NULL || (current == NULL && prefix_counts == NULL)
                 ? -ENOMEM
                 : 0;

    if (rc == 0) {
        p->load = p->memory;
        p->target = p->load + n;
        p->head_load = p->target + n;
        p->zone_load = p->head_load + n;
        p->zone_target = p->zone_load + z;
        p->zones.items = p->zone_target + z;
        p->zones.position = p->zones.items + z;

        /* heaps_build() stores the items of all node heaps here, and then each node's position. */
        uint32_t *items = p->zones.position + z;
        p->order = items + targets->eligible_count + n;
        p->current = current;

        /* The targets are rounded once the kept loads are known, so that a node which already has
         * the extra cell can keep it. */
        shuffle_rows(p);
        keep_valid_cells(p, current);
        rc = targets_round(targets, p->load, p->target, p->zone_target);

        if (rc == 0) {
            p->checks_head = p->width > HEAD_WIDTH;
            heaps_build(p, items);
            fill_empty_cells(p);
            if (p->checks_head)
                heads_replace_misfits(p);
            rc = placement_equalise(p);
        }
        if (rc == 0)
            rc = placement_spread_shards(p, nodes);
    }

    /* The order within a row matters, because a collection with fewer replicas uses only the first
     * columns. */
    if (rc == 0 && current != NULL)
        restore_columns(p);
    if (rc == 0 && current != NULL && p->checks_head)
        heads_free_successors(p);
    for (uint32_t i = 0; rc == 0 && current == NULL && i < p->partitions; i++)
        order_new_row(p, p->order[i], prefix_counts);

    free(p->memory);
    free(p->nodes);
    free(prefix_counts);
    return rc;
}

int placement_balance(const struct map_node *nodes, uint32_t node_count, uint32_t partitions,
                      uint32_t width, const uint16_t *current, uint16_t *ret_table)
{
    size_t bytes = (size_t)partitions * width * sizeof *ret_table;
    struct placement p = {.partitions = partitions, .width = width};
    if (width < 1 || width > KHO_MAP_REPLICAS_MAX || node_count >= PLACEMENT_NONE)
        return -EINVAL;

    /* The work is done on a table of its own, so that an error leaves `ret_table` unchanged. */
    p.table = malloc(bytes > 0 ? bytes : 1);
    int rc =
        p.table == NULL ? -ENOMEM : targets_init(&p.targets, nodes, node_count, partitions, width);
    if (rc == 0 && width > HEAD_WIDTH)
        rc = targets_init(&p.head, nodes, node_count, partitions, HEAD_WIDTH);
    if (rc == 0)
        rc = placement_run(&p, nodes, current);
    if (rc == 0)
        memcpy(ret_table, p.table, bytes);

    targets_fini(&p.targets);
    targets_fini(&p.head);
    free(p.table);
    return rc;
}

uint32_t placement_fullest(const struct map_node *nodes, uint32_t node_count, uint32_t partitions,
                           uint32_t width, const uint16_t *table)
{
    struct targets targets;
    uint64_t fullest = 0;
    uint64_t *load = calloc(node_count + 1u, sizeof *load);
    if (targets_init(&targets, nodes, node_count, partitions, width) == 0 && load != NULL) {
        for (size_t i = 0; i < (size_t)partitions * width; i++)
            load[table[i]]++;
        for (uint32_t i = 0; i < node_count; i++)
            if (targets.zone[i] != NO_INDEX && targets.node_parts[i] > 0)
                fullest = kho_max(fullest,
                                  load[i] * TARGETS_PARTS_PER_CELL * 1000 / targets.node_parts[i]);
    }
    targets_fini(&targets);
    free(load);
    return (uint32_t)kho_min(fullest, UINT32_MAX);
}
