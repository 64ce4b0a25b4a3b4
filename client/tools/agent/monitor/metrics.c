/* metrics.c: see metrics.h.
 *
 * Names follow Prometheus's conventions: times are in seconds and sizes in bytes, and a name ends
 * with its unit. A counter has the further suffix "_total", which decides its type. The format
 * requires that all samples of a metric are adjacent, so they are collected per metric and written
 * at the end. */
#include "client/tools/agent/monitor/metrics.h"

#include <stdlib.h>

enum { MILLI = 1000, MICRO = 1000000, METRIC_NAME_MAX = 96, LABELS_MAX = 5 };

/* The statistic NAME becomes the gauge kho_node_NAME with the library's description, unless this
 * table gives it another name or help. */
static const struct stat_metric {
    const char *name;
    unsigned divisor; /* converts the statistic to the base unit */
    const char *help;
} stat_metrics[STAT_COUNT] = {
    [STAT_commits] = {"commits_total", 1, NULL},
    [STAT_commit_bytes] = {"commit_bytes_total", 1, NULL},
    [STAT_records_written] = {"records_written_total", 1, NULL},
    [STAT_reads] = {"records_read_total", 1, NULL},
    [STAT_disk_reads] = {"disk_reads_total", 1, NULL},
    [STAT_cache_hits] = {"cache_hits_total", 1, NULL},
    [STAT_cache_record_hits] = {"cache_record_hits_total", 1, NULL},
    [STAT_requests_refused] = {"requests_refused_total", 1, NULL},
    [STAT_compacted_segments] = {"compacted_segments_total", 1, NULL},
    [STAT_compaction_read_bytes] = {"compaction_read_bytes_total", 1, NULL},
    [STAT_compaction_copied_bytes] = {"compaction_copied_bytes_total", 1, NULL},
    [STAT_zeroed_bytes] = {"zeroed_bytes_total", 1, NULL},
    [STAT_footer_bytes] = {"footer_bytes_total", 1, NULL},
    [STAT_scrubbed_bytes] = {"scrubbed_bytes_total", 1, NULL},
    [STAT_recycled_segments] = {"recycled_segments_total", 1, NULL},
    [STAT_promises_given] = {"promises_given_total", 1, NULL},
    [STAT_promises_refused] = {"promises_refused_total", 1, NULL},
    [STAT_writes_outbid] = {"writes_outbid_total", 1, NULL},
    [STAT_requests_denied] = {"requests_denied_total", 1, NULL},
    [STAT_handshakes_failed] = {"handshakes_failed_total", 1, NULL},
    [STAT_writes_over_quota] = {"writes_over_quota_total", 1, NULL},
    [STAT_writes_locked] = {"writes_locked_total", 1, NULL},
    [STAT_throttled_ms] = {"throttled_seconds_total", MILLI, NULL},
    [STAT_shed_by_limit] = {"shed_by_limit_total", 1, NULL},
    [STAT_shed_by_disk] = {"shed_by_disk_total", 1, NULL},
    [STAT_crowded_responses] = {"crowded_responses_total", 1, NULL},
    [STAT_writes_deferred] = {"writes_deferred_total", 1, NULL},
    [STAT_attestations] = {"attestations_total", 1, NULL},
    [STAT_audit_entries] = {"audit_entries_total", 1, NULL},
    [STAT_audit_dropped_blocks] = {"audit_dropped_blocks_total", 1, NULL},
    [STAT_audit_refusals] = {"audit_refusals_total", 1, NULL},
    [STAT_cpu_us] = {"cpu_seconds_total", MICRO, NULL},
    [STAT_memory_max] = {"memory_limit_bytes", 1, NULL},
    [STAT_disk_free] = {"disk_free_bytes", 1, NULL},
    [STAT_disk_total] = {"disk_size_bytes", 1, NULL},
    [STAT_disk_reserve] = {"disk_reserve_bytes", 1, NULL},
    [STAT_scrub_age] = {"scrub_age_seconds", 1, NULL},
    [STAT_recovery_ms] = {"recovery_duration_seconds", MILLI, NULL},
    [STAT_disk_stalled_ms] = {"disk_stalled_seconds", MILLI, NULL},
    [STAT_writes_stalled_ms] = {"writes_stalled_seconds", MILLI, NULL},
    [STAT_clock_behind_ms] = {"clock_behind_seconds", MILLI, NULL},
    [STAT_clock_ahead_ms] = {"clock_ahead_seconds", MILLI, NULL},
    [STAT_version_lead_ms] = {"version_lead_seconds", MILLI, NULL},
    [STAT_clients_refused_ms] = {"clients_refused_seconds", MILLI, NULL},
    [STAT_dated_ahead_until_ms] = {"dated_ahead_until_timestamp_seconds", MILLI, NULL},
    [STAT_uptime_ms] = {"uptime_seconds", MILLI, "The time since the node started."},
    [STAT_commit_p99_us] = {"recent_commit_p99_seconds", MICRO,
                            "The 99th percentile of the commits of the last one to two minutes, or "
                            "0 without commits."},
    /* A shard reports these as 0 or 1, and the node's value is the sum. */
    [STAT_unconfirmed] = {"unconfirmed_shards", 1,
                          "Shards that no repair has compared since their start."},
    [STAT_suspect] = {"suspect_shards", 1, "Shards whose log may have a damaged end."},
    [STAT_readonly] = {"read_only_shards", 1,
                       "Shards that refuse writes because a disk write failed."},
    [STAT_disk_full] = {"disk_full_shards", 1, "Shards without disk space for puts and repairs."},
    [STAT_disk_low] = {"disk_low_shards", 1, "Shards whose disk has no room above the reserve."},
    [STAT_memory_full] = {"memory_full_shards", 1,
                          "Shards that refuse new keys for lack of memory."},
    [STAT_audit_full] = {"audit_full_shards", 1, "Shards that refuse audited requests."},
    [STAT_encrypted] = {"encrypted_shards", 1, "Shards that encrypt their data."},
    [STAT_erasure_overdue] = {"erasure_overdue_shards", 1,
                              "Shards that have not completed an erasure within 72 hours."},
    [STAT_overloaded] = {"overloaded_shards", 1,
                         "Shards on which services have long been waiting for a rate limit, the "
                         "disk or the CPU."},
    [STAT_purge_overdue] = {"purge_overdue_shards", 1,
                            "Shards with a tombstone that should have been purged weeks ago."},
};

