/* arrivals.c: adds up intervals in a double, which keeps nanosecond precision for a month. */
#include "bench/data/arrivals.h"

#include <math.h>

void arrivals_init(struct arrivals *arrivals, uint64_t begin_ns, double rate, bool poisson,
                   uint64_t seed)
{
    *arrivals = (struct arrivals){.at_ns = (double)begin_ns,
                                  .gap_ns = 1e9 / rate,
                                  .poisson = poisson,
                                  .rng = rng_from_seed(seed)};
}

uint64_t arrivals_next(struct arrivals *arrivals)
{
    double gaps = arrivals->poisson ? -log(1 - rng_real(&arrivals->rng)) : 1;
    arrivals->at_ns += gaps * arrivals->gap_ns;
    return (uint64_t)arrivals->at_ns;
}
