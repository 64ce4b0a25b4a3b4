/* write_window.h: limits how many writes of one client run ballots at a time.
 *
 * A node keeps promises in a table of fixed size (R8). If too many ballots are between their two
 * round trips, they evict each other's promises, and the retries add to the load until almost no
 * write succeeds. Writes beyond the limit therefore wait in the client, before they draw a ballot.
 *
 * The client knows neither the size of those tables nor the load of other clients. The limit
 * shrinks by WRITE_WINDOW_STEP if a promise makes a replica refuse a write, and grows by one with
 * each applied write, up to a maximum that follows the number of nodes.
 *
 * A shard pays for every frame, commit and audit block, however few records it holds. Waiting
 * writes are therefore grouped by their *shard number*, the partition modulo a node's number of
 * shards. The groups start in turn, so that the window's writes go to one or two shards of every
 * node, instead of being scattered over all of them.
 *
 * The calls of a backlog all end with its last group. Their first successors would find the window
 * empty, and be scattered. During and shortly after a backlog, the window is therefore *paced*: it
 * has room for about two groups, however small they are.
 *
 * A write counts only during the period in which it started and the next one. Writes that wait for
 * stalled nodes or for a contended key thus cannot block the others for long.
 *
 * Deletes and erasures have a second window, because puts that wait for a node's compaction can
 * fill the first (R4). */
#ifndef KHO_CLIENT_LIB_BASE_WRITE_WINDOW_H
#define KHO_CLIENT_LIB_BASE_WRITE_WINDOW_H

#include <internal/base/base.h>

enum {
    WRITE_WINDOW_MIN = 256,
    WRITE_WINDOW_SMALL = 4096,    /* the maximum on a small cluster */
    WRITE_WINDOW_PER_NODE = 1024, /* the maximum on a larger one, in copies per node */
    WRITE_WINDOW_STEP = 16,
    WRITE_WINDOW_TURN = 256, /* the writes of a turn, per replicated shard of the cluster */
    WRITE_WINDOW_GROUPS = 64,
    WRITE_WINDOW_BACKLOG = 4, /* a backlog has this many times the maximum of writes */
    WRITE_WINDOW_PACED_MIN = 64
};
#define WRITE_WINDOW_PERIOD_NS UINT64_C(250000000)
#define WRITE_WINDOW_PACED_NS  UINT64_C(2000000000)

enum write_class : uint8_t { WRITES_OF_VALUES, WRITES_THAT_DELETE, WRITE_CLASSES };

struct write_window {
    uint32_t limit, limit_max;
    uint32_t paced_limit; /* a second limit; 0 unless the window is paced */
    uint64_t paced_until_ns;
    uint32_t period;     /* the number of the current period */
    uint32_t running[2]; /* the writes of the last two periods, indexed by their parity */
    uint64_t period_end_ns;
    uint32_t node_shards; /* the highest number of shards that a node has */
    uint32_t turn_max;    /* the most writes that start in one turn */
    /* The waiting writes. Those of small calls are not grouped, and get every other turn. */
    struct queue ungrouped, groups[WRITE_WINDOW_GROUPS];
    uint64_t used_groups; /* a bit for each group that may have writes */
    uint32_t last_group;  /* the group that had the last turn */
};

static inline void write_window_init(struct write_window *window)
{
    *window = (struct write_window){
        .limit = WRITE_WINDOW_SMALL, .limit_max = WRITE_WINDOW_SMALL, .period = 2};
    queue_init(&window->ungrouped);
    for (size_t i = 0; i < WRITE_WINDOW_GROUPS; i++)
        queue_init(&window->groups[i]);
}

/* Fits the window to a cluster. A limit that has shrunk does not grow by this. */
static inline void write_window_resize(struct write_window *window, uint32_t nodes,
                                       uint32_t node_shards, uint32_t replicas)
{
    bool shrunk = window->limit < window->limit_max;
    uint32_t replica_sets = (nodes + replicas - 1) / replicas;
    window->limit_max =
        (uint32_t)kho_max(WRITE_WINDOW_SMALL, (uint64_t)WRITE_WINDOW_PER_NODE * replica_sets);
    if (!shrunk || window->limit > window->limit_max)
        window->limit = window->limit_max;
    window->node_shards = node_shards;
    window->turn_max = WRITE_WINDOW_TURN * replica_sets * node_shards;
}

/* Returns false if no write waits. It may return true after the last one has been aborted. */
static inline bool write_window_has_waiters(const struct write_window *window)
{
    return window->used_groups != 0 || !queue_empty(&window->ungrouped);
}

static inline bool write_window_full(const struct write_window *window)
{
    uint32_t running = window->running[0] + window->running[1];
    return running >= window->limit || (window->paced_limit != 0 && running >= window->paced_limit);
}

/* Decides whether the window is paced, given the number of writes that wait or run. */
static inline void write_window_pace(struct write_window *window, uint32_t writes, uint64_t mono_ns)
{
    if (window->node_shards > 1 && writes >= WRITE_WINDOW_BACKLOG * window->limit_max)
        window->paced_until_ns = mono_ns + WRITE_WINDOW_PACED_NS;
    window->paced_limit = mono_ns < window->paced_until_ns
                              ? WRITE_WINDOW_PACED_MIN + writes / window->node_shards
                              : 0;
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
    return write_window_has_waiters(window) ? window->period_end_ns : UINT64_MAX;
}

static inline void write_window_grow(struct write_window *window)
{
    window->limit += window->limit < window->limit_max;
}

static inline void write_window_shrink(struct write_window *window)
{
    window->limit = (uint32_t)kho_max(window->limit - WRITE_WINDOW_STEP, WRITE_WINDOW_MIN);
}

#endif
