/* relocation.c: owns the client's list of relocated nodes. */
#include "client/lib/rpc/relocation.h"

const struct relocation *relocation_of(const struct client *client, const struct map_node *node)
{
    for (const struct relocation *r = client->relocations; r != NULL; r = r->next)
        if (kho_id_equal(&r->incarnation, &node->incarnation) &&
            address_equal(r->listed.host, r->listed.port, node->address, node->port))
            return r;
    return NULL;
}

void relocation_forget(struct client *client, const struct kho_id *incarnation)
{
    for (struct relocation **at = &client->relocations, *r; (r = *at) != NULL; at = &r->next)
        if (kho_id_equal(&r->incarnation, incarnation)) {
            *at = r->next;
            client_release(client, r);
            return;
        }
}

void relocation_read_node(const struct client *client, const struct map *map, uint32_t index,
                          struct map_node *ret_node)
{
    map_node(map, index, ret_node);
    const struct relocation *relocation = relocation_of(client, ret_node);
    if (relocation == NULL)
        return;
    memcpy(ret_node->address, relocation->found.host, sizeof ret_node->address);
    ret_node->port = relocation->found.port;
}

void relocation_forget_all(struct client *client)
{
    while (client->relocations != NULL)
        relocation_forget(client, &client->relocations->incarnation);
}
