/* commit_latency.h: how long commits take, from the start of their write until it is durable. */
#ifndef KHO_NODE_STORE_LOG_COMMIT_LATENCY_H
#define KHO_NODE_STORE_LOG_COMMIT_LATENCY_H

#include <internal/proto/wire_metrics.h>

/* Histograms of commit durations. A zeroed struct is empty. */
struct commit_latency {
    struct kho_latency total; /* all commits since the shard started */
    uint64_t minute;          /* the current minute of the monotonic clock */
    struct commit_minute {
        struct kho_latency latency;
        uint64_t longest_ns;
    } current, previous;
};

/* Advances `current` and `previous` to the minute of `now_ns`, dropping older commits from them. */
void commit_latency_advance(struct commit_latency *latency, uint64_t now_ns);
void commit_latency_record(struct commit_latency *latency, uint64_t started_ns, uint64_t now_ns);
/* Returns an estimate of the 99th percentile over the current and the previous minute, in
 * microseconds. It is 0 only if there was no commit. */
uint64_t commit_latency_p99_us(const struct commit_latency *latency);

#endif
