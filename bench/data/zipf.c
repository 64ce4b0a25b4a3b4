/* zipf.c: inverts the cumulative distribution function, exactly for the first two ranks and
 * approximately for the others. The normalising sum is exact for the first ranks, and an integral
 * for the others. For ten billion ranks, it is a constant taken from YCSB. */
#include "bench/data/zipf.h"

#include <math.h>

#define THETA           0.99
#define SUMMED_RANKS    65536 /* beyond these, the error of the integral is below 10^-10 */
#define SCRAMBLED_RANKS UINT64_C(10000000000)
#define SCRAMBLED_SUM   26.46902820178302

static void derive_constants(struct zipf *zipf)
{
    double first_two_sum = 1 + pow(0.5, THETA);
    zipf->alpha = 1 / (1 - THETA);
    zipf->eta = (1 - pow(2.0 / (double)zipf->count, 1 - THETA)) / (1 - first_two_sum / zipf->sum);
}

void zipf_init(struct zipf *zipf, uint64_t count)
{
    *zipf = (struct zipf){.count = 0};
    zipf_grow(zipf, count);
}

void zipf_grow(struct zipf *zipf, uint64_t count)
{
    while (zipf->count < count && zipf->count < SUMMED_RANKS)
        zipf->sum += 1 / pow((double)++zipf->count, THETA);

    if (zipf->count < count) {
        double from = (double)zipf->count + 0.5, to = (double)count + 0.5;
        zipf->sum += (pow(to, 1 - THETA) - pow(from, 1 - THETA)) / (1 - THETA);
        zipf->count = count;
    }
    derive_constants(zipf);
}

uint64_t zipf_draw(const struct zipf *zipf, struct rng *rng)
{
    double u = rng_real(rng), at = u * zipf->sum;
    if (at < 1)
        return 0;
    if (at < 1 + pow(0.5, THETA))
        return 1;
    uint64_t rank =
        (uint64_t)((double)zipf->count * pow(zipf->eta * u - zipf->eta + 1, zipf->alpha));
    return rank < zipf->count ? rank : zipf->count - 1;
}

void zipf_init_scrambled(struct zipf *zipf)
{
    *zipf = (struct zipf){.count = SCRAMBLED_RANKS, .sum = SCRAMBLED_SUM};
    derive_constants(zipf);
}

/* Returns the FNV-1a hash of the value's eight bytes in little-endian order. */
static uint64_t fnv(uint64_t value)
{
    uint64_t hash = 0xCBF29CE484222325u;
    for (int i = 0; i < 8; i++, value >>= 8)
        hash = (hash ^ (value & 0xFF)) * 0x100000001B3u;
    return hash;
}

uint64_t zipf_draw_scrambled(const struct zipf *zipf, struct rng *rng, uint64_t count)
{
    return fnv(zipf_draw(zipf, rng)) % count;
}
