/* policy.c: `kho policy export` and `kho policy apply`, which keep the whole policy in a file.
 *
 * `apply` reads the whole file before it contacts the cluster, shows the plan, asks if the plan is
 * destructive, and commits it in one change of the map. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/security/plan_print.h"
#include "client/tools/cli/security/policy_file.h"
#include "client/tools/cli/security/policy_print.h"
#include "client/tools/ops/backup/repository/saved_map.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/harm.h"
#include "client/tools/ops/policy/lock_rules.h"
#include "client/tools/program/key_options.h"

/* Prints the policy of `map`, and returns the exit code. */
static int export_print(const struct args *args, const struct kho_map *map,
                        const struct kho_policy *policy)
{
    char *text = NULL;
    size_t len = 0;
    FILE *out = abort_if_null(open_memstream(&text, &len));
    policy_file_write(out, policy);
    if (fclose(out) != 0)
        exit_out_of_memory();

    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:s, s:I}", "policy", text, "epoch", (json_int_t)map->epoch),
                          false);
    else
        print_bytes(text, len);
    free(text);
    return EXIT_OK;
}

static int export_saved(const struct args *args, const char *dir)
{
    struct keyring keyring;
    struct point_buffer saved;
    struct kho_map map;
    struct kho_policy policy = {0};
    struct ops_error error;
    uint64_t until_ms = 0;

    if (!input_past_time(args, "trust-until", &until_ms))
        return EXIT_USAGE;
    if (key_options_load(args, &keyring, &error) != 0 ||
        saved_map_read(dir, &keyring, until_ms, &saved, &error) != 0)
        return report_failure(&error);

    int rc = kho_map_decode(saved.bytes, saved.len, &map);
    if (rc == 0)
        rc = policy_from_map(saved.bytes, saved.len, &policy);
    int code = rc == 0
                   ? export_print(args, &map, &policy)
                   : report_error(rc, "cannot read the policy in %s: %s", dir, kho_strerror(rc));
    if (code == EXIT_OK)
        report_message("no signature has been checked, so review this policy before you apply it");

    policy_fini(&policy);
    free(saved.bytes);
    return code;
}

static int export_run(const struct args *args)
{
    int code;
    if (args_given(args, "from"))
        return export_saved(args, args_text(args, "from"));

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    if (connection->refresh_error != 0)
        ops_incomplete(&terminal_observer, "the policy may be outdated: %s",
                       ops_strerror(connection->refresh_error));

    const struct kho_map map = policy_map(connection);
    struct kho_policy policy = policy_of_cluster(connection);
    code = export_print(args, &map, &policy);
    policy_fini(&policy);
    connection_close(connection);
    return code;
}

/* States a destructive effect. Returns true if the command is a dry run, or the user confirms. */
static bool accept_effect(const struct args *args, const char *effect)
{
    if (!args_flag(args, "plan"))
        return confirm(args, "%s", effect);
    report_message("%s", effect);
    return true;
}

/* Returns false if a job would lose a grant, and the user does not confirm that. A job is a service
 * that may report. Dropped collections, holds and those that the file lacks do not count. */
static bool accept_stopped_job(const struct args *args, const struct policy_plan *plan)
{
    char harm[HARM_TEXT_SIZE];
    for (size_t i = 0; i < plan->current.grant_count; i++) {
        const struct kho_grant *grant = &plan->current.grants[i].grant;
        const char *name = plan->current.grants[i].collection;
        bool counts = collection_is_reserved(name) ? strcmp(name, HEALTH_COLLECTION) == 0
                                                   : policy_collection(plan->wanted, name) != NULL;
        if (!counts || policy_grant(&plan->result, name, grant) != NULL ||
            policy_grant(&plan->current, HEALTH_COLLECTION, grant) == NULL)
            continue;
        snprintf(harm, sizeof harm,
                 "the job of the service %s would lose its grant on '%s' (if Ansible manages the "
                 "cluster, run its playbook policy.yml instead)",
                 grant->service, name);
        return accept_effect(args, harm);
    }
    return true;
}

/* Returns false if the plan has a destructive effect that the user does not confirm. */
static bool accept_effects(const struct args *args, struct connection *connection,
                           const struct policy_plan *plan)
{
    char harm[HARM_TEXT_SIZE];

    /* The checks may read whole collections. With --yes, only a plan has any use for their
     * results. */
    if (args_flag(args, "yes") && !args_flag(args, "plan"))
        return true;

    for (size_t i = 0; i < plan->result.collection_count; i++) {
        const struct kho_collection_info *next = &plan->result.collections[i];
        const struct kho_map map = policy_map(connection);
        if (lock_rules_describe(&map, policy_collection(&plan->current, next->name), next, harm) &&
            !accept_effect(args, harm))
            return false;
        if (harm_of_settings(connection, next->name, next,
                             KHO_SET_RETENTION | KHO_SET_EXPIRY | KHO_SET_QUOTA, &terminal_observer,
                             harm) &&
            !accept_effect(args, harm))
            return false;
    }

    bool removes_all_auditors = plan->current.auditor_count > 0 && plan->result.auditor_count == 0;
    if (removes_all_auditors &&
        !accept_effect(args, "the file has no auditor, so nobody would collect the audit log, "
                             "and a full log would stop your services for up to 30 days"))
        return false;

    bool removes_all_grants = plan->current.grant_count > 0 && plan->result.grant_count == 0;
    if (!removes_all_grants)
        return accept_stopped_job(args, plan);
    return accept_effect(args, "the file has no grants, so every service would lose its access");
}

