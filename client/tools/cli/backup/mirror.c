/* mirror.c: the commands that bring a mirror up to date, or end it. */
#include <internal/base/clock.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/connect.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/security/plan_print.h"
#include "client/tools/ops/base/time_text.h"
#include "client/tools/ops/mirror/promote.h"
#include "client/tools/program/jobs/mirror_job.h"

static void promotion_print(FILE *out, const struct promotion *promotion)
{
    const struct policy_source *origin = &promotion->origin;
    struct time_text time;
    uint64_t now_ms = wall_clock_ms();
    for (size_t i = 0; i < promotion->copy_count; i++)
        fprintf(out, "%s has the source's writes up to %s\n", promotion->copies[i].name,
                time_with_age(promotion->copies[i].claim.state.copied_until_ms, now_ms, &time));
    if (origin->signer.name[0] != '\0')
        fprintf(out, "the source's policy was signed by %s at %s\n", origin->signer.name,
                time_with_age(origin->signed_ms, now_ms, &time));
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

/* Shows the plan of a promotion, and commits it if the admin confirms. Returns an exit code. */
static int carry_out(const struct args *args, struct promotion *promotion,
                     struct connection *connection)
{
    bool json = args_flag(args, "json"), dry_run = args_flag(args, "plan");
    size_t count = promotion->copy_count;
    struct ops_error error;

    /* With --json, the plan is text only if the user may be asked about it. */
    bool may_ask = !dry_run && !args_flag(args, "yes");
    if (!json || may_ask)
        promotion_print(json ? stderr : stdout, promotion);
    if (json && dry_run)
        print_json_result(promotion_json(promotion), false);

    if (promotion->refusal.status != 0)
        return report_failure(&promotion->refusal);
    if (dry_run) {
        connection_refresh(connection);
        return report_plan_obstacle(args, connection);
    }

    if (!confirm(args, "this ends the mirror of %zu collection%s, and lets services write here",
                 count, plural(count)))
        return EXIT_USAGE;
    if (promotion_commit(promotion, &error) != 0)
        return report_failure(&error);

    if (json)
        print_json_result(promotion_json(promotion), false);
    else
        printf("promoted %zu collection%s\n", count, plural(count));
    return report_withdrawal(connection);
}

static int promote(struct remote *remote, const struct args *args)
{
    char *cluster_options = cluster_options_text(args);
    const struct promotion_options options = {.names = mirror_names(args),
                                              .without_rules = args_flag(args, "no-rules"),
                                              .accept_grants = args_flag(args, "accept-grants"),
                                              .source_is_lost =
                                                  args_flag(args, "accept-lost-source"),
                                              .cluster_options = cluster_options,
                                              .observer = &terminal_observer};

    struct promotion promotion;
    struct ops_error error;
    int rc = promotion_init(&promotion, remote, &options, &error);
    int code = rc == 0 ? carry_out(args, &promotion, remote->connection) : report_failure(&error);

    promotion_fini(&promotion);
    free(cluster_options);
    return code;
}

static int forget(struct remote *remote, const struct args *args)
{
    struct ops_error error;
    bool changed;
    if (mirror_forget(remote, mirror_names(args), &changed, &error) != 0)
        return report_failure(&error);

    if (!changed)
        report_message("nothing to do: this cluster has already forgotten the mirror");
    if (args_flag(args, "json"))
        print_json_result(json_pack("{s:b}", "changed", changed), false);
    return EXIT_OK;
}

/* Runs `kho mirror promote` or `kho mirror forget`. */
static int end_mirror(const struct args *args)
{
    bool promoting = args->command == &command_mirror_promote;
    struct target target;
    struct remote remote;
    struct ops_error error;

    if (promoting && !certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;

    if (target_from_args(args, &target, &error) != 0) {
        /* Even an unreadable file is a mistake in the options here, and gets that exit code. */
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

static int sync_run(const struct args *args)
{
    struct mirror_job_state state = {.once = true, .observer = terminal_observer};
    struct ops_error error;
    if (args_flag(args, "same-people") && args->word_count == 0)
        return report_error(OPS_EUSAGE, "--same-people needs the names of the collections");
    return job_run(&mirror_job, args, &state, &error) == 0 ? EXIT_OK : report_failure(&error);
}

static const struct option_spec sync_options[] = {
    MIRROR_OPTIONS,
    {"take-over", NULL,
     "Replace the target's collections that are not this mirror's copies. Fence them first. They "
     "go to the trash, and their names keep their grants, except outdated ones."},
    {"reinstate", NULL,
     "Copy the records that the command lists, whose keys only the target has erased, if the "
     "source has stored them since."},
    {"listed", "DIGEST",
     "Confirm the keys that a refusal has listed, with the digest from that refusal. Separate the "
     "digests of several collections by commas."},
    {"same-people", NULL,
     "Declare that each COLLECTION and the target's unrelated one with its name are about the same "
     "people, so that they share their erasures and holds."},
    {NULL, NULL, NULL},
};

const struct command command_mirror_sync = {
    .words = "mirror sync",
    .arguments = "[COLLECTION...]",
    .summary = "Bring the copies in another cluster up to date.",
    .details = "Does the work of 'kho-agent mirror', and exits when the copies have every write "
               "from before this command. It fails if the source has nothing to copy. Without "
               "names, it also fails if --cluster and --to seem to be swapped.",
    .examples = "kho mirror sync --to 10.1.0.1:7700,10.1.0.2:7700",
    .options = sync_options,
    .rules = OPTION_RULES({"listed", OPTION_REQUIRES, "reinstate"}),
    .run = sync_run,
};

static const struct option_spec promote_options[] = {
    {"plan", NULL, "Show what would change, and change nothing."},
    {"accept-grants", NULL,
     "Adopt the source's grants and auditors, even those that the target has withdrawn (default: "
     "keep only those that both clusters have)."},
    {"accept-lost-source", NULL,
     "Promote although the source is not fenced, if it does not respond. Make sure first that no "
     "service can reach it. The target may then take over its backup directory."},
    {"no-rules", NULL, "Keep the target's grants, limits and revocations."},
    YES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_mirror_promote = {
    .words = "mirror promote",
    .arguments = "[COLLECTION...]",
    .summary = "End a mirror, and let services write to its copies.",
    .details = "Run it against the target. It asks the source whether that is fenced, and refuses "
               "if both sites could take writes. It verifies the source's "
               "policy, shows its signer, its date and the plan, and makes the copies writable in "
               "one change of the map.",
    .examples = "kho mirror promote people --accept-grants --plan --cluster 10.1.0.1:7700",
    .options = promote_options,
    .rules = OPTION_RULES({"accept-grants", OPTION_EXCLUDES, "no-rules"}),
    .run = end_mirror,
};

const struct command command_mirror_forget = {
    .words = "mirror forget",
    .arguments = "[COLLECTION...]",
    .summary = "Make a source stop watching a mirror that has ended.",
    .details = "Run it against the source; it refuses a mirror's target, and a cluster to which no "
               "such mirror has reported. Also remove the mirror's grants with 'kho grant rm', or "
               "'kho status' warns that it has never been reported.",
    .examples = "kho mirror forget people --cluster 10.0.0.1:7700",
    .run = end_mirror,
};
