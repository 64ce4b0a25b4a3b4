/* held_queue.h: the calls that wait for room in a congestion window, and their order (R18).
 *
 * Held calls start in the order of their arrival, so a burst that fits within its deadline fails no
 * call. Once callers give up, that order would start each call just too late. Those that have most
 * of their time left then go first, and a call starts only if it can still finish.
 *
 * A caller gives up at its deadline, or by cancelling. The client cannot know in advance when a
 * call will be cancelled, so it learns the callers' *patience* from the earlier cancellations. */
#ifndef KHO_CLIENT_LIB_BASE_HELD_QUEUE_H
#define KHO_CLIENT_LIB_BASE_HELD_QUEUE_H

#include "client/lib/base/call.h"
#include "client/lib/base/congestion_window.h"

/* A caller that has given up says something about the others for this multiple of its wait. */
enum { PATIENCE_FACTOR = 2 };

/* What a client knows about its callers. A zeroed struct knows of none that has given up. */
struct patience {
    uint64_t failing_until_ns; /* until this time, the client expects that not all calls fit */
    /* When the latest series of cancellations ends, and the age at which its calls are cancelled.
     */
    uint64_t cancels_until_ns, cancel_age_ns;
};

/* Notes that the call has reached its deadline, or was cancelled. Returns false, and ignores it, if
 * it was cancelled too early to have waited in a queue. */
bool patience_note_failure(struct patience *patience, const struct call *call, bool cancelled,
                           uint64_t now_ns);

static inline bool patience_is_failing(const struct patience *patience, uint64_t now_ns)
{
    return now_ns < patience->failing_until_ns;
}

/* Returns how long after its start the call's caller is expected to give up. */
uint64_t patience_timeout_ns(const struct patience *patience, const struct call *call,
                             uint64_t now_ns);
/* Returns true if the call will have less than a half of that time left at `start_ns`. While calls
 * are failing, it would most likely just waste a shard's work. */
bool patience_is_hopeless(const struct patience *patience, const struct call *call,
                          uint64_t start_ns);

/* --- Queues ----------------------------------------------------------------------------------- */

/* The calls that wait for the same windows. They join `fresh`. Both lists have the oldest first. */
struct held_queue {
    struct queue fresh, stale;
};

static inline void held_queue_init(struct held_queue *queue)
{
    queue_init(&queue->fresh);
    queue_init(&queue->stale);
}

/* Returns the link of the call that is next, without removing it, or NULL. That is the oldest,
 * unless calls are failing. Then it is the oldest that is not stale, and otherwise the newest.
 * A call is *stale* with less than three quarters of its time left. A large call that is under way
 * never is, or the work for its first parts would be wasted. */
struct queue *held_queue_next(struct held_queue *queue, const struct patience *patience,
                              const struct call *(*call_at)(struct queue *link), uint64_t now_ns);

/* --- A client's state ------------------------------------------------------------------------- */

/* A session has separate windows for these, so that writes that wait for a disk block no read. */
enum traffic { TRAFFIC_READS, TRAFFIC_WRITES, TRAFFIC_KINDS };

enum { HELD_SETS = 32, HELD_QUEUES = HELD_SETS * TRAFFIC_KINDS };

/* The held key ops. Those with the same replicas and the same kind of traffic share a queue, so
 * only its next one has to be examined. */
struct held_key_ops {
    struct held_queue queues[HELD_QUEUES];
    uint64_t used_queues;       /* a bit for each queue that may have key ops */
    uint32_t last_queue;        /* the queue that had the last turn */
    uint64_t possible_until_ns; /* after this time, all windows are open and have room */
    uint64_t check_ns;          /* when to examine the queues again if nothing else happens */
};

static inline void held_key_ops_init(struct held_key_ops *held)
{
    *held = (struct held_key_ops){0};
    for (size_t i = 0; i < HELD_QUEUES; i++)
        held_queue_init(&held->queues[i]);
}

/* Updates `possible_until_ns` after a change to a session's window. A window that stays full gets
 * here again, when it holds a key op or when one joins its load. */
static inline void held_key_ops_note_window(struct held_key_ops *held,
                                            const struct congestion_window *window, uint64_t now_ns)
{
    uint64_t full_until_ns =
        congestion_window_full(window, now_ns) ? now_ns + KHO_LONG_QUEUE_NS : 0;
    held->possible_until_ns =
        kho_max(held->possible_until_ns, kho_max(window->limited_until_ns, full_until_ns));
}

/* Returns when the held key ops must be examined, or UINT64_MAX if there are none. */
static inline uint64_t held_key_ops_deadline(const struct held_key_ops *held)
{
    return held->used_queues != 0 ? held->check_ns : UINT64_MAX;
}

/* The one window of all listings of groups. Each that runs counts as one request. */
struct list_window {
    struct congestion_window window;
    struct held_queue held;
};

#endif
