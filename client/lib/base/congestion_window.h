/* congestion_window.h: limits how much a client asks of a shard at a time (R18).
 *
 * A request that has been sent costs the shard work, even if its caller has given up. The ballot of
 * a write also ages in every queue, until a feed's fence refuses it (R9). A call that waits in the
 * client has neither problem. A *window* therefore limits the *load*, which is the bytes of the
 * unanswered requests, and the calls that find it full are held (held_queue.h).
 * kv/replica/congestion.h applies that to gets and puts, and scan/list_window.h to listings.
 *
 * Two rules change the limit. While it is in use, it grows by WINDOW_STEP_NS of work per round
 * trip, so it soon fits any link, and a burst cannot flood a slow one. A *loss* is a request that
 * has waited too long in a queue. It takes its bytes from the limit if its caller has given up, and
 * half of them if it has needed half of its timeout, or if a fence has refused it. A request that
 * is shed halves the limit, unless the window has just paused for another.
 *
 *              a queue takes an eighth            a shard sheds or
 *              of a timeout                       refuses a request
 *       OPEN ---------------------------> LIMITED ------------------> CAUTIOUS
 *            <---------------------------    ^    <------------------
 *              nothing is held for 5 s       |      none for 5 s
 *                                            v
 *                                          PACED    while a crowded shard answers too late
 *
 * One request per client is still too much if hundreds of clients share a slow shard. A window is
 * therefore paced if a shard that marks itself as crowded (KHO_FRAME_CROWDED) answers such a
 * request only after its call has timed out. A pause then follows each response, and is a
 * multiple of the response's delay. All clients see the same delay, so together they keep the queue
 * short, and the pauses end with it. Kumar et al. describe such windows in "Swift: Delay is Simple
 * and Effective for Congestion Control in the Datacenter" (SIGCOMM 2020).
 *
 * A limit alone cannot keep all writes young enough for a fence. Delays vary, the last replica lags
 * the others, and a write on a long link is too slow even without a queue. For a minute after a
 * fence has refused a write, the window therefore has a *lead*. Ballots are drawn ahead of the
 * clock by twice the time that writes now take. */
#ifndef KHO_CLIENT_LIB_BASE_CONGESTION_WINDOW_H
#define KHO_CLIENT_LIB_BASE_CONGESTION_WINDOW_H

#include <internal/base/base.h>
#include <internal/base/quantities.h>
#include <internal/base/queue_times.h>
#include <internal/proto/wire.h>

/* A shorter delay beyond the fastest attempt's is no queue. A round trip adds this much at most. */
#define WINDOW_STEP_NS (KHO_SHORT_QUEUE_NS / 2)
/* A younger ballot passes a fence, even if the client misjudges the nodes' time a little. */
#define WINDOW_HARMLESS_NS (KHO_FEED_LAG_MS * UINT64_C(1000000) / 2)
/* The limit on the backoff after a shed request, and on the mean pause of a busy key. */
#define WINDOW_BACKOFF_MAX_NS SECOND_NS

/* A healthy replica may take this multiple of the time of a quorum. Leads and hedges allow that. */
enum { QUORUM_LAG_FACTOR = 2 };

/* Every wait of a call is judged against these parts of its timeout. */
enum {
    WAIT_SUSPECT_DIVISOR = 8, /* a longer delay is a sign of a queue */
    WAIT_LONG_DIVISOR = 4,    /* a held call is then stale, and a silent replica has hung */
    WAIT_LATE_DIVISOR = 2     /* a response is then a loss, and a held call is hopeless */
};

enum {
    WINDOW_GROWTH_MAX = 3, /* a window grows by at most this multiple of itself per round trip */
    WINDOW_REQUEST_BYTES = 64, /* the load of a request, apart from the value that it writes */
    WINDOW_OPEN_BYTES = 512 << 10
};

enum window_mode {
    WINDOW_OPEN,     /* there is no sign of a queue, and the limit is at least WINDOW_OPEN_BYTES */
    WINDOW_LIMITED,  /* the limit may be as low as one request */
    WINDOW_CAUTIOUS, /* it also grows slowly, because the shard accepts only a short queue */
    WINDOW_PACED     /* the window has room for one request, and pauses after each */
};

/* One attempt of a call at one shard. A zeroed struct stands for none. */
struct window_attempt {
    uint64_t started_ns; /* when it was let through */
    uint64_t timeout_ns; /* how long its caller waits in all */
    uint32_t bytes;      /* its part of the load */
};

/* A zeroed window is open. Its owner maintains `load`, and clears `retry_ns` once that has
 * passed. */
struct congestion_window {
    uint64_t load, limit;
    uint64_t limited_until_ns, cautious_until_ns; /* when these modes end */
    uint64_t fastest_ns, fastest_until_ns;        /* how long an attempt takes without a queue */
    uint64_t shared_until_ns;              /* until when the shard is known to have a queue */
    uint64_t fenced_until_ns;              /* until when a fence is expected */
    uint64_t lead_ns;                      /* the lead, if a fence is expected */
    uint64_t sampled_ns, sampled_delay_ns; /* the latest sample of the delay */
    /* No call starts before `reopen_ns`. If a request was shed, those that have begun repeat their
     * first round at `retry_ns`, which is no later. */
    uint64_t reopen_ns, retry_ns;
    uint64_t backoff_ns; /* the latest pause for a shed request, which each success halves */
    uint32_t pace;       /* the pause, in sixteenths of the delay; 0 unless it is paced */
};

