/* arrivals.h: the start times of the calls in an open loop, which is a load whose calls start on a
 * schedule, however long earlier calls take. */
#ifndef KHO_BENCH_DATA_ARRIVALS_H
#define KHO_BENCH_DATA_ARRIVALS_H

#include <stdbool.h>
#include <stdint.h>

#include "bench/util/rng.h"

struct arrivals {
    double at_ns, gap_ns; /* the last start time; the mean interval */
    bool poisson;
    struct rng rng;
};

/* Schedules `rate` calls per second from `begin_ns`. The intervals are equal or, with `poisson`,
 * exponentially distributed like those of independent users. */
void arrivals_init(struct arrivals *arrivals, uint64_t begin_ns, double rate, bool poisson,
                   uint64_t seed);
/* Returns the next start time, which is never earlier than the previous one. */
uint64_t arrivals_next(struct arrivals *arrivals);

#endif
