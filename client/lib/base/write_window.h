/* write_window.h: limits how many writes of one client run ballots at a time.
 *
 * A node keeps promises in a table of fixed size (R8). If too many ballots are between their two
 * round trips, they evict each other's promises, and the retries add to the load until almost no
 * write succeeds. Writes beyond the limit therefore wait in the client, before they draw a ballot.
 *
 * The client knows neither the size of those tables nor the load of other clients. The limit
 * shrinks by WRITE_WINDOW_STEP if a promise makes a replica refuse a write, and grows by one with
 * each applied write.
 *
 * A write counts only during the period in which it started and the next one. Writes that wait for
 * stalled nodes or for a contended key thus cannot block the others for long. */
#ifndef KHO_CLIENT_LIB_BASE_WRITE_WINDOW_H
#define KHO_CLIENT_LIB_BASE_WRITE_WINDOW_H

#include <internal/base/base.h>

enum { WRITE_WINDOW_MIN = 256, WRITE_WINDOW_MAX = 4096, WRITE_WINDOW_STEP = 16 };
#define WRITE_WINDOW_PERIOD_NS UINT64_C(250000000)

struct write_window {
    uint32_t limit;
    uint32_t period;     /* the number of the current period */
    uint32_t running[2]; /* the writes of the last two periods, indexed by their parity */
    uint64_t period_end_ns;
    struct queue calls; /* the calls that have waiting writes, in the order of their next turn */
};

static inline void write_window_init(struct write_window *window)
{
    *window = (struct write_window){.limit = WRITE_WINDOW_MAX, .period = 2};
    queue_init(&window->calls);
}

static inline bool write_window_full(const struct write_window *window)
{
    return window->running[0] + window->running[1] >= window->limit;
}

/* Counts a write that starts. Returns its period, which is never 0. */
static inline uint32_t write_window_enter(struct write_window *window)
{
    window->running[window->period % 2]++;
    return window->period;
}

/* Stops counting a write that entered in `period`. It does nothing if `period` is 0. */
static inline void write_window_leave(struct write_window *window, uint32_t period)
{
    if (window->period - period < 2)
        window->running[period % 2]--;
}

/* Begins the next period if the current one is over. */
static inline void write_window_tick(struct write_window *window, uint64_t mono_ns)
{
    if (mono_ns < window->period_end_ns)
        return;
    window->period_end_ns = mono_ns + WRITE_WINDOW_PERIOD_NS;
    window->running[++window->period % 2] = 0;
}

/* Returns when write_window_tick() may let waiting writes start, or UINT64_MAX if none waits. */
static inline uint64_t write_window_deadline(const struct write_window *window)
{
    return queue_empty(&window->calls) ? UINT64_MAX : window->period_end_ns;
}

static inline void write_window_grow(struct write_window *window)
{
    window->limit += window->limit < WRITE_WINDOW_MAX;
}

static inline void write_window_shrink(struct write_window *window)
{
    window->limit = (uint32_t)kho_max(window->limit - WRITE_WINDOW_STEP, WRITE_WINDOW_MIN);
}

#endif
