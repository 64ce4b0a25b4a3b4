/* bulk.c: see bulk.h. */
#include "client/lib/base/bulk.h"

#include <internal/base/quantities.h>

#define BULK_BURST_NS (SECOND_NS / 10) /* the longest idle time that earns credit */
/* No timeout is postponed by more than this, so that a node cannot prolong a call forever by
 * sending slowly, and so that a write ends long before tombstones are purged (R7). */
#define BULK_POSTPONE_MAX_NS (3600 * SECOND_NS)

void bulk_charge(struct bulk *bulk, uint64_t bytes, struct kho_now now)
{
    if (bulk->rate == 0 || bulk->rate == UINT64_MAX)
        return;
    uint64_t credit_ns = now.mono_ns - kho_min(now.mono_ns, BULK_BURST_NS);
    bulk->resume_ns = kho_max(bulk->resume_ns, credit_ns) + bytes * SECOND_NS / bulk->rate;
    if (bulk->resume_ns > now.mono_ns)
        bulk->moving_ns = bulk->resume_ns;
}

void bulk_note_progress(struct bulk *bulk, struct kho_now now)
{
    if (bulk->rate != 0)
        bulk->moving_ns = kho_max(bulk->moving_ns, now.mono_ns);
}

uint64_t bulk_request_deadline(const struct bulk *bulk, uint64_t deadline_ns)
{
    uint64_t stalled_ns = bulk->moving_ns + bulk->stall_ns / 2;
    if (bulk->moving_ns == 0 || stalled_ns <= deadline_ns)
        return deadline_ns;
    return kho_min(stalled_ns, deadline_ns + BULK_POSTPONE_MAX_NS);
}

uint64_t bulk_call_deadline(const struct bulk *bulk, uint64_t started_ns, uint64_t deadline_ns)
{
    if (bulk->moving_ns <= started_ns)
        return deadline_ns;
    return kho_max(deadline_ns,
                   kho_min(bulk->moving_ns + bulk->stall_ns, started_ns + BULK_POSTPONE_MAX_NS));
}
