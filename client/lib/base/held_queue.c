/* held_queue.c: learns the callers' patience, and orders the held calls by it (held_queue.h).
 * Nothing here can fail. */
#include "client/lib/base/held_queue.h"

#include <internal/base/mutation.h>

static uint64_t age_ns(const struct call *call, uint64_t now_ns)
{
    return now_ns - kho_min(call->started_ns, now_ns);
}

/* --- Patience --------------------------------------------------------------------------------- */

static void note_cancellation(struct patience *patience, const struct call *call, uint64_t now_ns)
{
    uint64_t waited_ns = age_ns(call, now_ns);
    if (now_ns >= patience->cancels_until_ns)
        patience->cancel_age_ns = 0;
    patience->cancels_until_ns =
        kho_max(patience->cancels_until_ns, now_ns + PATIENCE_FACTOR * waited_ns);

    /* If callers differ, the estimate stays near the most patient ones. */
    patience->cancel_age_ns = kho_max(waited_ns, patience->cancel_age_ns * 7 / 8);
}

bool patience_note_failure(struct patience *patience, const struct call *call, bool cancelled,
                           uint64_t now_ns)
{
    uint64_t waited_ns = kho_min(age_ns(call, now_ns), call_timeout_ns(call));
    if (cancelled && (waited_ns < WINDOW_STEP_NS || KHO_MUTATION(cancellation_ignored)))
        return false;

    if (cancelled)
        note_cancellation(patience, call, now_ns);
    patience->failing_until_ns =
        kho_max(patience->failing_until_ns, now_ns + PATIENCE_FACTOR * waited_ns);
    return true;
}

uint64_t patience_timeout_ns(const struct patience *patience, const struct call *call,
                             uint64_t now_ns)
{
    bool may_be_cancelled = now_ns < patience->cancels_until_ns;
    return may_be_cancelled ? kho_min(call_timeout_ns(call), patience->cancel_age_ns)
                            : call_timeout_ns(call);
}

bool patience_is_hopeless(const struct patience *patience, const struct call *call,
                          uint64_t start_ns)
{
    return age_ns(call, start_ns) >
               patience_timeout_ns(patience, call, start_ns) / WAIT_LATE_DIVISOR &&
           !KHO_MUTATION(hopeless_calls_start);
}

/* --- Queues ----------------------------------------------------------------------------------- */

static bool fresh_calls_go_first(const struct patience *patience, uint64_t now_ns)
{
    return patience_is_failing(patience, now_ns) || KHO_MUTATION(fresh_always_first);
}

static bool is_stale(const struct patience *patience, const struct call *call, uint64_t now_ns)
{
    if (call->is_under_way && !KHO_MUTATION(large_call_overtaken))
        return false;
    return fresh_calls_go_first(patience, now_ns) && !KHO_MUTATION(oldest_first) &&
           age_ns(call, now_ns) > patience_timeout_ns(patience, call, now_ns) / WAIT_LONG_DIVISOR;
}

struct queue *held_queue_next(struct held_queue *queue, const struct patience *patience,
                              const struct call *(*call_at)(struct queue *link), uint64_t now_ns)
{
    while (!queue_empty(&queue->fresh) && is_stale(patience, call_at(queue->fresh.next), now_ns))
        queue_push(&queue->stale, queue_pop(&queue->fresh));

    if (!fresh_calls_go_first(patience, now_ns) && !queue_empty(&queue->stale))
        return queue->stale.next;
    if (!queue_empty(&queue->fresh))
        return queue->fresh.next;
    return queue_empty(&queue->stale) ? NULL : queue->stale.prev;
}
