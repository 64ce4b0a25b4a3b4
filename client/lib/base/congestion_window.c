/* congestion_window.c: the arithmetic of a congestion window (congestion_window.h).
 *
 * All times are judged against the call's own timeout, so no option is needed. */
#include "client/lib/base/congestion_window.h"

#include <internal/base/mutation.h>

/* A limit counts in fractions of a request. It changes by these amounts per call. */
enum { UNIT = 32, GROWTH_SLOW = 1, GROWTH_FAST = 16, SHRINKAGE_LATE = 16, LIMIT_MAX = UNIT << 20 };

/* A pace counts in sixteenths. It starts high, because the clients of a crowd make few calls from
 * which to learn. */
enum { PACE_UNIT = 16, PACE_FIRST = 12 * PACE_UNIT, PACE_MAX = 32 * PACE_UNIT };

#define SECOND_NS       UINT64_C(1000000000)
#define LIMIT_LASTS_NS  (5 * SECOND_NS)
#define FASTEST_KEPT_NS (60 * SECOND_NS)
/* A window grows only slowly for this long after the pause for a shed request. */
#define CAUTION_NS SECOND_NS
/* The limit on the mean pause of a paced window. The longest is half as long again, so every client
 * notices the end of an overload within ten seconds. */
#define PAUSE_MAX_NS (6 * SECOND_NS)

bool congestion_suspected(struct congestion_baseline *baseline, uint64_t took_ns,
                          uint64_t timeout_ns, uint64_t now_ns)
{
    if (took_ns <= baseline->fastest_ns || now_ns >= baseline->kept_until_ns)
        *baseline = (struct congestion_baseline){took_ns, now_ns + FASTEST_KEPT_NS};
    return took_ns > timeout_ns / 8 && took_ns > 4 * baseline->fastest_ns &&
           !KHO_MUTATION(window_only_after_loss);
}

bool congestion_window_full(const struct congestion_window *window, uint64_t load, uint64_t now_ns)
{
    if (now_ns >= window->limited_until_ns || KHO_MUTATION(window_ignored))
        return false;
    return now_ns < window->reopen_ns || load >= window->limit / UNIT;
}

void congestion_window_prolong(struct congestion_window *window, uint64_t now_ns)
{
    window->limited_until_ns = kho_max(window->reopen_ns, now_ns) + LIMIT_LASTS_NS;
}

void congestion_window_impose(struct congestion_window *window, uint64_t load, uint64_t now_ns)
{
    if (now_ns < window->limited_until_ns)
        return;
    window->limit = (uint32_t)kho_min(kho_max(load, 1) * UNIT, LIMIT_MAX);
    window->backoff_ns = 0;
    window->pace = 0;
    congestion_window_prolong(window, now_ns);
}

/* A limit far above the load has no effect, so it first drops to that. The window keeps room for
 * one request, so that the client notices when the overload has ended. */
static void window_reduce(struct congestion_window *window, uint64_t load, uint32_t amount)
{
    uint64_t limit = kho_min((load + 1) * UNIT, window->limit);
    window->limit = (uint32_t)kho_max(limit, UNIT + amount) - amount;
}

void congestion_window_note_loss(struct congestion_window *window, uint64_t load, uint64_t now_ns)
{
    congestion_window_impose(window, load, now_ns);
    window_reduce(window, load, UNIT);
    congestion_window_prolong(window, now_ns);
}

void congestion_window_note_success(struct congestion_window *window, uint64_t load,
                                    uint64_t took_ns, uint64_t timeout_ns, uint64_t now_ns)
{
    if (now_ns >= window->limited_until_ns)
        return;
    window->backoff_ns /= 2;

    if (took_ns > timeout_ns / 2) {
        window_reduce(window, load, SHRINKAGE_LATE);
    } else if (!KHO_MUTATION(window_stays)) {
        bool prompt = took_ns < timeout_ns / 8 && now_ns >= window->reopen_ns + CAUTION_NS;
        window->limit =
            (uint32_t)kho_min(window->limit + (prompt ? GROWTH_FAST : GROWTH_SLOW), LIMIT_MAX);
    }
}

/* --- Pacing ----------------------------------------------------------------------------------- */

static void pace_increase(struct congestion_window *window)
{
    if (!KHO_MUTATION(window_never_paced))
        window->pace = (uint32_t)kho_min(kho_max(UINT64_C(2) * window->pace, PACE_FIRST), PACE_MAX);
}

void congestion_window_note_crowding(struct congestion_window *window)
{
    if (window->limit < 2 * UNIT)
        pace_increase(window);
}

void congestion_window_note_response(struct congestion_window *window, struct call_timing call,
                                     bool crowded, struct kho_random *random, uint64_t now_ns)
{
    if (now_ns >= window->limited_until_ns)
        window->pace = 0;
    crowded = crowded || KHO_MUTATION(paced_without_mark);

    /* Only a call that has failed anyway starts the pauses, and a client with a queue of its own
     * first shortens that. The pace then settles where calls take a quarter of their timeout. */
    uint64_t took_ns = now_ns - kho_min(call.started_ns, now_ns);
    if (crowded && took_ns > call.timeout_ns && window->sent < CONGESTION_QUEUE_MIN)
        pace_increase(window);
    else if (!crowded)
        window->pace = window->pace * 3 / 4;
    else if (took_ns < call.timeout_ns / 4)
        window->pace = window->pace * 7 / 8;
    if (window->pace == 0)
        return;

    /* The random part keeps the clients from returning together. */
    uint64_t mean_ns = kho_min(took_ns * window->pace / PACE_UNIT, PAUSE_MAX_NS);
    window->reopen_ns = now_ns + mean_ns / 2 + kho_random_below(random, mean_ns + 1);
    window->limit = UNIT;
    congestion_window_prolong(window, now_ns);
}

/* --- Waiting calls ---------------------------------------------------------------------------- */

bool held_is_stale(uint64_t deadline_ns, uint64_t timeout_ns, uint64_t now_ns)
{
    return now_ns + timeout_ns / 4 * 3 > deadline_ns && !KHO_MUTATION(oldest_first);
}

bool held_is_hopeless(uint64_t deadline_ns, uint64_t timeout_ns, uint64_t now_ns)
{
    return now_ns + timeout_ns / 2 > deadline_ns && !KHO_MUTATION(hopeless_calls_start);
}

struct queue *held_queue_next(struct held_queue *queue, bool failing,
                              bool (*is_stale)(struct queue *link, uint64_t now_ns),
                              uint64_t now_ns)
{
    failing = failing || KHO_MUTATION(fresh_always_first);
    while (failing && !queue_empty(&queue->fresh) && is_stale(queue->fresh.next, now_ns))
        queue_push(&queue->stale, queue_pop(&queue->fresh));

    if (!failing && !queue_empty(&queue->stale))
        return queue->stale.next;
    if (!queue_empty(&queue->fresh))
        return queue->fresh.next;
    return queue_empty(&queue->stale) ? NULL : queue->stale.prev;
}