/* Warns of each grant that has ended, because its date may be mistyped. */
static void note_ended_grants(const struct kho_policy *policy)
{
    for (size_t i = 0; i < policy->grant_count; i++)
        if (policy->grants[i].grant.until_s <= (uint64_t)time(NULL))
            report_message("the grant of %s on '%s' has ended, so it gives no rights",
                           policy->grants[i].grant.service, policy->grants[i].collection);
}

static int apply_plan(const struct args *args, struct connection *connection,
                      const struct policy_plan *plan)
{
    bool dry = args_flag(args, "plan"), json = args_flag(args, "json");
    struct ops_error error;
    if (!json)
        plan_print(stdout, plan);

    /* A plan that could not be shown must not be applied. */
    if (!print_flush())
        return EXIT_OTHER;

    note_ended_grants(&plan->result);
    if (!accept_effects(args, connection, plan))
        return EXIT_USAGE;

    if (!dry && policy_plan_apply(plan, connection, &error) != 0)
        return report_failure(&error);

    size_t count = plan->change_count;
    if (json)
        policy_json_result(connection,
                           json_pack("{s:b, s:I, s:o}", "planned", dry, "changes",
                                     (json_int_t)count, "steps", plan_json(plan)),
                           !dry && count > 0);
    else if (count == 0)
        printf("nothing to change\n");
    else
        printf("%s %zu change%s\n", dry ? "would apply" : "applied", count, plural(count));

    /* Even a run without changes checks the nodes, because an earlier one may have missed some. */
    return dry ? report_plan_obstacle(args, connection) : report_withdrawal(connection);
}

static int apply_file(const struct args *args, const struct policy_file *file)
{
    int code;

    /* Anybody may see the plan, and is refused only afterwards. */
    if (!args_flag(args, "plan") && !certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    struct policy_plan plan;
    struct ops_error error;
    int rc = policy_plan_init(&plan, connection, &file->policy,
                              POLICY_REPLACE_CLUSTER_WIDE | POLICY_REPLACE_GRANTS, &error);

    /* If one entry is at fault, the error gets that entry's line in the file. */
    if (plan.refused.word != NULL)
        ops_fail(&error, rc, "%s, line %d: %s", args->words[0],
                 policy_file_line(file, &plan.refused), error.message);

    code = rc == 0 ? apply_plan(args, connection, &plan) : report_failure(&error);

    /* If the authority node is down, this says how to replace it, because a revocation may be
     * urgent. */
    code = report_way_out(args, connection, code);

    policy_plan_fini(&plan);
    connection_close(connection);
    return code;
}

static int apply_run(const struct args *args)
{
    const char *path = args->words[0];
    FILE *in = strcmp(path, "-") == 0 ? stdin : fopen(path, "re");
    if (in == NULL)
        return report_error(OPS_EUSAGE, "cannot read %s: %s", path, strerror(errno));
    struct policy_file file;
    struct ops_error error;
    int rc = policy_file_read(&file, in, path, &error);
    if (in != stdin)
        fclose(in);
    int code = rc == 0 ? apply_file(args, &file) : report_failure(&error);
    policy_file_fini(&file);
    return code;
}

static const struct option_spec export_options[] = {
    {"from", "DIR", "Print the latest policy in this backup directory. This needs no cluster."},
    {"trust-until", "WHEN", "With --from: ignore what was not saved before this time."},
    KEY_OPTIONS("With --from: decrypt with"),
    {NULL, NULL, NULL},
};

const struct command command_policy_export = {
    .words = "policy export",
    .arguments = "",
    .summary = "Print the collections and all rules as a policy file.",
    .details = "The file has the collections with their settings, the grants, limits, auditors, "
               "revocations and holds. Its order is stable, so it can be kept in version control.",
    .examples = "kho policy export > policy.conf",
    .options = export_options,
    .rules = OPTION_RULES(
        {"trust-until", OPTION_REQUIRES, "from"}, {"key-file", OPTION_REQUIRES, "from"},
        {"key-credential", OPTION_REQUIRES, "from"}, {"key-command", OPTION_REQUIRES, "from"}),
    .run = export_run,
};

static const struct option_spec apply_options[] = {
    {"plan", NULL, "Show the difference, and change nothing."},
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_policy_apply = {
    .words = "policy apply",
    .arguments = "FILE",
    .summary = "Make the cluster match a policy file.",
    .details =
        "All changes take effect at once. Grants, limits and auditors that the file lacks are "
        "removed. The command never drops a collection, lifts a hold or undoes a revocation. "
        "With - as FILE, it reads standard input.\n\n"
        "The section [cluster] has the lines 'auditor = NAME', 'limit = SERVICE ops=N bytes=SIZE' "
        "and "
        "'revoke = FINGERPRINT until=DATE'. A section [collection NAME] has the lines "
        "'grant = SERVICE purpose=TEXT rights=RIGHTS until=DATE', and the settings audit, "
        "compression, "
        "expiry, keep-deletes, objects, quota, replicas, retention and separator, as in 'kho "
        "collection "
        "create'. "
        "An omitted setting gets its default. Dates are in UTC. The last line is [end].\n\n"
        "Write an unusual separator as % and its hexadecimal code, such as %3B. A grant's date is "
        "the last day on which it is valid. The file cannot change replicas, separator or objects "
        "of an existing collection.",
    .examples = "kho policy apply policy.conf --plan\n"
                "kho policy apply policy.conf",
    .options = apply_options,
    .run = apply_run,
};
