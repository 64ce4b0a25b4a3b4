/* revocation.c: checks a certificate, and revokes its key (revocation.h).
 *
 * A file may come from anyone, so it must be from one of the admin's CAs. A forged certificate
 * could combine a harmless name with the key of another admin or of a node, or with an early expiry
 * that would end the revocation. The CA's own copies are genuine even if their root is retired, and
 * a node accepts them until it has the new ca.pem. */
#include "client/tools/ops/policy/revocation.h"

#include <errno.h>
#include <netdb.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <openssl/err.h>
#include <openssl/ssl.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

/* --- The map authority ------------------------------------------------------------------------ */

/* Returns a blocking socket that is connected to the node, or -1. */
static int node_connect(const struct kho_map_node *node, uint32_t timeout_ms)
{
    const struct timeval timeout = {.tv_sec = timeout_ms / 1000,
                                    .tv_usec = (suseconds_t)(timeout_ms % 1000) * 1000};
    struct addrinfo *addresses;
    char port[8];
    int fd = -1;
    snprintf(port, sizeof port, "%u", node->port);
    if (getaddrinfo(node->address, port, &(struct addrinfo){.ai_socktype = SOCK_STREAM},
                    &addresses) != 0)
        return -1;

    for (const struct addrinfo *at = addresses; fd < 0 && at != NULL; at = at->ai_next) {
        fd = socket(at->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);

        /* On Linux, the timeout for sending also limits connect(). */
        if (fd >= 0 && (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) != 0 ||
                        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) != 0 ||
                        connect(fd, at->ai_addr, at->ai_addrlen) != 0)) {
            close(fd);
            fd = -1;
        }
    }

    freeaddrinfo(addresses);
    return fd;
}

/* Finds out which key a node uses now. The map does not say, so this takes a TLS handshake. */
static bool node_fingerprint(const struct revoker *revoker, const struct kho_map_node *node,
                             uint8_t ret_fingerprint[KHO_FINGERPRINT_SIZE])
{
    int fd = node_connect(node, revoker->connection->deadline_ms);
    if (fd < 0)
        return false;
    SSL *tls = abort_if_null(SSL_new(credentials_tls_context(revoker->own)));
    bool known = SSL_set_fd(tls, fd) == 1 && SSL_connect(tls) == 1 &&
                 certificate_fingerprint(SSL_get0_peer_certificate(tls), ret_fingerprint) == 0;
    SSL_free(tls);
    ERR_clear_error();
    close(fd);
    return known;
}

/* Refuses the key that the map authority uses, because nobody could change the map afterwards. It
 * also fails if that node cannot be asked for its key. `force` skips the check. */
static int check_not_authority(const struct revoker *revoker, const char *path,
                               const struct principal *principal, struct ops_error *error)
{
    struct kho_map map = policy_map(revoker->connection);
    struct kho_map_node node;
    uint8_t in_use[KHO_FINGERPRINT_SIZE];
    if (map.in_etcd || principal->role != KHO_ROLE_NODE || revoker->force)
        return 0;

    kho_map_node(&map, map.authority, &node);
    if (strcmp(node.name, principal->name) != 0)
        return 0;

    if (!node_fingerprint(revoker, &node, in_use))
        return ops_fail(error, KHO_EAUTHORITYUNREACHABLE,
                        "%s: cannot find out whether the map authority %s still uses this key; "
                        "check that node with 'kho status'",
                        path, node.name);
    if (memcmp(in_use, principal->fingerprint, sizeof in_use) != 0)
        return 0;

    return ops_fail(error, -EBUSY,
                    "%s: node %s is the map authority and uses this key, so the map could not "
                    "be changed any more; first renew and install its certificate ('kho cert "
                    "issue node %s') and revoke the old copy in issued/, or move the "
                    "authority ('kho cluster set-authority'); --force revokes it anyway",
                    path, node.name, shell_with_options(node.name, "--renew").text);
}

/* --- Revoking --------------------------------------------------------------------------------- */

static bool has_expired(const struct principal *principal)
{
    return principal->not_after_s < (uint64_t)time(NULL);
}

