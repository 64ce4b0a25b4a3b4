/* monitor.c: see monitor.h. Every interval, the main thread takes a snapshot, derives the history,
 * the forecast and the events from it, and publishes them to the site. The HTTP thread serves only
 * what has been published, so it never waits for a node.
 *
 * Failure: until a seed returns the map, each snapshot says that no node responds. After that, the
 * client reconnects to the nodes by itself. If the main thread hangs, the site reports its data as
 * stale, and systemd's watchdog restarts the monitor. Nothing is kept across a restart. */
#include "client/tools/agent/monitor/monitor.h"

#include <internal/base/clock.h>

#include "client/tools/agent/monitor/events.h"
#include "client/tools/agent/monitor/forecast.h"
#include "client/tools/agent/monitor/history.h"
#include "client/tools/agent/monitor/site.h"
#include "client/tools/http/server.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/health/snapshot_take.h"

#define LISTEN_DEFAULT "127.0.0.1:7780"

enum {
    DEFAULT_PORT = 7780,
    DEFAULT_INTERVAL_MS = 5000,
    DEFAULT_DEADLINE_MS = 3000,
    PATIENCE_MS = 2000,        /* how long a snapshot waits for a node that no quorum needs */
    COLLECTIONS_INTERVALS = 6, /* intervals between measurements of the collections */
    /* The latest snapshot is stale after STALE_INTERVALS intervals plus STALE_DEADLINES deadlines.
     * Taking a snapshot has several steps, and each may last until the deadline. */
    STALE_INTERVALS = 3,
    STALE_DEADLINES = 5
};

struct monitor {
    uint32_t interval_ms, deadline_ms;
    struct snapshot_options options;
    struct target target;
    struct connection *connection; /* NULL until a seed has returned the map */
    bool reconnected;              /* `snapshot` is from an earlier connection */
    struct snapshot *snapshot;     /* the latest one, or NULL */
    uint64_t snapshot_ms;          /* when the monitor began to take `snapshot` */
    struct history history;
    struct forecast forecast;
    json_t *events;
    struct site site;
    struct http http;
};

static bool configure(struct job *job, const struct args *args)
{
    struct monitor *monitor = job->state;
    uint32_t interval_ms = DEFAULT_INTERVAL_MS, deadline_ms = DEFAULT_DEADLINE_MS;
    if (!args_duration(args, "interval", &interval_ms) ||
        !args_duration(args, "deadline", &deadline_ms))
        return false;
    monitor->interval_ms = interval_ms;
    monitor->deadline_ms = deadline_ms;
    monitor->options =
        (struct snapshot_options){.probe = !args_flag(args, "no-probe"),
                                  .patience_ms = PATIENCE_MS,
                                  .contents_interval_ms = COLLECTIONS_INTERVALS * interval_ms};
    return true;
}

/* Applies the options at the start and after a reload. It keeps the open connection, which knows
 * all nodes and so needs no running seed. It replaces the connection only if no node responds on it
 * and a new one can be opened. That happens after the cluster was recreated. */
static void apply_options(struct monitor *monitor)
{
    struct connection *fresh;
    monitor->target.deadline_ms = monitor->deadline_ms;
    site_set_timing(&monitor->site, monitor->interval_ms,
                    (uint64_t)STALE_INTERVALS * monitor->interval_ms +
                        (uint64_t)STALE_DEADLINES * monitor->deadline_ms);

    if (monitor->connection == NULL)
        return;
    monitor->connection->deadline_ms = monitor->deadline_ms;
    if (snapshot_nodes_responding(monitor->snapshot) == 0 &&
        connection_create(&monitor->target, &fresh, NULL) == 0) {
        connection_close(monitor->connection);
        monitor->connection = fresh;
        monitor->reconnected = true;
    }
}

/* Names the cluster in the advised commands, because the reader's default may be another site. */
static struct finding_reader reader_of(const struct target *target)
{
    char *options = target->local_dir != NULL
                        ? ops_format(" --dir %s", shell_word(target->local_dir).text)
                        : ops_format(" --cluster %s", shell_word(target->seeds).text);
    return (struct finding_reader){.options = options};
}

