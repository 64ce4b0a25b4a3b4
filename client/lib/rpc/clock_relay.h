/* clock_relay.h: learns the shards' logical clocks, and passes the latest ones on (R15). */
#ifndef KHO_CLIENT_LIB_RPC_CLOCK_RELAY_H
#define KHO_CLIENT_LIB_RPC_CLOCK_RELAY_H

#include "client/lib/rpc/session.h"

/* Starts a relay among the shards that the client has sessions with, unless one has just started.
 * `wall_ms` is the time of the nodes' wall clocks. */
void clock_relay_start(struct client *client, uint64_t wall_ms, struct kho_now now);
/* Does the same at most every 10 s, for a cause that a relay may be unable to end. */
void clock_relay_refresh(struct client *client, uint64_t wall_ms, struct kho_now now);
/* Starts a relay among all shards of the map at once. Returns 0 or -ENOMEM. */
int clock_relay_start_all(struct client *client, uint64_t wall_ms, struct kho_now now);

/* Returns the credible time of the shards' latest clock at `mono_ns`, or 0 if none is known. */
static inline uint64_t clock_relay_read(const struct client *client, enum logical_clock_kind kind,
                                        uint64_t wall_ms, uint64_t mono_ns)
{
    return logical_clock_credible(logical_clock_read(&client->clocks.latest[kind], mono_ns),
                                  logical_clock_read(&client->clocks.confirmed, mono_ns), wall_ms);
}

/* Returns the time for a new ballot or fence, given that of the nodes' wall clocks. */
static inline uint64_t clock_relay_time(const struct client *client, uint64_t wall_ms,
                                        struct kho_now now)
{
    uint64_t ms = clock_relay_read(client, LOGICAL_VERSION, wall_ms, now.mono_ns);
    return ms > wall_ms + LOGICAL_LEAD_MIN_MS ? ms : wall_ms;
}

#endif
