/* congestion_window.c: the arithmetic of a congestion window (congestion_window.h).
 *
 * Delays are judged against the fastest recent attempt and the call's own timeout, so no option is
 * needed. Nothing here can fail. */
#include "client/lib/base/congestion_window.h"

#include <internal/base/mutation.h>
#include <internal/base/quantities.h>

#define LEAD_STEP_NS   (4 * MS_NS * KHO_FEED_LAG_MS) /* one step suffices for a satellite link */
#define BACKOFF_MIN_NS (10 * MS_NS)
/* The limit on the mean pause of a paced window. The longest is half as long again, so every client
 * notices the end of an overload within ten seconds. */
#define PAUSE_MAX_NS (6000 * MS_NS)

enum {
    QUEUE_REQUESTS_MIN = 4,   /* fewer unanswered requests cannot be the cause of a delay */
    CAUTIOUS_DIVISOR = 32,    /* slow growth adds this part of itself per round trip */
    SLOW_BYTES_PER_MS = 1000, /* on a slower link, a large value needs several steps of lead */
    URGENT_DIVISOR = 16       /* the backoff is at most this part of the time that is left */
};

/* A pace counts in sixteenths. It starts high, because the clients of a crowd make few calls from
 * which to learn. */
enum { PACE_UNIT = 16, PACE_FIRST = 12 * PACE_UNIT, PACE_MAX = 32 * PACE_UNIT };

static uint64_t took_ns(struct window_attempt attempt, uint64_t now_ns)
{
    return now_ns - kho_min(attempt.started_ns, now_ns);
}

static bool has_few_requests(const struct congestion_window *window, struct window_attempt attempt)
{
    return window->load < (uint64_t)QUEUE_REQUESTS_MIN * attempt.bytes;
}

/* Returns true if a queue has delayed the attempt, which has taken over this part of its timeout.
 * A single slow request must not limit an open window. */
static bool is_delayed(const struct congestion_window *window, struct window_attempt attempt,
                       uint32_t divisor, uint64_t now_ns)
{
    uint64_t delay_ns = took_ns(attempt, now_ns);
    if (delay_ns <= window->fastest_ns + WINDOW_STEP_NS || delay_ns <= attempt.timeout_ns / divisor)
        return false;
    return congestion_window_mode(window, now_ns) != WINDOW_OPEN ||
           !has_few_requests(window, attempt);
}

/* --- The limit -------------------------------------------------------------------------------- */

static void prolong(struct congestion_window *window, uint64_t now_ns)
{
    window->limited_until_ns = kho_max(window->reopen_ns, now_ns) + KHO_OVERLOAD_KEPT_NS;
}

/* Limits an open window to its present load. */
static void leave_open_mode(struct congestion_window *window, uint64_t now_ns)
{
    if (congestion_window_mode(window, now_ns) != WINDOW_OPEN)
        return;
    window->limit = kho_min(congestion_window_limit(window, now_ns), window->load);
    window->backoff_ns = 0;
    window->pace = 0;
    prolong(window, now_ns);
}

/* Each attempt takes only its own part, so the limit falls within a round trip, however long that
 * is, and no further than there were losses. */
static void note_loss(struct congestion_window *window, uint64_t bytes, uint64_t now_ns)
{
    leave_open_mode(window, now_ns);
    prolong(window, now_ns);
    if (!KHO_MUTATION(window_ignores_loss))
        window->limit -= kho_min(window->limit, bytes);
}

/* A shard that refuses requests gives no earlier sign, so the limit must approach that slowly. */
static void become_cautious(struct congestion_window *window, uint64_t now_ns)
{
    leave_open_mode(window, now_ns);
    prolong(window, now_ns);
    if (!KHO_MUTATION(window_never_cautious))
        window->cautious_until_ns = now_ns + KHO_OVERLOAD_KEPT_NS;
}

/* All successes of a round trip together add the work of `step_ns`. That includes the time without
 * a queue, so the window of a long link doubles. */
