/* clock_relay.h: learns the shards' logical clocks, and passes the latest ones on (R15). */
#ifndef KHO_CLIENT_LIB_RPC_CLOCK_RELAY_H
#define KHO_CLIENT_LIB_RPC_CLOCK_RELAY_H

#include "client/lib/rpc/routing.h"

/* Starts to pass the latest logical clocks on to all connected shards, unless that has just been
 * started. `wall_ms` is the time of the nodes' wall clocks. */
void clock_relay_start(struct client *client, uint64_t wall_ms, struct kho_now now);
/* Like clock_relay_start(), but always starts, and first creates a session to every shard. Returns
 * 0 or -ENOMEM. */
int clock_relay_start_all(struct client *client, uint64_t wall_ms, struct kho_now now);

/* Returns the time to use in new versions and fences. That is the nodes' wall time `wall_ms`, or
 * their logical version clock if that is more than LOGICAL_LEAD_MIN_MS ahead of it. */
static inline uint64_t clock_relay_time(const struct client *client, uint64_t wall_ms,
                                        struct kho_now now)
{
    uint64_t ms = logical_clock_read(&client->clocks.latest[LOGICAL_VERSION], now.mono_ns);
    return ms > wall_ms + LOGICAL_LEAD_MIN_MS ? ms : wall_ms;
}

#endif
