/* zipf.h: draws Zipfian ranks as YCSB does. It uses the generator of Gray et al., "Quickly
 * generating billion-record synthetic databases" (SIGMOD 1994), with the constant of Cooper et al.,
 * "Benchmarking cloud serving systems with YCSB" (SoCC 2010). The probability of rank r is
 * proportional to 1 / (r + 1)^0.99, so rank 0 is the most frequent. */
#ifndef KHO_BENCH_DATA_ZIPF_H
#define KHO_BENCH_DATA_ZIPF_H

#include <stdint.h>

#include "bench/util/rng.h"

struct zipf {
    uint64_t count;    /* number of ranks */
    double sum;        /* sum of 1 / i^theta for i from 1 to count */
    double alpha, eta; /* constants of Gray's generator, derived from `count` and `sum` */
};

/* Prepares to draw from `count` ranks, at least 2. The running time is bounded. */
void zipf_init(struct zipf *zipf, uint64_t count);
/* Raises the number of ranks to `count`. */
void zipf_grow(struct zipf *zipf, uint64_t count);
uint64_t zipf_draw(const struct zipf *zipf, struct rng *rng);

/* The scrambled variant scatters the frequent values over [0, count). Like YCSB, it hashes one of
 * ten billion ranks, so the distribution of ranks does not depend on `count`. */
void zipf_init_scrambled(struct zipf *zipf);
uint64_t zipf_draw_scrambled(const struct zipf *zipf, struct rng *rng, uint64_t count);

#endif
