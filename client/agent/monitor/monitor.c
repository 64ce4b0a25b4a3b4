/* monitor.c: see monitor.h. Every interval, the main thread takes a snapshot, derives the history,
 * the forecast and the events from it, and publishes them to the site. The HTTP thread serves only
 * what has been published, so it never waits for a node.
 *
 * Failure: until a seed returns the map, each snapshot says that no node responds. After that, the
 * client reconnects to the nodes by itself. If the main thread hangs, the site reports its data as
 * stale, and systemd's watchdog restarts the monitor. Nothing is kept across a restart. */
#include "client/agent/monitor/monitor.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/notify.h>
#include <internal/base/signals.h>
#include <internal/program/logger.h>

#include "client/cli/cluster/etcd.h"
#include "client/ops/health/problems.h"
#include "client/ops/health/collect.h"
#include "client/agent/monitor/events.h"
#include "client/agent/monitor/forecast.h"
#include "client/agent/monitor/history.h"
#include "client/http/server.h"
#include "client/cli/util/command.h"
#include "client/cli/util/daemon_config.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"

enum {
    DEFAULT_INTERVAL_MS = 5000,
    DEFAULT_DEADLINE_MS = 3000,
    PATIENCE_MS = 2000,        /* see struct snapshot_options */
    COLLECTIONS_INTERVALS = 6, /* the collections are measured in every sixth snapshot */
    /* Data is stale after this many intervals plus this many deadlines. A snapshot has several
     * steps, and each may last until the deadline. */
    STALE_INTERVALS = 3,
    STALE_DEADLINES = 5,
    SIGNAL_POLL_MS = 100
};

/* The options, which a reload replaces together. */
struct settings {
    struct daemon_config config;
    uint32_t interval_ms, deadline_ms;
    char *addresses; /* the seeds */
    const char *dir; /* the local cluster's directory, or NULL */
};

struct monitor {
    const struct args *command_line;
    struct settings settings;
    struct connection *connection; /* NULL until a seed has returned the map */
    bool stopping;
    uint64_t next_watchdog_ms;
    struct snapshot_state state;
    json_t *snapshot;     /* the latest one, or NULL */
    uint64_t snapshot_ms; /* when it was begun */
    struct history history;
    struct forecast forecast;
    json_t *events;
    struct site site;
    struct http http;
};

static uint64_t now_ms(void)
{
    return (uint64_t)(seconds_now() * 1000);
}

/* Returns false after printing an error. In both cases, call settings_fini() afterwards. */
static bool settings_read(const struct args *command_line, struct settings *ret_settings)
{
    const struct args *args = &ret_settings->config.args;
    *ret_settings =
        (struct settings){.interval_ms = DEFAULT_INTERVAL_MS, .deadline_ms = DEFAULT_DEADLINE_MS};
    if (!daemon_config_read(command_line, &ret_settings->config) ||
        !args_duration(args, "interval", &ret_settings->interval_ms) ||
        !args_duration(args, "deadline", &ret_settings->deadline_ms))
        return false;
    ret_settings->addresses = cluster_addresses(args, &ret_settings->dir);
    return ret_settings->addresses != NULL && etcd_options_check(args, ret_settings->dir);
}

static void settings_fini(struct settings *settings)
{
    daemon_config_fini(&settings->config);
    free(settings->addresses);
}

static uint64_t stale_after_ms(const struct settings *settings)
{
    return (uint64_t)STALE_INTERVALS * settings->interval_ms +
           (uint64_t)STALE_DEADLINES * settings->deadline_ms;
}

/* Returns 0 or an error code. */
static int connect_to_seeds(struct monitor *monitor)
{
    const struct settings *settings = &monitor->settings;
    int status = 0;
    monitor->connection = connection_open_at(&settings->config.args, settings->addresses,
                                             settings->dir, settings->deadline_ms, &status);
    if (monitor->connection == NULL)
        return status;
    monitor->connection->explicit_seeds = settings->dir == NULL;
    return 0;
}

/* Adopts the cluster that the seeds belong to now. Keeps the connection if no seed responds. */
static void reconnect(struct monitor *monitor)
{
    struct connection *old = monitor->connection;
    if (connect_to_seeds(monitor) != 0) {
        monitor->connection = old;
        return;
    }
    connection_close(old);
    snapshot_state_fini(&monitor->state);
    monitor->state = (struct snapshot_state){0};
}

