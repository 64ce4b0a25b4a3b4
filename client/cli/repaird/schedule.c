/* heal.c: see heal.h. */
#include "client/cli/repaird/schedule.h"

#define HEAL_LOOKING 20u /* rests are so many times as long as looking took */

/* Did it find the same as the one before? */
static bool same(const struct kho_repair_result *a, const struct kho_repair_result *b)
{
    return a->partitions_differing == b->partitions_differing &&
           a->episodes_found == b->episodes_found && a->nodes_unreached == b->nodes_unreached;
}

bool heal_begins(struct heal *heal, const struct kho_repair_result *result)
{
    if (result->partitions == 0 || heal->told || (heal->vain && same(result, &heal->last)))
        return false;
    heal->told = true;
    return true;
}

/* Who is away is told of each node, and asked for anyway. */
static bool is_failure(int status)
{
    return status != 0 && status != KHO_EUNAVAILABLE && status != KHO_ECANCELED;
}

static uint32_t rest(const struct heal *heal, uint64_t least_ms)
{
    uint64_t most = heal->every_ms > HEAL_REST_MAX_MS ? heal->every_ms : HEAL_REST_MAX_MS;
    uint64_t ms = least_ms > heal->every_ms ? least_ms : heal->every_ms;
    return (uint32_t)(ms < most ? ms : most);
}

bool heal_ended(struct heal *heal, const struct kho_repair_result *result, int status,
                uint64_t took_ms)
{
    bool mended = result->records_copied > 0 || result->records_dropped > 0 ||
                  result->episodes_closed > 0 || result->layouts_finished > 0;
    bool news = heal->told || mended || (is_failure(status) && status != heal->status);
    /* Something differs, and whom it takes to mend it is away: his return begins the next one. */
    bool waits = status == KHO_EUNAVAILABLE && result->partitions > 0;
    heal->vain = !mended && (is_failure(status) || waits);
    if (heal->vain)
        heal->rest_ms = rest(heal, 2 * (uint64_t)heal->rest_ms);
    else if (mended || result->nodes_unreached > 0) /* which is what took long */
        heal->rest_ms = heal->every_ms;
    else
        heal->rest_ms = rest(heal, took_ms * HEAL_LOOKING);
    heal->told = false;
    heal->status = status;
    heal->last = *result;
    return news;
}
