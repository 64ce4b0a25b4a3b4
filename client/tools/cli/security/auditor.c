/* auditor.c: the commands `auditor add`, `rm` and `ls`, which edit and show the map's list of
 * auditors. They fail like every change of the map's security section (ops/policy/policy.h). */
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/security/policy_print.h"

static void print_changed(const struct connection *connection, const char *name, bool added)
{
    struct kho_map map = policy_map(connection);
    if (added)
        print_wrapped(stdout, 0, 0,
                      "auditor %s is listed; keep 'kho-agent audit' running with its "
                      "certificate, because a node refuses audited requests once its log is full",
                      name);
    else
        print_wrapped(
            stdout, 0, 0,
            "auditor %s is no longer listed; the nodes keep what it has not collected for 30 days",
            name);
    if (kho_map_auditor_count(&map) == 0)
        report_message("warning: no auditor is listed now, so the nodes keep all new audit entries "
                       "for 30 days, and a full log stops your services; list another auditor with "
                       "'kho auditor add'");
}

/* Returns false if `name` is the last auditor, and the user does not confirm its removal. */
static bool confirm_removal(const struct args *args, const struct connection *connection,
                            const char *name)
{
    struct kho_map map = policy_map(connection);
    if (kho_map_auditor_count(&map) > 1 || !rules_has_auditor(&map, name))
        return true;
    return confirm(args,
                   "%s is the last auditor, so a full audit log would stop your services for up "
                   "to 30 days, unless you list a successor with 'kho auditor add'",
                   name);
}

static int auditor_commit(const struct args *args, struct connection *connection,
                          struct kho_security_change *change)
{
    const char *name = change->auditor;
    struct ops_error error;
    bool changed;
    if (change->action == KHO_SECURITY_REMOVE_AUDITOR && !confirm_removal(args, connection, name))
        return EXIT_USAGE;

    if (policy_commit(connection, *change, &changed, &error) != 0)
        return report_failure(&error);

    if (!changed)
        report_unchanged();
    if (args_flag(args, "json"))
        policy_json_result(connection, json_pack("{s:s}", "auditor", name), changed);
    else
        print_changed(connection, name, change->action == KHO_SECURITY_ADD_AUDITOR);

    /* A node without the new map would still treat the removed auditor as listed. */
    return change->action == KHO_SECURITY_ADD_AUDITOR ? EXIT_OK : report_withdrawal(connection);
}

static int auditor_change(const struct args *args, struct kho_security_change change)
{
    if (!kho_principal_name_valid(args->words[0]))
        return report_error(OPS_EUSAGE,
                            "invalid auditor name '%s': use the name in its certificate, which "
                            "'kho cert show' prints",
                            args->words[0]);
    snprintf(change.auditor, sizeof change.auditor, "%s", args->words[0]);
    return policy_run(args, auditor_commit, &change);
}

static int auditor_add_run(const struct args *args)
{
    return auditor_change(args, (struct kho_security_change){.action = KHO_SECURITY_ADD_AUDITOR});
}

static int auditor_rm_run(const struct args *args)
{
    return auditor_change(args,
                          (struct kho_security_change){.action = KHO_SECURITY_REMOVE_AUDITOR});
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
        print_json_result(json_pack("{s:o}", "auditors", policy_auditors_json(&map)), true);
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
    .run = auditor_add_run,
};

const struct command command_auditor_rm = {
    .words = "auditor rm",
    .arguments = "NAME",
    .summary = "Remove an auditor from the list.",
    .details =
        "The nodes keep the blocks that the auditor has not collected for another 30 days, so "
        "that an admin cannot hide an access by removing it. Without another auditor, they also "
        "keep all new blocks for that time, and a full log stops your services, so add the "
        "successor first. Removing the last auditor needs confirmation. The removed "
        "auditor's certificate can still read the logs until it expires or is revoked.",
    .examples = "kho auditor rm inspectorate",
    .options = (const struct option_spec[]){YES_OPTION, {NULL, NULL, NULL}},
    .run = auditor_rm_run,
};

const struct command command_auditor_ls = {
    .words = "auditor ls",
    .arguments = "",
    .summary = "List the auditors.",
    .examples = "kho auditor ls",
    .run = auditor_ls_run,
};
