/* reach.h: decides whether a node is unreachable, or only slow.
 *
 * A node is *unreachable* if it has not responded for `unavailable_after` and a fresh connection
 * attempt has then failed: it was refused, or got no response for REACH_ATTEMPT_NS. The node stays
 * unreachable until it responds to a HELLO. Calls that need it fail at once in the meantime.
 *
 * A heartbeat is a response, and so is a HELLO that is refused because the node is overloaded. Time
 * does not count if it was spent resolving a name, waiting for an address before the last one, or
 * while this process was paused. */
#ifndef KHO_CLIENT_REACH_H
#define KHO_CLIENT_REACH_H

#include "client/base/context.h"

#define REACH_ATTEMPT_NS (1000 * CLIENT_MS_NS)

/* Returns since when the node has not served our requests: it is not connected, has not responded
 * to a request, or is behind our map. Returns CLIENT_NEVER if it serves them. A busy node is
 * included, so the result only tells which replica to prefer. */
uint64_t session_out_since(const struct session *session);
/* Returns true if the node is unreachable, or if it is not the node that the map names. */
bool session_mute(const struct session *session);
/* Returns true if the session is mute, or the node has refused our epoch for `unavailable_after`.
 */
bool session_unavailable(const struct client *client, const struct session *session,
                         struct kho_now now);
/* Returns the error for an unavailable session: KHO_EUNAVAILABLE, or why the node at the address is
 * not the node that the map names. */
int session_cause(const struct session *session);
/* Returns true if the node has closed or refused the last connection because it is overloaded.
 * `session->error` is then KHO_ECONNLIMIT or KHO_ENODEBUSY. */
bool session_turned_away(const struct session *session);

/* --- For session.c ---------------------------------------------------------------------------- */

/* The node has responded, or the session starts afresh. */
void reach_reset(struct session *session, struct kho_now now);
/* The connection or the attempt is about to be closed because of `session->error`. */
void reach_broke(const struct client *client, struct session *session, struct kho_now now);
/* Moves the session's clocks past the time that does not count. */
void reach_discount(const struct client *client, struct session *session, struct kho_now now);
/* Updates the verdict. Returns true if the connection or the attempt has timed out. */
bool reach_tick(const struct client *client, struct session *session, struct kho_now now);
/* Returns when reach_tick() or the next connection attempt is due, or CLIENT_NEVER. */
uint64_t reach_deadline(const struct client *client, const struct session *session);

#endif
