/* backup.c: the commands that add points to a directory of backups, and that list, verify and prune
 * them. */
#include <signal.h>

#include <internal/base/clock.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/input.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/table.h"
#include "client/tools/ops/backup/check/check.h"
#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/program/jobs/backup_common.h"

/* The points that were written or checked, either as JSON or as a table. */
struct output {
    bool json;
    json_t *points, *policies, *removed;
    struct table table;
    int exit_code;
};

/* Adds a point to the output. A point without a collection holds the cluster's policy. */
static void done_cb(void *arg, const struct point *point)
{
    struct output *output = arg;
    struct table *table = &output->table;
    struct small_text text;
    if (output->json) {
        json_array_append_new(point->collection_id != 0 ? output->points : output->policies,
                              backup_point_json(point));
        return;
    }

    table_add(table, point->collection);
    table_addf(table, "%u", point->number);
    table_add(table, point->parent == 0 ? "full" : "incremental");
    table_add(table, clock_time(point->started_ms, true, &text));
    table_add(table, human_count(point->records, &text));
    table_add(table, human_bytes(point->size, &text));
    if (point->encrypted)
        table_addf(table, "%08x", point->key_id);
    else
        table_add(table, "-");
}

static void failed_cb(void *arg, const struct ops_error *failure)
{
    struct output *output = arg;
    output->exit_code = more_serious_exit_code(output->exit_code, report_failure(failure));
}

static void removed_cb(void *arg, const char *path)
{
    struct output *output = arg;
    json_array_append_new(output->removed, message_json(path));
    report_message("removed %s", path);
}

static bool proceed_cb(void *arg)
{
    (void)arg;
    return proceed_until_signal();
}

static int back_up(const struct args *args, struct backup_options *options, struct ops_error *error)
{
    struct target target;
    if (target_from_args(args, &target, error) != 0)
        return error->status = OPS_EUSAGE;
    signal(SIGXFSZ, SIG_IGN); /* a write beyond the file size limit then just returns an error */
    options->proceed = proceed_cb;
    int rc = backup_run(&target, options, error);
    target_fini(&target);
    return rc;
}

static int run_check(const struct args *args, struct check_options *options,
                     struct ops_error *error)
{
    struct target target;
    if (options->keep_s == 0 || args_flag(args, "own-clock"))
        return check_backups(options, error);

    int rc = target_from_args(args, &target, error);
    if (rc == 0) {
        rc = check_confirm_time(options, &target, error);
        target_fini(&target);
    }
    if (rc == 0)
        return check_backups(options, error);

    ops_detail(
        error,
        "pruning asks the cluster for the time; if this machine's clock is right, add --own-clock");
    return rc;
}

/* Runs `kho backup create`, or one of the commands that list, verify or prune the points. */
static int backup_command(const struct args *args)
{
    struct output output = {.json = args_flag(args, "json"), .exit_code = EXIT_OK};
    struct backup_options options = {.dir = args->words[0],
                                     .names = args->words + 1,
                                     .full = args_flag(args, "full"),
                                     .unencrypted = args_flag(args, "unencrypted"),
                                     .accept_new = args_flag(args, "accept-new"),
                                     .done = done_cb,
                                     .failed = failed_cb,
                                     .arg = &output,
                                     .observer = &terminal_observer};
    struct check_options check = {.backup = &options,
                                  .headers_only = args->command == &command_backup_ls,
                                  .now_ms = wall_clock_ms(),
                                  .removed = removed_cb};

    struct ops_error error;
    uint64_t lanes = 0;
    if (!args_period(args, "retention", DAY_S, &check.keep_s) ||
        !args_number(args, "lanes", 1, LANES_MAX, &lanes))
        return EXIT_USAGE;
    check.lanes = (unsigned)lanes;
    if (args->command == &command_backup_prune && check.keep_s == 0)
        return report_error(OPS_EUSAGE, "say what to keep, for example with --retention 30d");

    if (key_options_load(args, &options.keyring, &error) != 0)
        return report_failure(&error);

    output.points = abort_if_null(json_array());
    output.policies = abort_if_null(json_array());
    output.removed = abort_if_null(json_array());
    output.table = TABLE("COLLECTION", ">POINT", "KIND", "STARTED", ">RECORDS", ">SIZE", "KEY");

    /* A collection has many rows, so its name could not link the parts of a split table. */
    output.table.whole = true;

    int rc = args->command != &command_backup_create ? run_check(args, &check, &error)
                                                     : back_up(args, &options, &error);
    if (rc != 0)
        failed_cb(&output, &error);

    if (output.json)
        print_json_result(json_pack("{s:O, s:O, s:O}", "points", output.points, "policies",
                                    output.policies, "removed", output.removed),
                          true);
    else if (output.table.count > 0)
        table_print(&output.table);

    table_fini(&output.table);
    json_decref(output.points);
    json_decref(output.policies);
    json_decref(output.removed);
    return output.exit_code;
}

