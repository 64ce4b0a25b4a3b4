/* signing.h: the part of a map update that concerns a signed map (R10). */
#ifndef KHO_CLIENT_LIB_MAP_SIGNING_H
#define KHO_CLIENT_LIB_MAP_SIGNING_H

#include <internal/proto/map_grants.h>
#include <internal/proto/map_signature.h>

#include "client/lib/base/context.h"

/* Editable copies of a map's security entries, encoded as in map_security.h. Each array has room
 * for the entries that the edit adds, and `lost` for one more per node. `grants` is the start of
 * their shared allocation. */
struct signing_entries {
    uint8_t *grants, *limits, *revocations, *auditors, *lost;
};

static inline bool signing_is_admin(const struct client *client)
{
    return client->crypto != NULL && client->crypto->self.role == KHO_ROLE_ADMIN;
}

/* Returns the size to which an edit may let a map grow. */
static inline size_t signing_size_max(const struct map_parts *parts)
{
    return KHO_MAP_SIZE_MAX - (parts->security.level != KHO_SECURITY_OFF ? MAP_RESERVE_BYTES : 0);
}

/* Returns 0 if the node that sent this HELLO can hold a signed map and keep an audit log, else
 * KHO_ENOTLS. */
int signing_check_node(const struct wire_hello_node *hello);

/* Returns true if this admin should sign the current map again (KHO_SECURITY_RENEW). */
bool signing_renewal_due(const struct client *client, struct kho_now now);
/* Connects to the nodes, and decides whether this client can now sign the next map. `lost` is the
 * number of nodes known to be lost. With `force`, the nodes need not confirm the current map.
 * Before it refuses, it queries again each node that reported an older epoch before `since_ns`.
 * Returns 0, -EAGAIN while it waits for nodes, KHO_EUNSIGNED or -ENOMEM. */
int signing_prepare(struct client *client, uint32_t lost, bool force, uint64_t since_ns,
                    struct kho_now now);
/* Gives `parts` the security section of the current map, before an edit, with room for `room` more
 * entries of each kind. The caller releases ret_entries->grants. Returns 0 or -ENOMEM. */
int signing_unpack(struct client *client, struct map_parts *parts, size_t room,
                   struct signing_entries *ret_entries);
/* Sets the timestamp of an edited map, and removes obsolete entries. The data directories of
 * removed nodes are listed as lost, except the one with the id `erased` (which may be zero).
 * Returns 0, KHO_ETOOLARGE, KHO_ECERTEXPIRED or KHO_ECERTREVOKED. Returns KHO_EMAPLIMIT if this
 * client's certificate expires before the current map's timestamp. */
int signing_complete(const struct client *client, struct map_parts *parts,
                     const struct signing_entries *entries, const struct kho_id *erased,
                     struct kho_now now);
/* Signs an encoded map, and checks it as a node will. Returns 0 or an error of map_sign() or
 * map_may_follow(). */
int signing_sign(const struct client *client, uint8_t *bytes, size_t length, struct kho_now now);

#endif
