/* refusal.h: limits the connection attempts to a node that has refused this client, or that this
 * client has refused (cause_is_refusal()).
 *
 * Each attempt costs the node a TLS handshake, and a service's workers all lose their certificate
 * at once. The shards of a node refuse alike, so its refused sessions take turns, at most once per
 * second. If only a new certificate can help, the pause grows to a minute. A new certificate is
 * still tried at once, because session.c then clears the sessions' errors. */
#ifndef KHO_CLIENT_LIB_RPC_REFUSAL_H
#define KHO_CLIENT_LIB_RPC_REFUSAL_H

#include "client/lib/rpc/types.h"

/* Is called when the session's backoff has ended. Returns true if the session may connect, and
 * counts that as its node's attempt. Otherwise the session must back off again. */
bool refusal_take_turn(const struct client *client, const struct session *session,
                       struct kho_now now);
/* Lets the node's next attempt begin without a pause. */
void refusal_skip_pause(struct endpoint *endpoint);
/* Notes that the node has accepted a session, so that its refused ones try again at once. */
void refusal_end(struct client *client, struct endpoint *endpoint, struct kho_now now);

#endif
