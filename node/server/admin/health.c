/* health.c: measures stalls, clock skew and map lag, and logs every health condition (health.h).
 *
 * The store supplies the statistics on space, memory and damage. This file adds those that depend
 * on elapsed time, then compares each condition with its state at the previous check. */
#include "node/server/admin/health.h"

#include <internal/base/quantities.h>

#include "node/base/disk_remedy.h"
#include "node/rpc/auditing.h"

static const uint64_t CHECK_INTERVAL_NS = SECOND_NS;
/* A series of refused clients ends after this long without a refusal. */
static const uint64_t REFUSAL_GAP_NS = 5000000000;

enum unit { UNIT_NONE, UNIT_COUNT, UNIT_MS };

/* When a condition starts, the log line is `start`, the statistic's value (unless the unit is
 * UNIT_NONE) and `remedy`. When it ends, the line is `end`. */
static const struct condition {
    enum wire_stat stat;
    enum unit unit;
    const char *start, *remedy, *end;
} conditions[] = {
    {STAT_disk_stalled_ms, UNIT_MS, "the disk is stalled: an operation has been waiting for ",
     "; check the device, the file system and the kernel log", "the disk is no longer stalled"},
    {STAT_writes_stalled_ms, UNIT_MS, "writes are stalled: none has completed for ",
     ", although the disk responds; check the limits on open files and memory",
     "writes are no longer stalled"},
    {STAT_clients_refused_ms, UNIT_MS, "the connection limit has kept new clients out for ",
     "; raise --connections", "the connection limit no longer keeps new clients out"},
    {STAT_clock_behind_ms, UNIT_MS, "the clock is behind the cluster's time by ",
     "; a node that is more than a day behind refuses writes; synchronise the clock",
     "the clock is no longer behind the cluster's time"},
    {STAT_clock_ahead_ms, UNIT_MS, "the clock is ahead of the cluster's time by ",
     "; records may get timestamps in the future; synchronise the clock",
     "the clock is no longer ahead of the cluster's time"},
    {STAT_epochs_behind, UNIT_COUNT, "the cluster map is outdated (epochs behind: ",
     "); requests are refused until the node stores the current map; any client that reads or "
     "writes sends it that map, and so does 'kho repair'",
     "the cluster map is no longer outdated"},
    {STAT_readonly, UNIT_NONE, "the shard is read-only because a disk write failed",
     "; " DISK_REMEDY_FAILED "; then restart or replace the node",
     "the shard is no longer read-only"},
    {STAT_files_lost, UNIT_COUNT, "files are missing from the data directory (lost files: ",
     "); do not stop the node while it saves their contents", "no needed file is missing any more"},
    {STAT_suspect, UNIT_NONE, "recovery found damage, so this replica is suspect and does not vote",
     "; run 'kho repair'", "this replica is no longer suspect"},
    {STAT_damage_markers, UNIT_COUNT, "this replica has unrepaired damage (damage markers: ",
     "); run 'kho repair'", "this replica no longer has unrepaired damage"},
    {STAT_disk_low, UNIT_NONE, "the disk is full to its reserve (--reserve)",
     ": user writes are refused; free some disk space or add a node",
     "the disk has free space again: user writes are accepted"},
    {STAT_disk_full, UNIT_NONE, "the disk is full",
     ": repairs are refused too, and deletes soon may be; " DISK_REMEDY_NO_SPACE,
     "the disk is no longer full: deletes and repairs are accepted"},
    {STAT_memory_full, UNIT_NONE, "the memory is full",
     ": new keys or large values are refused; raise --memory or add a node",
     "the memory is no longer full: new keys are accepted"},
    {STAT_audit_full, UNIT_NONE, "the audit log is full or cannot be written",
     ": audited requests are refused; check the disk, run 'kho audit collect' for every auditor, "
     "or raise --audit-max",
     "the audit log can be written again: audited requests are accepted"},
    {STAT_erasure_overdue, UNIT_NONE, "an erasure has not finished within 72 hours",
     "; free some disk space if it is low, run 'kho repair', and look for warnings about stray "
     "files",
     "no erasure is overdue any more"},
};

