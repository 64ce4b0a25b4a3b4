/* placement_least.c: owns the last question about a change: would a smaller one do? Evening moves
 * one cell after the other. With few nodes or zones, where rows leave little choice, some of them
 * went the long way.
 *
 * Happy path: a *ring* is a node that gives a cell to another one, which gives one elsewhere to a
 * third, and so on, until the last gives one to the first: all hold as much as before. If it brings
 * more nodes back to rows where they stood than it takes away from such rows, the change becomes
 * smaller, and it is turned. Where no such ring is left, no table moves less (M. Klein, 1967, on
 * flows of least cost). Rings are looked for among the nodes (Bellman and Ford): of all cells that
 * one could give to another, only the best counts.
 *
 * A ring may lead over `spare`, which is no node: a share of 100.4 cells is 100 or 101, so one may
 * end up with a cell less if another has place for one more.
 *
 * How it fails: what is larger than a map can be stays as it is, and the search ends after WORK_MAX
 * steps, since it would take too long: a second or so. With so many nodes, what moves is nearly to
 * the cell what the shares require. */
#include "client/placement/min_moves.h"

#include <errno.h>
#include <stdlib.h>

enum { NO_WAY = 2 };
#define WORK_MAX 2000000000ull /* ways looked at */

struct step {
    uint32_t from, to, cell;
};

struct rings {
    uint32_t size, spare; /* the nodes and `spare`, which is the last */
    int8_t *cost;       /* [from][to]: if one gives the other a cell, so many more move: -1 to 1 */
    uint32_t *cell;     /* [from][to]: which */
    int32_t *sum;       /* of each: what the cheapest way to it costs, */
    uint32_t *from;     /* and who gives to it there, or NOBODY */
    uint32_t *passed;   /* by which walk */
    struct step *steps; /* of the ring that was found */
    uint32_t step_count;
    uint64_t work;
};

/* --- Who can give what to whom ---------------------------------------------------------------- */

/* The cell could go to that node: is this the best way? */
static void offer(const struct placement *p, struct rings *r, uint32_t cell, uint32_t to, int cost)
{
    uint32_t k = cell % p->width;
    size_t way = (size_t)p->table[cell] * r->size + to;
    if (cost < r->cost[way] && row_takes(p, p->table + (cell - k), k, to)) {
        r->cost[way] = (int8_t)cost;
        r->cell[way] = cell;
    }
}

static void look_cell(const struct placement *p, struct rings *r, uint32_t cell, bool row_moved)
{
    const uint16_t *stood = p->now + (cell - cell % p->width);
    const int8_t *best = r->cost + (size_t)p->table[cell] * r->size, *end = best + r->spare;
    bool leaves = !row_moved;
    for (uint32_t k = 0; k < p->width; k++)
        leaves |= stood[k] == p->table[cell];
    for (uint32_t k = 0; row_moved && k < p->width; k++)
        if (stood[k] < r->spare)
            offer(p, r, cell, stood[k], leaves - 1);
    if (leaves) /* is only better than no way */
        for (const int8_t *to = best; (to = memchr(to, NO_WAY, (size_t)(end - to))) != NULL; to++)
            offer(p, r, cell, (uint32_t)(to - best), 1);
    else
        for (uint32_t to = 0; to < r->spare; to++)
            offer(p, r, cell, to, 0);
}

static void look(const struct placement *p, struct rings *r)
{
    memset(r->cost, NO_WAY, (size_t)r->size * r->size);
    for (uint32_t i = 0; i < p->partitions; i++) {
        const uint16_t *stood = p->now + (size_t)i * p->width;
        bool moved = memcmp(stood, row_of(p, i), p->width * sizeof *stood) != 0;
        for (uint32_t k = 0; k < p->width; k++)
            look_cell(p, r, i * p->width + k, moved);
    }
}

/* Who may hold a cell more keeps what it is given, who may hold one less is given nothing. */
static void look_spare(const struct placement *p, struct rings *r)
{
    for (uint32_t n = 0; n < r->spare; n++) {
        uint64_t parts = p->shares.node_parts[n], whole = parts / SHARES_ONE;
        bool more = p->load[n]<whole + (parts % SHARES_ONE > 0), less = p->load[n]> whole;
        r->cost[(size_t)n * r->size + r->spare] = more ? 0 : NO_WAY;
        r->cost[(size_t)r->spare * r->size + n] = less ? 0 : NO_WAY;
    }
}

/* --- Rings ------------------------------------------------------------------------------------ */

