/* sign.c: `kho cluster sign`, which signs the map of a secured cluster again. */
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/security/policy_print.h"

static int sign_run(const struct args *args)
{
    int code;
    bool changed;
    struct ops_error error;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL && code == exit_code_for_status(KHO_EUNSIGNED))
        report_message("if a rotation has removed the root of the map's signer, append the CA's "
                       "ca.old.pem to this admin's ca.pem for one run");
    if (connection == NULL)
        return code;

    struct kho_security_change change = {.action = KHO_SECURITY_SIGN,
                                         .force = args_flag(args, "force")};
    int rc = policy_commit(connection, change, &changed, &error);
    if (rc == 0 && args_flag(args, "json"))
        policy_json_result(connection, json_object(), changed);
    else if (rc == 0)
        printf("signed the map of epoch %llu\n", (unsigned long long)policy_map(connection).epoch);

    connection_close(connection);
    return rc == 0 ? EXIT_OK : report_failure(&error);
}

static const struct option_spec sign_options[] = {
    {"force", NULL,
     "Sign a map whose signer has expired although no majority of the nodes holds it."},
    {NULL, NULL, NULL},
};

const struct command command_cluster_sign = {
    .words = "cluster sign",
    .arguments = "",
    .summary = "Sign the map of a secured cluster again.",
    .details = "The command needs an admin's certificate. Run it if the certificate of the map's "
               "last signer expires, or during a rotation of the CA.",
    .examples = "kho cluster sign --certs pki/admin/lan",
    .options = sign_options,
    .run = sign_run,
};
