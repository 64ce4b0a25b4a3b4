/* auditor.c: the commands `auditor add`, `rm` and `ls`, which edit and show the map's list of
 * auditors. They fail like every change of the map's security section (policy.c). */
#include "client/cli/security/policy.h"
#include "client/cli/util/print.h"

static void print_changed(const struct connection *connection, const char *name, bool added)
{
    struct kho_map map = policy_map(connection);
    if (added)
        print_wrapped(stdout, 0, 0,
                      "auditor %s is listed; keep 'kho audit collect' running with its "
                      "certificate, because a node refuses audited requests once its log is full",
                      name);
    else
        printf("auditor %s is no longer listed\n", name);
    if (kho_map_auditor_count(&map) == 0)
        report_message("no auditor is listed now, so nobody is known to keep the audit log");
}

/* Returns an exit code. */
static int auditor_commit(const struct args *args, struct connection *connection, bool add)
{
    const char *name = args->words[0];
    struct kho_map map = policy_map(connection);
    struct kho_security_change change = {.action = add ? KHO_SECURITY_ADD_AUDITOR
                                                       : KHO_SECURITY_REMOVE_AUDITOR};
    bool changed;
    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        return report_error(KHO_EUNSIGNED, "%s", POLICY_NOT_SECURED);
    if (!add && !rules_has_auditor(&map, name) && connection->refresh_error == 0)
        return report_error(KHO_ENOTFOUND, "auditor %s is not listed; see 'kho auditor ls'", name);
    snprintf(change.auditor, sizeof change.auditor, "%s", name);
    int rc =
        policy_commit(connection, change, add ? "add the auditor" : "remove the auditor", &changed);
    if (rc != 0)
        return exit_code_for_status(rc);
    if (!changed)
        report_unchanged();
    if (args_flag(args, "json"))
        policy_json_result(connection, json_pack("{s:s}", "auditor", name), changed);
    else
        print_changed(connection, name, add);
    return EXIT_OK;
}

static int auditor_change(const struct args *args, bool add)
{
    int code;
    if (!kho_principal_name_valid(args->words[0])) {
        report_message("invalid auditor name '%s': use the name in its certificate, which 'kho "
                       "cert show' prints",
                       args->words[0]);
        return EXIT_USAGE;
    }
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    code = auditor_commit(args, connection, add);
    connection_close(connection);
    return code;
}

static int auditor_add_run(const struct args *args)
{
    return auditor_change(args, true);
}

static int auditor_rm_run(const struct args *args)
{
    return auditor_change(args, false);
}

static int auditor_ls_run(const struct args *args)
{
    int code;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    struct kho_map map = policy_map(connection);
    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        report_message("%s", POLICY_NOT_SECURED);
    else if (kho_map_auditor_count(&map) == 0)
        report_message("no auditor is listed; see 'kho help auditor add'");
    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:o}", "auditors", rules_auditors_json(&map)), true);
    else
        policy_print_auditors(&map, false);
    connection_close(connection);
    return EXIT_OK;
}

const struct command command_auditor_add = {
    .words = "auditor add",
    .arguments = "NAME",
    .summary = "Make the nodes keep their audit logs for an auditor.",
    .details =
        "NAME is the name in the auditor's certificate. Any auditor may read the logs, but a "
        "node keeps each block only until every listed auditor has collected it. If one of "
        "them stops collecting, the logs fill up, and the nodes then refuse audited "
        "requests. Without a listed auditor, a node drops its oldest blocks instead. The "
        "map lists up to 8 auditors.",
    .examples = "kho auditor add inspectorate",
    .words_min = 1,
    .words_max = 1,
    .run = auditor_add_run,
};

const struct command command_auditor_rm = {
    .words = "auditor rm",
    .arguments = "NAME",
    .summary = "Remove an auditor from the list.",
    .details =
        "The nodes keep the blocks that the auditor has not collected for another 30 days, so "
        "that an admin cannot hide an access by removing it. Its certificate can still read "
        "the logs until it expires or is revoked.",
    .examples = "kho auditor rm inspectorate",
    .words_min = 1,
    .words_max = 1,
    .run = auditor_rm_run,
};

const struct command command_auditor_ls = {
    .words = "auditor ls",
    .arguments = "",
    .summary = "List the auditors.",
    .examples = "kho auditor ls",
    .words_min = 0,
    .words_max = 0,
    .run = auditor_ls_run,
};
