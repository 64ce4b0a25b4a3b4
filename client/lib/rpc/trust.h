/* trust.h: decides which certificates a client accepts from nodes, and for how long.
 *
 * The driver has verified the chain and the domain. A peer must also have the role node, and the
 * name that the map gives to its endpoint. A seed or an ad hoc connection may be any node. The
 * certificate must be neither expired nor revoked, and that is checked again while the session
 * lasts. None of this applies to a client without a certificate.
 *
 * A connection keeps the two certificates of its handshake. The client therefore renews it: it
 * stops sending, waits for the responses, and connects again. That happens after its own
 * certificate was reloaded, and halfway between the handshake and the expiry of the node's
 * certificate. No request fails, and one session is renewed at a time. */
#ifndef KHO_CLIENT_LIB_RPC_TRUST_H
#define KHO_CLIENT_LIB_RPC_TRUST_H

#include "client/lib/rpc/types.h"

/* Checks the peer of a session that has just connected. Returns 0, KHO_ENOTLS, KHO_ENODENAME or
 * KHO_ENODEEXPIRED. */
int trust_connected(const struct client *client, struct session *session, struct kho_now now);
/* Repeats that check for a connected session, with the current map and time. */
int trust_check(const struct client *client, const struct session *session, struct kho_now now);
/* Returns true if the certificate of a connected session's peer has expired. */
bool trust_expired(const struct session *session, struct kho_now now);

#endif