/* One of a ring among the ways found so far, or NOBODY. */
static uint32_t ring_closed(struct rings *r)
{
    memset(r->passed, 0, r->size * sizeof *r->passed);
    for (uint32_t walk = 1; walk <= r->size; walk++) {
        uint32_t at = walk - 1;
        while (at != NOBODY && r->passed[at] == 0) {
            r->passed[at] = walk;
            at = r->from[at];
        }
        if (at != NOBODY && r->passed[at] == walk)
            return at;
    }
    return NOBODY;
}

/* Finds a ring that makes the change smaller. */
static bool ring_find(struct rings *r)
{
    uint32_t ring = NOBODY;
    memset(r->sum, 0, r->size * sizeof *r->sum);
    memset(r->from, 0xFF, r->size * sizeof *r->from);
    for (bool again = true; again && ring == NOBODY; ring = ring_closed(r)) {
        again = false;
        r->work += (uint64_t)r->size * r->size;
        for (uint32_t from = 0; from < r->size; from++)
            for (uint32_t to = 0; to < r->size; to++) {
                int cost = (int)r->cost[(size_t)from * r->size + to];
                if (cost == NO_WAY || r->sum[from] + cost >= r->sum[to])
                    continue;
                r->sum[to] = r->sum[from] + cost;
                r->from[to] = from;
                again = true;
            }
    }
    r->step_count = 0;
    if (ring == NOBODY)
        return false;
    uint32_t to = ring;
    do {
        uint32_t from = r->from[to];
        if (from != r->spare && to != r->spare)
            r->steps[r->step_count++] =
                (struct step){from, to, r->cell[(size_t)from * r->size + to]};
        to = from;
    } while (to != ring);
    return true;
}

static bool step_take(struct placement *p, const struct step *s)
{
    uint16_t *cell = p->table + s->cell;
    uint32_t k = s->cell % p->width;
    if (*cell != s->from || !row_takes(p, cell - k, k, s->to))
        return false;
    cell_set(p, cell, s->to);
    return true;
}

/* False, and a way less: a row has changed since it was looked at, or two steps want the same place
 * in it. Never so right after a look: who gives the one cell of such a row could give the other as
 * well, and the cheaper of both givers is the one on both ways. */
static bool ring_turn(struct placement *p, struct rings *r)
{
    uint32_t taken = 0;
    while (taken < r->step_count && step_take(p, &r->steps[taken]))
        taken++;
    if (taken == r->step_count)
        return true;
    r->cost[(size_t)r->steps[taken].from * r->size + r->steps[taken].to] = NO_WAY;
    while (taken-- > 0)
        cell_set(p, p->table + r->steps[taken].cell, r->steps[taken].from);
    return false;
}

/* --- The whole -------------------------------------------------------------------------------- */

static void rings(struct placement *p, struct rings *r)
{
    for (bool turned = true; turned && r->work < WORK_MAX;) {
        turned = false;
        look(p, r);
        look_spare(p, r);
        r->work += (uint64_t)p->partitions * p->width * r->size / 4;
        while (r->work < WORK_MAX && ring_find(r)) {
            turned |= ring_turn(p, r);
            look_spare(p, r);
        }
    }
}

/* Who stood in a row, and does, gets back the column that it had. */
static void columns(struct placement *p)
{
    for (uint32_t i = 0; i < p->partitions; i++) {
        const uint16_t *stood = p->now + (size_t)i * p->width;
        uint16_t *cells = row_of(p, i);
        for (uint32_t k = 0; k < p->width; k++)
            for (uint32_t j = 0; j < p->width; j++)
                if (cells[j] == stood[k]) {
                    cells[j] = cells[k];
                    cells[k] = stood[k];
                }
    }
}

int placement_least(struct placement *p)
{
    size_t n = p->shares.node_count + 1u;
    if (p->now == NULL || p->partitions > KHO_PARTITIONS_MAX || n - 1 > KHO_MAP_NODES_MAX)
        return 0;
    struct rings r = {.size = (uint32_t)n, .spare = (uint32_t)n - 1};
    r.cost = malloc(n * n);
    r.cell = calloc(n * n + 2 * n, sizeof *r.cell);
    r.sum = calloc(n, sizeof *r.sum);
    r.steps = calloc(n, sizeof *r.steps);
    int rc = r.cost != NULL && r.cell != NULL && r.sum != NULL && r.steps != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        r.from = r.cell + n * n;
        r.passed = r.from + n;
        rings(p, &r);
        columns(p);
    }
    free(r.cost);
    free(r.cell);
    free(r.sum);
    free(r.steps);
    return rc;
}
