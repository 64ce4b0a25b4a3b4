/* latency.h: histograms of recent latencies, with four buckets per doubling from 16 us to 17 s.
 *
 * struct latency tracks one kind of request at one shard of one node. It favours recent samples, so
 * that a node that was slow is judged by its present speed: all counts are halved at 1,024 samples,
 * and a sample after a gap of 5 s resets them. Its output is the 99th percentile. A request that
 * takes longer is worth hedging (Dean and Barroso, The Tail at Scale, CACM 56(2), 2013).
 *
 * struct latency_window is for counters and request timeouts. Its samples expire by age and not by
 * count, so a service that reads it once per minute misses no slow period. */
#ifndef KHO_CLIENT_LIB_BASE_LATENCY_H
#define KHO_CLIENT_LIB_BASE_LATENCY_H

#include <internal/base/base.h>

#define LATENCY_BUCKETS    81u
#define LATENCY_FIRST_BITS 14u   /* the first bucket ends at 2^14 ns */
#define LATENCY_HALVED_AT  1024u /* all counts are halved when their total reaches this */
/* The percentile is recomputed after every this many samples. Before the first such update, it is
 * unknown. */
#define LATENCY_UPDATE_INTERVAL 16u
#define LATENCY_STALE_NS        UINT64_C(5000000000)

/* A zeroed struct is an empty histogram. */
struct latency {
    uint16_t counts[LATENCY_BUCKETS];
    uint32_t total;
    uint32_t samples_since_update;
    uint64_t last_ns;
    uint64_t p99_ns; /* the 99th percentile at the last update */
};

/* Adds a sample. Returns true if latency_p99() has been updated. */
bool latency_add(struct latency *latency, uint64_t took_ns, uint64_t now_ns);
/* Returns the upper bound of the 99th percentile's bucket, or 0 if it is not known yet. */
uint64_t latency_p99(const struct latency *latency);

#define LATENCY_MINUTE_NS UINT64_C(60000000000)

/* The samples of the current and the previous minute (monotonic). A zeroed struct is empty. */
struct latency_window {
    struct latency_minute {
        uint64_t number; /* the time divided by LATENCY_MINUTE_NS */
        uint64_t max_ns;
        uint32_t counts[LATENCY_BUCKETS];
    } minutes[2]; /* indexed by the parity of `number` */
};

void latency_window_add(struct latency_window *window, uint64_t took_ns, uint64_t now_ns);
/* Returns an upper bound of a percentile (1 to 100) in nanoseconds, or 0 if the window is empty.
 * The bound is never above the longest sample, so percentile 100 is exact. */
uint64_t latency_window_percentile(const struct latency_window *window, uint32_t percent,
                                   uint64_t now_ns);

#endif