static void refresh(struct monitor *monitor)
{
    uint64_t begun_ms = clock_ms();
    struct snapshot *before = monitor->snapshot;
    struct snapshot_options options = monitor->options;
    options.reader = reader_of(&monitor->target);

    /* A new connection may lead to a recreated cluster, to which the previous snapshot's
     * measurements do not apply. */
    struct snapshot *after = collect_snapshot(&monitor->target, &monitor->connection, &options,
                                              monitor->reconnected ? NULL : before, NULL);
    finding_reader_fini(&options.reader);

    history_add(&monitor->history, before, after,
                before != NULL ? begun_ms - monitor->snapshot_ms : 0);
    forecast_add(&monitor->forecast, after, begun_ms);
    events_add(monitor->events, before, after);

    json_t *derived =
        json_pack("{s:o, s:o, s:O}", "history", history_json(&monitor->history), "capacity",
                  forecast_json(&monitor->forecast, after), "events", monitor->events);
    site_publish(&monitor->site, after, derived, clock_ms());

    snapshot_destroy(before);
    monitor->snapshot = after;
    monitor->snapshot_ms = begun_ms;
    monitor->reconnected = false;
}

static void serve(struct job *job, struct monitor *monitor)
{
    const char *url = monitor->http.listener.url;
    job_ready(job);
    job_report(job, LEVEL_INFO, "serving", 0, json_pack("{s:s}", "url", url), "serving on %s", url);

    /* This makes job_sleep() run the connection's event loop, and SIGHUP reload its
     * certificates. */
    job->connections[0] = &monitor->connection;
    monitor->events = abort_if_null(json_array());
    for (;;) {
        unsigned reloads = job->reloads;

        /* The server's certificate may have been renewed. */
        https_reload(monitor->http.listener.https);
        refresh(monitor);

        /* The interval counts from the start of a snapshot. */
        uint64_t spent_ms = clock_ms() - monitor->snapshot_ms;
        if (!job_sleep(job, monitor->interval_ms - kho_min(spent_ms, monitor->interval_ms)))
            break;
        if (job->reloads != reloads)
            apply_options(monitor);
    }

    logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
    connection_close(monitor->connection);
    forecast_fini(&monitor->forecast);
    snapshot_destroy(monitor->snapshot);
    json_decref(monitor->events);
}

static unsigned respond(const char *path, FILE *out, const char **ret_type, void *site)
{
    return site_respond(site, path, clock_ms(), out, ret_type);
}

static int run(struct job *job, struct ops_error *error)
{
    struct monitor *monitor = job->state;
    if (job_target(job, &monitor->target, error) != 0)
        return error->status;

    site_init(&monitor->site, clock_ms());
    apply_options(monitor);
    int rc = http_start(&monitor->http, &job->started, LISTEN_DEFAULT, DEFAULT_PORT, respond,
                        &monitor->site, error);
    if (rc == 0) {
        serve(job, monitor);
        listener_close(&monitor->http.listener);
    }

    site_fini(&monitor->site);
    target_fini(&monitor->target);
    return rc;
}

static const struct option_spec monitor_options[] = {
    LISTENER_OPTIONS(LISTEN_DEFAULT),
    {"interval", "TIME", "Time between checks of the cluster (default: 5s)."},
    {"no-probe", NULL, "Write nothing to the cluster, not even the probe's records."},
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct job_type monitor_job = {
    .command =
        {.words = "monitor",
         .arguments = "",
         .summary = "Serve a status page, metrics and a health check.",
         .details =
             "Checks the cluster as 'kho status' does, and serves the latest result over HTTP "
             "until SIGTERM:\n\n"
             "/\tA read-only status page.\n"
             "/metrics\tMetrics for Prometheus.\n"
             "/health\tThe status 200, or 503 if the cluster is unavailable or the result is "
             "stale.\n"
             "/status.json\tThe data of the status page.\n\n"
             "The monitor also runs while no node responds. It logs every change of the cluster; "
             "with --json each line is an object. Its default --deadline is 3s. SIGHUP reloads "
             "the configuration files.\n\n"
             "In a secured cluster, --certs names a monitor's certificate. The server has no "
             "passwords. It shows the names and addresses of nodes, the names of collections and "
             "principals, but no grants, purposes, case ids, keys or values.",
         .examples = "kho-agent monitor --listen 10.0.0.5 --https-cert web.pem --https-key web.key",
         .options = monitor_options},
    .roles = ROLES_OBSERVING,
    .state_size = sizeof(struct monitor),
    .reloadable = (const char *const[]){"interval", "deadline", "no-probe", NULL},
    .configure = configure,
    .run = run,
};