/* --- Inputs ----------------------------------------------------------------------------------- */

/* Returns the wall time minus the monotonic time. It changes only if the wall clock jumps. */
static uint64_t wall_clock_offset_ms(struct kho_now now)
{
    return now.wall_ms - now.mono_ns / MS_NS;
}

void health_start(struct health *health, struct kho_now now)
{
    health->cluster_clock_offset_ms = wall_clock_offset_ms(now);
}

static bool refusing_clients(const struct health *health, struct kho_now now)
{
    return health->last_refusal_ns != 0 && now.mono_ns - health->last_refusal_ns < REFUSAL_GAP_NS;
}

void health_client_refused(struct health *health, struct kho_now now)
{
    if (!refusing_clients(health, now))
        health->refusing_since_ns = now.mono_ns;
    health->last_refusal_ns = now.mono_ns;
}

/* Returns true if clients use a higher epoch, and the shard has stored no new map since it noticed
 * that. Storing a map is progress, so the grace period (KHO_MAP_LAG_MS) then starts again. */
static bool map_lagging(const struct server *server)
{
    const struct health *health = &server->health;
    return health->cluster_epoch != 0 && health->behind_epoch == server_epoch(server);
}

void health_epoch_seen(struct server *server, uint64_t epoch)
{
    struct health *health = &server->health;
    uint64_t own = server_epoch(server);
    if (own == 0 || epoch <= own)
        return;
    if (!map_lagging(server)) {
        health->cluster_epoch = 0;
        health->behind_epoch = own;
        health->behind_since_ns = server->shared.now.mono_ns;
    }
    health->cluster_epoch = kho_max(health->cluster_epoch, epoch);
}

void health_reported(struct server *server, const struct wire_health_report *report)
{
    struct health *health = &server->health;
    if (report->clock_skew_ms != KHO_CLOCK_SKEW_UNKNOWN)
        health->cluster_clock_offset_ms =
            wall_clock_offset_ms(server->shared.now) - (uint64_t)report->clock_skew_ms;
    if (report->epoch == 0)
        return;
    health_epoch_seen(server, report->epoch);
    health->cluster_epoch = report->epoch > server_epoch(server) ? report->epoch : 0;
}

/* --- Statistics ------------------------------------------------------------------------------- */

/* Returns the start time of the oldest disk operation in flight, or UINT64_MAX. */
static uint64_t oldest_op_ns(const struct health *health)
{
    if (queue_empty(&health->disk_ops))
        return UINT64_MAX;
    return KHO_CONTAINER_OF(health->disk_ops.next, struct op, in_flight)->started_ns;
}

static bool writes_waiting(const struct server *server)
{
    return !queue_empty(&server->awaiting_commit) || server->store_waiters > 0;
}

/* Returns the time since `since_ns` if that is long enough to be a stall, else 0. */
static uint64_t stalled_ms(uint64_t since_ns, struct kho_now now)
{
    uint64_t waited_ms = (now.mono_ns - kho_min(since_ns, now.mono_ns)) / MS_NS;
    return waited_ms >= KHO_STALL_MS ? waited_ms : 0;
}

