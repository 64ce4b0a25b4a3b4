/* mirror.c: `kho mirror` runs the mirror job in the foreground, or ends a mirror. */
#include "client/agent/mirror/mirror_job.h"
#include "client/cli/common/commands.h"
#include "client/cli/output/print.h"
#include "client/cli/output/progress.h"
#include "client/ops/mirror/promote.h"

static int promote(struct remote *remote, const char *name, bool json, struct ops_error *error)
{
    struct small_text time;
    uint64_t until_ms;
    int rc = mirror_promote(remote, name, &until_ms, error);
    if (rc == 0 && json)
        print_json_result(
            json_pack("{s:s, s:I}", "collection", name, "copied_until_ms", (json_int_t)until_ms),
            false);
    else if (rc == 0)
        printf("promoted %s; it has the source's writes up to %s\n", name,
               clock_time(until_ms, true, &time));
    return rc;
}

static int forget(struct remote *remote, const char *name, bool json, struct ops_error *error)
{
    int rc = mirror_forget(remote, name, error);
    if (rc == 0 && json)
        print_json_result(json_pack("{s:s}", "collection", name), false);
    return rc;
}

static int end_mirror(const struct args *args, struct ops_error *error)
{
    bool promoting = args_flag(args, "promote");
    struct target target;
    struct remote remote;
    if (args_flag(args, "to") || args_flag(args, "config") ||
        (promoting && args_flag(args, "forget")))
        return ops_fail(error, OPS_EUSAGE,
                        "--promote and --forget exclude each other, --to and --config");
    if (remote_check_name(args->words[0], error) != 0 ||
        (promoting && role_check(args, "certs", ROLES_ADMIN, error) != 0))
        return error->status;
    if (target_from_args(args, &target, error) != 0)
        return error->status = OPS_EUSAGE;
    int rc = remote_init(&remote, &target, error);
    if (rc == 0)
        rc =
            (promoting ? promote : forget)(&remote, args->words[0], args_flag(args, "json"), error);
    remote_fini(&remote);
    target_fini(&target);
    return rc;
}

static int mirror_command(const struct args *args)
{
    struct ops_observer observer = terminal_observer;
    struct ops_error error;
    bool ends = args_flag(args, "promote") || args_flag(args, "forget");
    int rc = ends ? end_mirror(args, &error) : job_run(&mirror_job, args, &observer, &error);
    return rc == 0 ? EXIT_OK : report_failure(&error);
}

static const struct option_spec mirror_options[] = {
    MIRROR_OPTIONS,
    {"once", NULL, "Exit when the copy has every write from before this command."},
    {"take-over", NULL,
     "With --once: replace a collection in the target that is not this mirror's copy. That one is "
     "renamed to NAME.ID."},
    {"promote", NULL,
     "Run against the target: end the mirror, and make its copy an ordinary collection."},
    {"forget", NULL, "Run against the source: stop showing the lag of a mirror that has ended."},
    {NULL, NULL, NULL},
};

const struct command command_mirror = {
    .words = "mirror",
    .arguments = "NAME",
    .summary = "Keep a copy of a collection in another cluster.",
    .details =
        "Copies a collection to the target cluster, and then follows its changes "
        "until SIGTERM. The copy gets the same name once it is complete, and its records keep "
        "their versions. Services may read the copy, but must not write to it before it is "
        "promoted.\n\n"
        "The mirror stores its position in the target, so it can be killed, and started again on "
        "any machine. It waits for a cluster that is down. It refuses to run beside another mirror "
        "of the collection, or to write to a collection that it did not create. 'kho status' shows "
        "its lag, which is the span of writes that a failover would lose.",
    .examples = "kho mirror people --to 10.1.0.1:7700,10.1.0.2:7700\n"
                "kho mirror people --promote --cluster 10.1.0.1:7700",
    .options = mirror_options,
    .words_min = 1,
    .words_max = 1,
    .run = mirror_command,
};
