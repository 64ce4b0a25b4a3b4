/* revoke.c: `kho cert revoke`, which adds the keys of certificates to the map's revocations.
 *
 * Each certificate is a change of its own, and one that fails does not stop the others. At the end,
 * the command names the certificates with which the same principals can still connect.
 *
 * A file may come from anyone, so it must be from one of the admin's CAs. A forged certificate
 * could combine a harmless name with the key of another admin or of a node, or with an early expiry
 * that would end the revocation. */
#include <errno.h>
#include <netdb.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <openssl/err.h>
#include <openssl/ssl.h>

#include <internal/security/credentials.h>

#include "client/cli/security/policy.h"
#include "client/cli/util/print.h"
#include "client/ops/pki/ca.h"

/* One run of the command. */
struct revoker {
    const struct args *args;
    struct connection *connection;
    struct credentials *own;
    bool changed;
    json_t *revoked, *skipped; /* the lists of the JSON result */
    json_t *remaining;         /* an object whose keys are the files that are still valid */
};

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
    SSL *tls = exit_if_null(SSL_new(credentials_tls_context(revoker->own)));
    bool known = SSL_set_fd(tls, fd) == 1 && SSL_connect(tls) == 1 &&
                 certificate_fingerprint(SSL_get0_peer_certificate(tls), ret_fingerprint) == 0;
    SSL_free(tls);
    ERR_clear_error();
    close(fd);
    return known;
}

/* Refuses the key that the map authority uses, because nobody could change the map afterwards.
 * Returns an exit code. */
static int check_not_authority(const struct revoker *revoker, const char *path,
                               const struct principal *principal)
{
    struct kho_map map = policy_map(revoker->connection);
    struct kho_map_node node;
    uint8_t in_use[KHO_FINGERPRINT_SIZE];
    if (map.in_etcd || principal->role != KHO_ROLE_NODE || args_flag(revoker->args, "force"))
        return EXIT_OK;
    kho_map_node(&map, map.authority, &node);
    if (strcmp(node.name, principal->name) != 0)
        return EXIT_OK;
    if (!node_fingerprint(revoker, &node, in_use))
        return report_error(KHO_EAUTHORITYUNREACHABLE,
                            "%s: cannot find out whether the map authority %s still uses this key; "
                            "check that node with 'kho status'",
                            path, node.name);
    if (memcmp(in_use, principal->fingerprint, sizeof in_use) != 0)
        return EXIT_OK;
    return report_error(-EBUSY,
                        "%s: node %s is the map authority and uses this key, so the map could not "
                        "be changed any more; first renew and install its certificate ('kho cert "
                        "issue node %s --renew') and revoke the old copy in issued/, or move the "
                        "authority ('kho cluster set-authority'); --force revokes it anyway",
                        path, node.name, node.name);
}

/* --- Revoking --------------------------------------------------------------------------------- */

static bool has_expired(const struct principal *principal)
{
    return principal->not_after_s < (uint64_t)time(NULL);
}

/* The functions in this section return an exit code. */

static int revoke_commit(struct revoker *revoker, const struct principal *principal)
{
    struct kho_security_change change = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = principal->not_after_s};
    const char *role = kho_role_name(principal->role);
    char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
    bool changed;
    memcpy(change.revocation.fingerprint, principal->fingerprint, KHO_FINGERPRINT_SIZE);
    hex_encode(principal->fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
    int rc = policy_commit(revoker->connection, change, "revoke the certificate", &changed);
    if (rc != 0)
        return exit_code_for_status(rc);
    revoker->changed |= changed;
    json_array_append_new(revoker->revoked,
                          json_pack("{s:s, s:s, s:s, s:I}", "role", role, "name", principal->name,
                                    "fingerprint", fingerprint, "until_s",
                                    (json_int_t)principal->not_after_s));
    if (!args_flag(revoker->args, "json"))
        printf("%s the key %.16s of %s %s\n", changed ? "revoked" : "the map already revokes",
               fingerprint, role, principal->name);
    return EXIT_OK;
}

static int skip(struct revoker *revoker, const char *path, const char *reason)
{
    report_message("skipped %s, because %s", path, reason);
    json_array_append_new(revoker->skipped, message_json(path));
    return EXIT_OK;
}

static int revoke_file(struct revoker *revoker, const char *path)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal principal;
    struct cert_path ca;
    int rc = credentials_read_issued(revoker->own, path, &principal, error);
    /* Only the CA knows that it has dropped a root. The admin's ca.pem may just lack a new one. */
    if (rc == KHO_ECERTISSUER && ca_find(path, &ca) && !ca_has_signed(ca.text, path))
        return skip(revoker, path, "its root is no longer in the CA's ca.pem");
    if (rc != 0)
        return report_error(rc, "%s", error);
    if (has_expired(&principal))
        return skip(revoker, path, "it has expired");
    int code = check_not_authority(revoker, path, &principal);
    return code != EXIT_OK ? code : revoke_commit(revoker, &principal);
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

static void note_if_valid(const char *file, void *arg)
{
    struct revoker *revoker = arg;
    struct kho_map map = policy_map(revoker->connection);
    char error[CREDENTIALS_ERROR_SIZE];
    struct principal principal;
    struct cert_path ca;
    struct small_text until;
    if (json_object_get(revoker->remaining, file) != NULL ||
        credentials_read_principal(file, &principal, error) != 0 || has_expired(&principal) ||
        is_revoked(&map, &principal) || !ca_find(file, &ca) || !ca_has_signed(ca.text, file))
        return;
    json_object_set_new_nocheck(revoker->remaining, file, json_null());
    report_message("%s %s has another certificate that is not revoked, valid until %s: %s",
                   kho_role_name(principal.role), principal.name,
                   clock_time(principal.not_after_s * 1000, true, &until), strrchr(file, '/') + 1);
}

