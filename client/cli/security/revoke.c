/* revoke.c: `kho cert revoke`, which adds the key of a certificate to the map's revocations.
 *
 * The file may come from anyone, so it must be from one of the admin's CAs. A forged certificate
 * could combine a harmless name with the key of another admin or of a node, or with an early expiry
 * that would end the revocation. */
#include <time.h>

#include <security/credentials.h>

#include "client/cli/cluster/local_dir.h"
#include "client/cli/security/policy.h"
#include "client/cli/util/print.h"

static int revoke_commit(const struct args *args, struct connection *connection,
                         const struct principal *principal)
{
    struct kho_security_change change = {.action = KHO_SECURITY_REVOKE,
                                         .revocation.until_s = principal->not_after_s};
    const char *role = kho_role_name(principal->role);
    char fingerprint[2 * KHO_FINGERPRINT_SIZE + 1];
    bool changed;
    memcpy(change.revocation.fingerprint, principal->fingerprint, KHO_FINGERPRINT_SIZE);
    hex_encode(principal->fingerprint, KHO_FINGERPRINT_SIZE, fingerprint);
    int rc = policy_commit(connection, change, "revoke the certificate", &changed);
    if (rc != 0)
        return exit_code_for_status(rc);
    if (!changed)
        report_unchanged();
    struct kho_map map = policy_map(connection);
    if (rules_counts(&map).level != KHO_SECURITY_ENFORCED)
        report_message("the cluster is permissive, so it still serves anybody in plaintext; "
                       "enforce with 'kho cluster secure'");
    if (args_flag(args, "json"))
        policy_json_result(connection,
                           json_pack("{s:s, s:s, s:s, s:I}", "role", role, "name", principal->name,
                                     "fingerprint", fingerprint, "until_s",
                                     (json_int_t)principal->not_after_s),
                           changed);
    else
        printf("revoked the key %.16s of %s %s\n", fingerprint, role, principal->name);
    return EXIT_OK;
}

/* Reads the certificate to revoke. Returns an exit code. */
static int revoke_read(const struct args *args, const struct connection *connection,
                       struct principal *ret_principal)
{
    char error[CREDENTIALS_ERROR_SIZE];
    struct credentials *own = NULL;
    const char *certs = args_text(args, "certs");
    if (certs == NULL && connection->local_dir != NULL)
        certs = local_certs(connection->local_dir);
    if (certs == NULL)
        return report_error(KHO_EDENIED, "only an admin may revoke a certificate; name an admin's "
                                         "certificate directory with --certs");
    int rc = credentials_load(certs, NULL, (uint64_t)time(NULL), &own, error);
    if (rc == 0)
        rc = credentials_read_issued(own, args->words[0], ret_principal, error);
    credentials_unref(own);
    return rc == 0 ? EXIT_OK : report_error(rc, "%s", error);
}

static int revoke_run(const struct args *args)
{
    struct principal principal = {0};
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    code = revoke_read(args, connection, &principal);
    if (code == EXIT_OK)
        code = revoke_commit(args, connection, &principal);
    connection_close(connection);
    return code;
}

const struct command command_cert_revoke = {
    .words = "cert revoke",
    .arguments = "FILE|DIR",
    .summary = "Make the cluster refuse a certificate's key.",
    .details = "The argument is a certificate from one of the cluster's CAs, or a certificate "
               "directory. The CA's directory has a copy of every certificate in issued/. Open "
               "connections with the key are closed. A revocation cannot be undone, so issue a "
               "certificate with a new key instead.\n\n"
               "The revocation lasts until this certificate expires. If several certificates "
               "have the same key, revoke the one that expires last. An admin cannot revoke its "
               "own key. Clients stop using a node whose key is revoked, so move the map authority "
               "away from that node first.",
    .examples = "kho cert revoke pki/service/tax --certs pki/admin/lan",
    .words_min = 1,
    .words_max = 1,
    .run = revoke_run,
};
