/* balance.c: moves cells from nodes above their target to nodes below it. placement.c describes the
 * whole algorithm and its limits. */
#include "client/lib/placement/balance.h"

#include <errno.h>
#include <stdlib.h>

static bool below_target(const struct placement *p, uint32_t node)
{
    return p->load[node] < p->target[node];
}

/* Returns a node below its target that can receive cell `k` of the row `cells`, or NO_INDEX. The
 * cell leaves its zone only if that zone is above its target. */
static uint32_t find_receiver(const struct placement *p, const uint16_t *cells, uint32_t k)
{
    uint32_t zone = p->targets.zone[cells[k]];
    if (p->zone_load[zone] > p->zone_target[zone]) {
        zone = neediest_zone(p, cells, k);
        if (zone == NO_INDEX || p->zone_load[zone] >= p->zone_target[zone])
            return NO_INDEX;
    }
    uint32_t node = neediest_node(p, zone, cells, k);
    return node != NO_INDEX && below_target(p, node) ? node : NO_INDEX;
}

/* Returns true if the new table already assigns the cell to another node than the current table
 * does, or if there is no current table. Such a cell counts as "moved". Reassigning it again
 * transfers no additional data. */
static bool cell_moved(const struct placement *p, const uint16_t *cell)
{
    return p->current == NULL || p->current[cell - p->table] != *cell;
}

/* A node above its target. */
struct donor {
    uint32_t node;
    int64_t slack; /* number of its cells that could move, minus the number that must move */
};

static int donor_compare(const void *a, const void *b)
{
    const struct donor *x = a, *y = b;
    if (x->slack != y->slack)
        return x->slack < y->slack ? -1 : 1;
    return (x->node > y->node) - (x->node < y->node);
}

/* Fills `list` with the table indexes of all cells, grouped by node and in the shuffled row order.
 * The cells of node n start at list[first[n]]. */
static void list_cells_by_node(const struct placement *p, uint32_t *first, uint32_t *list)
{
    for (uint32_t n = 0, at = 0; n <= p->targets.node_count; n++) {
        first[n] = at;
        at += n < p->targets.node_count ? p->load[n] : 0;
    }
    for (uint32_t i = 0; i < p->partitions; i++)
        for (uint32_t k = 0; k < p->width; k++) {
            uint32_t cell = p->order[i] * p->width + k;
            list[first[p->table[cell]]++] = cell;
        }
    for (uint32_t n = p->targets.node_count; n > 0; n--)
        first[n] = first[n - 1];
    first[0] = 0;
}

/* Moves the node's excess cells to other nodes, and returns true if any moved. `list` has the
 * indexes of the node's `count` cells. If `only_moved` is set, it considers only cells that have
 * already moved, because moving those again transfers no additional data. */
static bool move_excess_cells(struct placement *p, uint32_t node, const uint32_t *list,
                              uint32_t count, bool only_moved)
{
    bool moved = false;
    for (uint32_t i = 0; i < count && p->load[node] > p->target[node]; i++) {
        uint16_t *cell = p->table + list[i];
        if (*cell != node || (only_moved && !cell_moved(p, cell)))
            continue;
        uint32_t k = list[i] % p->width;
        uint32_t receiver = find_receiver(p, cell - k, k);
        if (receiver == NO_INDEX)
            continue;
        cell_set(p, cell, receiver);
        moved = true;
    }
    return moved;
}

/* Makes one pass over the nodes above their target, and returns true if any cell moved. The node
 * with the fewest movable cells goes first. Otherwise other nodes could use up the only moves that
 * it has. */
static bool equalise_pass(struct placement *p, struct donor *donors, uint32_t *first,
                          uint32_t *list)
{
    bool moved = false;
    uint32_t count = 0;
    list_cells_by_node(p, first, list);
    for (uint32_t n = 0; n < p->targets.node_count; n++) {
        if (p->targets.zone[n] == NO_INDEX || p->load[n] <= p->target[n])
            continue;
        int64_t movable = 0;
        for (uint32_t i = first[n]; i < first[n + 1]; i++) {
            const uint16_t *cell = p->table + list[i];
            uint32_t k = list[i] % p->width;
            movable += find_receiver(p, cell - k, k) != NO_INDEX;
        }
        donors[count++] = (struct donor){n, movable - (p->load[n] - p->target[n])};
    }
    qsort(donors, count, sizeof *donors, donor_compare);
    for (uint32_t pass = 0; pass < 2; pass++)
        for (uint32_t i = 0; i < count; i++) {
            uint32_t n = donors[i].node;
            moved |= move_excess_cells(p, n, list + first[n], first[n + 1] - first[n], pass == 0);
        }
    return moved;
}

static int equalise_directly(struct placement *p)
{
    uint32_t n = p->targets.node_count;
    struct donor *donors = calloc(n, sizeof *donors);
    uint32_t *first = calloc(n + 1u, sizeof *first);
    uint32_t *list = calloc((size_t)p->partitions * p->width, sizeof *list);
    int rc = donors != NULL && first != NULL && list != NULL ? 0 : -ENOMEM;
    while (rc == 0 && equalise_pass(p, donors, first, list))
        ;
    free(donors);
    free(first);
    free(list);
    return rc;
}

#define SEARCH_STEPS_MAX (UINT64_C(1) << 26) /* limit on the cells examined in total */

/* Moves load from node `from` to node `to` through a third node, which takes one cell from `from`
 * and gives a cell of another row to `to`. At least `min_moved` (0 to 2) of the two cells must have
 * moved already, so that moving them again copies no extra data. *steps is the remaining search
 * budget. Returns false if there is no such pair of cells. */
