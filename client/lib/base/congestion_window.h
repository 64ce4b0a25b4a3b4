/* congestion_window.h: limits how much a client asks of overloaded shards at a time (R18).
 *
 * A request that has been sent costs the shard work, even if its caller has given up. A call that
 * waits in the client costs nothing. A *window* therefore limits the unanswered requests, and the
 * calls that find it full are *held*. kv/replica/congestion.h applies that to gets and puts, and
 * scan/list_window.h to the listings of groups.
 *
 * Normally a window has no limit, because a distant or slow shard may well have room for more. It
 * gets one if a request is shed, if a call times out, or if calls have become much slower and use
 * up a good part of their timeout. The limit shrinks with each loss and each late success, and
 * grows with the other successes. It ends a few seconds after it has last held a call back.
 *
 * One request per client is still too much if hundreds of clients share a slow shard. A window is
 * therefore *paced* if a shard that marks itself as crowded (KHO_FRAME_CROWDED) answers such a
 * request only after its call has timed out. A pause then follows each response, and is a
 * multiple of the response's delay. All clients see the same delay, so together they keep the queue
 * short, and the pauses end with it. Kumar et al. describe such windows in "Swift: Delay is Simple
 * and Effective for Congestion Control in the Datacenter" (SIGCOMM 2020).
 *
 * Held calls start in the order of their arrival, so a burst that fits within its deadline fails no
 * call. Once calls do time out, that order would start each of them just too late. Those that have
 * most of their time left then go first. */
#ifndef KHO_CLIENT_LIB_BASE_CONGESTION_WINDOW_H
#define KHO_CLIENT_LIB_BASE_CONGESTION_WINDOW_H

#include <internal/base/base.h>

/* How fast calls of one kind are without a queue. A zeroed struct knows nothing yet. */
struct congestion_baseline {
    uint64_t fastest_ns, kept_until_ns;
};

/* Notes the duration of a successful call, and returns true if it suggests a growing queue. */
bool congestion_suspected(struct congestion_baseline *baseline, uint64_t took_ns,
                          uint64_t timeout_ns, uint64_t now_ns);

/* Fewer unanswered requests than this are no queue, and cannot be the cause of a delay. */
enum { CONGESTION_QUEUE_MIN = 4 };

/* When a call was let through, and its timeout. A zeroed struct stands for no call. */
struct call_timing {
    uint64_t started_ns, timeout_ns;
};

/* A zeroed window limits nothing. The functions take its present `load`, which includes `sent`. */
struct congestion_window {
    uint32_t sent;             /* the unanswered requests, which the window's owner counts */
    uint32_t limit;            /* in fractions of a request */
    uint32_t pace;             /* the pause, in sixteenths of the delay; 0 unless it is paced */
    uint64_t limited_until_ns; /* `limit` and `pace` apply only before this time */
    /* No call starts before `reopen_ns`. If a request was shed, those that have begun repeat their
     * first round at `retry_ns`, which is earlier, and is 0 once it has passed. */
    uint64_t reopen_ns, retry_ns;
    uint64_t backoff_ns; /* the latest pause for a shed request, which each success halves */
};

/* Returns true if the window has no room for another call. */
bool congestion_window_full(const struct congestion_window *window, uint64_t load, uint64_t now_ns);
/* Limits the window to its present load, unless it has a limit already. */
void congestion_window_impose(struct congestion_window *window, uint64_t load, uint64_t now_ns);
/* Keeps the limit in force, because it has held a call back. */
void congestion_window_prolong(struct congestion_window *window, uint64_t now_ns);
/* Notes a request that was shed, or that let its call time out. */
void congestion_window_note_loss(struct congestion_window *window, uint64_t load, uint64_t now_ns);
/* Notes a call that has succeeded `took_ns` after it was let through. */
void congestion_window_note_success(struct congestion_window *window, uint64_t load,
                                    uint64_t took_ns, uint64_t timeout_ns, uint64_t now_ns);

/* Notes that the calls of this window get a crowded shard's time, but are of no use. If the limit
 * cannot shrink any further, the window is paced, or its pauses become longer. */
void congestion_window_note_crowding(struct congestion_window *window);
/* Notes a successful response, even if its call has ended. `crowded` says
 * whether the shard has marked it. The request must still count in `sent`. */
void congestion_window_note_response(struct congestion_window *window, struct call_timing call,
                                     bool crowded, struct kho_random *random, uint64_t now_ns);

/* --- Waiting calls ---------------------------------------------------------------------------- */

/* The calls that wait for the same windows. They join `fresh`. Both lists have the oldest first. */
struct held_queue {
    struct queue fresh, stale;
};

static inline void held_queue_init(struct held_queue *queue)
{
    queue_init(&queue->fresh);
    queue_init(&queue->stale);
}

/* Returns true if a held call has less than three quarters of its timeout left. */
bool held_is_stale(uint64_t deadline_ns, uint64_t timeout_ns, uint64_t now_ns);
/* Returns true if a held call has less than half of its timeout left. While calls time out, it
 * would most likely just waste a shard's work. */
bool held_is_hopeless(uint64_t deadline_ns, uint64_t timeout_ns, uint64_t now_ns);
/* Returns the link of the call that is next, without removing it, or NULL. That is the oldest,
 * unless calls are `failing`. Then it is the oldest that is not stale, and otherwise the newest. */
struct queue *held_queue_next(struct held_queue *queue, bool failing,
                              bool (*is_stale)(struct queue *link, uint64_t now_ns),
                              uint64_t now_ns);

/* --- A client's state ------------------------------------------------------------------------- */

/* A session has separate windows for these, so that writes that wait for a disk block no read. */
enum traffic { TRAFFIC_READS, TRAFFIC_WRITES, TRAFFIC_KINDS };

enum { HELD_SETS = 32, HELD_QUEUES = HELD_SETS * TRAFFIC_KINDS };

/* The held key ops. Those with the same replicas and the same kind of traffic share a queue, so
 * only its next one has to be examined. */
struct held_key_ops {
    struct held_queue queues[HELD_QUEUES];
    struct congestion_baseline baselines[TRAFFIC_KINDS];
    uint64_t used_queues;      /* a bit for each queue that may have key ops */
    uint32_t last_queue;       /* the queue that had the last turn */
    uint64_t limited_until_ns; /* no session's window has a limit after this time */
    uint64_t failing_until_ns; /* until this time, the client expects that not all calls fit */
    uint64_t check_ns;         /* when to examine the queues again if nothing else happens */
};

static inline void held_key_ops_init(struct held_key_ops *held)
{
    *held = (struct held_key_ops){0};
    for (size_t i = 0; i < HELD_QUEUES; i++)
        held_queue_init(&held->queues[i]);
}

/* Updates `limited_until_ns` after a change to a session's window. */
static inline void held_key_ops_note_limit(struct held_key_ops *held,
                                           const struct congestion_window *window)
{
    held->limited_until_ns = kho_max(held->limited_until_ns, window->limited_until_ns);
}

/* Returns when the held key ops must be examined, or UINT64_MAX if there are none. */
static inline uint64_t held_key_ops_deadline(const struct held_key_ops *held)
{
    return held->used_queues != 0 ? held->check_ns : UINT64_MAX;
}

/* The one window of all listings of groups. Its `sent` counts those that run. */
struct list_window {
    struct congestion_window window;
    struct congestion_baseline baseline;
    struct held_queue held;
    uint64_t failing_until_ns;
};

#endif