/* --- The text format -------------------------------------------------------------------------- */

/* The lines of one metric. */
struct family {
    struct family *next;
    char name[METRIC_NAME_MAX];
    FILE *out; /* appends to `text` */
    char *text;
    size_t len;
};

/* Where samples are collected, and which labels they get. */
struct scope {
    struct family **families;
    size_t label_count;
    const char *names[LABELS_MAX], *values[LABELS_MAX];
};

static struct scope label(struct scope scope, const char *name, const char *value)
{
    KHO_ASSERT(scope.label_count < LABELS_MAX);
    scope.names[scope.label_count] = name;
    scope.values[scope.label_count++] = value;
    return scope;
}

/* Finds a metric, or begins it with its HELP and TYPE lines. */
static struct family *family_of(struct family **link, const char *name, const char *type,
                                const char *help)
{
    for (; *link != NULL; link = &(*link)->next)
        if (strcmp((*link)->name, name) == 0)
            return *link;
    struct family *family = *link = abort_if_null(calloc(1, sizeof *family));
    snprintf(family->name, sizeof family->name, "%s", name);
    family->out = abort_if_null(open_memstream(&family->text, &family->len));
    fprintf(family->out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, type);
    return family;
}

/* Writes all metrics, and frees them. */
static void write_families(FILE *out, struct family *family)
{
    for (struct family *next; family != NULL; family = next) {
        next = family->next;
        fputs(abort_if_null(fclose(family->out) == 0 ? family->text : NULL), out);
        free(family->text);
        free(family);
    }
}

static void add_line(struct family *family, const char *suffix, struct scope scope, double value)
{
    fprintf(family->out, "%s%s", family->name, suffix);
    for (size_t i = 0; i < scope.label_count; i++) {
        fprintf(family->out, "%c%s=\"", i == 0 ? '{' : ',', scope.names[i]);
        for (const char *at = scope.values[i]; *at != '\0'; at++) {
            if (*at == '\\' || *at == '"' || *at == '\n')
                fputc('\\', family->out);
            fputc(*at == '\n' ? 'n' : *at, family->out);
        }
        fputc('"', family->out);
    }
    fprintf(family->out, "%s %.15g\n", scope.label_count > 0 ? "}" : "", value);
}

static void add_real(struct scope scope, const char *name, double value, const char *help)
{
    const char *type = strcmp(strrchr(name, '_'), "_total") == 0 ? "counter" : "gauge";
    add_line(family_of(scope.families, name, type, help), "", scope, value);
}