/* --- Signals and systemd ---------------------------------------------------------------------- */

static volatile sig_atomic_t signals_received[NSIG];

static void on_signal(int number)
{
    signals_received[number] = 1;
}

static void signals_catch(void)
{
    struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    sigset_t caught;
    kho_signals_init();
    kho_signals_ignored(&caught);
    sigaddset(&caught, SIGHUP);
    sigaddset(&caught, SIGINT);
    sigaddset(&caught, SIGTERM);
    for (int number = 1; number < NSIG; number++)
        if (sigismember(&caught, number) == 1)
            sigaction(number, &action, NULL);
}

/* Keeps the connection unless its options have changed or it reaches no node, because it knows all
 * nodes, whereas a new connection depends on a seed being up. */
static void reload(struct monitor *monitor)
{
    static const char *const need_restart[] = {"listen", "insecure", "https-cert", "https-key",
                                               NULL};
    static const char *const not_of_connection[] = {"listen",     "insecure",  "interval",
                                                    "no-probe",   "log-level", "json",
                                                    "https-cert", "https-key", NULL};
    struct settings settings;
    const struct args *before = &monitor->settings.config.args, *after = &settings.config.args;
    if (!settings_read(monitor->command_line, &settings) ||
        !certs_role_check(after, "certs", ROLES_OBSERVING) || !logger_start(after)) {
        logger_event(LEVEL_ERROR, "reload_failed", CLI_EUSAGE, NULL,
                     "the configuration was not reloaded, and the old settings stay in effect; the "
                     "preceding line on standard error gives the cause");
        settings_fini(&settings);
        return;
    }
    char *applied = daemon_config_changes(before, after, need_restart, false);
    char *deferred = daemon_config_changes(before, after, need_restart, true);
    char *of_connection = daemon_config_changes(before, after, not_of_connection, false);
    logger_event(LEVEL_INFO, "reloaded", 0, NULL, "configuration reloaded: %s%s",
                 applied[0] != '\0' ? "changed " : "no setting in effect has changed", applied);
    if (deferred[0] != '\0')
        logger_event(LEVEL_WARNING, "restart_needed", 0, NULL, "restart the monitor to change %s",
                     deferred);
    if (of_connection[0] != '\0') {
        connection_close(monitor->connection);
        monitor->connection = NULL;
    }
    free(applied);
    free(deferred);
    free(of_connection);
    settings_fini(&monitor->settings);
    monitor->settings = settings;
    site_set_timing(&monitor->site, settings.interval_ms, stale_after_ms(&settings));
    if (monitor->connection != NULL && findings_no_node_responds(monitor->snapshot))
        reconnect(monitor);
}

static void signals_handle(struct monitor *monitor)
{
    for (int number = 1; number < NSIG; number++) {
        if (!signals_received[number])
            continue;
        signals_received[number] = 0;
        struct kho_signal_name name = kho_signal_name(number);
        if (number == SIGHUP && monitor->connection != NULL)
            kho_reload_certs(monitor->connection->client);
        if (number == SIGTERM || number == SIGINT)
            monitor->stopping = true;
        else if (number == SIGHUP)
            reload(monitor);
        else
            logger_event(LEVEL_WARNING, "signal_ignored", 0,
                         json_pack("{s:s}", "signal", name.text), KHO_SIGNAL_IGNORED_FORMAT,
                         name.text);
    }
}

/* Runs the client's loop until the next snapshot is due, or a signal stops the monitor. */
static void wait_for_next_snapshot(struct monitor *monitor)
{
    for (;;) {
        signals_handle(monitor);
        uint64_t now = now_ms(), due = monitor->snapshot_ms + monitor->settings.interval_ms;
        if (now >= monitor->next_watchdog_ms && kho_watchdog_interval_ms() != 0) {
            kho_notify("WATCHDOG=1");
            monitor->next_watchdog_ms = now + kho_watchdog_interval_ms();
        }
        if (monitor->stopping || now >= due)
            return;
        uint32_t ms = (uint32_t)kho_min(due - now, SIGNAL_POLL_MS);
        if (monitor->connection != NULL)
            connection_sleep(monitor->connection, ms);
        else
            uv_sleep(ms);
    }
}

/* --- Snapshots -------------------------------------------------------------------------------- */

