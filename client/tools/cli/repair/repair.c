/* repair.c: `kho repair` makes the replicas equal and clears damage markers, and `kho cluster
 * accept-loss` does so despite a loss. `kho expire` deletes the expired records. */
#include <errno.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/repair/accept_loss.h"
#include "client/tools/cli/repair/repair_report.h"
#include "client/tools/ops/collection/vacancies.h"
#include "client/tools/ops/copy/collection_name.h"
#include "client/tools/ops/repair/expiry.h"
#include "client/tools/program/jobs/repair_common.h"

static int repair_command(const struct args *args)
{
    struct repair_run run;
    struct kho_repair_options options = {
        .collection = args->word_count > 0 ? args->words[0] : NULL,
    };
    struct ops_error error;
    int code;
    if (!parse_max_rate(args, &options.bytes_per_second))
        return EXIT_USAGE;
    if (role_check(args, "certs", ROLES_ADMIN, &error) != 0)
        return report_failure(&error);
    if (args->command == &command_cluster_accept_loss)
        return accept_loss_run(args, &options);

    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;

    /* A seed's map may be older than the collection. */
    if (options.collection != NULL)
        connection_refresh_if_missing(connection, options.collection);

    repair_run_wait(connection, &options, &terminal_observer, &run);
    repair_run_show(args, &run);
    repair_run_fini(&run);

    code = exit_code_for_status(run.status);
    if (run.status == 0 && options.collection == NULL &&
        vacancies_adopt(connection, &terminal_observer, &error) != 0)
        code = report_failure(&error);
    connection_close(connection);
    return code;
}

static const struct option_spec repair_options[] = {MAX_RATE_OPTION, {NULL, NULL, NULL}};

const struct command command_repair = {
    .words = "repair",
    .arguments = "[COLLECTION]",
    .summary = "Make all replicas equal and clear damage markers.",
    .details =
        "A repair copies the records that differ between replicas, and sends the map to nodes that "
        "hold an older one. It then clears the damage markers, with which a node notes that it may "
        "have lost data. It is safe to run at any time, and to repeat. The exit code is 3 if a "
        "replica was unreachable, and 5 if records are lost.\n\n"
        "'kho-agent repair' repairs differences as they appear.",
    .examples = "kho repair\n"
                "kho repair notes --max-rate 20M",
    .options = repair_options,
    .run = repair_command,
    .needs_all_nodes = true,
};

static const struct option_spec loss_options[] = {MAX_RATE_OPTION, YES_OPTION, {NULL, NULL, NULL}};

const struct command command_cluster_accept_loss = {
    .words = "cluster accept-loss",
    .arguments = "[COLLECTION]",
    .summary = "Continue without the data that no repair can restore.",
    .details = "This is the last resort if too many replicas were lost at once. The command "
               "repairs what it can, lists what is or may be lost, and asks for confirmation.",
    .examples = "kho cluster accept-loss",
    .options = loss_options,
    .run = repair_command,
    .needs_all_nodes = true,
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

/* Returns true if a pass skips a selected collection in which records expire, and gets its name.
 * Unless it is named, a mirror's copy does not count, because it gets its source's deletions. */
static bool find_skipped(const struct connection *connection, const char *only,
                         char ret_name[COLLECTION_NAME_SIZE])
{
    struct kho_cluster_info info = {0};
    (void)kho_cluster(connection->client, &info);
    for (size_t i = 0; i < info.collection_count; i++) {
        const struct kho_collection_info *one = &info.collections[i];
        bool is_live = one->state == KHO_COLLECTION_LIVE;
        bool selected = only != NULL ? strcmp(one->name, only) == 0 : is_live;
        if (selected && (one->retention_s != 0 || one->expiry) && (!is_live || one->fenced)) {
            snprintf(ret_name, COLLECTION_NAME_SIZE, "%s", one->name);
            return true;
        }
    }
    return false;
}

static int expire_command(const struct args *args)
{
    struct expiry_lanes lanes = {.sum = {.only = args->word_count > 0 ? args->words[0] : NULL,
                                         .dry_run = args_flag(args, "plan"),
                                         .report = expire_progress}};
    struct expiry *expiry = &lanes.sum;
    struct ops_error error;
    int code;
    if (!parse_max_rate(args, &expiry->bytes_per_second))
        return EXIT_USAGE;
    if (role_check(args, "certs", ROLES_ADMIN, &error) != 0)
        return report_failure(&error);

    struct connection *connection = connection_open_admin(args, &code);
    if (connection == NULL)
        return code;

    char skipped[COLLECTION_NAME_SIZE];
    bool skips = find_skipped(connection, expiry->only, skipped);
    int rc = expiry_lanes_run(&lanes, connection);
    connection_close(connection);

    if (rc == KHO_ENOCOLLECTION)
        return report_no_collection(expiry->only);

    /* -ENOENT means that there is nothing to do, which is no failure. Any other error has kept the
     * pass from starting. The pass's own status is in its result. */
    if (rc == -ENOENT && !skips)
        report_message("no record can expire, because that needs a retention or expiry times; "
                       "see 'kho help collection set'");
    else if (rc != 0 && rc != -ENOENT)
        return report_error(rc, "cannot get the time from a majority of the nodes: %s",
                            kho_strerror(rc));

    expire_print(args, expiry);
    rc = expiry->result.status;
    if (rc != 0)
        return report_error(rc, "%s: %s", expiry->result.collection, kho_strerror(rc));
    if (skips)
        return report_error(OPS_EUNHEALTHY,
                            "%s was skipped, because it is fenced, a copy or in the trash; records "
                            "expire only where the services write them",
                            skipped);
    return EXIT_OK;
}

static const struct option_spec expire_options[] = {
    {"plan", NULL, "Count the expired records, but delete none."},
    {"max-rate", "SIZE",
     "Bytes read per second, or 'unlimited' (default: 64M). Unless it is unlimited, the command "
     "also pauses for most of the time."},
    LANES_OPTION,
    {NULL, NULL, NULL},
};

const struct command command_expire = {
    .words = "expire",
    .arguments = "[COLLECTION]",
    .summary = "Delete the records that have expired.",
    .details = "A record has expired if its own expiry time has passed, or if it is older than its "
               "collection's retention. The clocks of a majority of the nodes decide. A record "
               "that is written again meanwhile is not deleted. The command is safe to interrupt "
               "and to repeat. 'kho-agent repair' does the same once per hour.\n\n"
               "If an earlier pass has shown that nothing is due yet, the command reads and counts "
               "only the records that were written since. --plan always reads all.",
    .examples = "kho expire\n"
                "kho expire permits --plan",
    .options = expire_options,
    .run = expire_command,
};
