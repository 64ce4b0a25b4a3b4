/* latency.c: histograms of latencies, and their percentiles. Nothing here can fail. */
#include "client/lib/base/latency.h"

/* Returns the bucket of a duration. Bucket 1 starts at 2^14 ns, and shorter durations go to bucket
 * 0. The last bucket also takes all longer durations. */
static uint32_t latency_bucket(uint64_t ns)
{
    if (ns < (UINT64_C(1) << LATENCY_FIRST_BITS))
        return 0;
    uint32_t bits = 63u - (uint32_t)__builtin_clzll(ns);
    uint32_t quarter = (uint32_t)(ns >> (bits - 2)) & 3;
    return (uint32_t)kho_min((bits - LATENCY_FIRST_BITS) * 4 + quarter + 1, LATENCY_BUCKETS - 1);
}

static uint64_t latency_bucket_end(uint32_t bucket)
{
    return (UINT64_C(4) + bucket % 4) << (LATENCY_FIRST_BITS - 2 + bucket / 4);
}

static void latency_halve(struct latency *latency)
{
    latency->total = 0;
    for (uint32_t i = 0; i < LATENCY_BUCKETS; i++) {
        latency->counts[i] /= 2;
        latency->total += latency->counts[i];
    }
}

static uint64_t latency_percentile(const struct latency *latency)
{
    uint32_t above = latency->total / 100, seen = 0;
    uint32_t at = LATENCY_BUCKETS - 1;
    while (at > 0 && seen + latency->counts[at] <= above)
        seen += latency->counts[at--];
    return latency_bucket_end(at);
}

bool latency_add(struct latency *latency, uint64_t took_ns, uint64_t now_ns)
{
    if (latency->total > 0 && now_ns - latency->last_ns >= LATENCY_STALE_NS)
        *latency = (struct latency){0};
    latency->last_ns = now_ns;
    latency->counts[latency_bucket(took_ns)]++;
    latency->total++;
    if (++latency->samples_since_update < LATENCY_UPDATE_INTERVAL)
        return false;
    latency->samples_since_update = 0;
    latency->p99_ns = latency_percentile(latency);
    if (latency->total >= LATENCY_HALVED_AT)
        latency_halve(latency);
    return true;
}

uint64_t latency_p99(const struct latency *latency)
{
    return latency->p99_ns;
}

void latency_window_add(struct latency_window *window, uint64_t took_ns, uint64_t now_ns)
{
    uint64_t number = now_ns / LATENCY_MINUTE_NS;
    struct latency_minute *minute = &window->minutes[number % 2];
    if (minute->number != number)
        *minute = (struct latency_minute){.number = number};
    minute->counts[latency_bucket(took_ns)]++;
    minute->max_ns = kho_max(minute->max_ns, took_ns);
}

uint64_t latency_window_percentile(const struct latency_window *window, uint32_t percent,
                                   uint64_t now_ns)
{
    uint64_t counts[LATENCY_BUCKETS] = {0}, total = 0, max_ns = 0, seen = 0;

    /* Only this minute and the previous one count. */
    for (size_t i = 0; i < KHO_COUNT_OF(window->minutes); i++) {
        const struct latency_minute *minute = &window->minutes[i];
        if (minute->number + 1 < now_ns / LATENCY_MINUTE_NS)
            continue;
        max_ns = kho_max(max_ns, minute->max_ns);
        for (uint32_t bucket = 0; bucket < LATENCY_BUCKETS; bucket++) {
            counts[bucket] += minute->counts[bucket];
            total += minute->counts[bucket];
        }
    }

    /* The last bucket has no upper bound, so the longest sample stands for it. */
    for (uint32_t bucket = 0; bucket < LATENCY_BUCKETS - 1; bucket++) {
        seen += counts[bucket];
        if (seen * 100 >= total * percent)
            return kho_min(latency_bucket_end(bucket), max_ns);
    }
    return max_ns;
}
