/* clock.h: the clocks of this machine. Cores never read them; drivers pass the time to cores. */
#ifndef KHO_INTERNAL_BASE_CLOCK_H
#define KHO_INTERNAL_BASE_CLOCK_H

#include <stdint.h>
#include <time.h>

static inline uint64_t clock_read_ns(clockid_t clock)
{
    struct timespec now;
    clock_gettime(clock, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

/* These return the time of the monotonic clock. */
static inline uint64_t clock_ns(void)
{
    return clock_read_ns(CLOCK_MONOTONIC);
}

static inline uint64_t clock_ms(void)
{
    return clock_ns() / 1000000u;
}

static inline double seconds_now(void)
{
    return (double)clock_ns() / 1e9;
}

/* Returns the milliseconds since 1970. */
static inline uint64_t wall_clock_ms(void)
{
    return clock_read_ns(CLOCK_REALTIME) / 1000000u;
}

/* Returns the CPU time of all threads of this process, including io_uring's workers. */
static inline uint64_t clock_cpu_ns(void)
{
    return clock_read_ns(CLOCK_PROCESS_CPUTIME_ID);
}

#endif
