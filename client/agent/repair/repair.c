/* daemon.c: the main loop of the repair daemon (see daemon.h).
 *
 * Every TICK_MS, the daemon renews its lease (kho_lease()) and checks the cluster (kho_health(),
 * health.h). It logs what has changed, and publishes its job record (job.h). A repair starts when
 * the pause after the previous one is over (schedule.h), or immediately if a node's status has
 * changed or it reports new damage. Repairs throttle themselves so that applications have priority.
 *
 * Beside the repairs, a pass deletes expired records every EXPIRY_INTERVAL_MS (expiry.h). In a
 * secured cluster, the daemon also signs the map again before its signer expires.
 *
 * If several daemons run, only the lease holder repairs, and another takes over when the lease
 * expires. If no node can grant the lease, all daemons repair. That duplicates some work, but is
 * safe.
 *
 * Failure: an unreachable node or cluster is logged once, and the daemon waits for it. If etcd is
 * unreachable, everything continues except map changes. With --auto-replace, the lease holder
 * replaces nodes that stay unreachable, one at a time, as chosen by health_node_to_replace().
 * Killing the daemon is always safe: copied records remain, and the next daemon continues from
 * there. SIGTERM cancels the current work, and SIGHUP reloads the configuration (daemon_config.h).
 */
#include "client/agent/repair/repair.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/notify.h>
#include <internal/base/signals.h>
#include <internal/program/logger.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/etcd.h"
#include "client/cli/cluster/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/repair_run.h"
#include "client/cli/health/health_store.h"
#include "client/ops/repair/auto_replace.h"
#include "client/ops/repair/expiry.h"
#include "client/agent/repair/node_watch.h"
#include "client/agent/repair/record.h"
#include "client/agent/repair/map_diff.h"
#include "client/agent/repair/schedule.h"
#include "client/cli/util/command.h"
#include "client/cli/util/daemon_config.h"
#include "client/cli/util/print.h"
#include "client/cli/util/progress.h"

enum {
    TICK_MS = 2000,
    REQUEST_TIMEOUT_MS = 3000,
    LEASE_MS = 15000, /* several ticks, including their request timeouts */
    RELEASE_TIMEOUT_MS = 1000,
    DEFAULT_INTERVAL_MS = 5000,
    EXPIRY_INTERVAL_MS = 3600000,
    SETTLE_MS = 100, /* see kho_repair_options.settle_ms */
    REPLACE_RETRY_MS = 60000,
    REPLACE_MIN_INTERVALS = 6, /* minimum --auto-replace delay, in multiples of --interval */
    REPLACE_MIN_MS = 6000,
    RECONNECT_DELAY_S = 2,
    STANDBY_TIMEOUT_MS = 1500
};

enum role { ROLE_UNKNOWN, ROLE_ACTIVE, ROLE_PASSIVE };

struct repaird {
    const struct args *command_line;
    /* The options at startup, which the connection borrows, and at the last successful reload. */
    struct daemon_config started, reloaded;
    const struct args *args; /* the newer of those */
    struct connection *connection;
    struct kho_repair_options options;
    uv_signal_t term, interrupt;
    uv_timer_t tick;
    struct schedule schedule;
    struct health health;
    char name[KHO_LEASE_NAME]; /* identifies this daemon as the lease holder */
    enum role role;
    bool holds_lease;        /* this daemon holds the lease */
    uint64_t next_repair_ms; /* when the next repair starts */
    bool nodes_changed;      /* a node's state has changed since the current repair began */
    bool polling;            /* a lease or health request is in flight */
    bool has_work;           /* the main loop has work to do */
    bool stopping;
    /* What the last check found. */
    uint64_t unavailable_since_ms; /* when unavailable partitions were logged, or 0 */
    bool writes_accepted;          /* the cluster and each node that responds accept writes */
    void *map_bytes;               /* a copy of the map, or NULL */
    struct kho_map map;            /* a view of map_bytes */
    struct job job;
    /* The current repair. */
    bool working; /* a repair or a replacement is running */
    bool ended;   /* the call that the main loop waits for has completed */
    kho_call_id call;
    int status;
    struct kho_repair_result result;
    uint64_t begun_ms;
    /* Replacement of lost nodes. */
    uint64_t replace_after_ms; /* replace a node that is unreachable for this long; 0: never */
    struct rebalance rebalance;
    /* Expiry. */
    struct expiry expiry;
    uint64_t next_expiry_ms; /* when the next pass starts */
    /* Renewal of the map's signature. */
    bool renewing;
    int renewal_status; /* the last result, so that a failure is logged once */
};

