/* prolonged.c: see prolonged.h. */
#include "client/ops/cluster/prolonged.h"

#include <internal/base/clock.h>

#include "client/ops/base/text.h"

void prolonged_add(struct prolonged *prolonged, const struct kho_collection_info *settings,
                   uint64_t written_ms)
{
    const uint64_t kept_ms = settings->retention_s * UINT64_C(1000);
    if (kept_ms == 0 || written_ms + kept_ms / 100 >= wall_clock_ms())
        return;

    if (prolonged->count++ == 0 || written_ms + kept_ms < prolonged->due_ms)
        prolonged->due_ms = written_ms + kept_ms;
}

void prolonged_report(const struct prolonged *prolonged, const char *collection,
                      const struct ops_observer *observer)
{
    struct small_text count, due;
    if (prolonged->count > 0)
        ops_incomplete(observer,
                       "warning: the retention of %s record%s in %s starts again, although the "
                       "first was due at %s; delete such records yourself when they are due, or "
                       "restore the whole collection, which keeps their ages",
                       human_count(prolonged->count, &count), plural(prolonged->count), collection,
                       zoned_time(prolonged->due_ms, &due));
}
