/* rollback.h: notices that a shard's log has become shorter than this client has seen it (R16.6).
 */
#ifndef KHO_CLIENT_LIB_RPC_ROLLBACK_H
#define KHO_CLIENT_LIB_RPC_ROLLBACK_H

#include "client/lib/rpc/types.h"

/* Makes the client's HELLO ask whether the shard knows of a loss, and report one that it denied. */
void rollback_ask(const struct client *client, struct session *session,
                  struct wire_hello_client *hello);
/* Checks session->hello, which must come from the node that the map names. Returns KHO_EROLLEDBACK
 * if the shard has lost commits without knowing it. Otherwise remembers its log, and returns 0. */
int rollback_check(const struct client *client, struct session *session);

#endif