static bool try_detour(struct placement *p, uint32_t from, uint32_t to, uint32_t min_moved,
                       uint64_t *steps)
{
    KHO_ASSERT(min_moved <= 2);
    for (uint32_t i = 0; i < p->partitions; i++) {
        uint16_t *first_row = row_of(p, p->order[i]);
        uint32_t k = 0;
        while (k < p->width && first_row[k] != from)
            k++;
        if (k == p->width)
            continue;
        uint32_t first = cell_moved(p, &first_row[k]);
        for (uint32_t j = 0; j < p->partitions && first + 1 >= min_moved && *steps > 0; j++) {
            uint16_t *second_row = row_of(p, p->order[j]);
            for (uint32_t c = 0; c < p->width && *steps != 0; c++) {
                uint32_t third = second_row[c];
                (*steps)--;
                if (third == from || second_row == first_row ||
                    first + cell_moved(p, &second_row[c]) < min_moved ||
                    !row_allows(p, second_row, c, to) || !row_allows(p, first_row, k, third))
                    continue;
                cell_set(p, &first_row[k], third);
                cell_set(p, &second_row[c], to);
                return true;
            }
        }
    }
    return false;
}

/* A path from a node above its target to a node below it, on which each node gives one cell to the
 * next. For each node, `predecessor` is the node before it and `cell` is the cell that it receives.
 */
struct chain {
    uint32_t *predecessor, *cell, *queue;
    const uint32_t *first, *list; /* the cells of each node, from list_cells_by_node() */
};

/* Finds the shortest chain by breadth-first search. Returns false if it finds none. */
static bool chain_find(const struct placement *p, struct chain *chain, uint32_t from, uint32_t to,
                       uint64_t *steps)
{
    uint32_t count = p->targets.node_count, head = 0, tail = 0;
    for (uint32_t n = 0; n < count; n++)
        chain->predecessor[n] = NO_INDEX;
    chain->predecessor[from] = from;
    chain->queue[tail++] = from;
    while (head < tail && chain->predecessor[to] == NO_INDEX && *steps > 0) {
        uint32_t at = chain->queue[head++];
        for (uint32_t i = chain->first[at]; i < chain->first[at + 1] && *steps > 0; i++) {
            uint32_t k = chain->list[i] % p->width;
            const uint16_t *cells = p->table + (chain->list[i] - k);
            if (cells[k] != at)
                continue;
            for (uint32_t n = 0; n < count && *steps != 0; n++) {
                (*steps)--;
                if (chain->predecessor[n] != NO_INDEX || !row_allows(p, cells, k, n))
                    continue;
                chain->predecessor[n] = at;
                chain->cell[n] = chain->list[i];
                chain->queue[tail++] = n;
            }
        }
    }
    return chain->predecessor[to] != NO_INDEX;
}

/* Moves the cells along the chain, last step first. Returns false if a step has become invalid
 * because another step changed the same row. */
static bool chain_move(struct placement *p, const struct chain *chain, uint32_t from, uint32_t to)
{
    while (to != from) {
        uint32_t k = chain->cell[to] % p->width;
        uint16_t *cells = p->table + (chain->cell[to] - k);
        if (cells[k] != chain->predecessor[to] || !row_allows(p, cells, k, to))
            return false;
        cell_set(p, &cells[k], to);
        to = chain->predecessor[to];
    }
    return true;
}

static int equalise_by_chains(struct placement *p)
{
    uint32_t count = p->targets.node_count;
    uint64_t steps = SEARCH_STEPS_MAX;
    uint32_t *memory =
        calloc(4 * (size_t)count + 1 + (size_t)p->partitions * p->width, sizeof *memory);
    if (memory == NULL)
        return -ENOMEM;
    uint32_t *first = memory + 3 * (size_t)count, *list = first + count + 1;
    struct chain chain = {memory, memory + count, memory + 2 * (size_t)count, first, list};
    for (uint32_t from = 0, to = 0; from < count && steps > 0;) {
        if (p->targets.zone[from] == NO_INDEX || p->load[from] <= p->target[from]) {
            from++;
            continue;
        }
        while (to < count && (p->targets.zone[to] == NO_INDEX || !below_target(p, to)))
            to++;
        if (to == count)
            break;
        list_cells_by_node(p, first, list);
        if (!chain_find(p, &chain, from, to, &steps) || !chain_move(p, &chain, from, to))
            from++; /* no chain can take a cell from this node */
    }
    free(memory);
    return 0;
}

/* Direct moves may leave some nodes above their target and others below it. This function moves
 * cells from the former to the latter through a third node (try_detour()). */
static void equalise_by_detours(struct placement *p)
{
    uint64_t steps = SEARCH_STEPS_MAX;
    uint32_t from = 0, to = 0, count = p->targets.node_count;
    for (; from < count; from++) {
        while (p->targets.zone[from] != NO_INDEX && p->load[from] > p->target[from]) {
            while (to < count && (p->targets.zone[to] == NO_INDEX || !below_target(p, to)))
                to++;
            if (to == count)
                return;
            if (!try_detour(p, from, to, 2, &steps) && !try_detour(p, from, to, 1, &steps) &&
                !try_detour(p, from, to, 0, &steps))
                to++; /* no detour reaches this node */
        }
    }
}

int placement_equalise(struct placement *p)
{
    int rc = equalise_directly(p);
    if (rc == 0) {
        equalise_by_detours(p);
        rc = equalise_by_chains(p);
    }
    return rc;
}