static uint64_t now_ms(const struct repaird *repaird)
{
    return uv_now(&repaird->connection->loop);
}

static void cancel_work(struct repaird *repaird)
{
    struct kho *client = repaird->connection->client;
    repaird->rebalance.stop = true;
    kho_cancel(client, repaird->call);
    kho_cancel(client, repaird->rebalance.call);
    expiry_cancel(&repaird->expiry);
}

/* --- Options ---------------------------------------------------------------------------------- */

/* Checks that the --auto-replace delay is long enough that a short hang or a restart does not get a
 * node replaced. Returns false after printing an error. */
static bool check_replace_delay(uint64_t replace_after_ms, uint32_t interval_ms)
{
    uint64_t min_delay_ms = (uint64_t)REPLACE_MIN_INTERVALS * interval_ms;
    struct small_text time, interval;
    if (min_delay_ms < REPLACE_MIN_MS)
        min_delay_ms = REPLACE_MIN_MS;
    if (replace_after_ms == 0 || replace_after_ms >= min_delay_ms)
        return true;
    report_message(
        "--auto-replace must be at least %s if --interval is %s; otherwise a node that hangs "
        "briefly would be replaced",
        human_seconds((double)min_delay_ms / 1000, &time),
        human_seconds(interval_ms / 1000.0, &interval));
    return false;
}

/* Applies the options that a reload can change. If one is invalid, it changes nothing, and returns
 * false after printing an error. */
static bool options_apply(struct repaird *repaird, const struct args *args)
{
    const char *standbys = args_text(args, "standby");
    char message[ADDRESS_MESSAGE_SIZE];
    uint64_t max_rate = 0, replace_after_ms = 0;
    uint32_t interval_ms = DEFAULT_INTERVAL_MS;
    if (!parse_max_rate(args, &max_rate) || !args_duration(args, "interval", &interval_ms) ||
        !args_long_duration(args, "auto-replace", &replace_after_ms))
        return false;
    if (replace_after_ms == 0 && standbys != NULL) {
        report_message("--standby requires --auto-replace TIME");
        return false;
    }
    if (standbys != NULL && !address_list_check(standbys, message, sizeof message)) {
        report_message("--standby: %s", message);
        return false;
    }
    if (!check_replace_delay(replace_after_ms, interval_ms) || !logger_start(args))
        return false;
    repaird->options.bytes_per_second = repaird->rebalance.max_rate = max_rate;
    repaird->expiry.bytes_per_second = max_rate;
    repaird->schedule.interval_ms = interval_ms;
    repaird->replace_after_ms = replace_after_ms;
    return true;
}

static void reload(struct repaird *repaird)
{
    static const char *const reloadable[] = {
        "max-rate", "interval", "auto-replace", "standby", "log-level", "json", NULL};
    const char *path = args_text(repaird->command_line, "config");
    uint64_t old_rate = repaird->options.bytes_per_second;
    struct daemon_config config;
    if (!daemon_config_read(repaird->command_line, &config) ||
        !options_apply(repaird, &config.args)) {
        logger_event(LEVEL_ERROR, "reload_failed", CLI_EUSAGE, NULL,
                     "%s was not reloaded, and the old settings stay in effect; the preceding line "
                     "on standard error gives the cause",
                     path);
        daemon_config_fini(&config);
        return;
    }
    char *applied = daemon_config_changes(repaird->args, &config.args, reloadable, true);
    char *deferred = daemon_config_changes(&repaird->started.args, &config.args, reloadable, false);
    logger_event(LEVEL_INFO, "reloaded", 0, NULL, "configuration reloaded from %s: %s%s", path,
                 applied[0] != '\0' ? "changed " : "no setting in effect has changed", applied);
    if (deferred[0] != '\0')
        logger_event(LEVEL_WARNING, "restart_needed", 0, NULL, "restart the daemon to change %s",
                     deferred);
    free(applied);
    free(deferred);
    daemon_config_fini(&repaird->reloaded);
    repaird->reloaded = config;
    repaird->args = &repaird->reloaded.args;
    /* A repair keeps its rate, so start it again. What it has copied remains. */
    if (repaird->call != 0 && repaird->options.bytes_per_second != old_rate)
        kho_cancel(repaird->connection->client, repaird->call);
    repaird->next_repair_ms = 0;
    repaird->nodes_changed = true;
}

/* --- Signals and systemd ---------------------------------------------------------------------- */

static volatile sig_atomic_t signals_received[NSIG];

static void on_ignored_signal(int number)
{
    signals_received[number] = 1;
}

