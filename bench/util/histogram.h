/* histogram.h: a fixed-size latency histogram with log-linear buckets. The buckets between two
 * powers of two have equal widths, of at most 1/512 of their value. The error of a percentile is
 * therefore below 0.2 %. Every sample is counted. */
#ifndef KHO_BENCH_UTIL_HISTOGRAM_H
#define KHO_BENCH_UTIL_HISTOGRAM_H

#include <stdint.h>
#include <stdio.h>

enum {
    HISTOGRAM_SUB_BITS = 10, /* values below 2^10 are exact */
    HISTOGRAM_TOP_BITS = 44, /* larger values are clamped to 2^44 - 1, about five hours in ns */
    HISTOGRAM_BUCKETS = (1 << HISTOGRAM_SUB_BITS) +
                        (HISTOGRAM_TOP_BITS - HISTOGRAM_SUB_BITS) * (1 << (HISTOGRAM_SUB_BITS - 1))
};

struct histogram {
    uint64_t count, max;
    double sum;
    uint64_t buckets[HISTOGRAM_BUCKETS];
};

void histogram_clear(struct histogram *h);
/* Adds `times` samples of `value`. */
void histogram_add(struct histogram *h, uint64_t value, uint64_t times);
/* Adds all samples of `from` to `h`. */
void histogram_merge(struct histogram *h, const struct histogram *from);
/* Stores the samples that were added between two copies of a histogram, `before` and `after`. Their
 * maximum is rounded up to the end of its bucket. Only the buckets are read, so the copies may have
 * been taken while another process was adding samples. */
void histogram_difference(const struct histogram *after, const struct histogram *before,
                          struct histogram *ret_gained);
/* Returns the smallest value that at least `percent` % of the samples do not exceed, rounded up to
 * the end of its bucket. Returns 0 if there are no samples. */
uint64_t histogram_percentile(const struct histogram *h, double percent);

/* Writes the distribution in HdrHistogram's .hgrm format, with values divided by `unit`. Returns 0,
 * or -1 after a write error. */
int histogram_write(const struct histogram *h, double unit, FILE *file);

#endif
