/* repair.c: the main loop of the repair daemon.
 *
 * Every TICK_MS, the daemon renews its lease (kho_lease()) and checks the cluster (kho_health(),
 * node_watch.h). It logs what has changed, and publishes its job record (status_record.h). A repair
 * starts when the pause after the previous one ends (schedule.h), or at once if a node's status has
 * changed or it reports new damage. Repairs throttle themselves and share the nodes with
 * applications.
 *
 * Beside the repairs, a pass deletes expired records every EXPIRY_INTERVAL_MS (expiry.h), and
 * another the unused records of objects (sweeper.h). The daemon deletes the collections whose time
 * in the trash is over (trash.h). In a secured cluster, it also signs the map again before its
 * signer expires.
 *
 * If several daemons run, only the lease holder repairs, and another takes over when the lease
 * expires. If no node can grant the lease, all daemons repair. That duplicates some work, but is
 * safe. A daemon for one collection cannot stand in for the others. It therefore writes no job
 * record, and leaves the lease to them.
 *
 * Failure: an unreachable node or cluster is logged once, and the daemon waits for it. If etcd is
 * unreachable, everything continues except map changes. With --auto-replace, the lease holder
 * replaces nodes that stay unreachable, one at a time, as chosen by node_watch_to_replace().
 * Killing the daemon is always safe: copied records remain, and the next daemon continues from
 * there. SIGTERM cancels the current work, and SIGHUP reloads the configuration (job.h).
 */
#include "client/tools/agent/repair/repair.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <internal/base/address.h>
#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/units.h>

#include "client/tools/agent/repair/authority_watch.h"
#include "client/tools/agent/repair/cluster_log.h"
#include "client/tools/agent/repair/schedule.h"
#include "client/tools/agent/repair/status_record.h"
#include "client/tools/agent/repair/sweeper.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/cluster/trash.h"
#include "client/tools/ops/collection/vacancies.h"
#include "client/tools/ops/copy/copy.h"
#include "client/tools/ops/erasure/ledger.h"
#include "client/tools/ops/erasure/node_erase.h"
#include "client/tools/ops/repair/expiry_lanes.h"
#include "client/tools/ops/repair/purge_delay.h"
#include "client/tools/ops/repair/repair_run.h"
#include "client/tools/ops/repair/replace_node.h"
#include "client/tools/program/jobs/repair_common.h"

enum {
    TICK_MS = 2000,
    REQUEST_TIMEOUT_MS = 3000,
    LEASE_MS = 15000, /* the lease lasts several ticks, including their request timeouts */
    RELEASE_TIMEOUT_MS = 1000,
    DEFAULT_INTERVAL_MS = 5000,
    EXPIRY_INTERVAL_MS = 3600000,
    PAGE_RETRIES = 60, /* of the expiry and the sweep; the pauses add up to half an hour */
    SETTLE_MS = 100,   /* the time between comparisons of replicas that differ */
    REPLACE_RETRY_MS = 60000,
    REPLACE_MIN_INTERVALS = 6, /* minimum --auto-replace delay, in multiples of --interval */
    REPLACE_MIN_MS = 6000,
    SUPERVISION_MS = 200,
    STANDBY_TIMEOUT_MS = 1500
};

enum role { ROLE_UNKNOWN, ROLE_ACTIVE, ROLE_PASSIVE };

