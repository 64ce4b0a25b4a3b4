/* locate.h: finds nodes whose addresses have changed, and tells why a peer cannot be reached. The
 * calls client_locate() and client_peer_errors() are declared in client.h. */
#ifndef KHO_CLIENT_LOCATE_H
#define KHO_CLIENT_LOCATE_H

#include "client/rpc/session.h"

/* Reads a node of `map` as map_node() does, but with the address that this client uses for it. That
 * differs if client_locate() found the node elsewhere and `map` still has its old address. */
void locate_node(const struct client *client, const struct map *map, uint32_t index,
                 struct map_node *ret_node);

/* Returns why a session that is not up has not connected. It never returns 0. */
int locate_cause(const struct session *session);

/* Frees what the client remembers about relocated nodes. */
void locate_destroy(struct client *client);

#endif
