/* repair.c: `kho repair` makes the replicas equal and clears damage markers. It runs once, as a
 * daemon (repaird/daemon.c), or to accept a loss (accept_loss.c). */
#include <string.h>

#include "client/cli/cluster/repair_run.h"
#include "client/cli/commands/accept_loss.h"
#include "client/cli/commands/commands.h"
#include "client/cli/repaird/daemon.h"
#include "client/cli/util/logger.h"
#include "client/cli/util/print.h"

/* Returns true, after printing an error, if an option lacks another that it needs, or conflicts
 * with one. */
static bool has_option_conflict(const struct args *args)
{
    static const struct {
        const char *option, *required;
    } dependencies[] = {{"interval", "watch"}, {"auto-replace", "watch"}, {"standby", "watch"},
                        {"config", "watch"},   {"log-level", "watch"},    {"yes", "accept-loss"}};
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
    int code;
    if (has_option_conflict(args))
        return EXIT_USAGE;
    if (args_flag(args, "watch"))
        return repaird_run(args);
    if (!parse_max_rate(args, &options.bytes_per_second))
        return EXIT_USAGE;
    if (args_flag(args, "accept-loss"))
        return accept_loss_run(args, &options);
    struct connection *connection = connection_open(args, &code);
    if (connection == NULL)
        return code;
    if (options.collection != NULL)
        connection_refresh_if_missing(connection, options.collection);
    repair_run_wait(connection, &options, &run);
    repair_run_show(args, &run);
    repair_run_fini(&run);
    connection_close(connection);
    return exit_code_for_status(run.status);
}

static const struct option_spec repair_options[] = {
    MAX_RATE_OPTION,
    {"watch", NULL, "Run as a daemon until SIGTERM, and repair differences as they appear."},
    {"interval", "TIME", "With --watch: time between checks (default: 5s)."},
    {"auto-replace", "TIME",
     "With --watch: replace a node that has been unreachable for this long, at least 6 times "
     "--interval (default: never)."},
    {"standby", "ADDRESSES",
     "With --auto-replace: running, empty nodes to use as replacements, as HOST:PORT,..."},
    {"config", "FILE",
     "With --watch: read KHO_CLUSTER, KHO_ETCD and KHO_REPAIR (further options) from FILE. SIGHUP "
     "reloads it."},
    LOG_LEVEL_OPTION,
    {"accept-loss", NULL, "List what is or may be lost, and continue with the remaining data."},
    {"yes", NULL, "With --accept-loss: do not ask for confirmation."},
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
        "--watch compares the digests (checksums) of all replicas periodically. It logs a line "
        "when a repair "
        "starts and when it ends; with --json each line is an object. If several daemons run, only "
        "the lease holder repairs.\n\n"
        "--auto-replace moves the partitions of a lost node to a standby node or, if there is "
        "none, to the other nodes. Its timer restarts when the daemon starts, and whenever the "
        "daemon cannot reach a majority of the nodes.\n\n"
        "--accept-loss is the last resort if too many replicas were lost at once. It lists what is "
        "or may be lost, asks for confirmation, and continues with the remaining data.",
    .examples = "kho repair\n"
                "kho repair notes --max-rate 20M\n"
                "kho repair --watch --auto-replace 2h --standby 10.0.0.4:7700",
    .options = repair_options,
    .words_min = 0,
    .words_max = 1,
    .run = repair_command,
};
