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
 * If the table has more partitions or nodes than a cluster map allows, this optimisation is
 * skipped. The search stops after EDGES_EXAMINED_MAX steps, which take about a second. Only very
 * large clusters reach that limit, and their number of moves is already almost minimal. */
#include "client/lib/placement/min_moves.h"

#include <errno.h>
#include <stdlib.h>

enum { NO_EDGE = 2 };
#define EDGES_EXAMINED_MAX 2000000000ull

struct step {
    uint32_t from, to, cell;
};

struct cycles {
    uint32_t vertex_count, slack_node; /* number of vertices; `slack_node` is the last one */
    int8_t *cost;       /* [from][to]: change in the number of moved cells, -1 to 1, or NO_EDGE */
    uint32_t *cell;     /* [from][to]: the cell that node `from` would give to node `to` */
    int32_t *path_cost; /* per vertex: the cost of the cheapest path to it */
    uint32_t *predecessor; /* per vertex: its predecessor on the cheapest path, or NO_INDEX */
    uint32_t *visited_by;  /* per vertex: which walk of find_vertex_on_cycle() reached it, or 0 */
    struct step *steps;    /* the steps of the cycle that was found */
    uint32_t step_count;
    uint64_t edges_examined;
};

/* --- Building the graph ----------------------------------------------------------------------- */

/* Makes the move of `cell` to node `to` the graph's edge from the cell's current node to `to`, if
 * the move is allowed and `cost` is lower than the cost of the existing edge. */
static void consider_edge(const struct placement *p, struct cycles *graph, uint32_t cell,
                          uint32_t to, int cost)
{
    uint32_t k = cell % p->width;
    size_t edge = (size_t)p->table[cell] * graph->vertex_count + to;
    if (cost < graph->cost[edge] && row_allows(p, p->table + (cell - k), k, to)) {
        graph->cost[edge] = (int8_t)cost;
        graph->cell[edge] = cell;
    }
}

static void add_cell_edges(const struct placement *p, struct cycles *graph, uint32_t cell,
                           bool row_moved)
{
    const uint16_t *previous = p->current + (cell - cell % p->width);
    const int8_t *best = graph->cost + (size_t)p->table[cell] * graph->vertex_count,
                 *end = best + graph->slack_node;
    bool removes_original = !row_moved;
    for (uint32_t k = 0; k < p->width; k++)
        removes_original |= previous[k] == p->table[cell];
    for (uint32_t k = 0; row_moved && k < p->width; k++)
        if (previous[k] < graph->slack_node)
            consider_edge(p, graph, cell, previous[k], removes_original - 1);
    /* Moving a cell off its original node costs 1, the highest cost. That cannot improve an
     * existing edge, so only missing edges are considered. */
    if (removes_original)
        for (const int8_t *to = best; (to = memchr(to, NO_EDGE, (size_t)(end - to))) != NULL; to++)
            consider_edge(p, graph, cell, (uint32_t)(to - best), 1);
    else
        for (uint32_t to = 0; to < graph->slack_node; to++)
            consider_edge(p, graph, cell, to, 0);
}

static void build_graph(const struct placement *p, struct cycles *graph)
{
    memset(graph->cost, NO_EDGE, (size_t)graph->vertex_count * graph->vertex_count);
    for (uint32_t i = 0; i < p->partitions; i++) {
        const uint16_t *previous = p->current + (size_t)i * p->width;
        bool moved = memcmp(previous, row_of(p, i), p->width * sizeof *previous) != 0;
        for (uint32_t k = 0; k < p->width; k++)
            add_cell_edges(p, graph, i * p->width + k, moved);
    }
}

/* Adds the edges of the extra vertex `slack_node`, which models the rounding of targets: an edge
 * from each node that may gain a cell, and an edge to each node that may lose one. */
static void set_slack_edges(const struct placement *p, struct cycles *graph)
{
    for (uint32_t n = 0; n < graph->slack_node; n++) {
        uint64_t parts = p->targets.node_parts[n], floor_cells = parts / TARGETS_PARTS_PER_CELL;
        bool may_gain = p->load[n] < floor_cells + (parts % TARGETS_PARTS_PER_CELL != 0);
        bool may_lose = p->load[n] > floor_cells;
        graph->cost[(size_t)n * graph->vertex_count + graph->slack_node] = may_gain ? 0 : NO_EDGE;
        graph->cost[(size_t)graph->slack_node * graph->vertex_count + n] = may_lose ? 0 : NO_EDGE;
    }
}

