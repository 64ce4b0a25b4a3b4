/* period.h: when a lock or a retention ends.
 *
 * A year is stored as 365.25 days, but ten calendar years can have 3,653 days. A period of whole
 * years and days is therefore rounded up to whole days, so it never ends before the anniversary. */
#ifndef KHO_INTERNAL_BASE_PERIOD_H
#define KHO_INTERNAL_BASE_PERIOD_H

#include <stdint.h>

enum { PERIOD_DAY_S = 86400, PERIOD_YEAR_S = PERIOD_DAY_S / 4 * 1461 };

/* Returns how long a stored period lasts. Compare periods only by this result. */
static inline uint64_t period_ms(uint64_t period_s)
{
    const bool has_whole_days = period_s % PERIOD_YEAR_S % PERIOD_DAY_S == 0;
    const uint64_t rest_s = period_s % PERIOD_DAY_S;
    return (period_s + (has_whole_days && rest_s != 0 ? PERIOD_DAY_S - rest_s : 0)) * 1000;
}

#endif