static const struct option_spec create_options[] = {
    {"full", NULL, "Take a full backup, which starts a new chain."},
    {"accept-new", NULL,
     "Back up a cluster or a collection that does not continue the backups in DIR. If DIR "
     "belongs to another cluster, this declares that one lost, unless it responds and is in "
     "service."},
    BACKUP_OPTIONS,
    {NULL, NULL, NULL},
};

const struct command command_backup_create = {
    .words = "backup create",
    .arguments = "DIR [COLLECTION...]",
    .summary = "Back up collections to a directory.",
    .details =
        "Adds one backup point to DIR for each named collection, or for all collections, and for "
        "their legal holds and erasure ledgers. Every point contains the signed policy. The first "
        "point is a full one. Later points hold only the changes, unless they are no longer known. "
        "The trash and unfinished copies are left out. DIR passes to another cluster only if the "
        "one that has used it is fenced or declared lost. The exit code is then 8 for as long as "
        "DIR has "
        "erasures that the new cluster lacks.\n\n"
        "A point has every write that was acknowledged before its backup began. It may have later "
        "ones, so it is not a snapshot. A backup that fails or is killed leaves the earlier points "
        "intact, and the same command continues it. The files are compressed, and a master key "
        "encrypts them. A secured cluster needs "
        "a key or --unencrypted. 'kho-agent "
        "backup' takes backups at an interval.",
    .examples = "kho backup create /srv/backup --key-file backup.keys\n"
                "kho backup create /srv/backup people orders --key-file backup.keys --full",
    .options = create_options,
    .run = backup_command,
};

static const struct option_spec ls_options[] = {
    KEY_OPTIONS("Decrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_backup_ls = {
    .words = "backup ls",
    .arguments = "DIR [COLLECTION...]",
    .summary = "List the points of a backup, without reading their records.",
    .examples = "kho backup ls /srv/backup people --key-file backup.keys",
    .options = ls_options,
    .run = backup_command,
};

static const struct option_spec verify_options[] = {
    LANES_OPTION,
    KEY_OPTIONS("Decrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_backup_verify = {
    .words = "backup verify",
    .arguments = "DIR [COLLECTION...]",
    .summary = "Check the files of a backup, and list its points.",
    .details = "With a collection, it also checks its holds, its ledgers and the policy, which its "
               "restore needs. The command needs no cluster. The exit code is 5 if a chain is "
               "damaged, or if you give a key and a latest chain is not encrypted.",
    .examples = "kho backup verify /srv/backup --key-file backup.keys",
    .options = verify_options,
    .run = backup_command,
};

static const struct option_spec prune_options[] = {
    {"retention", "TIME",
     "Keep the points that a restore to any time this long ago needs. Required."},
    {"own-clock", NULL, "Use this machine's clock, without asking the cluster for the time."},
    LANES_OPTION,
    KEY_OPTIONS("Decrypt the backup with"),
    {NULL, NULL, NULL},
};

const struct command command_backup_prune = {
    .words = "backup prune",
    .arguments = "DIR [COLLECTION...]",
    .summary = "Verify a backup, and remove its old chains.",
    .details = "It first compares each full point with the chain before it. If a record has "
               "vanished without a deletion, an alarm keeps that chain; see 'kho backup status'. "
               "If no backup job uses DIR and reports that alarm, the exit code is 8.",
    .examples = "kho backup prune /srv/backup --key-file backup.keys --retention 30d",
    .options = prune_options,
    .run = backup_command,
};
