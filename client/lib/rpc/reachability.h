/* reachability.h: determines whether a node is unreachable, or only slow.
 *
 * A node is unreachable if it has not responded for `unavailable_after` and a fresh connection
 * attempt has then failed: it was refused, or got no response for REACHABILITY_ATTEMPT_NS. The node
 * stays unreachable until it responds to a HELLO. Calls that need it fail at once in the meantime.
 *
 * One attempt is enough if it fails because of a certificate or a release (cause_is_refusal()).
 *
 * A heartbeat counts as a response, and so does a HELLO that is refused because the node is
 * overloaded. A connection is also kept while its shard has warned of a long queue. These periods
 * do not count as time without a response:
 *
 * - resolving the host name;
 * - trying the host's earlier addresses, if it has several;
 * - a pause of this process;
 * - the time in which the node is slow and the client cannot do without it.
 *
 * A node is slow if its machine accepts connections, but its HELLO does not come. It may be busy or
 * stopped, and only waiting can tell. The client therefore gives up on a slow node if that lets
 * calls go on with the other nodes, but not if that would make them fail.
 *
 * The same rule covers a node that refuses our epoch while a new map is being stored. Only a call
 * knows whether its other replicas can vote, so the call says that it needs the node
 * (session_require()).
 *
 * A client that needs all nodes (kho_options_need_all_nodes()) gains nothing by going on early. It
 * gives up on a slow node, or on a silent connection, only after its default deadline. */
#ifndef KHO_CLIENT_LIB_RPC_REACHABILITY_H
#define KHO_CLIENT_LIB_RPC_REACHABILITY_H

#include <internal/base/quantities.h>

#include "client/lib/rpc/types.h"

#define REACHABILITY_ATTEMPT_NS (1000 * MS_NS)
/* How long a quorum that relies on an unconfirmed replica waits for another one (R16.8), and how
 * often the call meanwhile checks whether that one is down. */
#define UNCONFIRMED_WAIT_NS (2000 * MS_NS)
#define UNCONFIRMED_POLL_NS (20 * MS_NS)

/* Returns the time since which the node has not served our requests, because it is not connected,
 * has not responded to a request, or refuses our epoch. Returns CLIENT_NEVER if none of these
 * applies. A time is returned even for a healthy node that is still working on a request, so use
 * the result only to choose among replicas. */
uint64_t session_not_serving_since(const struct session *session);
/* Returns true if no request can be served: the node is unreachable, or the peer is not the node
 * that the map names. */
bool session_unusable(const struct session *session);
/* Returns true if the node cannot count towards a quorum: session_unusable() is true, or the node
 * has refused our epoch for `unavailable_after`, or for longer if calls need it. A wrong peer may
 * mean that our map is outdated, so while seeds are being queried, it is unavailable only once it
 * is unreachable. */
bool session_unavailable(const struct client *client, const struct session *session,
                         struct kho_now now);
/* Returns true if the node is unavailable and not merely slow. A call that needs the node keeps
 * trying until this is true. */
bool session_lost(const struct client *client, const struct session *session, struct kho_now now);
/* Returns true if a quorum that relies on an unconfirmed replica must wait for this node (R16.8).
 * It need not if the node is unavailable or refuses connections. Nor does it once the call's wait,
 * which began at `since_ns`, or the node's silence has lasted for UNCONFIRMED_WAIT_NS or for half
 * of `timeout_ns`. That is the call's timeout, or CLIENT_NEVER if the call should rather expire. */
bool session_may_know_more(const struct session *session, uint64_t since_ns, uint64_t timeout_ns,
                           struct kho_now now);
/* Returns the error for an unavailable session: KHO_EUNAVAILABLE, or why the node at the address is
 * not the node that the map names. */
int session_unavailable_error(const struct session *session);
/* Returns true if the node has closed or refused the last connection because it is overloaded.
 * `session->error` is then KHO_ECONNLIMIT or KHO_ENODEBUSY. */
bool session_overloaded(const struct session *session);
/* Notes that a call needs this node until `until_ns`, so the client waits for it if it is slow.
 * Returns true if that makes an unavailable node available again. */
bool session_require(struct client *client, struct session *session, uint64_t until_ns);

/* --- For session.c ---------------------------------------------------------------------------- */

/* Returns the time from which a failed connection attempt makes the node unreachable. */
uint64_t reachability_grace_end(const struct client *client, const struct session *session);
/* Marks the node as reachable again, because it has responded or the session starts afresh. */
void reachability_reset(struct session *session, struct kho_now now);
/* Notes that the connection or the attempt is about to be closed because of `session->error`. */
void reachability_broke(const struct client *client, struct session *session, struct kho_now now);
/* Moves the session's timestamps forward, so that local delays do not count as node downtime. */
void reachability_discount(const struct client *client, struct session *session,
                           struct kho_now now);
/* Updates session->failing and session->unreachable. Returns true if the session's current state
 * has timed out: the connection, the connection attempt or the backoff. */
bool reachability_tick(const struct client *client, struct session *session, struct kho_now now);
/* Returns when reachability_tick() or the next connection attempt is due, or CLIENT_NEVER. */
uint64_t reachability_deadline(const struct client *client, const struct session *session);

#endif
