/* logical_clock.h: clocks that give new versions their time after wall clocks are set back (R15).
 *
 * A logical clock can be raised, but never goes back. It runs at half the speed of the monotonic
 * clock, so that the wall clock catches up with it. */
#ifndef KHO_INTERNAL_PROTO_LOGICAL_CLOCK_H
#define KHO_INTERNAL_PROTO_LOGICAL_CLOCK_H

#include <internal/proto/version.h>

enum logical_clock_kind {
    LOGICAL_VERSION, /* new ballots and fences take their time from this clock */
    LOGICAL_LIMIT,   /* a service's ballot may be only a little ahead of this clock (R11.7) */
    LOGICAL_CLOCKS
};

/* Promises indicate a clock fault only if they are more than this far ahead of the wall clock,
 * because a crash alone puts them up to 10 s ahead (R8.3). */
#define LOGICAL_LEAD_MIN_MS 12000u

/* A zeroed clock reads 0 until it is raised. */
struct logical_clock {
    uint64_t ms; /* the clock's reading at the monotonic time `raised_ns`, in ms since 1970 */
    uint64_t raised_ns;
};

static inline uint64_t logical_clock_read(const struct logical_clock *clock, uint64_t mono_ns)
{
    uint64_t elapsed_ns = mono_ns - kho_min(clock->raised_ns, mono_ns);
    return clock->ms == 0 ? 0 : clock->ms + elapsed_ns / 2000000;
}

/* Sets the clock to `ms` and returns true, unless it has already reached that time. */
static inline bool logical_clock_raise(struct logical_clock *clock, uint64_t ms, uint64_t mono_ns)
{
    if (ms <= logical_clock_read(clock, mono_ns))
        return false;
    *clock = (struct logical_clock){ms, mono_ns};
    return true;
}

/* Returns true if the time `ms` is less than 100 years ahead of `wall_ms`, the limit of R6. */
static inline bool logical_clock_plausible(uint64_t ms, uint64_t wall_ms)
{
    return version_counter_at(ms) < version_counter_limit(wall_ms, 0);
}

#endif