static void signals_ignore(void)
{
    struct sigaction action = {.sa_handler = on_ignored_signal, .sa_flags = SA_RESTART};
    sigset_t ignored;
    kho_signals_init();
    kho_signals_ignored(&ignored);
    for (int number = 1; number < NSIG; number++)
        if (sigismember(&ignored, number) == 1)
            sigaction(number, &action, NULL);
}

/* Handles the signals that have arrived, and tells systemd's watchdog that the daemon is alive. An
 * unreachable cluster does not stop that, because a restart would not help. */
static void supervise(struct repaird *repaird)
{
    if (kho_watchdog_interval_ms() != 0)
        kho_notify("WATCHDOG=1");
    for (int number = 1; number < NSIG; number++) {
        if (!signals_received[number])
            continue;
        signals_received[number] = 0;
        bool has_config = args_flag(repaird->command_line, "config");
        if (number == SIGHUP && (has_config || args_flag(&repaird->started.args, "certs"))) {
            if (has_config)
                reload(repaird);
            if (repaird->connection != NULL)
                kho_reload_certs(repaird->connection->client);
            continue;
        }
        struct kho_signal_name name = kho_signal_name(number);
        logger_event(LEVEL_WARNING, "signal_ignored", 0, json_pack("{s:s}", "signal", name.text),
                     KHO_SIGNAL_IGNORED_FORMAT, name.text);
    }
}

/* --- Expiry ----------------------------------------------------------------------------------- */

static void on_expiry(struct expiry *expiry)
{
    struct repaird *repaird = expiry->owner;
    const struct expiry_result *r = &expiry->result;
    struct small_text time, deleted, records;
    char error[400] = "";
    if (!expiry->idle)
        return;
    bool failed = r->status != 0 && r->status != KHO_ECANCELED;
    if (failed)
        snprintf(error, sizeof error, "; %s: %s", r->collection, kho_strerror(r->status));
    logger_event(failed ? LEVEL_ERROR : LEVEL_INFO, "expiry_ended", r->status,
                 expiry_result_json(r), "expiry %s after %s: %s of %s records deleted%s",
                 r->status == KHO_ECANCELED ? "was interrupted" : "ended",
                 human_seconds(r->seconds, &time), human_count(r->deleted, &deleted),
                 human_count(r->records, &records), error);
    job_expiry_ended(&repaird->job, r->status, r->deleted, health_now_ms());
}

/* Starts a pass if one is due. A health check must just have ended, because it supplies the nodes'
 * time. If the pass cannot start or has nothing to do, the next check tries again. */
static void start_expiry(struct repaird *repaird)
{
    bool due = repaird->role == ROLE_ACTIVE && !repaird->stopping && repaird->expiry.idle &&
               repaird->unavailable_since_ms == 0 && now_ms(repaird) >= repaird->next_expiry_ms;
    if (due && expiry_start(&repaird->expiry) == 0)
        repaird->next_expiry_ms = now_ms(repaird) + EXPIRY_INTERVAL_MS;
}

/* The daemon is an admin, so only etcd can deny it a change of the map. */
static const char *map_change_error(int status)
{
    return status == KHO_EDENIED ? ETCD_DENIED : kho_strerror(status);
}

/* --- The map's signature ---------------------------------------------------------------------- */

static void on_renewal(struct kho *client, int status, void *arg)
{
    struct repaird *repaird = arg;
    (void)client;
    if (status == 0)
        logger_event(LEVEL_INFO, "map_signed", 0, NULL,
                     "signed the cluster map with this daemon's certificate");
    else if (status != -EALREADY && status != repaird->renewal_status && !repaird->stopping)
        logger_event(LEVEL_ERROR, "map_not_signed", status, NULL,
                     "cannot renew the signature of the cluster map: %s", map_change_error(status));
    repaird->renewal_status = status;
    repaird->renewing = false;
}

/* The library decides whether a renewal is due, and sends nothing if it is not. */
static void renew_signature(struct repaird *repaird)
{
    const struct kho_security_change renewal = {.struct_size = sizeof renewal,
                                                .action = KHO_SECURITY_RENEW};
    if (repaird->role == ROLE_ACTIVE && !repaird->stopping && !repaird->renewing)
        repaird->renewing = kho_security_change(repaird->connection->client, &renewal,
                                                REQUEST_TIMEOUT_MS, on_renewal, repaird) == 0;
}

/* --- Node status ------------------------------------------------------------------------------ */