static void grow(struct congestion_window *window, struct window_attempt attempt, uint64_t held_ns,
                 uint64_t now_ns)
{
    enum window_mode mode = congestion_window_mode(window, now_ns);
    if (mode == WINDOW_PACED || KHO_MUTATION(window_stays))
        return;
    bool slowly =
        mode == WINDOW_CAUTIOUS || is_delayed(window, attempt, WAIT_SUSPECT_DIVISOR, now_ns);

    /* A link may let a small burst pass faster than its rate, so a short delay proves little. */
    uint64_t delay_ns = took_ns(attempt, now_ns) + 1;
    uint64_t step_ns =
        slowly ? delay_ns / CAUTIOUS_DIVISOR
               : kho_min(window->fastest_ns + WINDOW_STEP_NS, WINDOW_GROWTH_MAX * delay_ns);
    double growth = (double)step_ns / (double)delay_ns;

    /* If a write was held for longer than it then stood in a long queue, this client gets less of
     * the disk than it could. Growth in proportion would take longer than its calls can wait. Only
     * shedding shows that the queue is the shard's, and not that of the client's own link. */
    uint64_t limit = congestion_window_limit(window, now_ns);
    bool is_write = attempt.bytes > WINDOW_REQUEST_BYTES;
    bool is_behind = delay_ns > KHO_LONG_QUEUE_NS && held_ns >= took_ns(attempt, now_ns);
    if (is_write && is_behind && now_ns < window->shared_until_ns &&
        !KHO_MUTATION(small_window_stays_small)) {
        double one_write = (double)attempt.bytes / (double)kho_max(limit, attempt.bytes);
        double least = mode == WINDOW_CAUTIOUS ? one_write : 1;
        growth = growth > least ? growth : least;
    }

    /* A limit that the load does not reach has not been tested, and would let a burst through. */
    if ((double)limit < (double)(window->load + attempt.bytes) * (1 + growth) ||
        KHO_MUTATION(unused_window_grows))
        window->limit = limit + (uint64_t)(attempt.bytes * growth + 0.5);
}

void congestion_window_note_held(struct congestion_window *window, uint64_t now_ns)
{
    if (congestion_window_mode(window, now_ns) != WINDOW_OPEN)
        prolong(window, now_ns);
}

/* The responses would come too late to show the queue, because all calls until then would have
 * joined it. */
void congestion_window_note_warning(struct congestion_window *window, struct window_attempt waiting,
                                    uint64_t now_ns)
{
    if (took_ns(waiting, now_ns) >= waiting.timeout_ns / WAIT_SUSPECT_DIVISOR &&
        !KHO_MUTATION(warning_limits_nothing))
        leave_open_mode(window, now_ns);
}

/* --- The lead --------------------------------------------------------------------------------- */

uint64_t congestion_window_next_lead_ns(uint64_t lead_ns, uint64_t delay_ns, uint32_t bytes)
{
    uint64_t most_ns = lead_ns + LEAD_STEP_NS + bytes / SLOW_BYTES_PER_MS * MS_NS;
    return kho_min(QUORUM_LAG_FACTOR * delay_ns,
                   KHO_MUTATION(pause_inflates_lead) ? UINT64_MAX : most_ns);
}

/* Takes one sample of the delay per round trip. The samples do not overlap, so a pause of the
 * client spoils only one, and the lead follows the shorter of the latest two. */
static void sample_delay(struct congestion_window *window, struct window_attempt attempt,
                         uint64_t now_ns)
{
    if (attempt.started_ns < window->sampled_ns ||
        (window->lead_ns != 0 && KHO_MUTATION(lead_stays)))
        return;

    uint64_t delay_ns = took_ns(attempt, now_ns);
    uint64_t shorter_ns = kho_min(delay_ns, window->sampled_delay_ns);
    uint64_t longer_ns = kho_max(delay_ns, window->sampled_delay_ns);
    window->sampled_delay_ns = delay_ns;
    window->sampled_ns = now_ns;

    /* Without a lead, appends need no promises (R8.10). */
    if (longer_ns < WINDOW_HARMLESS_NS)
        window->lead_ns = 0;
    else
        window->lead_ns =
            congestion_window_next_lead_ns(window->lead_ns, shorter_ns, attempt.bytes);
}

/* --- Outcomes --------------------------------------------------------------------------------- */

void congestion_window_note_success(struct congestion_window *window, struct window_attempt attempt,
                                    uint64_t held_ns, uint64_t now_ns)
{
    /* A link may have become slower, but a standing queue of our own must not pass for that. */
    uint64_t delay_ns = took_ns(attempt, now_ns);
    bool outdated = now_ns >= window->fastest_until_ns &&
                    (has_few_requests(window, attempt) || KHO_MUTATION(queue_passes_for_link));
    if (delay_ns <= window->fastest_ns || window->fastest_until_ns == 0 || outdated) {
        window->fastest_ns = delay_ns;
        window->fastest_until_ns = now_ns + KHO_OBSERVATION_KEPT_NS;
    }

    sample_delay(window, attempt, now_ns);
    window->backoff_ns /= 2;

    if (is_delayed(window, attempt, WAIT_SUSPECT_DIVISOR, now_ns) &&
        !KHO_MUTATION(window_only_after_loss))
        leave_open_mode(window, now_ns);

    if (is_delayed(window, attempt, WAIT_LATE_DIVISOR, now_ns))
        note_loss(window, attempt.bytes / 2, now_ns);
    else
        grow(window, attempt, held_ns, now_ns);
}

