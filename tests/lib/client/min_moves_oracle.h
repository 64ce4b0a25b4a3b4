/* placement_least.h: how many cells does a change of the table move at least? It owes nothing to
 * how placement finds its tables: prices prove it.
 *
 * Say that a row earns 1 for each node that stood in it and stays, and pays each of its nodes a
 * price (below 0: the node pays). Let each row choose for itself what leaves it most, as far as its
 * zones allow. What is kept in a whole table is what rows earn, which is what is left to them and
 * what they paid: no more than those choices leave, and each node's price for as many cells as it
 * may hold. This holds for any prices. With the right ones both sides are equal: those at which the
 * rows are content with what they have in the table that moves least. So they are asked for with
 * placement's table: if that isn't the least, the rows never agree, and what the prices prove is
 * less than what has moved. */
#ifndef KHO_TESTS_PLACEMENT_LEAST_H
#define KHO_TESTS_PLACEMENT_LEAST_H

#include <stdlib.h>

#include "client/placement/targets.h"

static inline int least_has(const struct shares *shares, const uint16_t *row, uint32_t node)
{
    int has = 0;
    for (uint32_t k = 0; k < shares->width; k++)
        has |= row[k] == node;
    return has;
}

/* May the node stand in the row, column `but` aside? */
static inline bool least_may(const struct shares *shares, const uint16_t *row, uint32_t but,
                             uint32_t node)
{
    uint32_t zone = shares->zone[node], same = 0;
    for (uint32_t k = 0; k < shares->width; k++)
        same += k != but && row[k] != PLACEMENT_NONE && shares->zone[row[k]] == zone;
    return zone != UINT32_MAX && same < shares->per_row && !least_has(shares, row, node);
}

/* Each row of `next` that would rather have another node lowers the price of the one it has. True:
 * one did. */
static inline bool least_haggle(const struct shares *shares, const uint16_t *now,
                                const uint16_t *next, int64_t *price)
{
    bool lower = false;
    for (uint32_t i = 0; i < shares->partitions * shares->width; i++) {
        uint32_t k = i % shares->width, has = next[i];
        const uint16_t *stood = now + (i - k), *row = next + (i - k);
        int stays = least_has(shares, stood, has);
        for (uint32_t n = 0; n < shares->node_count; n++) {
            if (price[n] + stays - 1 >= price[has])
                continue;
            int64_t fair = price[n] + stays - least_has(shares, stood, n);
            if (fair < price[has] && least_may(shares, row, k, n)) {
                price[has] = fair;
                lower = true;
            }
        }
    }
    return lower;
}

/* The cells of a node's share, rounded down, and whether it may hold one more. */
static inline int64_t least_low(const struct shares *shares, uint32_t node, bool *ret_more)
{
    *ret_more = shares->node_parts[node] % SHARES_ONE > 0;
    return (int64_t)(shares->node_parts[node] / SHARES_ONE);
}

/* Asks for the prices of all nodes with `next`. */
static inline void least_ask(const struct shares *shares, const uint16_t *now, const uint16_t *next,
                             int64_t *price)
{
    uint32_t count = shares->node_count;
    int64_t *load = calloc(count, sizeof *load), none = 0;
    for (uint32_t i = 0; i < shares->partitions * shares->width; i++)
        load[next[i]]++;
    bool again = true;
    for (uint32_t round = 0; again && round <= count + 1; round++) {
        again = least_haggle(shares, now, next, price);
        /* Who may hold a cell more is paid nothing; who may hold one less needn't pay. */
        for (uint32_t n = 0; n < count; n++) {
            bool more;
            int64_t low = least_low(shares, n, &more), before = price[n] + none;
            if (load[n] < low + more && price[n] > none)
                price[n] = none;
            if (load[n] > low && price[n] < none)
                none = price[n];
            again |= price[n] + none != before;
        }
    }
    for (uint32_t n = 0; n < count; n++)
        price[n] -= none;
    free(load);
}

/* What is left to a row that chooses for itself. */
static inline int64_t least_left(const struct shares *shares, const uint16_t *stood,
                                 const int64_t *price)
{
    uint16_t chosen[KHO_MAP_REPLICAS_MAX];
    int64_t sum = 0;
    memset(chosen, 0xFF, sizeof chosen);
    for (uint32_t k = 0; k < shares->width; k++) {
        int64_t most = INT64_MIN;
        uint32_t best = 0;
        for (uint32_t n = 0; n < shares->node_count; n++) {
            int64_t left = least_has(shares, stood, n) - price[n];
            if (left > most && least_may(shares, chosen, k, n)) {
                most = left;
                best = n;
            }
        }
        chosen[k] = (uint16_t)best;
        sum += most;
    }
    return sum;
}

/* So many cells at least differ from `now` in any table that gives each node its share, rounded up
 * or down. `next` is the table that is thought to be the best. */
static inline uint64_t least_moved(const struct shares *shares, const uint16_t *now,
                                   const uint16_t *next)
{
    int64_t *price = calloc(shares->node_count, sizeof *price), kept = 0;
    least_ask(shares, now, next, price);
    for (uint32_t row = 0; row < shares->partitions; row++)
        kept += least_left(shares, now + (size_t)row * shares->width, price);
    for (uint32_t n = 0; n < shares->node_count; n++) {
        bool more;
        int64_t low = least_low(shares, n, &more);
        kept += price[n] * (low + (more && price[n] > 0));
    }
    free(price);
    int64_t cells = (int64_t)shares->partitions * shares->width;
    return kept < cells ? (uint64_t)(cells - kept) : 0;
}

#endif