static void log_node_status(struct kho *client, const struct health_node *node)
{
    struct peers peers = peers_get(client);
    const struct kho_peer_error *peer = peers_find(&peers, node->name);
    struct small_text time;
    json_t *facts = json_pack("{s:s}", "node", node->name);
    if (node->status == 0)
        logger_event(LEVEL_INFO, "node_reachable", 0, facts, "node %s is reachable again after %s",
                     node->name, human_seconds((double)node->previous_status_ms / 1000, &time));
    else if (health_is_unreachable(node->status) && peer != NULL)
        logger_event(LEVEL_WARNING, "node_unreachable", KHO_EUNAVAILABLE, facts,
                     "node %s is unreachable at %s: %s", node->name, peer->address,
                     peers_describe_error(peer->cause));
    else if (health_is_unreachable(node->status))
        logger_event(LEVEL_WARNING, "node_unreachable", KHO_EUNAVAILABLE, facts,
                     "node %s is unreachable", node->name);
    else
        logger_event(LEVEL_WARNING, "node_refused", node->status, facts, "node %s: %s%s",
                     node->name, kho_strerror(node->status),
                     node->status == KHO_ECLUSTER
                         ? ", or restart this daemon if the cluster was recreated"
                         : "");
    free(peers.errors);
}

/* Logs the conditions that started or ended, with the same wording as `kho status`. */
static void log_conditions(const struct health_node *node, const struct kho_node_status *status)
{
    for (uint32_t i = 0; node_conditions[i].code != NULL; i++) {
        const char *code = node_conditions[i].code;
        char text[NODE_CONDITION_TEXT_MAX];
        if (((node->started | node->ended) >> i & 1) == 0)
            continue;
        json_t *facts = json_pack("{s:s, s:s}", "node", node->name, "condition", code);
        node_condition_text(status, &node_conditions[i], text);
        if ((node->started >> i & 1) != 0)
            logger_event(LEVEL_WARNING, "condition_started",
                         node_conditions[i].damage ? KHO_EDAMAGED : CLI_EUNHEALTHY, facts,
                         "node %s: %s", node->name, text);
        else
            logger_event(LEVEL_INFO, "condition_ended", 0, facts,
                         "node %s: the condition %s has ended", node->name, code);
    }
}

/* Returns the node that this daemon should replace now, or NULL. */
static const struct health_node *node_to_replace(const struct repaird *repaird)
{
    if (repaird->replace_after_ms == 0 || !repaird->holds_lease)
        return NULL;
    const struct health_node *node =
        health_node_to_replace(&repaird->health, repaird->replace_after_ms);
    bool retry_pending = node != NULL && node->replace_attempt_ms != 0 &&
                         now_ms(repaird) < node->replace_attempt_ms + REPLACE_RETRY_MS;
    return retry_pending ? NULL : node;
}

/* Sets `has_work` if the main loop has work to do. */
static void update_has_work(struct repaird *repaird)
{
    bool due = now_ms(repaird) >= repaird->next_repair_ms || node_to_replace(repaird) != NULL;
    repaird->has_work =
        repaird->stopping || (repaird->role == ROLE_ACTIVE && !repaird->working && due);
}

/* Logs when partitions become unavailable, and when all are available again. */
static void log_availability(struct repaird *repaird, const struct kho_health_report *report)
{
    struct small_text unavailable, all, unreadable, unwritable, time;
    if (report->verdict != KHO_UNAVAILABLE && repaird->unavailable_since_ms != 0) {
        double seconds = (double)(now_ms(repaird) - repaird->unavailable_since_ms) / 1000;
        logger_event(LEVEL_INFO, "partitions_available", 0, json_pack("{s:f}", "seconds", seconds),
                     "all partitions can be read and written again after %s",
                     human_seconds(seconds, &time));
        repaird->unavailable_since_ms = 0;
    } else if (report->verdict == KHO_UNAVAILABLE && repaird->unavailable_since_ms == 0 &&
               repaird->role == ROLE_ACTIVE) {
        logger_event(LEVEL_ERROR, "partitions_unavailable", KHO_EUNAVAILABLE,
                     json_pack("{s:I, s:I, s:I}", "partitions_unavailable",
                               (json_int_t)report->partitions_unavailable, "partitions_unreadable",
                               (json_int_t)report->partitions_unreadable, "partitions_unwritable",
                               (json_int_t)report->partitions_unwritable),
                     "%s of %s partitions are unavailable: %s cannot be read and %s cannot be "
                     "written; run 'kho status' for the cause and the remedy",
                     human_count(report->partitions_unavailable, &unavailable),
                     human_count(report->partitions, &all),
                     human_count(report->partitions_unreadable, &unreadable),
                     human_count(report->partitions_unwritable, &unwritable));
        repaird->unavailable_since_ms = now_ms(repaird);
    }
}

