/* min_moves.c: reduces the number of cells in which a new table differs from the current one.
 * balance.c moves one cell at a time. With few nodes or zones, the rows leave little choice, and it
 * may move more cells than necessary.
 *
 * In a cycle of nodes, each gives one cell to the next, so that all keep their load. If a cycle
 * returns more nodes to their original rows than it removes from them, it makes the change smaller
 * and is applied. When no such cycle is left, no table needs fewer moves (cycle cancelling for
 * minimum-cost flows, M. Klein, 1967). Cycles are found with the Bellman-Ford algorithm in a graph
 * of the nodes. An edge stands for the cheapest cell that one node could give to another.
 *
 * A target of 100.4 cells allows a load of 100 or 101, so one node may lose a cell if another may
 * gain one. A cycle expresses that by passing through `slack_node`, an extra vertex that is not a
 * real node.
 *
 * A table larger than a map can hold is left unchanged. The search stops after WORK_MAX steps,
 * which take about a second. Only very large clusters reach that limit, and their number of moves
 * is already almost minimal. */
#include "client/placement/min_moves.h"

#include <errno.h>
#include <stdlib.h>

enum { NO_EDGE = 2 };
#define WORK_MAX 2000000000ull /* limit on the edges examined */

struct step {
    uint32_t from, to, cell;
};

struct cycles {
    uint32_t size, slack_node; /* number of vertices; `slack_node` is the last one */
    int8_t *cost;       /* [from][to]: change in the number of moved cells, -1 to 1, or NO_EDGE */
    uint32_t *cell;     /* [from][to]: the cell that would be given */
    int32_t *sum;       /* per vertex: the cost of the cheapest path to it */
    uint32_t *from;     /* per vertex: its predecessor on that path, or NO_INDEX */
    uint32_t *passed;   /* per vertex: the walk of cycle_closed() that visited it */
    struct step *steps; /* the steps of the cycle that was found */
    uint32_t step_count;
    uint64_t work;
};

/* --- Building the graph ----------------------------------------------------------------------- */

/* Makes `cell` the edge from its holder to node `to`, if that move is allowed and is the cheapest
 * so far. */
static void offer(const struct placement *p, struct cycles *r, uint32_t cell, uint32_t to, int cost)
{
    uint32_t k = cell % p->width;
    size_t edge = (size_t)p->table[cell] * r->size + to;
    if (cost < r->cost[edge] && row_allows(p, p->table + (cell - k), k, to)) {
        r->cost[edge] = (int8_t)cost;
        r->cell[edge] = cell;
    }
}

static void add_cell_edges(const struct placement *p, struct cycles *r, uint32_t cell,
                           bool row_moved)
{
    const uint16_t *previous = p->current + (cell - cell % p->width);
    const int8_t *best = r->cost + (size_t)p->table[cell] * r->size, *end = best + r->slack_node;
    bool leaves = !row_moved;
    for (uint32_t k = 0; k < p->width; k++)
        leaves |= previous[k] == p->table[cell];
    for (uint32_t k = 0; row_moved && k < p->width; k++)
        if (previous[k] < r->slack_node)
            offer(p, r, cell, previous[k], leaves - 1);
    if (leaves) /* such a move costs 1, so it can only fill in a missing edge */
        for (const int8_t *to = best; (to = memchr(to, NO_EDGE, (size_t)(end - to))) != NULL; to++)
            offer(p, r, cell, (uint32_t)(to - best), 1);
    else
        for (uint32_t to = 0; to < r->slack_node; to++)
            offer(p, r, cell, to, 0);
}

static void build_graph(const struct placement *p, struct cycles *r)
{
    memset(r->cost, NO_EDGE, (size_t)r->size * r->size);
    for (uint32_t i = 0; i < p->partitions; i++) {
        const uint16_t *previous = p->current + (size_t)i * p->width;
        bool moved = memcmp(previous, row_of(p, i), p->width * sizeof *previous) != 0;
        for (uint32_t k = 0; k < p->width; k++)
            add_cell_edges(p, r, i * p->width + k, moved);
    }
}

/* Adds an edge to the slack node from each node that may gain a cell, and from the slack node to
 * each node that may lose one. */
static void set_slack_edges(const struct placement *p, struct cycles *r)
{
    for (uint32_t n = 0; n < r->slack_node; n++) {
        uint64_t parts = p->targets.node_parts[n], whole = parts / TARGETS_ONE;
        bool more = p->load[n]<whole + (parts % TARGETS_ONE > 0), less = p->load[n]> whole;
        r->cost[(size_t)n * r->size + r->slack_node] = more ? 0 : NO_EDGE;
        r->cost[(size_t)r->slack_node * r->size + n] = less ? 0 : NO_EDGE;
    }
}

