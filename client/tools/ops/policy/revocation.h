/* revocation.h: adds the keys of certificates to the map's revocations. */
#ifndef KHO_CLIENT_TOOLS_OPS_POLICY_REVOCATION_H
#define KHO_CLIENT_TOOLS_OPS_POLICY_REVOCATION_H

#include <internal/security/credentials.h>

#include "client/tools/ops/pki/ca.h"
#include "client/tools/ops/policy/policy.h"

/* A mirror's key is an admin of its target, and is *confined* to that by its revocation in the
 * source. A mirror must not copy such a revocation, but a map has no names for its revoked keys.
 * An empty record therefore marks them. Only admins can write it. The revocation of an admin whose
 * name is "mirror", or begins with "mirror-", stores one in kho.health. A mirror stores one in the
 * target's kho.mirror for its own key, and for each other one that it spares. */
enum { CONFINED_KEY_SIZE = (int)sizeof "confined/" + 2 * KHO_FINGERPRINT_SIZE };
/* Writes the key of that record to `ret_key`, and returns `ret_key`. */
const char *confined_key(const uint8_t fingerprint[KHO_FINGERPRINT_SIZE],
                         char ret_key[CONFINED_KEY_SIZE]);

struct revoker {
    /* The caller sets these, and zeroes the rest. */
    struct connection *connection;
    bool force; /* revoke even the key that the map authority uses, or an expired certificate */

    struct path_list remaining; /* see revoker_find_remaining() */
    struct credentials *own;
};

struct revocation {
    const char *skipped; /* why the certificate needs no revocation, or NULL */
    struct principal principal;
    bool changed; /* false if the map already revoked the key */
    int unmarked; /* 0, or why a mirror's key could not be marked as confined */
};

/* Loads the admin's credentials. Returns 0, KHO_EDENIED or an error of credentials_load(). */
int revoker_init(struct revoker *revoker, struct ops_error *error);
void revoker_fini(struct revoker *revoker);
/* Revokes a certificate, or that of a certificate directory. Returns 0, -EBUSY for the key of the
 * map authority, KHO_EAUTHORITYUNREACHABLE if that key cannot be determined, or an error of
 * credentials_read_issued() or policy_commit(). */
int revoker_revoke(const struct revoker *revoker, const char *path,
                   struct revocation *ret_revocation, struct ops_error *error);
/* If `path` lies in a CA's directory, finds the certificates with which its principal can still
 * connect. It adds each to `remaining` once, with a warning. */
void revoker_find_remaining(struct revoker *revoker, const char *path,
                            const struct ops_observer *observer);

/* Checks revocations that come without their certificates. Returns 0, an error of revoker_init(),
 * or -EPERM if one names the key of this admin or of a reachable node. */
int revocations_check_unused(struct connection *connection,
                             const struct kho_revocation *revocations, size_t count,
                             struct ops_error *error);

#endif