/* Logs how the client's map differs from the one at the previous call, and keeps a copy of it. */
static void log_map_changes(struct repaird *repaird)
{
    const void *bytes;
    size_t len;
    struct kho_map map;
    if (kho_map_export(repaird->connection->client, &bytes, &len) != 0)
        return;
    void *copy = memcpy(exit_if_null(malloc(len)), bytes, len);
    if (kho_map_decode(copy, len, &map) != 0 || map.epoch == repaird->map.epoch) {
        free(copy);
        return;
    }
    if (repaird->map_bytes != NULL && repaird->role == ROLE_ACTIVE) {
        char *changes = map_diff(&repaird->map, &map);
        logger_event(LEVEL_INFO, "map_changed", 0,
                     json_pack("{s:I, s:I}", "epoch", (json_int_t)map.epoch, "previous_epoch",
                               (json_int_t)repaird->map.epoch),
                     "cluster map updated to epoch %llu: %s", (unsigned long long)map.epoch,
                     changes[0] != '\0' ? changes : "it has the same nodes and collections");
        free(changes);
    }
    free(repaird->map_bytes);
    repaird->map_bytes = copy;
    repaird->map = map;
}

/* Starts to write the job record if that is due. Nothing waits for the write. If it cannot start,
 * for example because no probe has created the collection yet, the next check tries again. */
static void publish_job(struct repaird *repaird)
{
    struct job *job = &repaird->job;
    if (repaird->role != ROLE_ACTIVE || !job_due(job, repaird->writes_accepted, now_ms(repaird)))
        return;
    json_t *record = job_json(job, repaird->name, health_now_ms());
    if (health_store_put(repaird->connection, HEALTH_KEY_REPAIR_JOB, record) == 0) {
        job->written = true;
        job->written_ms = now_ms(repaird);
    }
    json_decref(record);
}

static void process_report(struct repaird *repaird, const struct kho_health_report *report)
{
    if (health_update(&repaird->health, report->nodes, report->node_count, now_ms(repaird))) {
        repaird->next_repair_ms = now_ms(repaird);
        repaird->nodes_changed = true;
    }
    log_map_changes(repaird);
    repaird->writes_accepted = report->verdict != KHO_UNAVAILABLE;
    for (size_t i = 0; repaird->role == ROLE_ACTIVE && i < report->node_count; i++) {
        const struct health_node *node = &repaird->health.nodes[i];
        if (node->changed)
            log_node_status(repaird->connection->client, node);
        log_conditions(node, &report->nodes[i]);
        if (node->recovered)
            logger_event(LEVEL_INFO, "node_healthy", 0, json_pack("{s:s}", "node", node->name),
                         "node %s is healthy again", node->name);
        repaird->writes_accepted &= node->status != 0 || report->node_health[i].can_write;
    }
    log_availability(repaird, report);
    publish_job(repaird);
    start_expiry(repaird);
    renew_signature(repaird);
}

static void on_health(struct kho *client, int status, const struct kho_health_report *report,
                      void *arg)
{
    struct repaird *repaird = arg;
    (void)client;
    repaird->polling = false;
    if (status == 0)
        process_report(repaird, report);
    update_has_work(repaird);
}

/* --- The lease -------------------------------------------------------------------------------- */

static void set_role(struct repaird *repaird, enum role role, const char *holder)
{
    enum role before = repaird->role;
    repaird->role = role;
    if (role == before)
        return;
    if (role == ROLE_PASSIVE) {
        struct key_text escaped; /* the name comes from a node */
        holder = bytes_escape(holder, strlen(holder), &escaped);
        logger_event(LEVEL_INFO, "standing_by", 0, json_pack("{s:s}", "holder", holder),
                     "standing by: %s holds the repair lease", holder);
        cancel_work(repaird);
        update_has_work(repaird);
    } else if (before == ROLE_PASSIVE) {
        logger_event(LEVEL_INFO, "taking_over", 0, NULL, "taking over as the active repair daemon");
        repaird->job = (struct job){0}; /* the record is the other daemon's, so replace it */
        for (size_t i = 0; i < repaird->health.count; i++) {
            if (repaird->health.nodes[i].status != 0)
                log_node_status(repaird->connection->client, &repaird->health.nodes[i]);
            repaird->health.nodes[i].conditions = 0; /* so that the next check logs them */
        }
    }
}

static void on_lease(struct kho *client, int status, const struct kho_lease *lease, void *arg)
{
    struct repaird *repaird = arg;
    bool held_by_other = status == 0 && !lease->held;
    repaird->holds_lease = status == 0 && lease->held;
    if (!repaird->stopping)
        set_role(repaird, held_by_other ? ROLE_PASSIVE : ROLE_ACTIVE, lease->name);
    repaird->polling =
        !repaird->stopping && kho_health(client, NULL, REQUEST_TIMEOUT_MS, on_health, repaird) == 0;
}