struct repaird {
    struct job *job;
    struct connection *connection;
    struct kho_repair_options options;
    uv_timer_t supervision, tick;
    struct schedule schedule;
    struct node_watch health;
    char name[KHO_LEASE_NAME]; /* identifies this daemon as the lease holder */
    enum role role;
    bool holds_lease;
    uint64_t next_repair_ms; /* when the next repair starts */
    bool nodes_changed;      /* a node's state has changed since the current repair began */
    bool polling;            /* a lease or health request is in flight */
    bool has_work;           /* the main loop has work to do */
    bool stopping;
    /* What the last check found. */
    struct cluster_log log;
    bool available;       /* all partitions can be read and written */
    bool writes_accepted; /* the cluster and each node that responds accept writes */
    struct record record;
    struct authority_watch authority;
    bool inheriting; /* the previous daemon's record is being read */
    /* The current repair. */
    bool working; /* a repair or a replacement is running */
    bool ended;   /* the call that the main loop waits for has completed */
    kho_call_id call;
    int status;
    struct kho_repair_result result;
    uint64_t begun_ms;
    struct kho_version recompaction_seen; /* the state of ledger_catch_up() */
    bool has_adopted_names;               /* vacancies_adopt() has succeeded */
    /* Replacement of lost nodes. */
    uint64_t replace_after_ms; /* replace a node that is unreachable for this long; 0: never */
    struct rebalance rebalance;
    /* Expiry and the sweep. */
    struct expiry_lanes expiry;
    uint64_t next_expiry_ms; /* when the next pass starts */
    struct sweeper sweeper;
    /* The trash. */
    struct kho_map_collection overdue; /* the entry that is being deleted, if its id is not 0 */
    int deletion_status;               /* the last result, so that a failure is logged once */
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
    expiry_lanes_cancel(&repaird->expiry);
    sweeper_cancel(&repaird->sweeper);
}

/* --- Options ---------------------------------------------------------------------------------- */

static bool configure(struct job *job, const struct args *args)
{
    struct repaird *repaird = job->state;
    const char *standbys = args_text(args, "standby");
    char message[ADDRESS_MESSAGE_SIZE];
    struct small_text time, interval;
    uint64_t max_rate = 0, replace_after_ms = 0, grace_ms = SWEEP_GRACE_MS;
    uint32_t interval_ms = DEFAULT_INTERVAL_MS;

    if (!parse_max_rate(args, &max_rate) || !args_duration(args, "interval", &interval_ms) ||
        !args_long_duration(args, "grace", &grace_ms) ||
        !args_long_duration(args, "auto-replace", &replace_after_ms))
        return false;

    /* This is an error even in a file, because the admin relies on a replacement. */
    if (replace_after_ms == 0 && standbys != NULL)
        return args_fail(args, "--standby requires --auto-replace TIME");

    /* Only the lease holder replaces nodes, so this daemon would make all others stand by. A reload
     * does not change the collection. */
    if (replace_after_ms != 0 && job->started.word_count > 0)
        return args_fail(args,
                         "%s applies to the whole cluster; remove the collection '%s', or give the "
                         "option to a daemon for all collections",
                         args_source(args, "auto-replace"), job->started.words[0]);
    if (standbys != NULL && !address_list_check(standbys, message, sizeof message))
        return args_fail(args, "%s: %s", args_source(args, "standby"), message);

    uint64_t min_delay_ms = kho_max((uint64_t)REPLACE_MIN_INTERVALS * interval_ms, REPLACE_MIN_MS);
    if (replace_after_ms != 0 && replace_after_ms < min_delay_ms)
        return args_fail(args,
                         "--auto-replace must be at least %s if --interval is %s; otherwise a node "
                         "that hangs briefly would be replaced",
                         human_seconds((double)min_delay_ms / 1000, &time),
                         human_seconds(interval_ms / 1000.0, &interval));

    /* A running repair cannot change its rate, so restart it. What it has copied remains. */
    if (repaird->call != 0 && repaird->options.bytes_per_second != max_rate)
        kho_cancel(repaird->connection->client, repaird->call);

    repaird->options.bytes_per_second = repaird->rebalance.max_rate = max_rate;
    repaird->expiry.sum.bytes_per_second = max_rate;
    repaird->sweeper.wanted.bytes_per_second = max_rate;
    repaird->sweeper.wanted.grace_ms = grace_ms;
    repaird->sweeper.wanted.upload_grace_ms = SWEEP_UPLOAD_GRACE_MS;
    repaird->schedule.interval_ms = interval_ms;
    repaird->replace_after_ms = replace_after_ms;

    /* The next repair starts at once, or as soon as the running one has ended. */
    repaird->next_repair_ms = 0;
    repaird->nodes_changed = true;
    return true;
}

/* --- Expiry ----------------------------------------------------------------------------------- */