int revoker_init(struct revoker *revoker, struct ops_error *error)
{
    char cause[CREDENTIALS_ERROR_SIZE];
    struct kho_map map = policy_map(revoker->connection);
    const char *certs = target_certs(&revoker->connection->target);
    /* A secured cluster accepts no connection without a certificate. */
    if (rules_counts(&map).level == KHO_SECURITY_OFF || certs == NULL)
        return ops_fail(error, KHO_EDENIED, "cannot revoke a certificate: %s", POLICY_NOT_SECURED);
    int rc = credentials_load(certs, NULL, (uint64_t)time(NULL), &revoker->own, cause);
    return rc != 0 ? ops_fail(error, rc, "%s", cause) : 0;
}

void revoker_fini(struct revoker *revoker)
{
    path_list_fini(&revoker->remaining);
    credentials_unref(revoker->own);
}

/* Reads the principal of a certificate that the cluster's CA has issued. Its `not_after_s` becomes
 * that of the last certificate with the same key, as far as the CA's directory shows it. */
static int read_genuine(const struct revoker *revoker, const char *path,
                        struct principal *ret_principal, struct ops_error *error)
{
    char cause[CREDENTIALS_ERROR_SIZE], ignored[CREDENTIALS_ERROR_SIZE];
    struct cert_path ca;
    int rc = credentials_read_issued(revoker->own, path, ret_principal, cause);

    /* Only the admin's own CA can vouch for a certificate that the admin cannot verify. */
    bool has_ca = ca_find(path, &ca);
    if (has_ca && rc != 0)
        has_ca = rc == KHO_ECERTISSUER &&
                 ca_is_own(ca.text, target_certs(&revoker->connection->target)) &&
                 credentials_read_principal(path, ret_principal, ignored) == 0;

    uint64_t copy_expiry_s = has_ca ? ca_key_expiry_s(ca.text, ret_principal) : 0;
    if (rc != 0 && copy_expiry_s == 0)
        return ops_fail(error, rc, "%s", cause);

    if (rc != 0 || copy_expiry_s > ret_principal->not_after_s)
        ret_principal->not_after_s = copy_expiry_s;
    return 0;
}

/* Returns true if the nodes refuse the certificate for its age. This machine's clock may be ahead,
 * so theirs must agree. */
static bool nodes_find_expired(const struct revoker *revoker, const struct principal *principal)
{
    return has_expired(principal) &&
           principal->not_after_s < connection_date_ms(revoker->connection) / 1000;
}

const char *confined_key(const uint8_t fingerprint[KHO_FINGERPRINT_SIZE],
                         char ret_key[CONFINED_KEY_SIZE])
{
    char text[2 * KHO_FINGERPRINT_SIZE + 1];
    hex_encode(fingerprint, KHO_FINGERPRINT_SIZE, text);
    snprintf(ret_key, CONFINED_KEY_SIZE, "confined/%s", text);
    return ret_key;
}

/* Marks the key as confined if it is a mirror's. Returns 0 or an error of the cluster. */
static int mark_if_confined(struct connection *connection, const struct principal *principal)
{
    char key[CONFINED_KEY_SIZE];
    if (principal->role != KHO_ROLE_ADMIN ||
        (strcmp(principal->name, "mirror") != 0 &&
         strncmp(principal->name, "mirror-", strlen("mirror-")) != 0))
        return 0;

    int rc = connection_has_collection(connection, HEALTH_COLLECTION)
                 ? 0
                 : connection_create_collection(connection, HEALTH_COLLECTION);
    return rc != 0 ? rc : reserved_store(connection, confined_key(principal->fingerprint, key), "");
}

int revoker_revoke(const struct revoker *revoker, const char *path,
                   struct revocation *ret_revocation, struct ops_error *error)
{
    struct principal *principal = &ret_revocation->principal;
    *ret_revocation = (struct revocation){0};

    int rc = read_genuine(revoker, path, principal, error);
    if (rc != 0)
        return rc;
    if (!revoker->force && nodes_find_expired(revoker, principal)) {
        ret_revocation->skipped = "it has expired";
        return 0;
    }

