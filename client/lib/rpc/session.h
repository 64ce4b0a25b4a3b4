/* session.h: one connection to one shard of a node, and the requests on it.
 *
 * A session connects, exchanges HELLO messages and checks the peer: its cluster, its incarnation,
 * and that its durable sequence has not decreased (R2). The session is then up.
 *
 * The connection is closed if it breaks, delivers malformed bytes, or is silent for
 * too long (normally 2 s to 5 s; see reachability.c) while a request is in flight. A busy node
 * sends heartbeats, so it is never silent. The requests in flight end or are queued again, and the
 * session reconnects after a backoff of 50 ms to 2 s, with jitter. reachability.h defines when a
 * node counts as unreachable.
 *
 * An overloaded node may close (evict) or refuse a connection. The session is then parked: it
 * reconnects only when the client needs it. A session is retired, and closes permanently, when its
 * endpoint is removed (routing.h).
 *
 * Two kinds of traffic share a session, and are packed into sends at the end of a step:
 *
 * - Requests, which are whole frames. Listing, verification, repair, admin calls and large writes
 *   use them.
 * - Replica ops (kv/state/types.h), which wait in one queue per kind and are packed many to a
 *   frame. */
#ifndef KHO_CLIENT_LIB_RPC_SESSION_H
#define KHO_CLIENT_LIB_RPC_SESSION_H

#include "client/lib/rpc/activity.h"
#include "client/lib/rpc/reachability.h"
#include "client/lib/rpc/request.h"

/* Pauses reads and writes to this node for up to SESSION_BEHIND_NS, after a temporary refusal. */
void session_pause_key_ops(struct session *session, struct kho_now now);
/* Reconnects at the next tick if the session was left idle because its node was overloaded. */
void session_wake(struct client *client, struct session *session, struct kho_now now);
/* Returns true if a request, or a read or write of a key, waits to be sent. */
bool session_has_work(const struct session *session);
/* Probes the node for its epoch, unless such a probe is outstanding. */
void session_query_epoch(struct client *client, struct session *session, struct kho_now now);
/* Requests the node's map, unless such a request is outstanding. receive.c takes the response. */
void session_fetch_map(struct client *client, struct session *session, struct kho_now now);
/* Closes the connection to a node that has sent a map without a valid signature, and forgets the
 * epoch that it has claimed. The node counts as unreachable, and is retried after the longest
 * backoff. */
void session_distrust(struct client *client, struct session *session, struct kho_now now);
/* Closes the connection, if there is one, because of `error`, and reconnects after the backoff.
 * Requests in flight end with KHO_EUNAVAILABLE, unless they can safely be sent again
 * (request_end_sent()). Replica ops are queued again. */
void session_break(struct client *client, struct session *session, int error, struct kho_now now);

/* --- For this directory and client.c ---------------------------------------------------------- */

/* Creates a session, which connects at the next tick. Until then, its creator may raise `retry_ns`
 * to let it wait for a seed. The failure of that seed ends the wait. */
struct session *session_create(struct client *client, struct endpoint *endpoint, uint32_t shard,
                               struct kho_now now);
/* Returns true if the session has never tried to connect, and knows nothing of its shard. */
bool session_is_new(const struct session *session);
/* Returns true if the session of a seed leads to the same shard as `session`, and if its connection
 * could serve that session. */
bool session_may_inherit(const struct client *client, const struct session *session,
                         const struct session *seed);
/* Moves the idle connection of a seed to a session that may inherit it. That session then awaits
 * the node's HELLO, which the caller repeats to it, unless it has refused the node's certificate.
 * The seed behaves as after a close. */
void session_inherit(struct client *client, struct session *session, struct session *seed,
                     struct kho_now now);
/* Closes the connection permanently, and detaches the session from its endpoint. Its requests end
 * with KHO_EUNAVAILABLE. No read or write of a key may be queued on it. session_free_retired()
 * frees it when its I/O has ended. */
void session_retire(struct client *client, struct session *session, struct kho_now now);
/* Frees the sessions passed to session_retire() whose I/O has ended. It must not be called while
 * iterating over sessions. */
void session_free_retired(struct client *client);
/* Frees the session at once, without running callbacks. It is for client_destroy(), when the driver
 * no longer uses its ops. */
void session_destroy(struct client *client, struct session *session);
void session_completed(struct client *client, struct session *session, struct client_op *op,
                       struct kho_now now);
/* Takes the peer's HELLO, of KHO_HELLO_NODE_SIZE bytes, and brings the session up or breaks it.
 * Returns true if it now serves a node of the map, whose epoch and clock it then knows. */
bool session_hello_received(struct client *client, struct session *session, const uint8_t *bytes,
                            struct kho_now now);
/* Disconnects from peers whose certificates the new map revokes, or whose names it has changed. */
void sessions_check_peers(struct client *client, struct kho_now now);
/* Disconnects from peers whose certificates have expired, and continues to renew connections. It
 * runs at the end of each event loop step, and sets client->trust_due_ns. */
void sessions_renew(struct client *client, struct kho_now now);
/* Handles the expired timers of all sessions. */
void sessions_tick(struct client *client, struct kho_now now);
/* Takes the sessions that the next step need not visit out of the active ones (activity.h). */
void sessions_deactivate(struct client *client);
/* These return when sessions_tick() is due for any session, or for this one; else CLIENT_NEVER. */
uint64_t sessions_deadline(const struct client *client);
uint64_t session_deadline(const struct client *client, const struct session *session);

#endif