void congestion_window_note_timeout(struct congestion_window *window, struct window_attempt attempt,
                                    uint64_t now_ns)
{
    if (is_delayed(window, attempt, WAIT_LATE_DIVISOR, now_ns))
        note_loss(window, attempt.bytes, now_ns);
}

void congestion_window_note_overtaken(struct congestion_window *window,
                                      struct window_attempt attempt, bool sets_lead,
                                      uint64_t now_ns)
{
    /* A young ballot has lost to another writer, and not to a fence. */
    uint64_t age_ns = took_ns(attempt, now_ns);
    if (age_ns < WINDOW_HARMLESS_NS && !KHO_MUTATION(contention_is_loss))
        return;

    if (!KHO_MUTATION(ballots_never_lead))
        window->fenced_until_ns = now_ns + KHO_OBSERVATION_KEPT_NS;
    if (sets_lead)
        sample_delay(window, attempt, now_ns);

    if (age_ns > window->fastest_ns + WINDOW_STEP_NS && !KHO_MUTATION(fence_is_no_loss)) {
        become_cautious(window, now_ns);
        note_loss(window, attempt.bytes / 2, now_ns);
    }
}

void congestion_window_note_shed(struct congestion_window *window, uint32_t bytes, bool failing,
                                 uint64_t left_ns, struct kho_random *random, uint64_t now_ns)
{
    become_cautious(window, now_ns);
    window->shared_until_ns = now_ns + KHO_OBSERVATION_KEPT_NS;
    if (window->retry_ns != 0)
        return;

    /* While all calls may still fit, the clients in the shard's queue must make room for the
     * others. A whole batch is shed together, so the limit halves only once per pause. A large
     * request does not count, because slow growth would take too long to make up for it. */
    if (!failing && bytes < WINDOW_OPEN_BYTES / CAUTIOUS_DIVISOR && !KHO_MUTATION(shed_is_no_loss))
        note_loss(window, window->limit / 2, now_ns);

    /* Refusals must stay cheap however many clients there are, so the pause doubles. While all
     * calls may still fit, those that have waited longest try most often. The random part spreads
     * the clients out. */
    window->backoff_ns =
        kho_min(kho_max(2 * window->backoff_ns, BACKOFF_MIN_NS), WINDOW_BACKOFF_MAX_NS);
    uint64_t pause_ns = window->backoff_ns;
    if (!failing)
        pause_ns = kho_min(pause_ns, BACKOFF_MIN_NS + left_ns / URGENT_DIVISOR);
    pause_ns -= kho_random_below(random, pause_ns / 2);

    window->reopen_ns = kho_max(window->reopen_ns, now_ns + pause_ns);
    window->retry_ns = now_ns + kho_min(pause_ns, BACKOFF_MIN_NS);
}

/* --- Pacing ----------------------------------------------------------------------------------- */

static void pace_increase(struct congestion_window *window)
{
    if (!KHO_MUTATION(window_never_paced))
        window->pace = (uint32_t)kho_min(kho_max(UINT64_C(2) * window->pace, PACE_FIRST), PACE_MAX);
}

void congestion_window_note_waste(struct congestion_window *window, bool crowded, uint64_t now_ns)
{
    if (congestion_window_mode(window, now_ns) == WINDOW_OPEN)
        return;
    if (crowded && window->limit <= WINDOW_REQUEST_BYTES)
        pace_increase(window);
    become_cautious(window, now_ns);
    note_loss(window, WINDOW_REQUEST_BYTES, now_ns);
}

void congestion_window_note_response(struct congestion_window *window,
                                     struct window_attempt attempt, bool crowded,
                                     struct kho_random *random, uint64_t now_ns)
{
    if (congestion_window_mode(window, now_ns) == WINDOW_OPEN)
        window->pace = 0;
    crowded = crowded || KHO_MUTATION(paced_without_mark);

    /* Only a call that has failed anyway starts the pauses, and a client with a queue of its own
     * first shortens that. */
    uint64_t delay_ns = took_ns(attempt, now_ns);
    if (crowded && delay_ns > attempt.timeout_ns && has_few_requests(window, attempt))
        pace_increase(window);
    else if (!crowded || delay_ns < attempt.timeout_ns / WAIT_SUSPECT_DIVISOR)
        window->pace = window->pace * 3 / 4;
    if (window->pace == 0)
        return;

    /* The random part keeps the clients from returning together. */
    uint64_t mean_ns = kho_min(delay_ns * window->pace / PACE_UNIT, PAUSE_MAX_NS);
    window->reopen_ns = now_ns + mean_ns / 2 + kho_random_below(random, mean_ns + 1);
    window->limit = 0;
    prolong(window, now_ns);
}