static inline enum window_mode congestion_window_mode(const struct congestion_window *window,
                                                      uint64_t now_ns)
{
    if (now_ns >= window->limited_until_ns)
        return WINDOW_OPEN;
    if (window->pace != 0)
        return WINDOW_PACED;
    return now_ns < window->cautious_until_ns ? WINDOW_CAUTIOUS : WINDOW_LIMITED;
}

/* Returns the limit in force. It is never 0, so an idle window has room for one call of any size.
 */
static inline uint64_t congestion_window_limit(const struct congestion_window *window,
                                               uint64_t now_ns)
{
    bool open = congestion_window_mode(window, now_ns) == WINDOW_OPEN;
    return kho_max(window->limit, open ? WINDOW_OPEN_BYTES : 1);
}

/* Returns true if the window has no room for another call. */
static inline bool congestion_window_full(const struct congestion_window *window, uint64_t now_ns)
{
    return now_ns < window->reopen_ns || window->load >= congestion_window_limit(window, now_ns);
}

/* Returns how far ahead of the clock the ballot of a write should be. */
static inline uint64_t congestion_window_lead_ns(const struct congestion_window *window,
                                                 uint64_t now_ns)
{
    bool is_current = now_ns < window->sampled_ns + KHO_OVERLOAD_KEPT_NS;
    return now_ns < window->fenced_until_ns && is_current ? window->lead_ns : 0;
}

/* Returns the lead that follows `lead_ns` if a write of `bytes` has taken `delay_ns`. It is twice
 * that delay, but rises by at most 0.8 s plus 1 ms per 1,000 bytes, because the delay may have been
 * a pause of the client. */
uint64_t congestion_window_next_lead_ns(uint64_t lead_ns, uint64_t delay_ns, uint32_t bytes);

/* Notes that the window has held a call back, which keeps it from opening. */
void congestion_window_note_held(struct congestion_window *window, uint64_t now_ns);
/* Notes that the shard has warned of a long queue. The window's present requests have had no
 * response since their `started_ns`. */
void congestion_window_note_warning(struct congestion_window *window, struct window_attempt waiting,
                                    uint64_t now_ns);

/* --- The outcomes of attempts, which should still count in the load --------------------------- */

/* Returns true if the window is open and mostly unused, and an attempt of `bytes` was neither its
 * fastest nor slow. The success can then change nothing, which is the usual case and must cost
 * little. */
static inline bool congestion_window_is_at_ease(const struct congestion_window *window,
                                                uint64_t delay_ns, uint32_t bytes, uint64_t now_ns)
{
    return delay_ns > window->fastest_ns && delay_ns <= window->fastest_ns + WINDOW_STEP_NS &&
           now_ns < window->fastest_until_ns && window->lead_ns == 0 &&
           window->sampled_delay_ns < WINDOW_HARMLESS_NS &&
           congestion_window_mode(window, now_ns) == WINDOW_OPEN &&
           congestion_window_limit(window, now_ns) >=
               (1 + WINDOW_GROWTH_MAX) * (window->load + bytes);
}

/* Notes that the attempt has got its quorum. `held_ns` is how long its call had waited before it.
 * The caller passes 0 if that is no reason for a larger window. */
void congestion_window_note_success(struct congestion_window *window, struct window_attempt attempt,
                                    uint64_t held_ns, uint64_t now_ns);
/* Notes that the caller has given up before the shard has answered. */
void congestion_window_note_timeout(struct congestion_window *window, struct window_attempt attempt,
                                    uint64_t now_ns);
/* Notes that the shard has found a write's ballot too low. `sets_lead` is false if the write has
 * succeeded anyway, so that the delay of one lagging replica does not become the lead. */
void congestion_window_note_overtaken(struct congestion_window *window,
                                      struct window_attempt attempt, bool sets_lead,
                                      uint64_t now_ns);
/* Notes that the shard has shed a request of `bytes`, and pauses. `failing` says whether callers
 * have lately given up, and `left_ns` is the time that the call has left. */
void congestion_window_note_shed(struct congestion_window *window, uint32_t bytes, bool failing,
                                 uint64_t left_ns, struct kho_random *random, uint64_t now_ns);
/* Notes that a success was of no use, because the call that followed it has timed out. That is a
 * loss unless the window is open. If it cannot shrink any further at a `crowded` shard, it is
 * paced, or its pauses become longer. */
void congestion_window_note_waste(struct congestion_window *window, bool crowded, uint64_t now_ns);
/* Notes a successful response, even if its call has ended. `crowded` says whether the shard has
 * marked it. */
void congestion_window_note_response(struct congestion_window *window,
                                     struct window_attempt attempt, bool crowded,
                                     struct kho_random *random, uint64_t now_ns);

#endif
