/* balance.c: moves cells from nodes above their target to nodes below it. placement.c describes the
 * whole algorithm and its limits. */
#include "client/admin/placement/balance.h"

#include <errno.h>
#include <stdlib.h>

#define SEARCH_STEPS_MAX (UINT64_C(1) << 28) /* limit on the moves examined in total */

/* A chain leads from a node above its target to one below it. Each node on it gives one cell to the
 * next. */
struct search {
    uint32_t *first, *list; /* the cells of each node, from list_cells_by_node() */
    uint32_t *cell;         /* per node: the cell that it would receive in a chain */
    uint32_t *queue;        /* all nodes: first those that the search has reached, in that order */
    uint64_t steps;
};

static bool above_target(const struct placement *p, uint32_t node)
{
    return p->load[node] > p->target[node];
}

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

    /* Filling has moved each start to that of the next node, so shift them back. */
    for (uint32_t n = p->targets.node_count; n > 0; n--)
        first[n] = first[n - 1];
    first[0] = 0;
}

/* Returns a node below its target that can receive cell `k` of the row `cells`, such that the move
 * also helps to balance the head by itself. Returns NO_INDEX if there is none. */
static uint32_t find_receiver_in_part(const struct placement *p, const uint16_t *cells, uint32_t k)
{
    uint32_t receiver = NO_INDEX;
    int64_t highest = 0;
    if (part_deficit(p, cells[k], k) >= 0)
        return NO_INDEX;
    for (uint32_t n = 0; n < p->targets.node_count; n++) {
        if (!below_target(p, n) || part_deficit(p, n, k) <= highest || !row_allows(p, cells, k, n))
            continue;
        receiver = n;
        highest = part_deficit(p, n, k);
    }
    return receiver;
}

/* Gives the node's excess cells directly to nodes below their target. */
static void move_directly(struct placement *p, const struct search *search, uint32_t node,
                          typeof(find_receiver) *find)
{
    for (uint32_t i = search->first[node]; i < search->first[node + 1] && above_target(p, node);
         i++) {
        uint16_t *cell = p->table + search->list[i];
        uint32_t k = search->list[i] % p->width;
        uint32_t receiver = *cell == node ? find(p, cell - k, k) : NO_INDEX;
        if (receiver != NO_INDEX)
            cell_set(p, cell, receiver);
    }
}

/* Finds the shortest chain from node `from` by breadth-first search. Returns the node at its end,
 * or NO_INDEX if there is none or the searches have used up SEARCH_STEPS_MAX. */
static uint32_t chain_find(const struct placement *p, struct search *search, uint32_t from)
{
    uint32_t head = 0, tail = 1, count = p->targets.node_count;

    /* `queue` holds all nodes. Those before `tail` have been reached, so only the rest are
     * candidates. */
    for (uint32_t n = 0; n < count; n++)
        search->queue[n] = n;
    search->queue[from] = 0;
    search->queue[0] = from;

    while (head < tail && search->steps < SEARCH_STEPS_MAX) {
        uint32_t at = search->queue[head++];
        for (uint32_t i = search->first[at]; i < search->first[at + 1]; i++) {
            uint32_t cell = search->list[i], k = cell % p->width;
            search->steps += count - tail;
            for (uint32_t j = tail; j < count; j++) {
                uint32_t n = search->queue[j];
                if (!row_allows(p, p->table + (cell - k), k, n))
                    continue;

                /* Node `n` can take this cell, which lets chain_move() trace the chain back. If `n`
                 * has no room, it is swapped into the reached part, to give a cell in turn. */
                search->cell[n] = cell;
                if (below_target(p, n))
                    return n;
                search->queue[j] = search->queue[tail];
                search->queue[tail++] = n;
            }
        }
    }
    return NO_INDEX;
}

/* Moves the cells along the chain, last step first. Returns false if a step has become invalid
 * because another step changed the same row. */
static bool chain_move(struct placement *p, const struct search *search, uint32_t from, uint32_t to)
{
    while (to != from) {
        uint16_t *cell = p->table + search->cell[to];
        uint32_t k = search->cell[to] % p->width, giver = *cell;
        if (!row_allows(p, cell - k, k, to))
            return false;
        cell_set(p, cell, to);
        to = giver;
    }
    return true;
}

int placement_equalise(struct placement *p)
{
    size_t count = p->targets.node_count;
    uint32_t *memory = calloc(3 * count + 1 + (size_t)p->partitions * p->width, sizeof *memory);
    if (memory == NULL)
        return -ENOMEM;
    struct search search = {.cell = memory,
                            .queue = memory + count,
                            .first = memory + 2 * count,
                            .list = memory + 3 * count + 1};

    list_cells_by_node(p, search.first, search.list);
    for (uint32_t n = 0; n < count && p->width > HEAD_WIDTH; n++)
        move_directly(p, &search, n, find_receiver_in_part);
    for (uint32_t n = 0; n < count; n++)
        move_directly(p, &search, n, find_receiver);

    /* A chain moves several cells instead of one, so it is used only for the excess that
     * remains. */
    for (uint32_t n = 0; n < count; n++) {
        for (bool moved = true; moved && above_target(p, n);) {
            list_cells_by_node(p, search.first, search.list);
            uint32_t end = chain_find(p, &search, n);
            moved = end != NO_INDEX && chain_move(p, &search, n, end);
        }
    }

    free(memory);
    return 0;
}
