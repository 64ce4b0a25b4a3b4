/* head.c: see head.h. A *misfit* is a cell whose node the rules would not allow there. */
#include "client/admin/placement/head.h"

/* Returns true if cell `k` is empty or a misfit. */
static bool needs_node(const struct placement *p, uint16_t *cells, uint32_t k)
{
    uint16_t node = cells[k];
    cells[k] = PLACEMENT_NONE;
    bool fits = node != PLACEMENT_NONE && row_allows(p, cells, k, node);
    cells[k] = node;
    return !fits;
}

/* Replaces the misfit whose node has the most cells to spare in the head. Returns false if none can
 * be replaced. */
static bool replace_misfit(struct placement *p, uint16_t *cells)
{
    uint32_t chosen = NO_INDEX, successor = NO_INDEX;
    for (uint32_t k = 0; k < HEAD_WIDTH; k++) {
        uint32_t node = needs_node(p, cells, k) ? neediest_allowed(p, cells, k) : NO_INDEX;
        if (node == NO_INDEX)
            continue;
        if (chosen == NO_INDEX ||
            part_deficit(p, cells[k], k) < part_deficit(p, cells[chosen], k)) {
            chosen = k;
            successor = node;
        }
    }
    if (chosen != NO_INDEX)
        cell_set(p, &cells[chosen], successor);
    return chosen != NO_INDEX;
}

void heads_replace_misfits(struct placement *p)
{
    for (uint32_t i = 0; i < p->partitions; i++)
        while (replace_misfit(p, row_of(p, p->order[i])))
            continue;
}

/* Returns true if the node, once it has left the row, could take a cell of the head that needs one.
 */
static bool would_mend(struct placement *p, uint16_t *cells, uint32_t node)
{
    const uint16_t *current = p->current;
    bool mends = false;
    p->current = NULL; /* The row will then be another, so the node crosses nothing. */
    for (uint32_t k = 0; k < HEAD_WIDTH; k++)
        mends |= needs_node(p, cells, k) && row_allows(p, cells, k, node);
    p->current = current;
    return mends;
}

/* Replaces a node of the tail that would mend the head. Returns false if there is none, or no node
 * is allowed in its place. */
static bool free_successor(struct placement *p, uint32_t row)
{
    uint16_t *cells = row_of(p, row);
    for (uint32_t k = HEAD_WIDTH; k < p->width; k++) {
        const uint16_t successor = cells[k];
        for (uint32_t i = 0; i < p->targets.node_count; i++) {
            uint32_t spare = (uint32_t)((placement_hash(row, k) + i) % p->targets.node_count);
            if (!row_allows(p, cells, k, spare))
                continue;
            cells[k] = (uint16_t)spare;
            if (would_mend(p, cells, successor))
                return true;
            cells[k] = successor;
        }
    }
    return false;
}

/* Loads the eligible nodes of the current row into the table. Returns false if that row has an
 * empty cell, too many nodes of one zone or machine, or an ineligible node in its tail. An ordinary
 * round must correct those first, because it could give the successor a place in the tail again. */
static bool load_current_row(struct placement *p, uint32_t row)
{
    const uint16_t *current = p->current + (size_t)row * p->width;
    uint16_t *cells = row_of(p, row);
    bool is_valid = true;

    p->checks_head = false;
    for (uint32_t k = 0; k < p->width; k++)
        cells[k] = PLACEMENT_NONE;
    for (uint32_t k = 0; k < p->width && is_valid; k++) {
        const bool is_empty = current[k] == PLACEMENT_NONE;
        if (!is_empty && k < HEAD_WIDTH && p->targets.zone[current[k]] == NO_INDEX)
            continue;
        is_valid = !is_empty && row_allows(p, cells, k, current[k]);
        cells[k] = current[k];
    }
    p->checks_head = true;
    return is_valid;
}

/* Returns true if an ordinary round improves the head. */
static bool can_improve(const struct placement *p, uint16_t *cells)
{
    for (uint32_t k = 0; k < HEAD_WIDTH; k++)
        if (needs_node(p, cells, k) && neediest_allowed(p, cells, k) != NO_INDEX)
            return true;
    return false;
}

void heads_free_successors(struct placement *p)
{
    for (uint32_t row = 0; row < p->partitions; row++) {
        uint16_t *cells = row_of(p, row), computed[KHO_MAP_REPLICAS_MAX];
        bool has_misfit = false;
        for (uint32_t k = 0; k < HEAD_WIDTH; k++)
            has_misfit |= needs_node(p, cells, k);
        if (!has_misfit)
            continue;

        memcpy(computed, cells, p->width * sizeof *cells);
        if (!load_current_row(p, row) || can_improve(p, cells) || !free_successor(p, row)) {
            memcpy(cells, computed, p->width * sizeof *cells);
            continue;
        }

        /* The ineligible nodes stay for this round, because a row has no gaps. */
        for (uint32_t k = 0; k < p->width; k++)
            if (cells[k] == PLACEMENT_NONE)
                cells[k] = p->current[(size_t)row * p->width + k];
    }
}