static void add(struct scope scope, const char *name, uint64_t value, const char *help)
{
    add_real(scope, name, (double)value, help);
}

/* Adds a timestamp as a sample in seconds. If `at_ms` is 0, which means unknown, it adds none. */
static void add_time(struct scope scope, const char *name, uint64_t at_ms, const char *help)
{
    if (at_ms != 0)
        add_real(scope, name, (double)at_ms / MILLI, help);
}

static void add_histogram(struct scope scope, const char *name, const struct kho_latency *latency,
                          const char *help)
{
    struct family *family = family_of(scope.families, name, "histogram", help);
    double count = 0;
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++) {
        char bound[24] = "+Inf";
        if (i + 1 < KHO_LATENCY_BUCKETS)
            snprintf(bound, sizeof bound, "%.9g", (double)kho_latency_bound_us(i) / MICRO);
        count += (double)latency->buckets[i];
        add_line(family, "_bucket", label(scope, "le", bound), count);
    }
    add_line(family, "_sum", scope, (double)latency->sum_us / MICRO);
    add_line(family, "_count", scope, count);
}

static bool same_series(const struct finding *a, const struct finding *b)
{
    if (a->subject == SUBJECT_ALARM || b->subject == SUBJECT_ALARM)
        return a == b;
    return strcmp(a->code, b->code) == 0 && a->protection == b->protection;
}

/* Adds a sample per code and protection that counts its findings, which must be adjacent. An
 * alarm of the backups has a sample per collection and kind. */
static void add_findings(struct scope scope, const char *name, const struct finding *findings,
                         size_t count, const char *help)
{
    for (size_t first = 0, end = 0; first < count; first = end) {
        struct scope series = label(scope, "code", findings[first].code);
        if (findings[first].protection != NULL)
            series = label(series, "protection", findings[first].protection->key);
        if (findings[first].subject == SUBJECT_ALARM) {
            series = label(series, "collection", findings[first].alarm->collection);
            series = label(series, "kind", alarm_texts[findings[first].alarm->kind].name);
        }

        while (end < count && same_series(&findings[end], &findings[first]))
            end++;
        add(series, name, end - first, help);
    }
}

/* --- The metrics ------------------------------------------------------------------------------ */

static void add_cluster(struct scope scope, const struct snapshot *snapshot)
{
    const struct kho_health_report *availability = &snapshot->availability;
    add(label(label(scope, "id", snapshot->cluster), "authority",
              snapshot_authority_name(snapshot)),
        "kho_cluster_info", 1, "The cluster's id and map authority.");
    add(scope, "kho_cluster_epoch", snapshot->epoch, "The epoch of the cluster map.");
    add(scope, "kho_cluster_partitions", snapshot->partitions, "The number of partitions.");
    add(scope, "kho_cluster_replicas", snapshot->replicas,
        "The number of replicas of a partition.");
    add(scope, "kho_cluster_zones", snapshot->zones, "The number of zones.");

    add(scope, "kho_cluster_unreadable_partitions", availability->partitions_unreadable,
        "Partitions without a read quorum.");
    add(scope, "kho_cluster_unwritable_partitions", availability->partitions_unwritable,
        "Partitions without a write quorum.");
    add(scope, "kho_cluster_unavailable_partitions", availability->partitions_unavailable,
        "Partitions that cannot be read or cannot be written.");
    add(scope, "kho_cluster_short_partitions", availability->partitions_short,
        "Partitions with a replica that is down, damaged or unable to write.");
    add(scope, "kho_cluster_min_copies", availability->copies_min,
        "The working replicas of the partition that has the fewest.");

    add(scope, "kho_cluster_tolerated_node_failures", availability->node_failures_tolerated,
        "How many more nodes can fail before a partition becomes unavailable.");
    add(scope, "kho_cluster_tolerated_machine_failures", availability->machine_failures_tolerated,
        "How many more machines can fail before a partition becomes unavailable.");
    add(scope, "kho_cluster_tolerated_zone_failures", availability->zone_failures_tolerated,
        "How many more zones can fail before a partition becomes unavailable.");

    add_real(scope, "kho_cluster_version_lead_seconds",
             (double)snapshot_max(snapshot, STAT_version_lead_ms) / MILLI,
             "How far new versions are ahead of the nodes' clocks, or 0 up to a minute.");
    if (snapshot->has_contents)
        add(scope, "kho_cluster_differing_partitions", snapshot_partitions_differing(snapshot),
            "Partitions whose replicas differed at the last comparison.");

    add(scope, "kho_trash_collections", snapshot->trash.collections,
        "Dropped and replaced collections that can still be brought back.");
    if (snapshot->has_contents)
        add(scope, "kho_trash_size_bytes", snapshot->trash.bytes,
            "The size of the records in the trash before compression.");

    if (snapshot->probe.outcome != PROBE_UNTESTED)
        add(scope, "kho_probe_success", snapshot->probe.outcome == PROBE_PASSED,
            "1 if the last probe's write and read succeeded.");
    if (snapshot->probe.write_ms > 0)
        add_real(scope, "kho_probe_write_duration_seconds", snapshot->probe.write_ms / MILLI,
                 "The duration of the last probe's write.");
    if (snapshot->probe.read_ms > 0)
        add_real(scope, "kho_probe_read_duration_seconds", snapshot->probe.read_ms / MILLI,
                 "The duration of the last probe's read.");
}

