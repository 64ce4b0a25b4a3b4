/* relay.h: any client relays a committed map to the nodes that are behind (R5).
 *
 * A map is normally relayed only with evidence that it is committed: it is marked as committed
 * (map.h), its authority holds it, or a majority of its nodes holds it. client/doc/protocol.md
 * has the reasons. The exception is an interrupted forced update (relay.c). A client starts to
 * relay with its first read, write, erasure, map refresh or audit call. A client that only requests
 * the status does not relay, so that it reports the state that it found.
 *
 * None of these functions can fail. A relay that lacks memory is tried again later. */
#ifndef KHO_CLIENT_LIB_MAP_RELAY_H
#define KHO_CLIENT_LIB_MAP_RELAY_H

#include "client/lib/base/context.h"

/* Schedules a relay, because the nodes hold maps of different epochs. The relay starts after a
 * short random delay, because the admin who committed the map is probably still distributing it. */
void relay_schedule(struct client *client, struct kho_now now);
void relay_tick(struct client *client, struct kho_now now);
/* Returns when relay_tick() is due, or CLIENT_NEVER. */
uint64_t relay_deadline(const struct client *client);
/* For a client that is closing: starts a scheduled relay at once, so that short-lived clients relay
 * too. Returns true when nothing is left to wait for. */
bool relay_drain(struct client *client, struct kho_now now);
/* Drops the requests in flight and frees the relay's memory. */
void relay_destroy(struct client *client);

#endif
