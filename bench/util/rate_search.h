/* rate_search.h: the search for the highest rate that meets a latency target. The caller runs the
 * trials; this module only judges them and chooses the rates. */
#ifndef KHO_BENCH_UTIL_RATE_SEARCH_H
#define KHO_BENCH_UTIL_RATE_SEARCH_H

#include <stdbool.h>
#include <stdint.h>

struct latency_target {
    const char *name; /* the limited percentile, such as "p99"; NULL if there is no target */
    double percent;
    double limit_us; /* The latency must be below this. */
};

/* Parses a target such as "p99<5ms" into a struct latency_target. The percentile is p50, p90, p99,
 * p99.9 (or p999) or max, and the unit is us, ms or s. Returns false if the text is invalid. */
bool latency_target_parse(const char *text, void *ret_target);

struct rate_trial {
    double latency_us; /* the measured latency at the target's percentile */
    uint64_t errors;   /* records with an error */
    /* Numbers of calls: scheduled in the trial, completed in it, and scheduled but not started. */
    uint64_t due, completed, never_started;
};

/* Returns NULL if the trial meets the target, or else the reason in a few words. */
const char *rate_trial_failure(const struct rate_trial *trial, const struct latency_target *target);

struct rate_search {
    double rate;   /* the rate of the next trial, or 0 if the search has ended */
    double met;    /* the highest rate that has met the target, or 0 */
    double missed; /* the lowest rate that has missed it, or 0 */
    double min, max;
    unsigned passes, failures; /* numbers of passed and failed trials at `rate` */
};

/* Starts a search between the rates `min` and `max`, at the rate `first`. */
void rate_search_init(struct rate_search *search, double first, double min, double max);
/* Records the outcome of a trial at search->rate, and chooses the next rate. The search ends when
 * `missed` is within 5 % of `met`, or when it reaches one of its bounds. */
void rate_search_record(struct rate_search *search, bool passed);

#endif