/* --- Cycles ----------------------------------------------------------------------------------- */

/* Returns a vertex on a cycle of the predecessor links, or NO_INDEX. */
static uint32_t find_vertex_on_cycle(struct cycles *graph)
{
    memset(graph->visited_by, 0, graph->vertex_count * sizeof *graph->visited_by);
    for (uint32_t walk = 1; walk <= graph->vertex_count; walk++) {
        uint32_t at = walk - 1;
        while (at != NO_INDEX && graph->visited_by[at] == 0) {
            graph->visited_by[at] = walk;
            at = graph->predecessor[at];
        }
        if (at != NO_INDEX && graph->visited_by[at] == walk)
            return at;
    }
    return NO_INDEX;
}

/* Finds a cycle that reduces the number of moved cells. Returns false if there is none. */
static bool cycle_find(struct cycles *graph)
{
    uint32_t cycle = NO_INDEX;
    memset(graph->path_cost, 0, graph->vertex_count * sizeof *graph->path_cost);
    memset(graph->predecessor, 0xFF, graph->vertex_count * sizeof *graph->predecessor);
    for (bool improved = true; improved && cycle == NO_INDEX; cycle = find_vertex_on_cycle(graph)) {
        improved = false;
        graph->edges_examined += (uint64_t)graph->vertex_count * graph->vertex_count;
        for (uint32_t from = 0; from < graph->vertex_count; from++)
            for (uint32_t to = 0; to < graph->vertex_count; to++) {
                int cost = (int)graph->cost[(size_t)from * graph->vertex_count + to];
                if (cost == NO_EDGE || graph->path_cost[from] + cost >= graph->path_cost[to])
                    continue;
                graph->path_cost[to] = graph->path_cost[from] + cost;
                graph->predecessor[to] = from;
                improved = true;
            }
    }
    graph->step_count = 0;
    if (cycle == NO_INDEX)
        return false;
    uint32_t to = cycle;
    do {
        uint32_t from = graph->predecessor[to];
        if (from != graph->slack_node && to != graph->slack_node)
            graph->steps[graph->step_count++] =
                (struct step){from, to, graph->cell[(size_t)from * graph->vertex_count + to]};
        to = from;
    } while (to != cycle);
    return true;
}

static bool step_apply(struct placement *p, const struct step *s)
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
static bool cycle_apply(struct placement *p, struct cycles *graph)
{
    uint32_t taken = 0;
    while (taken < graph->step_count && step_apply(p, &graph->steps[taken]))
        taken++;
    if (taken == graph->step_count)
        return true;
    graph->cost[(size_t)graph->steps[taken].from * graph->vertex_count + graph->steps[taken].to] =
        NO_EDGE;
    while (taken-- > 0)
        cell_set(p, p->table + graph->steps[taken].cell, graph->steps[taken].from);
    return false;
}

/* --- Main loop -------------------------------------------------------------------------------- */

static void cancel_cycles(struct placement *p, struct cycles *graph)
{
    for (bool applied = true; applied && graph->edges_examined < EDGES_EXAMINED_MAX;) {
        applied = false;
        build_graph(p, graph);
        set_slack_edges(p, graph);
        graph->edges_examined += (uint64_t)p->partitions * p->width * graph->vertex_count / 4;
        while (graph->edges_examined < EDGES_EXAMINED_MAX && cycle_find(graph)) {
            applied |= cycle_apply(p, graph);
            set_slack_edges(p, graph);
        }
    }
}

int placement_minimise_moves(struct placement *p)
{
    size_t n = p->targets.node_count + 1u;
    if (p->current == NULL || p->partitions > KHO_PARTITIONS_MAX || n - 1 > KHO_MAP_NODES_MAX)
        return 0;
    struct cycles graph = {.vertex_count = (uint32_t)n, .slack_node = (uint32_t)n - 1};
    graph.cost = malloc(n * n);
    graph.cell = calloc(n * n + 2 * n, sizeof *graph.cell);
    graph.path_cost = calloc(n, sizeof *graph.path_cost);
    graph.steps = calloc(n, sizeof *graph.steps);
    int rc =
        graph.cost != NULL && graph.cell != NULL && graph.path_cost != NULL && graph.steps != NULL
            ? 0
            : -ENOMEM;
    if (rc == 0) {
        graph.predecessor = graph.cell + n * n;
        graph.visited_by = graph.predecessor + n;
        cancel_cycles(p, &graph);
    }
    free(graph.cost);
    free(graph.cell);
    free(graph.path_cost);
    free(graph.steps);
    return rc;
}