static json_t *take_snapshot(struct monitor *monitor)
{
    const struct snapshot_options options = {
        .args = &monitor->settings.config.args,
        .probe = !args_flag(&monitor->settings.config.args, "no-probe"),
        .patience_ms = PATIENCE_MS,
        .collections_interval_ms = COLLECTIONS_INTERVALS * monitor->settings.interval_ms,
    };
    int status = monitor->connection != NULL ? 0 : connect_to_seeds(monitor);
    if (status != 0)
        return snapshot_no_response(monitor->settings.addresses, status);
    return snapshot_take(monitor->connection, &options, &monitor->state);
}

static void refresh(struct monitor *monitor)
{
    uint64_t begun_ms = now_ms();
    if (monitor->http.https != NULL)
        https_reload(monitor->http.https);
    json_t *snapshot = take_snapshot(monitor);
    struct snapshot_traffic own = snapshot_traffic(monitor->snapshot);
    const struct history_interval interval = {
        .before = monitor->snapshot,
        .after = snapshot,
        .duration_ms = monitor->snapshot != NULL ? begun_ms - monitor->snapshot_ms : 0,
        .own_writes = own.writes,
        .own_reads = own.reads,
    };
    history_add(&monitor->history, &interval);
    forecast_add(&monitor->forecast, snapshot, begun_ms);
    events_add(monitor->events, monitor->snapshot, snapshot);
    const json_t *next = json_object_get(snapshot, "next");
    if (member_is(next, "advice", "other_cluster") &&
        !member_is(json_object_get(monitor->snapshot, "next"), "advice", "other_cluster"))
        logger_event(LEVEL_ERROR, "other_cluster", KHO_ECLUSTER, NULL, "%s",
                     member_text(next, "message"));
    json_decref(monitor->snapshot);
    monitor->snapshot = snapshot;
    monitor->snapshot_ms = begun_ms;
    json_t *status = exit_if_null(json_pack(
        "{s:O, s:o, s:o, s:O}", "snapshot", snapshot, "history", history_json(&monitor->history),
        "capacity", forecast_json(&monitor->forecast, snapshot), "events", monitor->events));
    site_publish(&monitor->site, status, now_ms());
    json_decref(status);
}

static void serve(struct monitor *monitor)
{
    char url[sizeof monitor->http.address + sizeof "https:///"];
    snprintf(url, sizeof url, "%s://%s/", monitor->http.https != NULL ? "https" : "http",
             monitor->http.address.text);
    logger_event(LEVEL_INFO, "serving", 0, json_pack("{s:s}", "url", url), "serving on %s", url);
    kho_notify("READY=1");
    monitor->events = exit_if_null(json_array());
    while (!monitor->stopping) {
        refresh(monitor);
        wait_for_next_snapshot(monitor);
    }
    kho_notify("STOPPING=1");
    logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
    connection_close(monitor->connection);
    snapshot_state_fini(&monitor->state);
    forecast_fini(&monitor->forecast);
    json_decref(monitor->snapshot);
    json_decref(monitor->events);
}

int monitor_run(const struct args *command_line)
{
    struct monitor *monitor = exit_if_null(calloc(1, sizeof *monitor));
    const struct args *args = &monitor->settings.config.args;
    int code = EXIT_USAGE;
    monitor->command_line = command_line;
    bool valid = settings_read(command_line, &monitor->settings) && logger_start(args);
    if (valid && !certs_role_check(args, "certs", ROLES_OBSERVING)) {
        code = EXIT_DENIED;
    } else if (valid) {
        const struct http_options options = {
            .listen = args_flag(args, "listen") ? args_text(args, "listen") : HTTP_LISTEN_DEFAULT,
            .https_cert = args_text(args, "https-cert"),
            .https_key = args_text(args, "https-key"),
            .insecure = args_flag(args, "insecure"),
        };
        signals_catch();
        site_init(&monitor->site, now_ms());
        site_set_timing(&monitor->site, monitor->settings.interval_ms,
                        stale_after_ms(&monitor->settings));
        code = http_start(&monitor->http, &monitor->site, &options);
        if (code == EXIT_OK) {
            serve(monitor);
            http_stop(&monitor->http);
        }
        site_fini(&monitor->site);
    }
    settings_fini(&monitor->settings);
    free(monitor);
    return code;
}