    struct kho_security_change change = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = principal->not_after_s};
    memcpy(change.revocation.fingerprint, principal->fingerprint, KHO_FINGERPRINT_SIZE);

    /* The mark comes first, so that no mirror sees the revocation without it. The key may be
     * stolen, so a failure must not prevent the revocation. */
    ret_revocation->unmarked = mark_if_confined(revoker->connection, principal);
    rc = check_not_authority(revoker, path, principal, error);
    return rc != 0 ? rc
                   : policy_commit(revoker->connection, change, &ret_revocation->changed, error);
}

static bool is_among(const struct kho_revocation *revocations, size_t count, const uint8_t *key)
{
    for (size_t i = 0; i < count; i++)
        if (memcmp(revocations[i].fingerprint, key, KHO_FINGERPRINT_SIZE) == 0)
            return true;
    return false;
}

int revocations_check_unused(struct connection *connection,
                             const struct kho_revocation *revocations, size_t count,
                             struct ops_error *error)
{
    struct revoker revoker = {.connection = connection};
    struct kho_map map = policy_map(connection);
    int rc = revoker_init(&revoker, error);
    if (rc == 0 && is_among(revocations, count, credentials_crypto(revoker.own)->self.fingerprint))
        rc = ops_fail(error, -EPERM,
                      "the policy revokes the key that you are using, so it would lock you out; "
                      "use a certificate with another key");

    for (uint32_t i = 0; rc == 0 && i < map.node_count; i++) {
        struct kho_map_node node;
        uint8_t key[KHO_FINGERPRINT_SIZE];
        kho_map_node(&map, i, &node);

        /* Only a node itself shows which key it presents, so an unreachable one passes. */
        if (node_fingerprint(&revoker, &node, key) && is_among(revocations, count, key))
            rc = ops_fail(error, -EPERM,
                          "the policy revokes the key that node %s is using; first give that node "
                          "a new certificate ('kho cert issue node %s')",
                          node.name, shell_with_options(node.name, "--renew").text);
    }

    revoker_fini(&revoker);
    return rc;
}

/* --- The certificates that remain ------------------------------------------------------------- */

static bool is_revoked(const struct kho_map *map, const struct principal *principal)
{
    for (uint32_t i = 0; i < rules_counts(map).revocation_count; i++) {
        struct kho_revocation revocation;
        kho_map_revocation(map, i, &revocation);
        if (memcmp(revocation.fingerprint, principal->fingerprint, KHO_FINGERPRINT_SIZE) == 0 &&
            revocation.until_s >= principal->not_after_s)
            return true;
    }
    return false;
}

static void add_if_valid(struct revoker *revoker, const char *file,
                         const struct ops_observer *observer)
{
    struct kho_map map = policy_map(revoker->connection);
    char cause[CREDENTIALS_ERROR_SIZE];
    struct principal principal;
    struct small_text until;
    for (size_t i = 0; i < revoker->remaining.count; i++)
        if (strcmp(revoker->remaining.paths[i], file) == 0)
            return;
    if (credentials_read_principal(file, &principal, cause) != 0 || has_expired(&principal) ||
        is_revoked(&map, &principal))
        return;

    *ARRAY_PUSH(revoker->remaining.paths, revoker->remaining.count) = abort_if_null(strdup(file));
    ops_warn(observer, "%s %s has another certificate that is not revoked, valid until %s: %s",
             kho_role_name(principal.role), principal.name,
             clock_time(principal.not_after_s * 1000, true, &until), strrchr(file, '/') + 1);
}

void revoker_find_remaining(struct revoker *revoker, const char *path,
                            const struct ops_observer *observer)
{
    struct path_list copies = {0};
    struct ops_error error;
    struct principal principal;
    struct cert_path ca;
    char cause[CREDENTIALS_ERROR_SIZE];
    if (!ca_find(path, &ca) || credentials_read_principal(path, &principal, cause) != 0)
        return;

    if (ca_list_copies(ca.text, principal.role, principal.name, &copies, &error) != 0)
        ops_warn(observer, "%s", error.message);
    for (size_t i = 0; i < copies.count; i++)
        add_if_valid(revoker, copies.paths[i], observer);
    path_list_fini(&copies);
}