static void on_tick(uv_timer_t *timer)
{
    struct repaird *repaird = timer->data;
    supervise(repaird);
    if (!repaird->polling && !repaird->stopping)
        repaird->polling = kho_lease(repaird->connection->client, repaird->name, LEASE_MS,
                                     REQUEST_TIMEOUT_MS, on_lease, repaird) == 0;
}

static void on_lease_released(struct kho *client, int status, const struct kho_lease *lease,
                              void *arg)
{
    struct repaird *repaird = arg;
    (void)client;
    (void)status;
    (void)lease;
    repaird->ended = true;
}

/* Releases the lease, so that another daemon need not wait for it to expire. */
static void release_lease(struct repaird *repaird)
{
    repaird->ended = repaird->role != ROLE_ACTIVE ||
                     kho_lease(repaird->connection->client, repaird->name, 0, RELEASE_TIMEOUT_MS,
                               on_lease_released, repaird) != 0;
    connection_wait(repaird->connection, &repaird->ended);
}

static void on_signal(uv_signal_t *signal, int number)
{
    struct repaird *repaird = signal->data;
    (void)number;
    repaird->stopping = repaird->has_work = true;
    cancel_work(repaird);
}

/* --- Repairs ---------------------------------------------------------------------------------- */

static void log_repair_start(const struct kho_repair_result *r)
{
    struct small_text differing, markers;
    char damaged[80] = "";
    if (r->markers_found > 0)
        snprintf(damaged, sizeof damaged, ", %s have damage markers",
                 human_count(r->markers_found, &markers));
    logger_event(LEVEL_INFO, "repair_started", 0,
                 json_pack("{s:I, s:I, s:I}", "partitions_differing",
                           (json_int_t)r->partitions_differing, "damage_markers",
                           (json_int_t)r->markers_found, "partitions_rebalancing",
                           (json_int_t)r->partitions_rebalancing),
                 "repair started: replicas of %s partitions differ%s%s",
                 human_count(r->partitions_differing, &differing), damaged,
                 r->partitions_rebalancing > 0 ? ", and a rebalance is in progress" : "");
}

static void log_repair_end(const struct kho_repair_result *r, int status, uint64_t took_ms)
{
    struct small_text records, bytes, markers, time;
    char cleared_text[80] = "";
    if (r->markers_cleared > 0)
        snprintf(cleared_text, sizeof cleared_text, ", %s damage markers cleared",
                 human_count(r->markers_cleared, &markers));
    logger_event(
        schedule_is_failure(status) ? LEVEL_ERROR : LEVEL_INFO, "repair_ended", status,
        json_pack("{s:I, s:I, s:I, s:I, s:I, s:f}", "records_copied", (json_int_t)r->records_copied,
                  "bytes_copied", (json_int_t)r->bytes_copied, "records_lost",
                  (json_int_t)r->records_lost, "damage_markers_cleared",
                  (json_int_t)r->markers_cleared, "nodes_unreached", (json_int_t)r->nodes_unreached,
                  "seconds", (double)took_ms / 1000),
        "repair ended after %s: %s records (%s) copied%s%s%s",
        human_seconds((double)took_ms / 1000, &time), human_count(r->records_copied, &records),
        human_bytes(r->bytes_copied, &bytes), cleared_text, status != 0 ? "; " : "",
        status != 0 ? repair_run_describe(status) : "");
}

static void on_repair(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct repaird *repaird = arg;
    (void)client;
    if (schedule_repair_begins(&repaird->schedule, result))
        log_repair_start(result);
    if (repaird->schedule.logged || result->records_copied > 0)
        job_progress(&repaird->job, result);
    repaird->result = *result;
    repaird->status = status;
    repaird->ended = done != 0;
}

static void run_repair(struct repaird *repaird)
{
    repaird->ended = repaird->nodes_changed = false;
    repaird->working = true;
    repaird->begun_ms = now_ms(repaird);
    repaird->result = (struct kho_repair_result){.partitions = 0};
    repaird->status = kho_repair(repaird->connection->client, &repaird->options, on_repair, repaird,
                                 &repaird->call);
    if (repaird->status == 0)
        connection_wait(repaird->connection, &repaird->ended);
    repaird->working = false;
    repaird->call = 0;
    uint64_t took_ms = now_ms(repaird) - repaird->begun_ms;
    if (schedule_repair_ended(&repaird->schedule, &repaird->result, repaird->status, took_ms))
        log_repair_end(&repaird->result, repaird->status, took_ms);
    job_ended(&repaird->job, repaird->status, health_now_ms());
    repaird->next_repair_ms =
        now_ms(repaird) + (repaird->nodes_changed ? 0 : repaird->schedule.pause_ms);
}

