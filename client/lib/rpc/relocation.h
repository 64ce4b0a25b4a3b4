/* relocation.h: the nodes that this client has found at another address than the map gives.
 * client_locate() adds them, and routing connects to the address at which they were found. */
#ifndef KHO_CLIENT_LIB_RPC_RELOCATION_H
#define KHO_CLIENT_LIB_RPC_RELOCATION_H

#include <internal/base/address.h>

#include "client/lib/base/context.h"

struct relocation {
    struct relocation *next;
    struct kho_id incarnation;
    struct address listed, found;
    int cause; /* the error that occurred at `listed`, the address in the map */
};

/* Returns the latest relocation that matches the incarnation and the address of `node`, an entry of
 * a map. Returns NULL if there is none. */
const struct relocation *relocation_of(const struct client *client, const struct map_node *node);
/* Removes the relocation of the node with this incarnation, if there is one. */
void relocation_forget(struct client *client, const struct kho_id *incarnation);
/* Reads a node of `map` as map_node() does, but with the address that this client uses for it. That
 * differs if client_locate() found the node elsewhere and `map` still has its old address. */
void relocation_read_node(const struct client *client, const struct map *map, uint32_t index,
                          struct map_node *ret_node);
/* Frees what the client remembers about relocated nodes. */
void relocation_forget_all(struct client *client);

#endif
