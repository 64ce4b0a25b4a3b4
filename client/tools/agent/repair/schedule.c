/* schedule.c: see schedule.h. */
#include "client/tools/agent/repair/schedule.h"

#define PAUSE_FACTOR 20u /* ratio of the pause to the duration of a repair that found nothing */

/* Returns true if two repairs found the same problems. */
static bool same_problems(const struct kho_repair_result *a, const struct kho_repair_result *b)
{
    return a->partitions_differing == b->partitions_differing &&
           a->markers_found == b->markers_found && a->nodes_unreached == b->nodes_unreached;
}

bool schedule_repair_begins(struct schedule *schedule, const struct kho_repair_result *result)
{
    if (result->partitions == 0 || schedule->logged ||
        (schedule->stuck && same_problems(result, &schedule->last)))
        return false;
    schedule->logged = true;
    return true;
}

bool schedule_is_failure(int status)
{
    return status != 0 && status != KHO_EUNAVAILABLE && status != KHO_ECANCELED;
}

static uint32_t clamp_pause(const struct schedule *schedule, uint64_t wanted_ms)
{
    uint64_t max_ms = schedule->interval_ms > SCHEDULE_PAUSE_MAX_MS ? schedule->interval_ms
                                                                    : SCHEDULE_PAUSE_MAX_MS;
    uint64_t ms = wanted_ms > schedule->interval_ms ? wanted_ms : schedule->interval_ms;
    return (uint32_t)(ms < max_ms ? ms : max_ms);
}

bool schedule_repair_ended(struct schedule *schedule, const struct kho_repair_result *result,
                           int status, uint64_t took_ms)
{
    bool progressed = result->records_copied > 0 || result->records_discarded > 0 ||
                      result->markers_cleared > 0 || result->rebalances_finished > 0;

    /* Repairs run every few seconds, so one that has nothing new to say is not logged. */
    bool should_log = schedule->logged || progressed ||
                      (schedule_is_failure(status) && status != schedule->status);

    /* Replicas differ, but a required node is unreachable. Backing off is safe, because the daemon
     * starts a repair as soon as the node is back. */
    bool waits_for_node = status == KHO_EUNAVAILABLE && result->partitions > 0;

    /* If the repair has failed without progress, the next one will probably fail too, so the pause
     * doubles. */
    schedule->stuck = !progressed && (schedule_is_failure(status) || waits_for_node);
    if (schedule->stuck)
        schedule->pause_ms = clamp_pause(schedule, 2 * (uint64_t)schedule->pause_ms);
    /* If the repair only compared the replicas, and reached all nodes, its duration determines the
     * pause. Otherwise the duration does not show the cost of comparing, so pause briefly. */
    else if (progressed || result->nodes_unreached > 0)
        schedule->pause_ms = schedule->interval_ms;
    else
        schedule->pause_ms = clamp_pause(schedule, took_ms * PAUSE_FACTOR);

    schedule->logged = false;
    schedule->status = status;
    schedule->last = *result;
    return should_log;
}
