/* rng.h: the splitmix64 random number generator (Steele, Lea and Flood, 2014). The same seed gives
 * the same sequence on every machine. */
#ifndef KHO_BENCH_UTIL_RNG_H
#define KHO_BENCH_UTIL_RNG_H

#include <stdint.h>

struct rng {
    uint64_t state;
};

/* A bijection on 64-bit integers that maps consecutive inputs to unrelated outputs. */
static inline uint64_t rng_mix(uint64_t z)
{
    z = (z ^ (z >> 30)) * 0xBF58476D1CE4E5B9u;
    z = (z ^ (z >> 27)) * 0x94D049BB133111EBu;
    return z ^ (z >> 31);
}

static inline struct rng rng_from_seed(uint64_t seed)
{
    return (struct rng){.state = rng_mix(seed + 1)};
}

static inline uint64_t rng_next(struct rng *rng)
{
    rng->state += 0x9E3779B97F4A7C15u;
    return rng_mix(rng->state);
}

/* Returns a random number in [0, bound). The bias is below bound / 2^64. */
static inline uint64_t rng_below(struct rng *rng, uint64_t bound)
{
    return (uint64_t)(((unsigned __int128)rng_next(rng) * bound) >> 64);
}

/* Returns a random number in [0, 1). */
static inline double rng_real(struct rng *rng)
{
    return (double)(rng_next(rng) >> 11) * 0x1p-53;
}

#endif
