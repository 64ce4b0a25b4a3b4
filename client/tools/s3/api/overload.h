/* overload.h: keeps the gateway's requests short while the cluster is overloaded.
 *
 * libkho holds the excess calls back in order, and prefers new ones only once calls time out (R18).
 * That alone does not suffice here. A caller's timeout may be shorter than the gateway's deadline,
 * so the gateway would serve only those who have left, and their retries would keep it that way. A
 * request may also need several calls, and would then have to be lucky with each.
 *
 * Once an overload has cost a caller a request, the first call of its further requests therefore
 * gets a short deadline. The excess fails early and at no cost, and a request that has passed its
 * first call has the time to finish. Until then nothing changes, so a burst that fits fails
 * nothing.
 *
 * A *caller* is an access key, as in budget.h. Any thread may call these functions, except for
 * overload_tick(). */
#ifndef KHO_CLIENT_TOOLS_S3_API_OVERLOAD_H
#define KHO_CLIENT_TOOLS_S3_API_OVERLOAD_H

#include <kho/blocking.h>

#include "client/tools/s3/protocol/budget.h"

/* It starts zeroed, and its members are private. */
struct overload {
    uint64_t delayed_calls; /* by the clients' counters at the latest tick */
    _Atomic uint64_t until_ms;
    _Atomic uint64_t hurried_until_ms[S3_CALLERS];
};

/* Asks the clients whether an overload has delayed calls. `deadline_ms` is their usual deadline.
 * One thread calls this about once per second. */
void overload_tick(struct overload *overload, struct kho_blocking *const *clients, unsigned count,
                   uint32_t deadline_ms);
/* Returns true if an overload may have delayed a call that ends now. An outage does not count. */
bool overload_is_present(const struct overload *overload);

/* Notes that a request has missed the usual deadline during an overload, or that its caller has
 * left before the response. */
void overload_note_loss(struct overload *overload, unsigned caller);
/* Returns the deadline for the first call of a request, or 0 if the usual one applies. */
uint32_t overload_first_deadline_ms(const struct overload *overload, unsigned caller,
                                    uint32_t deadline_ms);

#endif