static void on_expiry(struct expiry *expiry)
{
    struct repaird *repaird = expiry->owner;
    const struct expiry_result *r = &expiry->result;
    struct small_text time, deleted, records;
    char error[400] = "";

    /* The position is noted during a pass too, so that another daemon can continue there. The first
     * byte of the record's cursor holds the part, which start_expiry() reads back. */
    record_pass_reached(&repaird->record.counts.expiry, expiry->position.collection,
                        &(struct kho_cursor){{expiry->position.part}}, wall_clock_ms());
    bool failed = r->status != 0 && r->status != KHO_ECANCELED;
    repaird->record.counts.expiry.failed |= failed || (r->status != 0 && r->failed > 0);
    if (!expiry->idle)
        return;

    /* An interrupted pass continues as soon as passes are allowed again. */
    if (r->status == KHO_ECANCELED)
        repaird->next_expiry_ms = 0;

    if (failed)
        snprintf(error, sizeof error, "; %s: %s", r->collection, kho_strerror(r->status));
    else if (repaird->record.counts.expiry.failed)
        snprintf(error, sizeof error, PASS_PART_FAILED);
    logger_event(error[0] != '\0' ? LEVEL_ERROR : LEVEL_INFO, "expiry_ended", r->status,
                 expiry_result_json(r), "expiry %s after %s: %s of %s records deleted%s",
                 r->status == KHO_ECANCELED ? "was interrupted" : "ended",
                 human_seconds(r->seconds, &time), human_count(r->deleted, &deleted),
                 human_count(r->records, &records), error);

    record_expiry_ended(&repaird->record, r->status, r->deleted, wall_clock_ms());
}

/* Returns true if passes of the expiry and the sweep may run. */
static bool passes_allowed(const struct repaird *repaird)
{
    return repaird->role == ROLE_ACTIVE && !repaird->stopping && repaird->available &&
           repaird->record.inherited;
}

/* Starts an expiry pass if one is due. Call it right after a health check, from which the client
 * learns the cluster time. If the pass cannot start or has no work, the next check tries again. */
static void start_expiry(struct repaird *repaird)
{
    struct repair_record *counts = &repaird->record.counts;
    if (!passes_allowed(repaird) || !repaird->expiry.sum.idle ||
        now_ms(repaird) < repaird->next_expiry_ms)
        return;

    repaird->expiry.sum.position =
        (struct expiry_position){counts->expiry.unit, counts->expiry.cursor[0]};
    int rc = expiry_lanes_start(&repaird->expiry);
    if (rc == 0) {
        repaird->next_expiry_ms = now_ms(repaird) + EXPIRY_INTERVAL_MS;
    } else if (rc == -ENOENT) {
        counts->expiry = (struct pass_progress){0};
        counts->expiry_failures = 0;
    }
}

/* Describes why a map change failed. Nodes allow an admin, so KHO_EDENIED comes from etcd. */
static const char *map_change_error(int status)
{
    return status == KHO_EDENIED ? ETCD_DENIED : kho_strerror(status);
}

/* --- The trash -------------------------------------------------------------------------------- */

static void on_trash_deleted(struct kho *client, int status, void *arg)
{
    struct repaird *repaird = arg;
    struct kho_map_collection *entry = &repaird->overdue;
    (void)client;
    if (status == 0 || (status != repaird->deletion_status && !repaird->stopping))
        logger_event(
            status == 0 ? LEVEL_INFO : LEVEL_ERROR, "trash_deleted", status,
            json_pack("{s:s, s:s}", "entry", entry->name, "collection", entry->former_name),
            "the time of %s ('%s') in the trash is over: %s", entry->name, entry->former_name,
            status == 0 ? "deleted" : map_change_error(status));
    repaird->deletion_status = status;
    entry->id = 0;
}

