/* commit_latency.c: owns the histograms of commit durations: one since the start, and one for each
 * of the last two minutes.
 *
 * The percentile is interpolated within its bucket. The longest recent commit bounds it, which also
 * gives the last bucket an upper bound. */
#include "node/store/log/commit_latency.h"

#include <internal/base/quantities.h>

void commit_latency_advance(struct commit_latency *latency, uint64_t now_ns)
{
    static const struct commit_minute empty;
    uint64_t minute = now_ns / MINUTE_NS;
    if (minute == latency->minute)
        return;
    latency->previous = minute == latency->minute + 1 ? latency->current : empty;
    latency->current = empty;
    latency->minute = minute;
}

void commit_latency_record(struct commit_latency *latency, uint64_t started_ns, uint64_t now_ns)
{
    uint64_t duration_ns = now_ns - started_ns;
    commit_latency_advance(latency, now_ns);
    wire_histogram_record(&latency->total, duration_ns);
    wire_histogram_record(&latency->current.latency, duration_ns);
    latency->current.longest_ns = kho_max(latency->current.longest_ns, duration_ns);
}

uint64_t commit_latency_p99_us(const struct commit_latency *latency)
{
    struct kho_latency recent = latency->current.latency;
    uint64_t count = 0;
    wire_histogram_add(&recent, &latency->previous.latency);
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        count += recent.buckets[i];
    if (count == 0)
        return 0;

    /* Find the bucket of the 99th percentile. `rank` ends as the position within that bucket, by
     * which the result is interpolated between its bounds. */
    uint64_t rank = count - count / 100;
    unsigned bucket = 0;
    while (rank > recent.buckets[bucket])
        rank -= recent.buckets[bucket++];

    uint64_t longest_ns = kho_max(latency->current.longest_ns, latency->previous.longest_ns);
    uint64_t low = bucket == 0 ? 0 : kho_latency_bound_us(bucket - 1);
    uint64_t high = kho_min(kho_latency_bound_us(bucket), (longest_ns + 999) / 1000);

    /* The result is at least 1, because 0 means that there were no commits. */
    return kho_max(low + (high - low) * rank / recent.buckets[bucket], 1);
}
