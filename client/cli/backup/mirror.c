/* mirror.c: `kho mirror` runs the mirror job in the foreground, or ends a mirror. */
#include "client/agent/mirror/mirror_job.h"
#include "client/cli/common/commands.h"
#include "client/cli/common/connect.h"
#include "client/cli/common/input.h"
#include "client/cli/output/print.h"
#include "client/cli/output/progress.h"
#include "client/cli/security/plan_print.h"
#include "client/ops/mirror/promote.h"

static void promotion_print(FILE *out, const struct promotion *promotion)
{
    const struct policy_source *origin = &promotion->origin;
    struct small_text time;
    for (size_t i = 0; i < promotion->copy_count; i++)
        fprintf(out, "%s has the source's writes up to %s\n", promotion->copies[i].name,
                clock_time(promotion->copies[i].claim.state.copied_until_ms, true, &time));
    if (origin->signer.name[0] != '\0')
        fprintf(out, "the source's policy was signed by %s at %s\n", origin->signer.name,
                clock_time(origin->signed_ms, true, &time));
    plan_print(out, &promotion->plan);
    fflush(out);
}

static json_t *promotion_json(const struct promotion *promotion)
{
    const struct policy_source *origin = &promotion->origin;
    json_t *copies = json_array();
    for (size_t i = 0; i < promotion->copy_count; i++)
        json_array_append_new(
            copies, json_pack("{s:s, s:I}", "name", promotion->copies[i].name, "copied_until_ms",
                              (json_int_t)promotion->copies[i].claim.state.copied_until_ms));
    return json_pack("{s:o, s:s?, s:I, s:o}", "collections", copies, "signer",
                     origin->signer.name[0] != '\0' ? origin->signer.name : NULL, "signed_at_ms",
                     (json_int_t)origin->signed_ms, "plan", plan_json(&promotion->plan));
}

static int promote(struct remote *remote, const struct args *args)
{
    char *cluster_options = cluster_options_text(args);
    const struct promotion_options options = {.names = mirror_names(args),
                                              .without_rules = args_flag(args, "without-rules"),
                                              .accept_grants = args_flag(args, "accept-grants"),
                                              .plan_only = args_flag(args, "plan"),
                                              .cluster_options = cluster_options,
                                              .observer = &terminal_observer};
    struct promotion promotion;
    struct ops_error error;
    bool json = args_flag(args, "json");
    int code = promotion_init(&promotion, remote, &options, &error) == 0 ? EXIT_OK
                                                                         : report_failure(&error);
    size_t count = promotion.copy_count;
    if (code == EXIT_OK && (!json || !(options.plan_only || args_flag(args, "yes"))))
        promotion_print(json ? stderr : stdout, &promotion);
    if (code == EXIT_OK && !options.plan_only) {
        if (!confirm(args, "this ends the mirror of %zu collection%s, and lets services write here",
                     count, plural(count)))
            code = EXIT_USAGE;
        else if (promotion_commit(&promotion, &error) != 0)
            code = report_failure(&error);
        else if (!json)
            printf("promoted %zu collection%s\n", count, plural(count));
    }
    if (code == EXIT_OK && json)
        print_json_result(promotion_json(&promotion), false);
    promotion_fini(&promotion);
    free(cluster_options);
    return code == EXIT_OK && !options.plan_only ? report_withdrawal(remote->connection) : code;
}

static int forget(struct remote *remote, const struct args *args)
{
    struct ops_error error;
    if (mirror_forget(remote, mirror_names(args), &error) != 0)
        return report_failure(&error);
    if (args_flag(args, "json"))
        print_json_result(json_object(), false);
    return EXIT_OK;
}

static int end_mirror(const struct args *args)
{
    bool promoting = args_flag(args, "promote");
    struct target target;
    struct remote remote;
    struct ops_error error;
    if (promoting && !certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    if (target_from_args(args, &target, &error) != 0) {
        error.status = OPS_EUSAGE;
        return report_failure(&error);
    }
    int code = remote_init(&remote, &target, &error) != 0
                   ? report_failure(&error)
                   : (promoting ? promote : forget)(&remote, args);
    remote_fini(&remote);
    target_fini(&target);
    return code;
}

static int mirror_command(const struct args *args)
{
    struct ops_observer observer = terminal_observer;
    struct ops_error error;
    bool promoting = args_flag(args, "promote"), forgetting = args_flag(args, "forget");
    int rules = args_flag(args, "accept-grants") + args_flag(args, "without-rules");
    if (promoting + forgetting + (args_flag(args, "to") || args_flag(args, "config")) > 1 ||
        rules > 1 || (!promoting && (args_flag(args, "plan") || rules > 0)))
        return report_error(OPS_EUSAGE,
                            "--promote and --forget exclude each other, --to and --config; --plan "
                            "and either --accept-grants or --without-rules require --promote");
    if (promoting || forgetting)
        return end_mirror(args);
    return job_run(&mirror_job, args, &observer, &error) == 0 ? EXIT_OK : report_failure(&error);
}

static const struct option_spec mirror_options[] = {
    MIRROR_OPTIONS,
    {"once", NULL, "Exit when the copies have every write from before this command."},
    {"take-over", NULL,
     "With --once: replace the target's collections that are not this mirror's copies. They go to "
     "the trash, and their names keep their grants, except outdated ones."},
    {"promote", NULL, "Run against the target: end the mirror, and apply the source's policy."},
    {"plan", NULL, "With --promote: show what would change, and change nothing."},
    {"accept-grants", NULL,
     "With --promote: adopt the source's grants and auditors, even those that the target has "
     "withdrawn (default: keep only those that both clusters have)."},
    {"without-rules", NULL, "With --promote: keep the target's grants, limits and revocations."},
    YES_OPTION,
    {"forget", NULL, "Run against the source: stop showing the lag of a mirror that has ended."},
    {NULL, NULL, NULL},
};

const struct command command_mirror = {
    .words = "mirror",
    .arguments = "[COLLECTION...]",
    .summary = "Keep copies of collections in another cluster.",
    .details =
        "Copies the collections, or all of them, to the target cluster, and then follows their "
        "changes until SIGTERM. A copy gets its name once it is complete. It has the source's "
        "versions, settings, holds and erasures. Until it is promoted, services cannot write to "
        "it, "
        "and nothing in it expires.\n\n"
        "The mirror stores its position in the target, so it can be killed, and started again on "
        "any machine. It waits for a cluster that is down. It refuses to run beside another mirror "
        "of a collection, or to write to one that it did not create or that was promoted. 'kho "
        "status' shows its lag, which is the span of writes that a failover would lose.\n\n"
        "--promote needs only the target. It verifies the source's policy, shows its signer, its "
        "date and the plan, and makes the copies writable in one change of the map.",
    .examples = "kho mirror --to 10.1.0.1:7700,10.1.0.2:7700\n"
                "kho mirror people --promote --accept-grants --plan --cluster 10.1.0.1:7700",
    .options = mirror_options,
    .run = mirror_command,
};