static void add_rebalance(struct scope scope, const struct snapshot *snapshot)
{
    const struct kho_rebalance_status *status = &snapshot->rebalance.status;
    add(scope, "kho_rebalance_active", snapshot_is_rebalancing(snapshot), "1 during a rebalance.");
    if (!snapshot->rebalance.measured)
        return;
    add(scope, "kho_rebalance_partitions", status->partitions,
        "Partitions that the current rebalance moves.");
    add(scope, "kho_rebalance_complete_partitions", status->partitions_complete,
        "Partitions that the current rebalance has copied.");
    add(scope, "kho_rebalance_remaining_records", status->records_left,
        "Records that the current rebalance has yet to copy.");
    add(scope, "kho_rebalance_remaining_bytes", status->bytes_left,
        "Bytes that the current rebalance has yet to copy.");
}

static void add_jobs(struct scope scope, const struct snapshot *snapshot)
{
    const struct repair_record *repair = &snapshot->repair;
    LIST_EACH (copy, snapshot->backups)
        add(label(scope, "collection", copy->collection), "kho_backup_age_seconds", copy->age_s,
            "The time since the collection's latest complete backup began.");

    LIST_EACH (one, snapshot->protections)
        if (protection_has_offsite(one))
            add(label(scope, "key", one->key), "kho_offsite_age_seconds",
                job_age_s(one->report.offsite_at_ms, snapshot->taken_at_ms),
                "The age of a directory's latest complete copy in its locked bucket.");

    LIST_EACH (copy, snapshot->mirrors) {
        struct scope mirror = label(label(scope, "collection", copy->collection), "role",
                                    copy->mirror.is_target ? "target" : "source");
        add(mirror, "kho_mirror_lag_seconds", copy->age_s,
            "The span of writes that the copy may lack.");
        add(mirror, "kho_mirror_filling", copy->mirror.filling,
            "1 while the mirror copies all records.");
    }

    if (!snapshot->has_repair)
        return;
    for (enum job_state state = JOB_IDLE; state < JOB_STATES; state++)
        add(label(scope, "state", job_state_names[state]), "kho_repair_state",
            state == repair->state, "1 for the repair daemon's current state.");
    add(scope, "kho_repair_stale", snapshot->repair_stale,
        "1 if the repair daemon has stopped reporting.");
    add(scope, "kho_repair_partitions", repair->partitions,
        "Partitions that the current or last repair works on.");
    add(scope, "kho_repair_complete_partitions", repair->partitions_done,
        "Partitions that the current or last repair has finished.");
    add_time(scope, "kho_repair_last_finish_timestamp_seconds", repair->finished_at_ms,
             "When the last repair finished.");

    add_time(scope, "kho_expiry_last_success_timestamp_seconds", repair->expiry_at_ms,
             "When the repair daemon last deleted all expired records.");
    add(scope, "kho_expiry_deleted_records", repair->records_expired,
        "Records that the last successful expiry pass deleted.");
    add(scope, "kho_expiry_consecutive_failures", repair->expiry_failures,
        "Expiry passes that have failed since the last successful one.");

    add_time(scope, "kho_sweep_last_success_timestamp_seconds", repair->sweep_at_ms,
             "When the repair daemon last deleted the unused records of all objects.");
    add(scope, "kho_sweep_consecutive_failures", repair->sweep_failures,
        "Sweeps that have failed since the last successful one.");
    add(scope, "kho_sweep_deleted_bytes_total", repair->bytes_swept,
        "Size of the unused records that the repair daemon has deleted since it took over.");
    add(scope, "kho_sweep_broken_objects", repair->objects_broken,
        "Objects with a missing chunk or an invalid head that the last sweep found.");
}