void health_stats(const struct server *server, uint64_t *stats)
{
    const struct health *health = &server->health;
    struct kho_now now = server->shared.now;

    /* The oldest disk operation counts as stalled only if it was already the oldest at the previous
     * check. If the process was paused just before it submitted the operation, the disk is not to
     * blame for the delay. */
    if (oldest_op_ns(health) == health->disk_checked_op_ns)
        stats[STAT_disk_stalled_ms] = stalled_ms(health->disk_checked_op_ns, now);

    /* If a disk operation has been in flight for more than a second, the disk explains why writes
     * wait. They are then not reported as stalled writes; the disk is reported as stalled once
     * KHO_STALL_MS has passed. */
    bool disk_slow = oldest_op_ns(health) < now.mono_ns - kho_min(CHECK_INTERVAL_NS, now.mono_ns);
    if (!disk_slow && health->writes_waiting_since_ns != 0 && writes_waiting(server) &&
        health->writes_durable_sequence == store_durable(server->store))
        stats[STAT_writes_stalled_ms] = stalled_ms(health->writes_waiting_since_ns, now);

    /* A series of refusals is measured up to its last one, so that a single refusal never becomes a
     * condition. */
    if (refusing_clients(health, now))
        stats[STAT_clients_refused_ms] = stalled_ms(
            health->refusing_since_ns, (struct kho_now){.mono_ns = health->last_refusal_ns});

    stats[STAT_files_lost] = server->files_lost;

    /* Both offsets are from the monotonic clock, so their difference is the wall clock's skew. */
    wire_clock_stats((int64_t)(wall_clock_offset_ms(now) - health->cluster_clock_offset_ms), stats);

    /* Every new map reaches some nodes later than others, so a short lag is not reported. */
    if (map_lagging(server) && now.mono_ns - health->behind_since_ns >= KHO_MAP_LAG_MS * MS_NS)
        stats[STAT_epochs_behind] = health->cluster_epoch - health->behind_epoch;
}

/* --- Log lines -------------------------------------------------------------------------------- */

static void value_format(enum unit unit, unsigned long long value, char *ret_text, size_t size)
{
    unsigned long long seconds = (value + 500) / 1000, minutes = (seconds + 30) / 60;
    if (unit == UNIT_NONE)
        ret_text[0] = '\0';
    else if (unit == UNIT_COUNT)
        snprintf(ret_text, size, "%llu", value);
    else if (seconds < 3600)
        snprintf(ret_text, size, "%llu s", seconds);
    else
        snprintf(ret_text, size, "%llu h %02llu min", minutes / 60, minutes % 60);
}

void health_check(struct server *server)
{
    struct health *health = &server->health;
    struct kho_now now = server->shared.now;
    uint64_t stats[STAT_COUNT] = {0};
    bool ready = store_phase(server->store) == STORE_READY;
    if (ready)
        store_health_stats(server->store, stats);
    auditing_stats(server, stats);
    health_stats(server, stats);

    for (uint32_t i = 0; i < KHO_COUNT_OF(conditions); i++) {
        const struct condition *condition = &conditions[i];
        bool active = stats[condition->stat] != 0;
        bool was_active = (health->active_conditions >> i & 1) != 0;

        /* During recovery and shutdown, a stalled disk is the only condition that matters. */
        if (active == was_active || (!ready && condition->stat != STAT_disk_stalled_ms))
            continue;

        health->active_conditions ^= 1u << i;
        char value[48];
        value_format(condition->unit, stats[condition->stat], value, sizeof value);
        if (active)
            env_log(server->env, EVENT_WARNING, "%s%s%s", condition->start, value,
                    condition->remedy);
        else
            env_log(server->env, EVENT_INFO, "%s", condition->end);
    }

    /* Measure how long writes wait without progress. The measurement restarts with each commit, and
     * when the disk recovers from a stall. */
    if (!writes_waiting(server) || stats[STAT_disk_stalled_ms] != 0) {
        health->writes_waiting_since_ns = 0;
    } else if (health->writes_waiting_since_ns == 0 ||
               health->writes_durable_sequence != store_durable(server->store)) {
        health->writes_waiting_since_ns = now.mono_ns;
        health->writes_durable_sequence = store_durable(server->store);
    }

    health->disk_checked_op_ns = oldest_op_ns(health);
    health->next_check_ns = now.mono_ns + CHECK_INTERVAL_NS;
}

uint64_t health_deadline(const struct server *server)
{
    const struct health *health = &server->health;
    bool watching = health->active_conditions != 0 || !queue_empty(&health->disk_ops) ||
                    writes_waiting(server) || map_lagging(server);
    return watching ? health->next_check_ns : UINT64_MAX;
}
