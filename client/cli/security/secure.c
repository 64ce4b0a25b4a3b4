/* secure.c: `kho cluster secure`, which signs the map and raises the security level.
 *
 * Enforcing cannot be undone, and cuts off every client without a certificate. The command
 * therefore first asks the nodes who is connected and what they would have denied. It refuses while
 * a client uses plaintext. */
#include <errno.h>

#include "client/cli/security/policy.h"
#include "client/cli/util/print.h"

/* What the nodes report before enforcing begins. */
struct preflight {
    struct waited_status waited;
    uint64_t plaintext; /* open connections without TLS */
    json_t *denials;
};

static void preflight_cb(struct kho *client, int status, const struct kho_principal *principals,
                         size_t count, void *arg)
{
    struct preflight *preflight = arg;
    for (size_t i = 0; status == 0 && i < count; i++) {
        const struct kho_principal *p = &principals[i];
        const char *role = kho_role_name(p->role);
        bool plaintext = p->role == KHO_ROLE_NONE;
        struct small_text denials;
        preflight->plaintext += plaintext ? p->connections : 0;
        if (p->denials == 0)
            continue;
        report_message("enforcing would have denied %s request%s of %s %s",
                       human_count(p->denials, &denials), plural(p->denials),
                       plaintext ? "plaintext" : role, plaintext ? "clients" : p->name);
        json_array_append_new(preflight->denials,
                              json_pack("{s:s, s:s, s:I}", "role", role, "name", p->name, "denials",
                                        (json_int_t)p->denials));
    }
    waited_status_cb(client, status, &preflight->waited);
}

/* Returns an exit code that is not 0 if the cluster should not enforce yet. */
static int preflight_run(struct connection *connection, bool force, struct preflight *preflight)
{
    int rc = kho_principals(connection->client, connection->deadline_ms, preflight_cb, preflight);
    if (rc == 0) {
        connection_wait(connection, &preflight->waited.done);
        rc = preflight->waited.status;
    }
    if (force || (rc == 0 && preflight->plaintext == 0))
        return EXIT_OK;
    if (rc != 0)
        return report_error(rc, "cannot list the clients that are connected: %s", kho_strerror(rc));
    return report_error(-EBUSY,
                        "the nodes have %llu open connection%s without TLS; give all clients "
                        "certificates first, or add --force to cut them off",
                        (unsigned long long)preflight->plaintext, plural(preflight->plaintext));
}

static int secure_commit(const struct args *args, struct connection *connection,
                         struct preflight *preflight)
{
    bool permissive = args_flag(args, "permissive"), force = args_flag(args, "force"), changed;
    struct kho_map map = policy_map(connection);
    bool begins_enforcing = !permissive && rules_counts(&map).level == KHO_SECURITY_PERMISSIVE;
    int code = begins_enforcing ? preflight_run(connection, force, preflight) : EXIT_OK;
    if (code != EXIT_OK)
        return code;
    /* An admin who only means to cut off plaintext must not also waive the check of the map. */
    struct kho_security_change change = {.action = KHO_SECURITY_SIGN,
                                         .level = permissive ? KHO_SECURITY_PERMISSIVE
                                                             : KHO_SECURITY_ENFORCED,
                                         .force = force && !begins_enforcing};
    int rc = policy_commit(connection, change, "sign the map", &changed);
    if (rc != 0)
        return exit_code_for_status(rc);
    map = policy_map(connection);
    enum kho_security level = rules_counts(&map).level;
    if (args_flag(args, "json"))
        policy_json_result(connection,
                           json_pack("{s:s, s:O}", "level", rules_level_name(level), "denials",
                                     preflight->denials),
                           changed);
    else
        printf("signed the map of epoch %llu with %u node%s; security is %s\n%s",
               (unsigned long long)map.epoch, map.node_count, plural(map.node_count),
               rules_level_name(level),
               level == KHO_SECURITY_PERMISSIVE
                   ? "next: give the clients certificates and grants, then run 'kho cluster "
                     "secure'\n"
                   : "");
    return EXIT_OK;
}

static int secure_run(const struct args *args)
{
    int code;
    static char accept[] = "accept";
    bool permissive = args_flag(args, "permissive");
    struct args opening = permissive ? args_with_default(args, "unsigned-map", accept) : *args;
    struct connection *connection = connection_open_admin(&opening, &code);
    if (connection == NULL && !permissive && code == exit_code_for_status(KHO_EUNSIGNED))
        report_message("if the map has never been signed, run this command with --permissive "
                       "first; if a rotation has removed the root of its signer, append the CA's "
                       "ca.old.pem to this admin's ca.pem for one run");
    if (connection == NULL)
        return code;
    struct preflight preflight = {.denials = exit_if_null(json_array())};
    code = secure_commit(args, connection, &preflight);
    json_decref(preflight.denials);
    connection_close(connection);
    return code;
}

static const struct option_spec secure_options[] = {
    {"permissive", NULL, "Sign the map, but only count what the nodes would deny."},
    {"force", NULL,
     "When enforcing begins, cut off the clients that use plaintext. Otherwise, sign a map whose "
     "signer has expired although no majority of the nodes holds it."},
    {NULL, NULL, NULL},
};

const struct command command_cluster_secure = {
    .words = "cluster secure",
    .arguments = "",
    .summary = "Sign the cluster map, and enforce TLS and grants.",
    .details = "The command needs an admin's certificate. These steps secure a running cluster "
               "without downtime. Restart each node with --certs. Run this command with "
               "--permissive. Give the clients certificates and grants. Then run it without "
               "--permissive, which cannot be undone.\n\n"
               "Only --permissive signs a map that has no signature yet, and it needs all nodes. "
               "Running the command again re-signs the map, for example after the last signer "
               "has expired. It never lowers the level.",
    .examples = "kho cluster secure --permissive --certs pki/admin/lan\n"
                "kho cluster secure --certs pki/admin/lan",
    .options = secure_options,
    .words_min = 0,
    .words_max = 0,
    .run = secure_run,
};