static void add_stats(struct scope scope, const uint64_t *stats)
{
    for (size_t i = 0; i < STAT_COUNT; i++) {
        const char *stat = node_stat_names[i];
        struct stat_metric metric =
            stat_metrics[i].name != NULL ? stat_metrics[i] : (struct stat_metric){stat, 1, NULL};
        char name[METRIC_NAME_MAX];
        snprintf(name, sizeof name, "kho_node_%s", metric.name);
        add_real(scope, name, (double)stats[i] / metric.divisor,
                 metric.help != NULL ? metric.help : kho_stat_description(stat));
    }
}

static void add_operation(struct scope scope, const struct kho_operation_stats *operation)
{
    scope = label(scope, "operation", operation->name);
    for (size_t i = 0; i < KHO_REQUEST_RESULTS; i++)
        add(label(scope, "result", request_result_names[i]), "kho_node_requests_total",
            operation->requests[i], "Requests that the node has finished.");
    add(scope, "kho_node_request_entries_total", operation->entries,
        "The records or keys in those requests.");
    add_histogram(scope, "kho_node_request_duration_seconds", &operation->latency,
                  "The time from receiving a request to its last response.");
}

static void add_node(struct scope scope, const struct snapshot_node *node)
{
    scope = label(label(scope, "node", node->name), "zone", node->zone);
    add(scope, "kho_node_up", node->status == 0, "1 if the node responded.");
    add(scope, "kho_node_can_read", node->health.can_read != 0,
        "1 if the node counts towards read quorums.");
    add(scope, "kho_node_can_write", node->health.can_write != 0,
        "1 if the node accepts new records.");
    add(scope, "kho_node_safe_to_stop", node->health.safe_to_stop != 0,
        "1 if every partition would keep its quorums without the node.");
    add(scope, "kho_node_partitions", node->health.partitions,
        "Partitions of which the node is a replica.");
    add(label(label(scope, "role", node->role), "version", snapshot_node_version(node)),
        "kho_node_info", 1, "The node's role and version.");

    if (node->status != 0)
        return;
    add_stats(scope, node->stats);
    if (node->key_id[0] != '\0')
        add(label(scope, "key_id", node->key_id), "kho_node_master_key_info", 1,
            "The id of an encrypted node's current master key.");
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        add(label(scope, "condition", c->code), "kho_node_condition", snapshot_node_has(node, c),
            "1 while the node has the condition.");

    if (!node->has_metrics)
        return;
    add_histogram(scope, "kho_node_commit_duration_seconds", &node->metrics.commit_latency,
                  "The time that a commit takes to become durable.");
    for (size_t i = 0; i < WIRE_OPERATIONS; i++)
        add_operation(scope, &node->metrics.operations[i]);
}

static void add_collection(struct scope scope, const struct snapshot *snapshot,
                           const struct snapshot_collection *collection)
{
    scope = label(scope, "collection", collection->name);
    if (collection->quota_bytes > 0)
        add(scope, "kho_collection_quota_bytes", collection->quota_bytes,
            "The quota of a collection that has one.");
    if (collection->locked_for_s > 0)
        add(scope, "kho_collection_locked_for_seconds", collection->locked_for_s,
            "How long the records of a locked collection cannot change.");
    if (collection->unaudited && snapshot->security.enforced)
        add(scope, "kho_collection_unaudited", 1, "1 for a collection that is not audited.");

    if (!snapshot->has_contents)
        return;
    add(scope, "kho_collection_replicas", collection->replicas,
        "The number of replicas of each record.");
    add(scope, "kho_collection_records", collection->contents.records,
        "Records in the collection, including the tombstones of deleted keys.");
    add(scope, "kho_collection_size_bytes", collection->contents.bytes,
        "The size of the records before compression.");
    add(scope, "kho_collection_differing_partitions", collection->contents.partitions_differing,
        "Partitions whose replicas differed at the last comparison.");
}

/* Adds a principal's metrics. The map's signer gets the role "signer", because that admin may also
 * be listed as a client. The counts are gauges, because nodes forget disconnected principals. */
