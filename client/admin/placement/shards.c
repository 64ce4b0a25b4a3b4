/* shards.c: see shards.h. Partition p belongs to shard p modulo the node's number of shards, and a
 * node's fullest shard decides when it refuses new keys.
 *
 * In an exchange, a node gives a cell of an overloaded shard to a partner, and takes one of the
 * partner's cells. Both cells must arrive in shards that are below the limit, so every exchange
 * reduces the total excess. Its cost is the number of additional replicas to copy: at most 2, and 0
 * if it only chooses differently among the cells that move anyway. */
#include "client/admin/placement/shards.h"

#include <errno.h>
#include <stdlib.h>

enum { NO_OFFER = INT8_MAX };

/* The cheapest cell that an overloaded shard can give to one partner. */
struct offer {
    uint32_t cell;
    int cost;
};

struct spread {
    struct placement *p;
    const struct map_node *nodes;
    uint32_t *loads;      /* [node][shard]: the cells that the shard holds */
    uint32_t shards_max;  /* the length of a row of `loads` */
    uint32_t *limits;     /* per node: the most cells that each of its shards should hold */
    struct offer *offers; /* per node */
    uint32_t cursor;      /* the position in p->order at which the next search starts */
};

static uint32_t *shard_load(const struct spread *s, uint32_t node, uint32_t cell)
{
    uint32_t shard = cell / s->p->width % (uint32_t)kho_max(s->nodes[node].shards, 1);
    return &s->loads[(size_t)node * s->shards_max + shard];
}

/* Returns the cost of giving the cell to `node`, or NO_OFFER if the node cannot take it. */
static int move_cost(const struct spread *s, uint32_t cell, uint32_t node)
{
    const struct placement *p = s->p;
    uint32_t k = cell % p->width;
    if (*shard_load(s, node, cell) >= s->limits[node] ||
        !row_allows(p, p->table + (cell - k), k, node))
        return NO_OFFER;

    /* The cost rises if the cell leaves a node that has the partition's data, and falls if it
     * returns to one. */
    int cost = 0;
    for (uint32_t i = cell - k; p->current != NULL && i < cell - k + p->width; i++)
        cost += (p->current[i] == p->table[cell]) - (p->current[i] == node);
    return cost;
}

static void move_cell(struct spread *s, uint32_t cell, uint32_t node)
{
    --*shard_load(s, s->p->table[cell], cell);
    ++*shard_load(s, node, cell);
    cell_set(s->p, s->p->table + cell, node);
}

static void collect_offers(struct spread *s, uint32_t node, uint32_t shard)
{
    const struct placement *p = s->p;
    for (uint32_t to = 0; to < p->targets.node_count; to++)
        s->offers[to].cost = NO_OFFER;
    for (uint32_t row = shard; row < p->partitions; row += s->nodes[node].shards)
        for (uint32_t cell = row * p->width; cell < (row + 1) * p->width; cell++)
            for (uint32_t to = 0; p->table[cell] == node && to < p->targets.node_count; to++) {
                int cost = move_cost(s, cell, to);
                if (cost < s->offers[to].cost)
                    s->offers[to] = (struct offer){cell, cost};
            }
}

/* Relieves the shard of one cell. Returns false if every exchange costs more than `cost_max`. */
static bool exchange(struct spread *s, uint32_t node, uint32_t shard, int cost_max)
{
    struct placement *p = s->p;
    collect_offers(s, node, shard);
    for (uint32_t i = 0; i < p->partitions; i++) {
        uint32_t row = p->order[s->cursor++ % p->partitions];
        for (uint32_t cell = row * p->width; cell < (row + 1) * p->width; cell++) {
            uint32_t partner = p->table[cell];
            const struct offer *offer = &s->offers[partner];
            if (offer->cost == NO_OFFER || offer->cost + move_cost(s, cell, node) > cost_max)
                continue;
            move_cell(s, offer->cell, partner);
            move_cell(s, cell, node);
            return true;
        }
    }
    return false;
}

/* Limits each shard to `percent` of its part of the target, rounded up, and makes all exchanges
 * that cost at most `cost_max`. */
static void relieve_shards(struct spread *s, uint32_t percent, int cost_max)
{
    const struct targets *targets = &s->p->targets;
    for (uint32_t n = 0; n < targets->node_count; n++) {
        uint64_t unit = 100 * TARGETS_PARTS_PER_CELL * s->nodes[n].shards;
        s->limits[n] = s->nodes[n].shards > 1
                           ? (uint32_t)((targets->node_parts[n] * percent + unit - 1) / unit)
                           : UINT32_MAX;
    }

    /* An exchange changes rows and loads, so a shard that has found none may succeed later. */
    for (bool again = true; again;) {
        again = false;
        for (uint32_t n = 0; n < targets->node_count; n++)
            for (uint32_t shard = 0; shard < s->nodes[n].shards; shard++)
                while (s->loads[(size_t)n * s->shards_max + shard] > s->limits[n] &&
                       exchange(s, n, shard, cost_max))
                    again = true;
    }
}

int placement_spread_shards(struct placement *p, const struct map_node *nodes)
{
    size_t count = p->targets.node_count;
    KHO_ASSERT(count > 0);
    struct spread s = {.p = p, .nodes = nodes, .shards_max = 1};
    for (uint32_t n = 0; n < count; n++)
        s.shards_max = (uint32_t)kho_max(s.shards_max, nodes[n].shards);

    /* `limits` shares the allocation of `loads`, and needs one more entry per node. */
    s.loads = calloc(count * (s.shards_max + 1), sizeof *s.loads);
    s.offers = calloc(count, sizeof *s.offers);
    int rc = s.loads != NULL && s.offers != NULL ? 0 : -ENOMEM;
    if (rc == 0) {
        s.limits = s.loads + count * s.shards_max;
        for (uint32_t cell = 0; cell < p->partitions * p->width; cell++)
            ++*shard_load(&s, p->table[cell], cell);

        /* Exchanges that cost nothing aim for a perfect balance, which leaves later changes a
         * margin. More data is copied only to meet the limit. */
        relieve_shards(&s, 100, 0);
        for (int cost_max = 0; cost_max <= 2; cost_max++)
            relieve_shards(&s, 110, cost_max);
    }

    free(s.loads);
    free(s.offers);
    return rc;
}
