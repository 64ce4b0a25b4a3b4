/* wait_policy.c: owns what a shard has learnt from its recent waits (wait_policy.h).
 *
 * The poll score rises by one after a wait that was shorter than a poll, and falls by one after a
 * longer one. The shard polls only if the score is at least POLL_SCORE_MIN.
 *
 * A slow yield shows that another task has run. The time that such yields lose fills a leaky
 * bucket, and the CPU is contended if that overflows. A shard that sleeps learns nothing about
 * other tasks, so the finding expires after CONTENDED_NS, and the shard polls again.
 *
 * Nothing here can fail. */
#include "node/io/engine/wait_policy.h"

#include <internal/base/mutation.h>

enum { POLL_SCORE_MAX = 8, POLL_SCORE_MIN = 4 };
enum { POLL_IDLE_NS = 5000000, POLL_IDLE_PENALTY = 2 };
enum { POLL_OVERRUN_NS = 1000000, POLL_OVERRUNS_APART_NS = 25000000, POLL_PAUSE_NS = 2000000000 };

enum {
    /* An interrupt, or a kernel thread that completes a write, takes less time than this. */
    YIELD_LOSS_MIN_NS = 20000,
    /* A yield counts as this much at most, so that one stall of the machine proves nothing. */
    YIELD_LOSS_MAX_NS = 200000,
    /* The bucket holds LOSS_BURST_NS, and leaks one part in LOSS_PART of the time that passes. */
    LOSS_BURST_NS = 2000000,
    LOSS_PART = 8,
    CONTENDED_NS = 500000000
};

enum {
    /* A shard waits for one in ACTIVE_PART of the connections that were readable during a period.
     * The period has such a length that so many requests usually arrive in time. */
    ACTIVE_PART = 4,
    PERIOD_NS = ACTIVE_PART * WAIT_COALESCE_NS,
    /* This is a prime, because the descriptors of a shard are often evenly spaced. */
    READABLE_BITS = 61
};

void wait_policy_init(struct wait_policy *policy, uint64_t busy_poll_ns)
{
    *policy = (struct wait_policy){.busy_poll_ns = busy_poll_ns};
}

/* --- Polling ---------------------------------------------------------------------------------- */

static void poll_score_update(struct wait_policy *policy, bool short_wait)
{
    if (short_wait)
        policy->poll_score = (uint32_t)kho_min(policy->poll_score + 1, POLL_SCORE_MAX);
    else if (policy->poll_score > 0)
        policy->poll_score--;
}

void wait_policy_note_poll(struct wait_policy *policy, bool found, uint64_t end_ns, uint64_t now_ns)
{
    poll_score_update(policy, found);
    if (now_ns <= end_ns + POLL_OVERRUN_NS)
        return;

    /* After two such overruns in a short time, the shard is probably yielding to a task that keeps
     * the CPU for a whole time slice. The kernel preempts that task for a shard that wakes up, but
     * not for one that has yielded. */
    if (now_ns - policy->poll_overran_ns < POLL_OVERRUNS_APART_NS)
        policy->poll_resume_ns = now_ns + POLL_PAUSE_NS;
    policy->poll_overran_ns = now_ns;
}

void wait_policy_note_sleep(struct wait_policy *policy, uint64_t slept_ns)
{
    /* A long sleep weighs more, because the sends of a lightly loaded shard complete at once, and
     * would keep the score high. */
    if (slept_ns >= POLL_IDLE_NS)
        policy->poll_score -= (uint32_t)kho_min(policy->poll_score, POLL_IDLE_PENALTY);
    else if (policy->poll_score < POLL_SCORE_MIN)
        poll_score_update(policy, slept_ns < policy->busy_poll_ns);
}

/* --- Contention ------------------------------------------------------------------------------- */

void wait_policy_note_yield(struct wait_policy *policy, uint64_t began_ns, uint64_t now_ns)
{
    uint64_t lost_ns = now_ns - began_ns;
    if (lost_ns < YIELD_LOSS_MIN_NS && !KHO_MUTATION(short_yield_counts))
        return;
    if (!KHO_MUTATION(one_stall_is_contention))
        lost_ns = kho_min(lost_ns, YIELD_LOSS_MAX_NS);

    policy->lost_until_ns = kho_max(policy->lost_until_ns, now_ns) + LOSS_PART * lost_ns;
    if (policy->lost_until_ns - now_ns > (uint64_t)LOSS_PART * LOSS_BURST_NS)
        policy->contended_until_ns =
            KHO_MUTATION(contended_for_ever) ? UINT64_MAX : now_ns + CONTENDED_NS;
}

/* A pause of polling has the same cause, and no yield can be measured while it lasts. */
static bool is_contended(const struct wait_policy *policy, uint64_t now_ns)
{
    return now_ns < policy->contended_until_ns || now_ns < policy->poll_resume_ns;
}

/* --- Active connections ----------------------------------------------------------------------- */

void wait_policy_note_readable(struct wait_policy *policy, int fd)
{
    KHO_ASSERT(fd >= 0);
    policy->readable_bits |= UINT64_C(1) << fd % READABLE_BITS;
}

static void period_begin(struct wait_policy *policy, uint64_t now_ns)
{
    /* If the previous period has lasted far too long, its connections may have been quiet since. */
    bool recent = now_ns < policy->period_end_ns + PERIOD_NS || KHO_MUTATION(idle_stay_active);
    policy->active_connections = recent ? (uint32_t)__builtin_popcountll(policy->readable_bits) : 0;

    policy->readable_bits = 0;
    policy->period_end_ns = now_ns + PERIOD_NS;
}

/* --- The decision ----------------------------------------------------------------------------- */

struct wait_plan wait_policy_plan(struct wait_policy *policy, bool awaits_disk, uint64_t now_ns)
{
    if (now_ns >= policy->period_end_ns)
        period_begin(policy, now_ns);

    /* A few clients are served fastest by polling, even on a contended CPU. */
    uint32_t completions = policy->active_connections / ACTIVE_PART;
    if ((completions > 0 || KHO_MUTATION(lone_client_not_polled)) && is_contended(policy, now_ns)) {
        /* Many requests may depend on the disk's one completion. */
        if (completions <= 1 || (awaits_disk && !KHO_MUTATION(disk_coalesced)))
            return (struct wait_plan){.kind = WAIT_SLEEP};
        return (struct wait_plan){
            .kind = WAIT_COALESCE, .limit_ns = WAIT_COALESCE_NS, .completions = completions};
    }

    if (policy->poll_score >= POLL_SCORE_MIN && now_ns >= policy->poll_resume_ns)
        return (struct wait_plan){.kind = WAIT_POLL, .limit_ns = policy->busy_poll_ns};
    return (struct wait_plan){.kind = WAIT_SLEEP};
}