/* Prints a space and one shell word on stderr. */
static void print_word(const char *word)
{
    fputs(" '", stderr);
    for (; *word != '\0'; word++) {
        if (*word == '\'')
            fputs("'\\'", stderr);
        fputc(*word, stderr);
    }
    fputc('\'', stderr);
}

/* Names the valid certificates that the CA has for the principals of the arguments, and prints the
 * command that revokes them. Returns their files as a JSON list. */
static json_t *report_remaining(struct revoker *revoker)
{
    static const char *const options[] = {"cluster", "dir", "etcd", "certs"};
    const struct args *args = revoker->args;
    json_t *files = exit_if_null(json_array());
    for (size_t i = 0; i < args->word_count; i++) {
        char error[CREDENTIALS_ERROR_SIZE];
        struct principal principal;
        struct cert_path ca;
        if (ca_find(args->words[i], &ca) &&
            credentials_read_principal(args->words[i], &principal, error) == 0)
            (void)ca_visit_copies(ca.text, principal.role, principal.name, note_if_valid, revoker);
    }
    if (json_object_size(revoker->remaining) == 0)
        return files;
    fputs("kho: to revoke what remains, run:\n  kho cert revoke", stderr);
    for (void *at = json_object_iter(revoker->remaining); at != NULL;
         at = json_object_iter_next(revoker->remaining, at)) {
        print_word(json_object_iter_key(at));
        json_array_append_new(files, message_json(json_object_iter_key(at)));
    }
    for (size_t i = 0; i < KHO_COUNT_OF(options); i++) {
        if (args_given(args, options[i])) {
            fprintf(stderr, " --%s", options[i]);
            print_word(args_text(args, options[i]));
        }
    }
    fputc('\n', stderr);
    return files;
}

/* --- The command ------------------------------------------------------------------------------ */

static int revoke_all(struct revoker *revoker)
{
    const struct args *args = revoker->args;
    int code = EXIT_OK;
    for (size_t i = 0; code != EXIT_UNAVAILABLE && i < args->word_count; i++)
        code = more_serious_exit_code(code, revoke_file(revoker, args->words[i]));
    /* After an error, the suggested command would fail in the same way. */
    json_t *remaining = code == EXIT_OK ? report_remaining(revoker) : NULL;
    if (args_flag(args, "json"))
        policy_json_result(revoker->connection,
                           json_pack("{s:O, s:O, s:O*}", "revoked", revoker->revoked, "skipped",
                                     revoker->skipped, "remaining", remaining),
                           revoker->changed);
    json_decref(remaining);
    return code;
}

/* Loads the admin's credentials. Returns an exit code. */
static int load_own(struct revoker *revoker)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct kho_map map = policy_map(revoker->connection);
    const char *certs = policy_certs(revoker->args, revoker->connection);
    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        return report_error(KHO_EDENIED, "cannot revoke a certificate: %s", POLICY_NOT_SECURED);
    if (certs == NULL)
        return report_error(KHO_EDENIED, "only an admin may revoke a certificate; name an admin's "
                                         "certificate directory with --certs");
    int rc = credentials_load(certs, NULL, (uint64_t)time(NULL), &revoker->own, error);
    return rc == 0 ? EXIT_OK : report_error(rc, "%s", error);
}

static int revoke_run(const struct args *args)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct revoker revoker = {.args = args,
                              .connection = connection,
                              .revoked = exit_if_null(json_array()),
                              .skipped = exit_if_null(json_array()),
                              .remaining = exit_if_null(json_object())};
    code = load_own(&revoker);
    if (code == EXIT_OK)
        code = revoke_all(&revoker);
    json_decref(revoker.revoked);
    json_decref(revoker.skipped);
    json_decref(revoker.remaining);
    credentials_unref(revoker.own);
    connection_close(connection);
    return code;
}

static const struct option_spec revoke_options[] = {
    {"force", NULL, "Revoke even the key that the map authority uses."},
    {NULL, NULL, NULL},
};

const struct command command_cert_revoke = {
    .words = "cert revoke",
    .arguments = "FILE|DIR...",
    .summary = "Make the cluster refuse the keys of certificates.",
    .details =
        "Each argument is a certificate from one of the cluster's CAs, or a certificate "
        "directory. The CA's directory has a copy of every certificate in issued/. Open "
        "connections with the key are closed. A revocation cannot be undone, so issue a "
        "certificate with a new key instead.\n\n"
        "A renewal leaves the older keys valid. For an argument within the CA's directory, the "
        "command therefore names the other valid certificates of the same principal. It skips "
        "certificates that have expired, or whose root that CA has dropped.\n\n"
        "A revocation lasts until its certificate expires. If several certificates have the same "
        "key, revoke the one that expires last. An admin cannot revoke its own key. Clients stop "
        "using a node whose key is revoked, so the command refuses the current key of the map "
        "authority. First renew that node's certificate, or move the authority.",
    .examples = "kho cert revoke pki/service/tax --certs pki/admin/lan\n"
                "kho cert revoke pki/issued/service.tax.*.pem --certs pki/admin/lan",
    .options = revoke_options,
    .words_min = 1,
    .words_max = -1,
    .run = revoke_run,
};
