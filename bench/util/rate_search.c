/* rate_search.c: raises or lowers the rate until one rate has met the target and another has missed
 * it, and then bisects between the two. A rate is judged by the first two trials that agree, so a
 * single disturbed or lucky trial cannot change the result. */
#include "bench/util/rate_search.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

/* The rate rises in smaller steps than it falls, because an overloaded trial ends slowly. */
enum { AGREEING_TRIALS = 2, RISE_FACTOR = 2, FALL_FACTOR = 4 };
#define PRECISION     1.05
#define COMPLETED_MIN 0.95 /* the share of the scheduled calls that must complete */

/* Returns the duration in microseconds, or 0 if the text is invalid. */
static double duration_parse_us(const char *text)
{
    static const struct {
        const char *name;
        double us;
    } units[] = {{"us", 1}, {"µs", 1}, {"ms", 1e3}, {"s", 1e6}};
    char *unit;
    double number = strtod(text, &unit);
    unit += strspn(unit, " ");
    for (size_t i = 0; i < KHO_COUNT_OF(units); i++)
        if (strcmp(unit, units[i].name) == 0)
            return number * units[i].us;
    return 0;
}

bool latency_target_parse(const char *text, void *ret_target)
{
    static const struct latency_target targets[] = {{"p50", 50, 0},    {"p90", 90, 0},
                                                    {"p99", 99, 0},    {"p99.9", 99.9, 0},
                                                    {"p999", 99.9, 0}, {"max", 100, 0}};
    size_t len = strcspn(text, " <");
    const char *sign = text + len + strspn(text + len, " ");
    double limit_us = *sign == '<' ? duration_parse_us(sign + 1) : 0;
    if (!isfinite(limit_us) || limit_us < 1)
        return false;
    for (size_t i = 0; i < KHO_COUNT_OF(targets); i++) {
        if (strlen(targets[i].name) != len || memcmp(text, targets[i].name, len) != 0)
            continue;
        *(struct latency_target *)ret_target =
            (struct latency_target){targets[i].name, targets[i].percent, limit_us};
        return true;
    }
    return false;
}

const char *rate_trial_failure(const struct rate_trial *trial, const struct latency_target *target)
{
    if (trial->errors > 0)
        return "records failed";
    if (trial->never_started > 0)
        return "more calls were due than --inflight allows";
    if (trial->latency_us >= target->limit_us)
        return "too slow";
    /* A short trial may end before a growing queue pushes the latency over the limit. */
    if (trial->completed == 0 || (double)trial->completed < COMPLETED_MIN * (double)trial->due)
        return "fell behind";
    return NULL;
}

void rate_search_init(struct rate_search *search, double first, double min, double max)
{
    KHO_ASSERT(0 < min && min <= max);
    *search = (struct rate_search){.rate = fmin(fmax(first, min), max), .min = min, .max = max};
}

static double next_rate(const struct rate_search *s)
{
    if (s->missed == 0)
        return s->met < s->max ? fmin(s->met * RISE_FACTOR, s->max) : 0;
    if (s->met == 0)
        return s->missed > s->min ? fmax(s->missed / FALL_FACTOR, s->min) : 0;
    return s->missed > s->met * PRECISION ? sqrt(s->met * s->missed) : 0;
}

void rate_search_record(struct rate_search *search, bool passed)
{
    KHO_ASSERT(search->rate > 0);
    if (++*(passed ? &search->passes : &search->failures) < AGREEING_TRIALS)
        return;
    *(passed ? &search->met : &search->missed) = search->rate;
    search->passes = search->failures = 0;
    search->rate = next_rate(search);
}