/* --- Replacing a lost node -------------------------------------------------------------------- */

static void log_replacement(const struct repaird *repaird, const char *name, const char *new_name,
                            int status)
{
    const struct rebalance *rebalance = &repaird->rebalance;
    struct small_text records, bytes;
    json_t *facts = json_pack("{s:s, s:s, s:I, s:I}", "node", name, "replacement", new_name,
                              "records_copied", (json_int_t)rebalance->copied_records,
                              "bytes_copied", (json_int_t)rebalance->copied_bytes);
    if (status == 0)
        logger_event(
            LEVEL_INFO, "auto_replace_ended", status, facts,
            "node %s removed from the map: its replicas moved to %s; %s records (%s) copied", name,
            new_name[0] != '\0' ? new_name : "the other nodes",
            human_count(rebalance->copied_records, &records),
            human_bytes(rebalance->copied_bytes, &bytes));
    else if (status == KHO_ENOTAUTHORITY)
        logger_event(LEVEL_ERROR, "auto_replace_ended", status, facts,
                     "cannot replace node %s, because it is the map authority; if it is "
                     "permanently lost, see 'kho help cluster set-authority'",
                     name);
    else if (status == -EINVAL)
        logger_event(
            LEVEL_ERROR, "auto_replace_ended", status, facts,
            "cannot replace node %s: too few nodes would remain; start a new node and list it "
            "with --standby",
            name);
    else
        logger_event(LEVEL_ERROR, "auto_replace_ended", status, facts,
                     "cannot replace node %s yet: %s", name, map_change_error(status));
}

static void replace_lost(struct repaird *repaird, const struct health_node *node)
{
    struct small_text time;
    char name[33], new_name[33] = "";
    snprintf(name, sizeof name, "%s", node->name); /* the next status update frees `node` */
    int before = node->replace_status;
    if (before == 0)
        logger_event(
            LEVEL_WARNING, "auto_replace_started", KHO_EUNAVAILABLE,
            json_pack("{s:s}", "node", name), "node %s has been unreachable for %s; replacing it",
            name, human_seconds((double)(now_ms(repaird) - node->outage_start_ms) / 1000, &time));
    repaird->rebalance = (struct rebalance){
        .connection = repaird->connection,
        .max_rate = repaird->options.bytes_per_second,
    };
    repaird->working = true;
    job_progress(&repaird->job, &(struct kho_repair_result){0});
    const char *listed = args_text(repaird->args, "standby");
    char *standbys =
        listed != NULL ? exit_if_null(strdup(listed)) : NULL; /* a reload frees `listed` */
    int rc = auto_replace(&repaird->rebalance, name, standbys, new_name);
    free(standbys);
    repaird->working = false;
    job_progress(&repaird->job,
                 &(struct kho_repair_result){.records_copied = repaird->rebalance.copied_records,
                                             .bytes_copied = repaird->rebalance.copied_bytes});
    job_ended(&repaird->job, rc, health_now_ms());
    if (rc == 0 || (rc != before && rc != KHO_ECANCELED))
        log_replacement(repaird, name, new_name, rc);
    health_record_replace_attempt(&repaird->health, name, rc, now_ms(repaird));
}

/* --- Startup and main loop -------------------------------------------------------------------- */

/* Connects to the cluster, and retries until a node responds. Until then, SIGTERM terminates the
 * process directly. Returns NULL after printing an error if the arguments are invalid. */
static struct connection *repaird_connect(struct repaird *repaird, int *ret_exit)
{
    const struct args *args = &repaird->started.args;
    const char *dir;
    char *addresses = cluster_addresses(args, &dir);
    struct connection *connection = NULL;
    int status = 0, logged = 0;
    *ret_exit = EXIT_USAGE;
    if (addresses == NULL)
        return NULL;
    for (;;) {
        connection = connection_open_at(args, addresses, dir, CONNECT_DEADLINE_MS, &status);
        if (connection != NULL || status == -EPERM || exit_code_for_status(status) == EXIT_USAGE)
            break;
        if (status != logged)
            logger_event(LEVEL_WARNING, "no_cluster", status, NULL,
                         "cannot get the cluster map from %s: %s; retrying", addresses,
                         kho_strerror(status));
        logged = status;
        sleep(RECONNECT_DELAY_S);
        supervise(repaird);
    }
    if (connection == NULL && status != -EPERM)
        report_message("'%s': %s", addresses, kho_strerror(status));
    free(addresses);
    return connection;
}

