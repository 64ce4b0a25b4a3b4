/* repair.c: `kho repair` makes the replicas equal and clears damage markers. It runs once, as a
 * daemon (agent/repair/), or to accept a loss (accept_loss.c). `kho expire` runs the daemon's
 * other job, the deletion of expired records (ops/repair/expiry.h), once. */
#include <errno.h>

#include "client/agent/repair/repair.h"
#include "client/cli/common/commands.h"
#include "client/cli/output/print.h"
#include "client/cli/repair/accept_loss.h"
#include "client/cli/repair/repair_report.h"
#include "client/ops/repair/expiry.h"

/* Returns true, after printing an error, if an option lacks another that it needs, or conflicts
 * with one. */
static bool has_option_conflict(const struct args *args)
{
    static const struct {
        const char *option, *required;
    } dependencies[] = {{"interval", "watch"}, {"auto-replace", "watch"}, {"standby", "watch"},
                        {"config", "watch"},   {"log-level", "watch"},    {"sweep-grace", "watch"},
                        {"yes", "accept-loss"}};
    for (size_t i = 0; i < sizeof dependencies / sizeof dependencies[0]; i++) {
        if (args_text(args, dependencies[i].option) == NULL ||
            args_flag(args, dependencies[i].required))
            continue;
        report_message("--%s requires --%s", dependencies[i].option, dependencies[i].required);
        return true;
    }
    if (args_flag(args, "watch") && args_flag(args, "accept-loss")) {
        report_message(
            "--accept-loss cannot be combined with --watch, because a person must review the loss");
        return true;
    }
    return false;
}

static int repair_command(const struct args *args)
{
    struct repair_run run;
    struct kho_repair_options options = {
        .struct_size = sizeof options,
        .collection = args->word_count > 0 ? args->words[0] : NULL,
    };
    struct ops_error error;
    int code;
    if (has_option_conflict(args))
        return EXIT_USAGE;
    if (args_flag(args, "watch"))
        return job_run(&repair_job, args, NULL, &error) == 0 ? EXIT_OK : report_failure(&error);
    if (!parse_max_rate(args, &options.bytes_per_second))
        return EXIT_USAGE;
    if (role_check(args, "certs", ROLES_ADMIN, &error) != 0)
        return report_failure(&error);
    if (args_flag(args, "accept-loss"))
        return accept_loss_run(args, &options);
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    if (options.collection != NULL)
        connection_refresh_if_missing(connection, options.collection);
    repair_run_wait(connection, &options, &terminal_observer, &run);
    repair_run_show(args, &run);
    repair_run_fini(&run);
    connection_close(connection);
    return exit_code_for_status(run.status);
}

static const struct option_spec repair_options[] = {
    MAX_RATE_OPTION,
    {"accept-loss", NULL, "List what is or may be lost, and continue with the remaining data."},
    {"yes", NULL, "With --accept-loss: do not ask for confirmation."},
    {"watch", NULL, "Repair differences as they appear, until SIGTERM. The options below need it."},
    REPAIR_JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct command command_repair = {
    .words = "repair",
    .arguments = "[COLLECTION]",
    .summary = "Make all replicas equal and clear damage markers.",
    .details =
        "A repair copies the records that differ between replicas, and sends the map to nodes that "
        "hold an older one. It then clears the damage markers, with which a node notes that it may "
        "have lost data. It is safe to run at any time, and to repeat. The exit code is 3 if a "
        "replica was unreachable, and 5 if records are lost.\n\n"
        "--watch runs the repair job in the foreground; see 'kho-agent help repair'.\n\n"
        "--accept-loss is the last resort if too many replicas were lost at once. It lists what is "
        "or may be lost, asks for confirmation, and continues with the remaining data.",
    .examples = "kho repair\n"
                "kho repair notes --max-rate 20M\n"
                "kho repair --watch --auto-replace 2h --standby 10.0.0.4:7700",
    .options = repair_options,
    .run = repair_command,
};

/* --- Expire ----------------------------------------------------------------------------------- */

static void expire_progress(struct expiry *expiry)
{
    const struct ops_progress progress = {
        .what = "expire", .records = expiry->result.records, .bytes = expiry->result.bytes};
    ops_progress(&terminal_observer, expiry->idle ? NULL : &progress);
}

static void expire_print(const struct args *args, const struct expiry *expiry)
{
    const struct expiry_result *result = &expiry->result;
    struct small_text records, expired, deleted, changed, failed;
    if (args_flag(args, "json")) {
        print_json_result(expiry_result_json(result), false);
        return;
    }
    printf("%s of %s records expired", human_count(result->expired, &expired),
           human_count(result->records, &records));
    if (expiry->dry_run)
        puts("; nothing was deleted");
    else
        printf(": %s deleted, %s written again meanwhile, %s failed\n",
               human_count(result->deleted, &deleted), human_count(result->changed, &changed),
               human_count(result->failed, &failed));
}

static int expire_command(const struct args *args)
{
    struct expiry expiry = {.only = args->word_count > 0 ? args->words[0] : NULL,
                            .dry_run = args_flag(args, "dry-run"),
                            .report = expire_progress};
    struct ops_error error;
    int code;
    if (!parse_max_rate(args, &expiry.bytes_per_second))
        return EXIT_USAGE;
    if (role_check(args, "certs", ROLES_ADMIN, &error) != 0)
        return report_failure(&error);
    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;
    expiry_init(&expiry, connection);
    int rc = expiry_run(&expiry);
    expiry_fini(&expiry);
    connection_close(connection);
    if (rc == KHO_ENOCOLLECTION)
        return report_no_collection(expiry.only);
    if (rc == -ENOENT)
        report_message("no record can expire, because that needs a retention or expiry times; "
                       "see 'kho help collection set'");
    else if (rc != 0)
        return report_error(rc, "cannot get the time from a majority of the nodes: %s",
                            kho_strerror(rc));
    expire_print(args, &expiry);
    rc = expiry.result.status;
    return rc != 0 ? report_error(rc, "%s: %s", expiry.result.collection, kho_strerror(rc))
                   : EXIT_OK;
}

static const struct option_spec expire_options[] = {
    {"dry-run", NULL, "Count the expired records, but delete none."},
    {"max-rate", "SIZE",
     "Bytes read per second, or 'unlimited' (default: 64M). Unless it is unlimited, the command "
     "also pauses for most of the time."},
    {NULL, NULL, NULL},
};

const struct command command_expire = {
    .words = "expire",
    .arguments = "[COLLECTION]",
    .summary = "Delete the records that have expired.",
    .details = "A record has expired if its own expiry time has passed, or if it is older than its "
               "collection's retention. The clocks of a majority of the nodes decide. A record "
               "that is written again meanwhile is not deleted. The command is safe to interrupt "
               "and to repeat. 'kho repair --watch' does the same once per hour.",
    .examples = "kho expire\n"
                "kho expire permits --dry-run",
    .options = expire_options,
    .run = expire_command,
};
