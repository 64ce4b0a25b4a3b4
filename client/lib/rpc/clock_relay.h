/* clock_relay.h: learns the shards' logical clocks, and passes the latest ones on (R15). */
#ifndef KHO_CLIENT_LIB_RPC_CLOCK_RELAY_H
#define KHO_CLIENT_LIB_RPC_CLOCK_RELAY_H

#include "client/lib/rpc/session.h"

/* Starts a relay among the shards that the client has sessions with, unless one has just started.
 * `wall_ms` is the time of the nodes' wall clocks. */
void clock_relay_start(struct client *client, uint64_t wall_ms, struct kho_now now);
/* Starts a relay among all shards of the map at once. Returns 0 or -ENOMEM. */
int clock_relay_start_all(struct client *client, uint64_t wall_ms, struct kho_now now);

/* Returns the time for a ballot or fence: the nodes' `wall_ms`, or their version clock if that is
 * over LOGICAL_LEAD_MIN_MS ahead. */
static inline uint64_t clock_relay_time(const struct client *client, uint64_t wall_ms,
                                        struct kho_now now)
{
    uint64_t ms = logical_clock_read(&client->clocks.latest[LOGICAL_VERSION], now.mono_ns);
    return ms > wall_ms + LOGICAL_LEAD_MIN_MS ? ms : wall_ms;
}

#endif
