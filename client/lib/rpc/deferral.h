/* deferral.h: the pause of the writes that a shard is too busy to store (R4).
 *
 * A shard that must first make room answers a put or a repair's copy with KHO_EBUSY, and goes on
 * serving the connection. Such a write is *deferred*: it waits in the client, where it holds up
 * nothing else, and is repeated after a pause. The deferred writes of a session share one pause.
 * It grows while none succeeds, so that they cost the shard little of the CPU time that it needs to
 * make room.
 *
 * A client may have 64 MiB of deferred puts, which would fill the link and the congestion window.
 * Only the oldest are therefore repeated after a pause. Each write that the shard then takes lets
 * twice as much follow, until it defers one again. A repair limits its copies itself. */
#ifndef KHO_CLIENT_LIB_RPC_DEFERRAL_H
#define KHO_CLIENT_LIB_RPC_DEFERRAL_H

#include <internal/base/quantities.h>

#include "client/lib/rpc/types.h"

#define DEFERRAL_MIN_NS (10 * MS_NS)
#define DEFERRAL_MAX_NS (200 * MS_NS)

enum { DEFERRAL_REPEAT_BYTES = 64 << 10 }; /* the puts that are repeated after a pause */

/* Returns true if writes of key ops wait to be repeated. */
static inline bool deferral_has_writes(const struct session *session)
{
    return !queue_empty(&session->deferred) || !queue_empty(&session->deferred_again);
}

/* Begins a pause, unless one is running. Returns when it ends. */
static inline uint64_t deferral_pause(struct session *session, struct kho_now now)
{
    if (now.mono_ns >= session->deferred_until_ns) {
        session->deferral_ns =
            kho_min(kho_max(4 * session->deferral_ns, DEFERRAL_MIN_NS), DEFERRAL_MAX_NS);
        session->deferred_until_ns = now.mono_ns + session->deferral_ns;
    }
    return session->deferred_until_ns;
}

/* Notes that the shard has not deferred a write, so that the next pause is short again. */
static inline void deferral_note_progress(struct session *session)
{
    session->deferral_ns = 0;
}

#endif
