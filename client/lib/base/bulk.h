/* bulk.h: the timeouts and the rate limit of a bulk client (the option bulk_rate).
 *
 * A backup or a mirror must finish over any link that works, so a fixed amount of data must not
 * meet a fixed deadline. A bulk client therefore postpones its timeouts while data is moving. All
 * connections share the link, so progress on one of them postpones the timeouts of all. Only large
 * frames count as progress, because polling alone must not keep a stuck call alive. The time for
 * which the rate limit holds data back also counts. */
#ifndef KHO_CLIENT_LIB_BASE_BULK_H
#define KHO_CLIENT_LIB_BASE_BULK_H

#include <internal/base/base.h>

#include "client/lib/base/op.h"

enum { BULK_FRAME_MIN = 16 << 10 }; /* the size from which a frame counts as progress */

struct bulk {
    uint64_t rate;      /* bytes per second; UINT64_MAX for no limit; 0 in an ordinary client */
    uint64_t stall_ns;  /* a call times out after this long without progress */
    uint64_t moving_ns; /* when data last moved, or will move again after a pause; 0 if never */
    uint64_t resume_ns; /* the rate limit allows the next send at this time */
    bool paused;        /* nothing is sent in this step */
};

/* Counts bytes that were sent or received towards the rate limit. */
void bulk_charge(struct bulk *bulk, uint64_t bytes, struct kho_now now);
/* Records that a large frame has been sent, or that a part of one has arrived. */
void bulk_note_progress(struct bulk *bulk, struct kho_now now);
/* Returns when a request or a connection times out, if it would do so at `deadline_ns` in an
 * ordinary client. That is earlier than for a call, which can thus still try another node. */
uint64_t bulk_request_deadline(const struct bulk *bulk, uint64_t deadline_ns);
/* Returns when a call that began at `started_ns` times out. */
uint64_t bulk_call_deadline(const struct bulk *bulk, uint64_t started_ns, uint64_t deadline_ns);

#endif