/* --- Cycles ----------------------------------------------------------------------------------- */

/* Returns a vertex on a cycle of the predecessor links, or NO_INDEX. */
static uint32_t cycle_closed(struct cycles *r)
{
    memset(r->passed, 0, r->size * sizeof *r->passed);
    for (uint32_t walk = 1; walk <= r->size; walk++) {
        uint32_t at = walk - 1;
        while (at != NO_INDEX && r->passed[at] == 0) {
            r->passed[at] = walk;
            at = r->from[at];
        }
        if (at != NO_INDEX && r->passed[at] == walk)
            return at;
    }
    return NO_INDEX;
}

/* Finds a cycle that makes the change smaller. Returns false if there is none. */
static bool cycle_find(struct cycles *r)
{
    uint32_t cycle = NO_INDEX;
    memset(r->sum, 0, r->size * sizeof *r->sum);
    memset(r->from, 0xFF, r->size * sizeof *r->from);
    for (bool again = true; again && cycle == NO_INDEX; cycle = cycle_closed(r)) {
        again = false;
        r->work += (uint64_t)r->size * r->size;
        for (uint32_t from = 0; from < r->size; from++)
            for (uint32_t to = 0; to < r->size; to++) {
                int cost = (int)r->cost[(size_t)from * r->size + to];
                if (cost == NO_EDGE || r->sum[from] + cost >= r->sum[to])
                    continue;
                r->sum[to] = r->sum[from] + cost;
                r->from[to] = from;
                again = true;
            }
    }
    r->step_count = 0;
    if (cycle == NO_INDEX)
        return false;
    uint32_t to = cycle;
    do {
        uint32_t from = r->from[to];
        if (from != r->slack_node && to != r->slack_node)
            r->steps[r->step_count++] =
                (struct step){from, to, r->cell[(size_t)from * r->size + to]};
        to = from;
    } while (to != cycle);
    return true;
}

static bool step_take(struct placement *p, const struct step *s)
{
    uint16_t *cell = p->table + s->cell;
    uint32_t k = s->cell % p->width;
    if (*cell != s->from || !row_allows(p, cell - k, k, s->to))
        return false;
    cell_set(p, cell, s->to);
    return true;
}

/* Applies the cycle. A step fails if its row has changed since the graph was built, or if it
 * conflicts with another step in the same row. The function then undoes the cycle, removes the
 * failed edge and returns false.
 *
 * No step fails right after build_graph(). If two steps conflicted in one row, each of the two
 * giving nodes could give its cell to either receiver. The search would then have chosen the
 * cheaper giver for both receivers, but a cycle leaves each node only once. */
static bool cycle_apply(struct placement *p, struct cycles *r)
{
    uint32_t taken = 0;
    while (taken < r->step_count && step_take(p, &r->steps[taken]))
        taken++;
    if (taken == r->step_count)
        return true;
    r->cost[(size_t)r->steps[taken].from * r->size + r->steps[taken].to] = NO_EDGE;
    while (taken-- > 0)
        cell_set(p, p->table + r->steps[taken].cell, r->steps[taken].from);
    return false;
}

/* --- Main loop -------------------------------------------------------------------------------- */

static void cycles(struct placement *p, struct cycles *r)
{
    for (bool applied = true; applied && r->work < WORK_MAX;) {
        applied = false;
        build_graph(p, r);
        set_slack_edges(p, r);
        r->work += (uint64_t)p->partitions * p->width * r->size / 4;
        while (r->work < WORK_MAX && cycle_find(r)) {
            applied |= cycle_apply(p, r);
            set_slack_edges(p, r);
        }
    }
}

/* Puts each node that stays in a row back at its previous replica index. */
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

int placement_minimise_moves(struct placement *p)
{
    size_t n = p->targets.node_count + 1u;
    if (p->current == NULL || p->partitions > KHO_PARTITIONS_MAX || n - 1 > KHO_MAP_NODES_MAX)
        return 0;
    struct cycles r = {.size = (uint32_t)n, .slack_node = (uint32_t)n - 1};
    r.cost = malloc(n * n);
    r.cell = calloc(n * n + 2 * n, sizeof *r.cell);
    r.sum = calloc(n, sizeof *r.sum);
    r.steps = calloc(n, sizeof *r.steps);
    int rc = r.cost != NULL && r.cell != NULL && r.sum != NULL && r.steps != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        r.from = r.cell + n * n;
        r.passed = r.from + n;
        cycles(p, &r);
        restore_columns(p);
    }
    free(r.cost);
    free(r.cell);
    free(r.sum);
    free(r.steps);
    return rc;
}
