/* min_moves_oracle.h: computes a lower bound on the number of replicas that a change of the
 * placement table must move. The bound comes from linear programming duality, so it does not depend
 * on the placement algorithm.
 *
 * Give each node a price, which may be negative. A row (one partition) earns 1 for each of its
 * current nodes that it keeps, and pays the price of each node that it uses. Let each row
 * independently choose the nodes that maximise its profit, within the zone rules. The number of
 * replicas that any valid table keeps equals the rows' profits plus their payments. It is therefore
 * at most the sum of the maximal profits, plus each node's price times the number of replicas that
 * the node may hold.
 *
 * This bound holds for any prices. It is exact for prices at which no row prefers other nodes than
 * those that it has in the optimal table. The oracle searches for such prices, using the table
 * under test. If that table is not optimal, no such prices exist, and the bound is lower than the
 * number of replicas that the table moved. */
#ifndef KHO_TESTS_LIB_CLIENT_MIN_MOVES_ORACLE_H
#define KHO_TESTS_LIB_CLIENT_MIN_MOVES_ORACLE_H

#include <stdlib.h>

#include "client/lib/placement/targets.h"

static inline int oracle_row_has(const struct targets *targets, const uint16_t *row, uint32_t node)
{
    int has = 0;
    for (uint32_t k = 0; k < targets->width; k++)
        has |= row[k] == node;
    return has;
}

/* Returns true if `node` may replace the row's entry at index `replaced`: the row does not contain
 * it yet, and the zone rules allow it. */
static inline bool oracle_may_join(const struct targets *targets, const uint16_t *row,
                                   uint32_t replaced, uint32_t node)
{
    uint32_t zone = targets->zone[node], same = 0;
    for (uint32_t k = 0; k < targets->width; k++)
        same += k != replaced && row[k] != PLACEMENT_NONE && targets->zone[row[k]] == zone;
    return zone != UINT32_MAX && same < targets->zone_limit_per_row &&
           !oracle_row_has(targets, row, node);
}

/* Looks for rows of `next` that would profit from exchanging one of their nodes for another. Lowers
 * the price of the node that such a row holds until the exchange gains nothing. `now` is the table
 * before the change, and `next` the table after it. Returns true if any price changed. */
static inline bool oracle_lower_prices(const struct targets *targets, const uint16_t *now,
                                       const uint16_t *next, int64_t *price)
{
    bool lower = false;
    for (uint32_t i = 0; i < targets->partitions * targets->width; i++) {
        uint32_t k = i % targets->width, has = next[i];
        const uint16_t *old_row = now + (i - k), *row = next + (i - k);
        int stays = oracle_row_has(targets, old_row, has);
        for (uint32_t n = 0; n < targets->node_count; n++) {
            if (price[n] + stays - 1 >= price[has])
                continue;
            int64_t fair = price[n] + stays - oracle_row_has(targets, old_row, n);
            if (fair < price[has] && oracle_may_join(targets, row, k, n)) {
                price[has] = fair;
                lower = true;
            }
        }
    }
    return lower;
}

/* Returns the node's target number of replicas, rounded down. Sets *ret_may_round_up if the target
 * is fractional, so that the node may hold one more. */
static inline int64_t oracle_target(const struct targets *targets, uint32_t node,
                                    bool *ret_may_round_up)
{
    *ret_may_round_up = targets->node_parts[node] % TARGETS_PARTS_PER_CELL > 0;
    return (int64_t)(targets->node_parts[node] / TARGETS_PARTS_PER_CELL);
}

/* Searches for node prices at which no row of `next`, the table after the change, would profit from
 * exchanging a node. */
static inline void oracle_find_prices(const struct targets *targets, const uint16_t *now,
                                      const uint16_t *next, int64_t *price)
{
    uint32_t count = targets->node_count;
    int64_t *load = calloc(count, sizeof *load), zero_price = 0;
    for (uint32_t i = 0; i < targets->partitions * targets->width; i++)
        load[next[i]]++;
    bool again = true;
    for (uint32_t round = 0; again && round <= count + 1; round++) {
        again = oracle_lower_prices(targets, now, next, price);
        /* A node that could hold one more replica must not have a positive price. A node that could
         * hold one fewer must not have a negative price. Prices are measured from `zero_price`,
         * which is subtracted at the end. */
        for (uint32_t n = 0; n < count; n++) {
            bool may_round_up;
            int64_t low = oracle_target(targets, n, &may_round_up), before = price[n] + zero_price;
            if (load[n] < low + may_round_up && price[n] > zero_price)
                price[n] = zero_price;
            if (load[n] > low && price[n] < zero_price)
                zero_price = price[n];
            again |= price[n] + zero_price != before;
        }
    }
    for (uint32_t n = 0; n < count; n++)
        price[n] -= zero_price;
    free(load);
}

/* Returns the highest profit that a row can make by choosing its nodes independently. */
static inline int64_t oracle_best_profit(const struct targets *targets, const uint16_t *old_row,
                                         const int64_t *price)
{
    uint16_t chosen[KHO_MAP_REPLICAS_MAX];
    int64_t sum = 0;
    memset(chosen, 0xFF, sizeof chosen);
    for (uint32_t k = 0; k < targets->width; k++) {
        int64_t most = INT64_MIN;
        uint32_t best = 0;
        for (uint32_t n = 0; n < targets->node_count; n++) {
            int64_t profit = oracle_row_has(targets, old_row, n) - price[n];
            if (profit > most && oracle_may_join(targets, chosen, k, n)) {
                most = profit;
                best = n;
            }
        }
        chosen[k] = (uint16_t)best;
        sum += most;
    }
    return sum;
}

/* Returns a lower bound on the number of entries that differ from `now` in any table that gives
 * each node its target, rounded up or down. `next` is the table that is believed to be optimal. */
static inline uint64_t oracle_min_moves(const struct targets *targets, const uint16_t *now,
                                        const uint16_t *next)
{
    int64_t *price = calloc(targets->node_count, sizeof *price), kept = 0;
    oracle_find_prices(targets, now, next, price);
    for (uint32_t row = 0; row < targets->partitions; row++)
        kept += oracle_best_profit(targets, now + (size_t)row * targets->width, price);
    for (uint32_t n = 0; n < targets->node_count; n++) {
        bool may_round_up;
        int64_t low = oracle_target(targets, n, &may_round_up);
        kept += price[n] * (low + (may_round_up && price[n] > 0));
    }
    free(price);
    int64_t entries = (int64_t)targets->partitions * targets->width;
    return kept < entries ? (uint64_t)(entries - kept) : 0;
}

#endif
