/* latency.h: tracks the recent latency of one kind of request at one shard of one node.
 *
 * The histogram has four buckets per doubling, from 16 us to 17 s. It favours recent samples, so
 * that a node that was slow is judged by its present speed: all counts are halved at 1,024 samples,
 * and a sample after a gap of 5 s resets them. Its output is the 99th percentile, after which a
 * hedged request is worth its cost (Dean and Barroso, The Tail at Scale, CACM 56(2), 2013). */
#ifndef KHO_CLIENT_RPC_LATENCY_H
#define KHO_CLIENT_RPC_LATENCY_H

#include <base/base.h>

#define LATENCY_BUCKETS    81u
#define LATENCY_FIRST_BITS 14u   /* the first bucket ends at 2^14 ns */
#define LATENCY_HALVED_AT  1024u /* all counts are halved when their total reaches this */
/* The percentile is recomputed each time this many samples have been added, and is unknown until
 * the first time. */
#define LATENCY_UPDATE_INTERVAL 16u
#define LATENCY_STALE_NS        UINT64_C(5000000000)

/* A zeroed struct is an empty histogram. */
struct latency {
    uint16_t counts[LATENCY_BUCKETS];
    uint32_t total;
    uint32_t samples_since_update; /* samples since the last update */
    uint64_t last_ns;
    uint64_t p99_ns; /* the 99th percentile at the last update */
};

/* Adds a sample. Returns true if latency_p99() has been updated. */
bool latency_add(struct latency *latency, uint64_t took_ns, uint64_t now_ns);
/* Returns the upper bound of the bucket that contains the 99th percentile, or 0 if it is
 * unknown. */
uint64_t latency_p99(const struct latency *latency);

#endif
