/* receive.h: handles what a node sends on a session. */
#ifndef KHO_CLIENT_LIB_RPC_RECEIVE_H
#define KHO_CLIENT_LIB_RPC_RECEIVE_H

#include "client/lib/rpc/types.h"

/* Handles the next bytes of the connection, which are borrowed for the call and may end within a
 * message. The callbacks of requests run from here, and the current map may change. */
void receive_bytes(struct client *client, struct session *session, const uint8_t *bytes, size_t len,
                   struct kho_now now);

#endif
