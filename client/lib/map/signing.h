/* signing.h: the part of a map update that concerns a signed map (R10). */
#ifndef KHO_CLIENT_LIB_MAP_SIGNING_H
#define KHO_CLIENT_LIB_MAP_SIGNING_H

#include <internal/proto/map_signature.h>

#include "client/lib/base/context.h"

#define SIGNING_RULES_BYTES_MAX  (64u << 10) /* the most bytes for a map's grants and limits */
#define SIGNING_RESERVE_BYTES    (4u << 10)  /* space in a map that is kept free for revocations */
#define SIGNING_REVOCATIONS_KEPT 256u        /* expired revocations are pruned above this count */

/* Editable copies of a map's entries, encoded as in map_security.h. Each array has capacity for one
 * more entry, and `lost` for one more per node. They are one allocation, which starts at `grants`.
 */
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
    return KHO_MAP_SIZE_MAX -
           (parts->security.level != KHO_SECURITY_OFF ? SIGNING_RESERVE_BYTES : 0);
}

/* Returns 0 if the node that sent this HELLO can hold a signed map and keep an audit log, else
 * KHO_ENOTLS. */
int signing_check_node(const struct wire_hello_node *hello);

/* Returns true if this admin should sign the current map again (KHO_SECURITY_RENEW). */
bool signing_renewal_due(const struct client *client, struct kho_now now);
/* Connects to the nodes, and decides whether this client can sign a successor of the current map
 * now. `lost` nodes are known to be lost. With `force`, the nodes need not confirm the current map.
 * Before it refuses, it probes the nodes whose report of an older epoch precedes `since_ns`.
 * Returns 0, -EAGAIN while it waits for nodes, KHO_EUNSIGNED or -ENOMEM. */
int signing_prepare(struct client *client, uint32_t lost, bool force, uint64_t since_ns,
                    struct kho_now now);
/* Gives `parts` the security section of the current map, before an edit. The caller releases
 * ret_entries->grants. Returns 0 or -ENOMEM. */
int signing_unpack(struct client *client, struct map_parts *parts,
                   struct signing_entries *ret_entries);
/* Dates an edited map, and removes the entries that it no longer needs. It lists each data
 * directory that leaves the map as lost, except `erased`, which may be zero. Returns 0,
 * KHO_ETOOLARGE, KHO_ECERTEXPIRED, KHO_ECERTREVOKED, or KHO_EMAPLIMIT if the current map is dated
 * after the end of this client's valid certificate. */
int signing_complete(const struct client *client, struct map_parts *parts,
                     const struct signing_entries *entries, const struct kho_id *erased,
                     struct kho_now now);
/* Signs an encoded map, and checks it as a node will. Returns 0 or an error of map_sign() or
 * map_may_follow(). */
int signing_sign(const struct client *client, uint8_t *bytes, size_t length, struct kho_now now);

#endif