static void watch_signal(struct repaird *repaird, uv_signal_t *signal, int number)
{
    uv_signal_init(&repaird->connection->loop, signal);
    signal->data = repaird;
    uv_signal_start(signal, on_signal, number);
}

static void start_watching(struct repaird *repaird)
{
    char host[KHO_LEASE_NAME - 12] = "?";
    gethostname(host, sizeof host - 1);
    snprintf(repaird->name, sizeof repaird->name, "%s:%d", host, (int)getpid());
    struct kho_cluster_info info;
    struct small_text time;
    repaird->expiry.only = repaird->options.collection;
    repaird->expiry.report = on_expiry;
    repaird->expiry.owner = repaird;
    expiry_init(&repaird->expiry, repaird->connection);
    watch_signal(repaird, &repaird->term, SIGTERM);
    watch_signal(repaird, &repaird->interrupt, SIGINT);
    uv_timer_init(&repaird->connection->loop, &repaird->tick);
    repaird->tick.data = repaird;
    uv_timer_start(&repaird->tick, on_tick, 0, TICK_MS);
    log_map_changes(repaird);
    if (kho_cluster(repaird->connection->client, &info) != 0)
        return;
    char id[33];
    hex_encode(info.cluster, sizeof info.cluster, id);
    logger_event(LEVEL_INFO, "watching", 0,
                 json_pack("{s:s, s:I}", "cluster", id, "nodes", (json_int_t)info.node_count),
                 "watching cluster %s of %zu nodes; comparing replicas every %s", id,
                 info.node_count, human_seconds(repaird->schedule.interval_ms / 1000.0, &time));
}

/* Checks the standby nodes at startup, so that problems show before they are needed. */
static void check_standbys(const struct args *args, const char *standbys)
{
    for (struct address_list list = {.rest = standbys}; address_list_next(&list);) {
        char standby[KHO_ADDRESS_SIZE];
        int status = 0;
        snprintf(standby, sizeof standby, "%.*s", (int)list.len, list.item);
        struct connection *connection =
            connection_open_briefly(args, standby, NULL, STANDBY_TIMEOUT_MS, &status);
        if (connection != NULL)
            logger_event(
                LEVEL_WARNING, "standby_in_use", KHO_ECLUSTER,
                json_pack("{s:s}", "standby", standby),
                "standby node %s already belongs to a cluster, so it cannot replace a lost node",
                standby);
        else if (status != KHO_ENOMAP) /* a standby is expected to have no map */
            logger_event(LEVEL_WARNING, "standby_unreachable", status,
                         json_pack("{s:s}", "standby", standby),
                         "standby node %s is unreachable: %s", standby, kho_strerror(status));
        connection_close(connection);
    }
}

int repaird_run(const struct args *command_line)
{
    /* Static, because a loop that fails to close may still refer to it. */
    static struct repaird repaird;
    int code = EXIT_OK;
    repaird.command_line = command_line;
    repaird.options =
        (struct kho_repair_options){.struct_size = sizeof repaird.options, .settle_ms = SETTLE_MS};
    const struct args *args = repaird.args = &repaird.started.args;
    if (!daemon_config_read(command_line, &repaird.started) || !options_apply(&repaird, args))
        return EXIT_USAGE;
    if (!certs_role_check(args, "certs", ROLES_ADMIN))
        return EXIT_DENIED;
    repaird.options.collection = args->words[0];
    signals_ignore();
    kho_notify("READY=1");
    if (args_text(args, "standby") != NULL)
        check_standbys(args, args_text(args, "standby"));
    logger_event(LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
                 "repair daemon of kho %s started", kho_version_string());
    repaird.connection = repaird_connect(&repaird, &code);
    if (repaird.connection == NULL)
        return code;
    start_watching(&repaird);
    while (!repaird.stopping) {
        repaird.has_work = false;
        connection_wait(repaird.connection, &repaird.has_work);
        const struct health_node *node = node_to_replace(&repaird);
        if (!repaird.stopping && node != NULL)
            replace_lost(&repaird, node);
        else if (!repaird.stopping)
            run_repair(&repaird);
    }
    expiry_fini(&repaird.expiry);
    publish_job(&repaird);
    release_lease(&repaird);
    logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
    uv_close((uv_handle_t *)&repaird.tick, NULL);
    uv_close((uv_handle_t *)&repaird.term, NULL);
    uv_close((uv_handle_t *)&repaird.interrupt, NULL);
    connection_close(repaird.connection);
    health_fini(&repaird.health);
    daemon_config_fini(&repaird.started);
    daemon_config_fini(&repaird.reloaded);
    free(repaird.map_bytes);
    return EXIT_OK;
}
