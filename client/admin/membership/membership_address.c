/* membership_address.c: decides whether an add, replace or set-address may record an address in the
 * map.
 *
 * Only the new address is checked, so a stored map that breaks these rules can still be changed.
 * The rules are:
 * - No other node has the address, except the node that is being replaced. A set-address of a node
 *   that has kept its data directory may also take another node's address, because its HELLO from
 *   there proves that the other entry is outdated. This allows two nodes that have swapped
 *   addresses to be recorded one after the other.
 * - Loopback addresses are not mixed with others. A node may always move away from loopback, so
 *   that a cluster can leave loopback one node at a time. A host name that resolves to loopback on
 *   this machine is allowed together with both kinds of address, because other machines may resolve
 *   it differently.
 * - If the map is signed, the node at the new address needs a node key, and a certificate for the
 *   name under which the map will list it. */
#include "client/admin/membership/membership_address.h"

#include <internal/base/address.h>

#include "client/lib/map/signing.h"
#include "client/lib/rpc/relocation.h"

/* Gets the session to the node at `index`. Returns 0 if its first connection attempt has succeeded
 * or failed, KHO_EUNAVAILABLE if that attempt is still pending, or -ENOMEM. */
static int session_after_first_attempt(struct client *client, uint32_t index, struct kho_now now,
                                       const struct session **ret_session)
{
    const struct session *session = routing_session(client, index, 0, now);
    if (session == NULL)
        return -ENOMEM;
    *ret_session = session;
    return session->hello_known || session->error != 0 ? 0 : KHO_EUNAVAILABLE;
}

/* Checks that the new address and the address of the node at `index` do not mix loopback with other
 * addresses. Returns 0, KHO_EADDRESS, or an error of session_after_first_attempt(). */
static int check_loopback(struct client *client, const struct member *member, uint32_t index,
                          struct kho_now now)
{
    struct map_node other;
    const struct session *session = NULL;
    relocation_read_node(client, &client->map, index, &other);
    enum address_scope new_scope = address_scope(member->subject->address),
                       other_scope = address_scope(other.address);

    /* A set-address may always leave loopback, so that a cluster can do so one node at a time. */
    if (new_scope != ADDRESS_LOOPBACK) {
        bool changes_address = member->verb == KHO_NODE_SET_ADDRESS;
        return other_scope == ADDRESS_LOOPBACK && !member->subject->loopback && !changes_address
                   ? KHO_EADDRESS
                   : 0;
    }

    if (other_scope != ADDRESS_NAME)
        return other_scope == ADDRESS_ROUTABLE ? KHO_EADDRESS : 0;

    /* Only a connection attempt shows whether the other node's host name resolves to loopback. */
    int status = session_after_first_attempt(client, index, now, &session);
    if (status != 0)
        return status;
    return session->connect_op.loopback ? 0 : KHO_EADDRESS;
}

int member_address_check(struct client *client, const struct member *member, struct kho_now now)
{
    const struct map *map = &client->map;
    struct map_node node;
    bool was_loopback = false;

    /* If the map already has this node at this address, as in a repeated command, nothing new is
     * recorded. */
    int self = map_node_by_incarnation(map, &member->subject->hello.incarnation);
    if (self >= 0) {
        map_node(map, (uint32_t)self, &node);
        if (address_equal(node.address, node.port, member->subject->address, member->subject->port))
            return 0;
        was_loopback = address_scope(node.address) == ADDRESS_LOOPBACK;
    }

    /* A node that keeps its data directory may take another node's address. Its HELLO from there
     * proves that the other entry is outdated. */
    bool moves_with_data = member->verb == KHO_NODE_SET_ADDRESS && self >= 0;
    int result = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        map_node(map, i, &node);
        bool other = strcmp(node.name, member->subject->name) != 0 && (int)i != self;
        if (other && !moves_with_data &&
            address_equal(node.address, node.port, member->subject->address, member->subject->port))
            return -EADDRINUSE;

        /* A node that is on loopback already cannot begin a forbidden mix by staying there, and may
         * always leave. */
        int status = other && !was_loopback ? check_loopback(client, member, i, now) : 0;
        if (status != 0 && status != KHO_EUNAVAILABLE)
            return status;
        if (status != 0)
            result = status; /* The loop continues, so that all connections open in parallel. */
    }
    return result;
}

int member_certificate_check(const struct client *client, const struct member *member)
{
    const char *name =
        member->verb == KHO_NODE_REPLACE ? member->replacement : member->subject->name;
    if (!map_is_signed(&client->map) || client->crypto == NULL)
        return 0;
    if (strcmp(member->subject->peer.name, name) != 0 ||
        map_is_revoked(&client->map, &member->subject->peer))
        return KHO_ENODENAME;
    return signing_check_node(&member->subject->hello);
}
