/* status.c: `kho status` takes a snapshot of the cluster (ops/health/snapshot.h) and prints it,
 * once or repeatedly. The exit code is the verdict. */
#include <unistd.h>

#include "client/tools/cli/common/commands.h"
#include "client/tools/cli/common/peer_errors.h"
#include "client/tools/cli/health/advice.h"
#include "client/tools/cli/health/snapshot_text.h"
#include "client/tools/cli/output/print.h"
#include "client/tools/cli/output/progress.h"
#include "client/tools/cli/output/terminal.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/health/snapshot_take.h"
#include "client/tools/program/status_json.h"

enum { SAMPLE_MS = 1000, WATCH_PAUSE_MS = 2000, WATCH_COLLECTIONS_MS = 10000 };

struct observer {
    const struct args *args;
    struct target target;
    struct connection *connection; /* NULL until a seed has responded */
    struct ops_error error;        /* why no seed has responded */
    struct snapshot_options options;
    struct snapshot *snapshot; /* the latest one */
};

static const struct snapshot *observe(struct observer *observer)
{
    struct snapshot *previous = observer->snapshot;
    observer->snapshot = collect_snapshot(&observer->target, &observer->connection,
                                          &observer->options, previous, &observer->error);
    snapshot_destroy(previous);
    return observer->snapshot;
}

/* Converts the snapshot's verdict (healthy, degraded or unavailable) to a status code. */
static int verdict_status(const struct snapshot *snapshot)
{
    static const int statuses[] = {
        [KHO_HEALTHY] = 0, [KHO_DEGRADED] = OPS_EUNHEALTHY, [KHO_UNAVAILABLE] = KHO_EUNAVAILABLE};
    return statuses[snapshot->verdict];
}

static void print_text(const struct args *args, const struct snapshot *snapshot)
{
    snapshot_print(snapshot, args_flag(args, "details"));
}

static int show_once(struct observer *observer)
{
    const struct snapshot *snapshot = observe(observer);
    /* If access is denied, the cluster's health is unknown, so print no verdict. */
    if (observer->connection != NULL && kho_denial(observer->connection->client) != NULL &&
        !snapshot->has_map)
        return report_error(KHO_EDENIED, "cannot query the nodes: access denied; name another "
                                         "certificate with --certs");

    int status = verdict_status(snapshot);

    /* The output shows the problems, so only the JSON result needs the error. A failure to connect
     * is reported below. */
    if (status != 0 && observer->connection != NULL)
        print_set_error(status,
                        snapshot->problems.count > 0 ? snapshot->problems.items->message : "");
    if (args_flag(observer->args, "json"))
        print_json_result(status_json(snapshot), true);
    else
        print_text(observer->args, snapshot);

    if (observer->connection != NULL)
        topology_warn_addresses(observer->connection->client, &terminal_observer);
    else if (report_failure(&observer->error) == EXIT_DENIED)
        return EXIT_DENIED;
    return exit_code_for_status(status);
}

/* Prints one update. On a terminal it omits the last newline, which could scroll the screen. */
static void print_refresh(const struct args *args, const struct snapshot *snapshot)
{
    struct small_text time;
    bool terminal = isatty(STDOUT_FILENO);
    if (terminal)
        print_screen_begin();
    print_text(args, snapshot);
    bool whole = !terminal || print_screen_end();
    printf("%supdated at %s; press Ctrl-C to stop%s", whole ? "" : "more lines do not fit; ",
           clock_time(snapshot->taken_at_ms, true, &time), terminal ? "" : "\n\n");
}

/* Prints snapshots until a signal ends the process, or until the output cannot be written. */
static int watch(struct observer *observer)
{
    for (;;) {
        const struct snapshot *snapshot = observe(observer);
        if (args_flag(observer->args, "json")) {
            json_t *line = json_pack("{s:s}", "code", status_code_name(verdict_status(snapshot)));
            json_object_update_new(line, status_json(snapshot));
            print_json_line(line);
        } else {
            print_refresh(observer->args, snapshot);
        }
        if (!print_flush())
            return EXIT_OTHER;

        if (observer->connection != NULL)
            connection_sleep(observer->connection, WATCH_PAUSE_MS);
        else
            uv_sleep(WATCH_PAUSE_MS);
    }
}

