/* trust.h: chooses the policy to restore among the signed maps of other or lost clusters.
 *
 * A service has stored these maps, so any of them may be forged, even with an admin's stolen key
 * and with any date. A map is *trustworthy* if an admin's certificate that was valid at the map's
 * date has signed it, and neither the target cluster nor a trustworthy map revokes that key.
 *
 * The thief of a revoked key can write a map that revokes the honest admins in turn. The maps alone
 * cannot tell who is right, so the choice then fails until the target cluster revokes one side. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_TRUST_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_TRUST_H

#include <internal/proto/principal.h>

#include "client/tools/ops/policy/document.h"

struct policy_source {
    /* The caller sets these to an encoded map, which is borrowed. */
    const void *bytes;
    size_t len;
    /* The results. They are zero as far as the map is malformed or its signature is unverified. */
    uint8_t cluster[16];
    uint64_t epoch, signed_ms;
    struct principal signer;
    const char *refusal; /* NULL, or a static text that says why the map cannot be chosen */
};

/* Returns true if `a` is newer than `b`, or if that is NULL. The date counts before the epoch,
 * because a key that has expired can sign any epoch, but no later date. */
bool policy_is_newer(const struct policy_source *a, const struct policy_source *b);

/* Verifies `count` maps against the CAs of the connection's admin. Of the trustworthy ones whose
 * date is not in the future, it chooses the newest, and stores its index in *ret_chosen. The policy
 * is that of this map, with the revocations of all trustworthy maps. The caller should warn of each
 * refused map that claims to be newer.
 *
 * An insecure cluster has no CA, so it takes the newest well-formed map, and only its collections.
 * Returns 0, KHO_EUNSIGNED (no map qualifies, or signers revoke each other), KHO_EFEATURE (a
 * map needs a later release), or an error of credentials_load_cas(). */
int policy_choose(struct connection *connection, struct policy_source *sources, size_t count,
                  size_t *ret_chosen, struct kho_policy *ret_policy, struct ops_error *error);

#endif