static void add_principal(struct scope scope, const struct snapshot_principal *principal)
{
    const struct kho_principal *who = &principal->who;
    scope = label(label(scope, "role", who->is_signer ? "signer" : kho_role_name(who->role)),
                  "name", who->name);

    add_time(scope, "kho_certificate_start_timestamp_seconds", principal->begins_at_ms,
             "When a certificate that is in use became valid.");
    add_time(scope, "kho_certificate_expiry_timestamp_seconds", principal->ends_at_ms,
             "When a certificate that is in use expires.");

    add(scope, "kho_principal_connections", who->connections, "The principal's open connections.");
    add(scope, "kho_principal_recent_denials", who->denials,
        "The principal's denials that the nodes remember.");
    add_real(scope, "kho_principal_recent_throttled_seconds", (double)who->throttled_ms / MILLI,
             "The time for which the nodes remember that its limit has paused the principal.");

    struct release_text version;
    if (who->release != 0)
        add(label(scope, "version", release_format(who->release, &version)), "kho_principal_info",
            1, "The version of the oldest library among the principal's connections.");
}

/* The node is no label, because the one that has had the overload for longest can change. */
static void add_overload(struct scope scope, const struct snapshot_overload *overload)
{
    scope = label(label(scope, "resource", overload_resource_names[overload->resource]), "service",
                  overload->service);
    add(scope, "kho_overload_duration_seconds", overload->extent.seconds,
        "For how long the resource has been overloaded, with this service as its largest load.");
    add(scope, "kho_overload_shards", overload->extent.shards, "Shards that have this overload.");
}

static void add_security(struct scope scope, const struct snapshot_security *security)
{
    for (int enforced = 0; enforced <= 1; enforced++)
        add(label(scope, "state", enforced ? "enforced" : "off"), "kho_cluster_security",
            enforced == security->enforced, "1 for the cluster's security level.");

    size_t complete = 0;
    LIST_EACH (hold, security->holds)
        complete += hold->complete;
    add(scope, "kho_cluster_holds", complete, "Legal holds whose copies are complete.");
    add(scope, "kho_cluster_incomplete_holds", security->holds.count - complete,
        "Legal holds that are being copied, or whose copying was interrupted.");

    if (!security->enforced)
        return;
    LIST_EACH (principal, security->principals)
        add_principal(scope, principal);
    add_time(scope, "kho_grant_end_timestamp_seconds", security->grant_ends_at_ms,
             "When the next grant ends.");
    add(scope, "kho_cluster_auditors", security->auditors.count,
        "The auditors that the map lists.");
    add(scope, "kho_cluster_lost_directories", security->lost_directories.count,
        "Data directories that have left the cluster without being erased.");
}

void metrics_write_snapshot(FILE *out, const struct snapshot *snapshot)
{
    struct family *families = NULL;
    const struct scope scope = {.families = &families};

    for (enum kho_verdict verdict = KHO_HEALTHY; verdict <= KHO_UNAVAILABLE; verdict++)
        add(label(scope, "state", verdict_names[verdict]), "kho_cluster_health",
            verdict == snapshot->verdict, "1 for the cluster's current state.");
    add_findings(scope, "kho_cluster_problems", snapshot->problems.items, snapshot->problems.count,
                 "The problems that kho status reports.");
    add_findings(scope, "kho_cluster_warnings", snapshot->warnings.items, snapshot->warnings.count,
                 "The warnings that kho status reports.");

    if (snapshot->has_map) {
        add_cluster(scope, snapshot);
        add_rebalance(scope, snapshot);
        add_jobs(scope, snapshot);
        add_security(scope, &snapshot->security);
    }
    LIST_EACH (overload, snapshot->overloads)
        add_overload(scope, overload);
    LIST_EACH (node, snapshot->nodes)
        add_node(scope, node);
    LIST_EACH (collection, snapshot->collections)
        add_collection(scope, snapshot, collection);

    write_families(out, families);
}

void metrics_write_monitor(FILE *out, uint64_t age_ms, bool stale)
{
    struct family *families = NULL;
    const struct scope scope = {.families = &families};
    add(label(scope, "version", kho_version_string()), "kho_monitor_build_info", 1,
        "The version of the monitor.");
    add_real(scope, "kho_monitor_snapshot_age_seconds", (double)age_ms / MILLI,
             "The age of all other metrics.");
    add(scope, "kho_monitor_stale", stale, "1 if the other metrics are too old to rely on.");
    write_families(out, families);
}