static int status_run(const struct args *args)
{
    bool watching = args_flag(args, "watch");

    /* With an explicit deadline, slow nodes get all of it. A single snapshot needs a second sample
     * to measure the rate of a rebalance. An auditor only observes, so it writes no probe. */
    struct observer observer = {
        .args = args,
        .options = {.probe = !args_flag(args, "no-probe") && !certs_are_auditors(args),
                    .patience_ms = args_text(args, "deadline") == NULL ? SNAPSHOT_PATIENCE_MS : 0,
                    .contents_interval_ms = WATCH_COLLECTIONS_MS,
                    .sample_ms = watching ? 0 : SAMPLE_MS}};

    if (!certs_role_check(args, "certs", ROLES_OBSERVING))
        return EXIT_DENIED;
    if (target_from_args(args, &observer.target, &observer.error) != 0) {
        report_failure(&observer.error);
        return EXIT_USAGE;
    }

    observer.target.needs_all_nodes = observer.options.patience_ms == 0;
    observer.options.reader = advice_reader(args, &observer.target);
    int code = watching ? watch(&observer) : show_once(&observer);

    if (observer.connection != NULL) {
        connection_close(observer.connection);
        peers_suppress(); /* the output has named every node's error */
    }
    snapshot_destroy(observer.snapshot);
    finding_reader_fini(&observer.options.reader);
    target_fini(&observer.target);
    return code;
}

static const struct option_spec status_options[] = {
    {"details", NULL,
     "Also show each node's address, records, log, compaction, scrub, master key and audit log, "
     "the principals, quotas and legal holds, and the remedy for every lapse."},
    {"watch", NULL, "Refresh every 2 s. With --json, print one line per refresh."},
    {"no-probe", NULL, "Do not write and read test records (the default for an auditor)."},
    {NULL, NULL, NULL},
};

const struct command command_status = {
    .words = "status",
    .arguments = "",
    .summary = "Show whether the cluster serves, and what to do next.",
    .details =
        "The first word is the verdict, which also determines the exit code:\n\n"
        "HEALTHY\tEvery node responds, and there is no problem (0).\n"
        "DEGRADED\tA node has a problem, or a protection such as a backup has lapsed, but all "
        "records can be read and written (8).\n"
        "UNAVAILABLE\tSome records cannot be read or cannot be written (3).\n\n"
        "If the other nodes can serve all records, a node that is silent for 0.4 s counts as down. "
        "With --deadline, the command waits up to that long instead. The test records are in the "
        "reserved collection kho.health, which the first run creates. A secured cluster needs the "
        "certificate of a monitor, an auditor or an admin, and only an admin can create that "
        "collection.\n\n"
        "STATE\tThe node's most serious condition.\n"
        "COMMIT P99\tThe time within which 99 % of the recent commits reached the disk.\n"
        "SAFE TO STOP\tWhether all records stay available without this one node.\n\n"
        "--details adds these columns:\n\n"
        "EPOCH\tThe number of the node's cluster map. Every map change raises it.\n"
        "RECORDS\tRecords, including tombstones (markers of deleted keys) that are not yet "
        "purged.\n"
        "LOG\tDisk space that the log's segments use.\n"
        "DEAD\tThe part of the log's finished segments that is overwritten data or padding.\n"
        "COMPACTED\tBytes that compaction has read since the node started.\n"
        "SCRUBBED\tBytes that the scrub, a background check for corruption, has read since the "
        "node started.\n"
        "SCRUB AGE\tThe longest time that any segment has gone without a check.\n"
        "CACHE\tThe hit rate of the cache since the node started.\n\n"
        "During a rebalancing, the command also shows how much is left to copy, and how long that "
        "takes at the rate of the last second. --details says what blocks it, and identifies a "
        "record whose value is lost by "
        "its collection, time and version, because the key was lost together with the value. "
        "--json adds all statistics of each node.",
    .examples = "kho status\n"
                "kho status --watch\n"
                "kho status --details\n"
                "kho status --json --no-probe",
    .options = status_options,
    .run = status_run,
};