/* Starts to delete the oldest entry of the trash, if it is due. Call it after a health check. */
static void delete_overdue_trash(struct repaird *repaird)
{
    struct kho_map_collection *entry = &repaird->overdue;
    if (repaird->role == ROLE_ACTIVE && !repaird->stopping && entry->id == 0 &&
        trash_find_overdue(repaird->connection, repaird->options.collection, entry) &&
        kho_collection_delete(repaird->connection->client, entry->name, REQUEST_TIMEOUT_MS,
                              on_trash_deleted, repaird) != 0)
        entry->id = 0;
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

/* Starts to renew the map's signature. The library sends nothing if no renewal is due. */
static void renew_signature(struct repaird *repaird)
{
    const struct kho_security_change renewal = {.action = KHO_SECURITY_RENEW};
    if (repaird->role == ROLE_ACTIVE && !repaird->stopping && !repaird->renewing)
        repaird->renewing = kho_security_change(repaird->connection->client, &renewal,
                                                REQUEST_TIMEOUT_MS, on_renewal, repaird) == 0;
}

/* --- Node status ------------------------------------------------------------------------------ */

/* Returns the node that this daemon should replace now, or NULL. */
static const struct watched_node *node_to_replace(const struct repaird *repaird)
{
    if (repaird->replace_after_ms == 0 || !repaird->holds_lease)
        return NULL;
    const struct watched_node *node =
        node_watch_to_replace(&repaird->health, repaird->replace_after_ms);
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

/* Starts to write the job record if that is due. Nothing waits for the write. If it cannot start,
 * for example because no probe has created the collection yet, the next check tries again. */
static void publish_record(struct repaird *repaird)
{
    struct record *record = &repaird->record;
    if (repaird->role != ROLE_ACTIVE || repaird->options.collection != NULL || !record->inherited ||
        !record_due(record, repaird->writes_accepted, now_ms(repaird)))
        return;
    struct repair_record stored = record_get(record, repaird->name, wall_clock_ms());
    if (reserved_put(repaird->connection, HEALTH_KEY_REPAIR_JOB, repair_record_encode(&stored)) ==
        0) {
        record->written = true;
        record->written_ms = now_ms(repaird);
    }
}

static void advance_passes(struct repaird *repaird)
{
    /* A pass skips what it cannot read, so it pauses during an outage. */
    if (!repaird->available) {
        expiry_lanes_cancel(&repaird->expiry);
        sweeper_cancel(&repaird->sweeper);
    }
    sweeper_poll(&repaird->sweeper, repaird->connection, passes_allowed(repaird), &repaird->record);
    publish_record(repaird);
    start_expiry(repaird);
}

static void on_previous_record(struct kho *client, const struct kho_result *results, size_t count,
                               void *arg)
{
    struct repaird *repaird = arg;
    (void)client;
    (void)count;
    repaird->inheriting = false;
    if (repaird->stopping || copy_is_transient(results->status))
        return;

    /* The stored passes may be past the only collection of this daemon, which would then skip it.
     */
    record_inherit(&repaird->record, results->value,
                   repaird->options.collection == NULL ? results->value_len : 0);
    advance_passes(repaird);
}

/* Starts to read the previous daemon's record, which this one must not overwrite before that. */
static void inherit_record(struct repaird *repaird)
{
    const struct kho_item item = reserved_item(HEALTH_KEY_REPAIR_JOB, NULL);
    if (repaird->role == ROLE_ACTIVE && !repaird->record.inherited && !repaird->inheriting)
        repaird->inheriting = kho_get(repaird->connection->client, HEALTH_COLLECTION, &item, 1,
                                      REQUEST_TIMEOUT_MS, on_previous_record, repaird, NULL) == 0;
}

/* A node with an outdated map still allows withdrawn access, so it must not wait for a repair. The
 * refresh fetches the newest map, and makes the client relay it to the nodes that are behind. */
static void deliver_map(struct repaird *repaird, const struct kho_health_report *report)
{
    bool differs = false;
    for (size_t i = 0; i < report->node_count; i++)
        differs |= report->nodes[i].status == 0 && report->nodes[i].epoch != report->epoch;
    if (differs && !repaird->stopping)
        (void)kho_map_refresh(repaird->connection->client, TICK_MS, NULL, NULL);
}

/* Acts on the result of a health check, and gives each of the daemon's periodic duties its turn. */
static void process_report(struct repaird *repaird, const struct kho_health_report *report)
{
    if (node_watch_update(&repaird->health, report->nodes, report->node_count, now_ms(repaird))) {
        repaird->next_repair_ms = now_ms(repaird);
        repaird->nodes_changed = true;
    }

    cluster_log_check(&repaird->log, &repaird->health, report, repaird->role == ROLE_ACTIVE);

    /* While a partition is unavailable, or a node without an error refuses writes, the job record
     * is written less often, and run_repair() does not blame the map authority for a failed change
     * of the map. */
    repaird->writes_accepted = repaird->available = report->verdict != KHO_UNAVAILABLE;
    for (size_t i = 0; i < report->node_count; i++)
        repaird->writes_accepted &=
            repaird->health.nodes[i].status != 0 || report->node_health[i].can_write;

    deliver_map(repaird, report);
    if (repaird->role == ROLE_ACTIVE && !repaird->stopping)
        authority_watch_poll(&repaird->authority, repaird->connection->client, now_ms(repaird));
    inherit_record(repaird);
    advance_passes(repaird);
    delete_overdue_trash(repaird);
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
        struct key_text escaped; /* the holder's name comes from a node, so it is escaped */
        holder = bytes_escape(holder, strlen(holder), &escaped);
        job_report(repaird->job, LEVEL_INFO, "standing_by", 0, json_pack("{s:s}", "holder", holder),
                   "standing by: %s holds the repair lease", holder);
        cancel_work(repaird);
        update_has_work(repaird);
    } else if (before == ROLE_PASSIVE) {
        job_report(repaird->job, LEVEL_INFO, "taking_over", 0, NULL,
                   "taking over as the active repair daemon");

        /* The other daemon's record is newer, so it must be inherited again. This daemon has logged
         * no node's problems while it stood by, and catches up on them now. */
        repaird->record = (struct record){0}; /* makes this daemon write its record soon */
        for (size_t i = 0; i < repaird->health.count; i++) {
            if (repaird->health.nodes[i].status != 0)
                cluster_log_node(repaird->connection->client, &repaird->health.nodes[i]);
            repaird->health.nodes[i].conditions = 0; /* the next check logs the conditions again */
        }
    }
}

/* Returns how long to hold the lease. A daemon for one collection leaves it to one for all. */
static uint32_t lease_ms(const struct repaird *repaird)
{
    return repaird->options.collection != NULL ? 0 : LEASE_MS;
}

static void on_lease(struct kho *client, int status, const struct kho_lease *lease, void *arg)
{
    struct repaird *repaird = arg;
    bool held_by_other = status == 0 && !lease->held;
    repaird->holds_lease = status == 0 && lease->held && lease_ms(repaird) > 0;
    if (!repaird->stopping)
        set_role(repaird, held_by_other ? ROLE_PASSIVE : ROLE_ACTIVE, lease->name);
    repaird->polling =
        !repaird->stopping && kho_health(client, NULL, REQUEST_TIMEOUT_MS, on_health, repaird) == 0;
}

static void on_tick(uv_timer_t *timer)
{
    struct repaird *repaird = timer->data;
    if (!repaird->polling && !repaird->stopping)
        repaird->polling = kho_lease(repaird->connection->client, repaird->name, lease_ms(repaird),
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

static void on_supervision(uv_timer_t *timer)
{
    struct repaird *repaird = timer->data;
    if (repaird->stopping || job_supervise(repaird->job))
        return;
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
                 "repair started: replicas of %s partition%s differ%s%s",
                 human_count(r->partitions_differing, &differing), plural(r->partitions_differing),
                 damaged, r->partitions_rebalancing > 0 ? ", and a rebalance is in progress" : "");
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
        "repair ended after %s: %s record%s (%s) copied%s%s%s",
        human_seconds((double)took_ms / 1000, &time), human_count(r->records_copied, &records),
        plural(r->records_copied), human_bytes(r->bytes_copied, &bytes), cleared_text,
        status != 0 ? "; " : "", status != 0 ? repair_run_describe(status) : "");
}

static void on_repair(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct repaird *repaird = arg;
    (void)client;
    if (schedule_repair_begins(&repaird->schedule, result))
        log_repair_start(result);
    if (repaird->schedule.logged || result->records_copied > 0)
        record_progress(&repaird->record, result, now_ms(repaird));
    repaird->result = *result;
    repaird->status = status;
    repaird->ended = done != 0;
}

static void warning_cb(void *arg, const char *message)
{
    (void)arg;
    logger_write(LEVEL_WARNING, "%s", message);
}

static void run_repair(struct repaird *repaird)
{
    /* An unfinished backup point needs the tombstones after its cursor (R9.5). Reading that time
     * runs the event loop. */
    repaird->options.keep_deletes_since_ms = purge_delay_get(repaird->connection);
    if (repaird->stopping || repaird->role != ROLE_ACTIVE) /* that may have changed meanwhile */
        return;

    repaird->ended = repaird->nodes_changed = false;
    repaird->working = true;
    repaird->begun_ms = now_ms(repaird);
    repaird->result = (struct kho_repair_result){.partitions = 0};

    authority_watch_repair_begins(&repaird->authority, repaird->connection->client);
    repaird->status = kho_repair(repaird->connection->client, &repaird->options, on_repair, repaird,
                                 &repaird->call);
    if (repaird->status == 0)
        connection_wait(repaird->connection, &repaird->ended);
    repaird->working = false;
    repaird->call = 0;

    uint64_t took_ms = now_ms(repaird) - repaird->begun_ms;
    if (schedule_repair_ended(&repaird->schedule, &repaird->result, repaird->status, took_ms))
        log_repair_end(&repaird->result, repaird->status, took_ms);

    /* A repair does not fail if its change of the map does. The watch blames the authority for a
     * missing change only if nothing else was wrong. */
    authority_watch_repair_ended(&repaird->authority, repaird->connection->client,
                                 repaird->status == 0 && repaird->writes_accepted);
    record_ended(&repaird->record, repaird->status, wall_clock_ms());

    /* A node that was away may have missed the recompaction that removes erased values. */
    if (repaird->status == 0 && repaird->options.collection == NULL && !repaird->stopping) {
        ledger_catch_up(repaird->connection, &repaird->recompaction_seen);
        if (!repaird->has_adopted_names)
            repaird->has_adopted_names =
                vacancies_adopt(repaird->connection, &(struct ops_observer){.warning = warning_cb},
                                NULL) == 0;
    }

    /* If a node changed during this repair, the next one may find more work, so it starts at
     * once. */
    repaird->next_repair_ms =
        now_ms(repaird) + (repaird->nodes_changed ? 0 : repaird->schedule.pause_ms);
}

/* --- Replacing a lost node -------------------------------------------------------------------- */

static bool has_returned(const struct repaird *repaird, const char *name)
{
    for (size_t i = 0; i < repaird->health.count; i++)
        if (strcmp(repaird->health.nodes[i].name, name) == 0)
            return !node_watch_is_unreachable(repaird->health.nodes[i].status);
    return false;
}

static void log_replacement(const struct repaird *repaird, const char *name, const char *new_name,
                            int status)
{
    const struct rebalance *rebalance = &repaird->rebalance;
    struct small_text records, bytes;
    json_t *facts = json_pack("{s:s, s:s, s:I, s:I}", "node", name, "replacement", new_name,
                              "records_copied", (json_int_t)rebalance->copied_records,
                              "bytes_copied", (json_int_t)rebalance->copied_bytes);

    /* A lack of room is given as the cause only if no round of moving partitions has begun. */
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
    else if (status == KHO_EAUDIT && has_returned(repaird, name))
        logger_event(LEVEL_WARNING, "auto_replace_ended", status, facts,
                     "node %s has returned and is not removed, because its audit log has not been "
                     "collected; start the collector, and then run 'kho node rm %s%s'",
                     name, shell_dashes(name), name);
    else if (rebalance->shortage[0] != '\0' && rebalance->rounds == 0)
        logger_event(LEVEL_ERROR, "auto_replace_ended", status, facts, "cannot replace node %s: %s",
                     name, rebalance->shortage);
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

static void replace_lost(struct repaird *repaird, const struct watched_node *node)
{
    struct small_text time;
    char name[33], new_name[33] = "";
    snprintf(name, sizeof name, "%s", node->name); /* copied: a health check frees `node` */

    /* Only the first attempt during an outage is announced. */
    int before = node->replace_status;
    if (before == 0)
        logger_event(
            LEVEL_WARNING, "auto_replace_started", KHO_EUNAVAILABLE,
            json_pack("{s:s}", "node", name), "node %s has been unreachable for %s; replacing it",
            name, human_seconds((double)(now_ms(repaird) - node->outage_start_ms) / 1000, &time));

    /* If the standby fails meanwhile, that must not look like an outage of their zone. */
    node_watch_record_replace_attempt(&repaird->health, name, -EINPROGRESS, now_ms(repaird));
    repaird->rebalance = (struct rebalance){
        .connection = repaird->connection,
        .max_rate = repaird->options.bytes_per_second,
        /* The node may return and serve requests while its partitions move. */
        .remove = node_remove_if_collected,
    };
    repaird->working = true;

    /* Even an empty result makes the job record show that work is running. */
    record_progress(&repaird->record, &(struct kho_repair_result){0}, now_ms(repaird));

    const char *listed = args_text(repaird->job->args, "standby");
    char *standbys =
        listed != NULL ? abort_if_null(strdup(listed)) : NULL; /* copied: a reload frees it */
    int rc = replace_node(&repaird->rebalance, name, standbys, new_name);
    free(standbys);
    repaird->working = false;

    record_progress(&repaird->record,
                    &(struct kho_repair_result){.records_copied = repaird->rebalance.copied_records,
                                                .bytes_copied = repaird->rebalance.copied_bytes},
                    now_ms(repaird));
    record_ended(&repaird->record, rc, wall_clock_ms());

    /* The attempts repeat, so a failure is logged only if its cause has changed. */
    if (rc == 0 || (rc != before && rc != KHO_ECANCELED))
        log_replacement(repaird, name, new_name, rc);
    node_watch_record_replace_attempt(&repaird->health, name, rc, now_ms(repaird));
}

/* --- Startup and main loop -------------------------------------------------------------------- */

static void start_timer(struct repaird *repaird, uv_timer_t *timer, uv_timer_cb cb, uint64_t ms)
{
    uv_timer_init(&repaird->connection->loop, timer);
    timer->data = repaird;
    uv_timer_start(timer, cb, 0, ms);
}

static void start_watching(struct repaird *repaird)
{
    /* The name must leave room for a colon and the process id. */
    char host[KHO_LEASE_NAME - 12] = "?";
    gethostname(host, sizeof host - 1);
    snprintf(repaird->name, sizeof repaird->name, "%s:%d", host, (int)getpid());

    struct kho_cluster_info info;
    struct small_text time;
    repaird->expiry.sum.only = repaird->sweeper.wanted.only = repaird->options.collection;
    repaird->expiry.sum.retries = repaird->sweeper.wanted.retries = PAGE_RETRIES;

    /* With `repeats`, a pass remembers the keys that expire next, for the later passes. */
    repaird->expiry.sum.repeats = true;
    repaird->expiry.sum.report = on_expiry;
    repaird->authority.record = &repaird->record;
    repaird->expiry.sum.owner = repaird;
    expiry_init(&repaird->expiry.sum, repaird->connection);

    start_timer(repaird, &repaird->supervision, on_supervision, SUPERVISION_MS);
    start_timer(repaird, &repaird->tick, on_tick, TICK_MS);

    repaird->log.connection = repaird->connection;

    /* This logs nothing. It only saves the first map, with which the next one is compared. */
    cluster_log_map(&repaird->log, false);
    if (kho_cluster(repaird->connection->client, &info) != 0)
        return;
    char id[33];
    hex_encode(info.cluster, sizeof info.cluster, id);
    job_report(repaird->job, LEVEL_INFO, "watching", 0,
               json_pack("{s:s, s:I}", "cluster", id, "nodes", (json_int_t)info.node_count),
               "watching cluster %s of %zu nodes; comparing replicas every %s", id, info.node_count,
               human_seconds(repaird->schedule.interval_ms / 1000.0, &time));
}

/* Checks the standby nodes at startup, so that problems show before they are needed. */
static void check_standbys(const struct args *args, const char *standbys)
{
    for (struct address_list list = {.rest = standbys}; address_list_next(&list);) {
        char standby[KHO_ADDRESS_SIZE];
        snprintf(standby, sizeof standby, "%.*s", (int)list.len, list.item);
        const struct target target = {.seeds = standby,
                                      .certs = args_text(args, "certs"),
                                      .purpose = args_text(args, "purpose"),
                                      .deadline_ms = STANDBY_TIMEOUT_MS};
        struct connection *connection = NULL;
        int status = connection_create(&target, &connection, NULL);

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

static void work_until_stopped(struct repaird *repaird)
{
    start_watching(repaird);
    while (!repaird->stopping) {
        /* Timers and callbacks do everything else while this waits. A repair or a replacement runs
         * the event loop itself, so it must start from here. */
        repaird->has_work = false;
        connection_wait(repaird->connection, &repaird->has_work);
        const struct watched_node *node = node_to_replace(repaird);
        if (!repaird->stopping && node != NULL)
            replace_lost(repaird, node);
        else if (!repaird->stopping)
            run_repair(repaird);
    }

    expiry_lanes_fini(&repaird->expiry);
    sweeper_fini(&repaird->sweeper, &repaird->record);
    repaird->record.written = false; /* the next daemon needs the latest positions */
    publish_record(repaird);
    release_lease(repaird);

    uv_close((uv_handle_t *)&repaird->tick, NULL);
    uv_close((uv_handle_t *)&repaird->supervision, NULL);
    connection_close(repaird->connection);
    node_watch_fini(&repaird->health);
    free(repaird->log.map_bytes);
}

static int run(struct job *job, struct ops_error *error)
{
    struct repaird *repaird = job->state;
    repaird->job = job;
    repaird->options.settle_ms = SETTLE_MS;
    repaird->options.collection = job->started.words[0];

    /* The job counts as started even while the cluster is down, because job_connect() waits for
     * it. */
    job_ready(job);
    if (args_flag(job->args, "standby"))
        check_standbys(job->args, args_text(job->args, "standby"));
    logger_event(LEVEL_INFO, "started", 0, json_pack("{s:s}", "version", kho_version_string()),
                 "repair daemon of kho %s started", kho_version_string());

    int rc = job_connect(job, &repaird->connection, error);
    if (rc == 0)
        work_until_stopped(repaird);
    else if (rc != KHO_ECANCELED)
        return rc;

    logger_event(LEVEL_INFO, "stopped", 0, NULL, "stopped");
    return 0;
}

static const struct option_spec options[] = {
    MAX_RATE_OPTION,
    {"interval", "TIME", "Time between checks (default: 5s)."},
    {"auto-replace", "TIME",
     "Replace a node that has been unreachable for this long, at least 6 times --interval "
     "(default: never)."},
    {"standby", "ADDRESSES",
     "With --auto-replace: running, empty nodes to use as replacements, as HOST:PORT,..."},
    {"grace", "TIME",
     "How long a replaced or deleted object stays, so that its downloads can finish "
     "(default: 1h)."},
    {"lanes", "N",
     "Expire records in this many parallel lanes (default: by cores, memory and shards)."},
    JOB_OPTIONS,
    {NULL, NULL, NULL},
};

const struct job_type repair_job = {
    .command =
        {.words = "repair",
         .arguments = "[COLLECTION]",
         .summary = "Repair differences between replicas as they appear.",
         .details =
             "The job compares the digests (checksums) of all replicas periodically, "
             "and logs a line when a repair starts and when it ends. If several run, "
             "only the lease holder repairs. It also deletes expired records once "
             "per hour, as 'kho expire' does, the unused records of objects, as 'kho "
             "sweep' does, and collections after 7 days in the "
             "trash. It needs an admin's certificate.\n\n"
             "With COLLECTION, the job neglects all other collections, so 'kho status' "
             "does not count it as the cluster's repair daemon, and it refuses --auto-replace.\n\n"
             "--auto-replace moves the partitions of a lost node to a standby node "
             "or, if there is none, to the other nodes. Its timer restarts when the "
             "job starts, and whenever the job cannot reach a majority of the nodes.",
         .examples = "kho-agent repair --auto-replace 2h --standby 10.0.0.4:7700",
         .options = options},
    .roles = ROLES_ADMIN,
    .state_size = sizeof(struct repaird),
    .reloadable =
        (const char *const[]){"max-rate", "interval", "auto-replace", "standby", "grace", NULL},
    .configure = configure,
    .run = run,
};
