/* wait_policy.c: owns what a shard has learnt from its recent waits (wait_policy.h).
 *
 * The poll score rises by one after a wait that was shorter than a poll, and falls by one after a
 * longer one. The shard polls only if the score is at least POLL_SCORE_MIN. Nothing here can
 * fail. */
#include "node/io/engine/wait_policy.h"

enum { POLL_SCORE_MAX = 8, POLL_SCORE_MIN = 4 };
enum { POLL_IDLE_NS = 5000000, POLL_IDLE_PENALTY = 2 };
enum { POLL_OVERRUN_NS = 1000000, POLL_OVERRUNS_APART_NS = 25000000, POLL_PAUSE_NS = 2000000000 };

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

/* --- The decision ----------------------------------------------------------------------------- */

struct wait_plan wait_policy_plan(struct wait_policy *policy, uint64_t now_ns)
{
    if (policy->poll_score >= POLL_SCORE_MIN && now_ns >= policy->poll_resume_ns)
        return (struct wait_plan){.kind = WAIT_POLL, .limit_ns = policy->busy_poll_ns};
    return (struct wait_plan){.kind = WAIT_SLEEP};
}
