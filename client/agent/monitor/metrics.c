/* metrics.c: see metrics.h. Tables say which member of the snapshot becomes which metric.
 *
 * Names follow Prometheus's conventions: values are in seconds and bytes, the unit ends the name,
 * and a metric is a counter if and only if its name ends in "_total". The format requires that all
 * samples of a metric are adjacent, so each metric has its own loop over the nodes. */
#include "client/agent/monitor/metrics.h"

#include <internal/base/base.h>
#include <kho/admin.h>

#include "client/cli/health/node_table.h"
#include "client/agent/monitor/snapshot_node.h"

enum { MILLI = 1000, MICRO = 1000000, METRIC_NAME_MAX = 96 };

struct metric {
    const char *path; /* the member of the snapshot, such as "quality.live.ok" */
    const char *name;
    unsigned divisor; /* converts the member to the base unit */
    const char *help;
};

static const struct metric cluster_metrics[] = {
    {"epoch", "kho_cluster_epoch", 1, "The epoch of the cluster map."},
    {"partitions", "kho_cluster_partitions", 1, "The number of partitions."},
    {"replicas", "kho_cluster_replicas", 1, "The number of replicas of a partition."},
    {"zones", "kho_cluster_zones", 1, "The number of zones."},
    {"availability.partitions_unreadable", "kho_cluster_unreadable_partitions", 1,
     "Partitions without a read quorum."},
    {"availability.partitions_unwritable", "kho_cluster_unwritable_partitions", 1,
     "Partitions without a write quorum."},
    {"availability.partitions_unavailable", "kho_cluster_unavailable_partitions", 1,
     "Partitions that cannot be read or cannot be written."},
    {"availability.partitions_short", "kho_cluster_short_partitions", 1,
     "Partitions with a replica that is down, damaged or unable to write."},
    {"availability.copies_min", "kho_cluster_min_copies", 1,
     "The working replicas of the partition that has the fewest."},
    {"availability.node_failures_tolerated", "kho_cluster_tolerated_node_failures", 1,
     "How many more nodes can fail before a partition becomes unavailable."},
    {"availability.zone_failures_tolerated", "kho_cluster_tolerated_zone_failures", 1,
     "How many more zones can fail before a partition becomes unavailable."},
    {"quality.complete.partitions_differing", "kho_cluster_differing_partitions", 1,
     "Partitions whose replicas differed at the last comparison."},
    {"quality.live.ok", "kho_probe_success", 1, "1 if the last probe's write and read succeeded."},
    {"quality.live.write_ms", "kho_probe_write_duration_seconds", MILLI,
     "The duration of the last probe's write."},
    {"quality.live.read_ms", "kho_probe_read_duration_seconds", MILLI,
     "The duration of the last probe's read."},
    {"rebalancing.partitions", "kho_rebalance_partitions", 1,
     "Partitions that the current rebalance moves."},
    {"rebalancing.partitions_complete", "kho_rebalance_complete_partitions", 1,
     "Partitions that the current rebalance has copied."},
    {"rebalancing.records_left", "kho_rebalance_remaining_records", 1,
     "Records that the current rebalance has yet to copy."},
    {"rebalancing.bytes_left", "kho_rebalance_remaining_bytes", 1,
     "Bytes that the current rebalance has yet to copy."},
    {"jobs.repair.stale", "kho_repair_stale", 1, "1 if the repair daemon has stopped reporting."},
    {"jobs.repair.partitions", "kho_repair_partitions", 1,
     "Partitions that the current or last repair works on."},
    {"jobs.repair.partitions_done", "kho_repair_complete_partitions", 1,
     "Partitions that the current or last repair has finished."},
    {"jobs.repair.finished_at_ms", "kho_repair_last_finish_timestamp_seconds", MILLI,
     "When the last repair finished."},
    {"jobs.repair.expiry_at_ms", "kho_expiry_last_success_timestamp_seconds", MILLI,
     "When the repair daemon last deleted all expired records."},
    {"jobs.repair.records_expired", "kho_expiry_deleted_records", 1,
     "Records that the last successful expiry pass deleted."},
    {"jobs.repair.expiry_failures", "kho_expiry_consecutive_failures", 1,
     "Expiry passes that have failed since the last successful one."},
};

static const struct metric node_metrics[] = {
    {"reachable", "kho_node_up", 1, "1 if the node responded."},
    {"can_read", "kho_node_can_read", 1, "1 if the node counts towards read quorums."},
    {"can_write", "kho_node_can_write", 1, "1 if the node accepts new records."},
    {"safe_to_stop", "kho_node_safe_to_stop", 1,
     "1 if every partition would keep its quorums without the node."},
    {"partitions", "kho_node_partitions", 1, "Partitions of which the node is a replica."},
};

static const struct metric collection_metrics[] = {
    {"replicas", "kho_collection_replicas", 1, "The number of replicas of each record."},
    {"records", "kho_collection_records", 1, "Records in the collection."},
    {"bytes", "kho_collection_size_bytes", 1, "The size of the records before compression."},
    {"partitions_differing", "kho_collection_differing_partitions", 1,
     "Partitions whose replicas differed at the last comparison."},
};

static const struct metric backup_metric = {
    "age_seconds", "kho_backup_age_seconds", 1,
    "The time since the collection's latest complete backup began."};

static const struct metric mirror_metrics[] = {
    {"lag_seconds", "kho_mirror_lag_seconds", 1, "The span of writes that the copy may lack."},
    {"filling", "kho_mirror_filling", 1, "1 while the mirror copies all records."},
};

static const struct metric certificate_metrics[] = {
    {"begins_at_ms", "kho_certificate_start_timestamp_seconds", MILLI,
     "When a certificate that is in use became valid."},
    {"ends_at_ms", "kho_certificate_expiry_timestamp_seconds", MILLI,
     "When a certificate that is in use expires."},
};

/* Nodes forget a principal some time after it has left, so its sums are gauges. */
static const struct metric principal_metrics[] = {
    {"connections", "kho_principal_connections", 1, "The principal's open connections."},
    {"denials", "kho_principal_recent_denials", 1,
     "The principal's denials that the nodes remember."},
    {"throttled_ms", "kho_principal_recent_throttled_seconds", MILLI,
     "The time for which the nodes remember that its limit has paused the principal."},
};

static const struct metric grant_metric = {"ends_at_ms", "kho_grant_end_timestamp_seconds", MILLI,
                                           "When a grant that is in effect ends."};

static const struct metric quota_metric = {"quota_bytes", "kho_collection_quota_bytes", 1,
                                           "The quota of a collection that has one."};

/* The statistic NAME becomes the gauge kho_node_NAME with the library's description, unless this
 * table gives it another name or help. */
static const struct metric stat_metrics[] = {
    {"commits", "commits_total", 1, NULL},
    {"commit_bytes", "commit_bytes_total", 1, NULL},
    {"records_written", "records_written_total", 1, NULL},
    {"reads", "records_read_total", 1, NULL},
    {"disk_reads", "disk_reads_total", 1, NULL},
    {"cache_hits", "cache_hits_total", 1, NULL},
    {"requests_refused", "requests_refused_total", 1, NULL},
    {"compacted_segments", "compacted_segments_total", 1, NULL},
    {"compaction_read_bytes", "compaction_read_bytes_total", 1, NULL},
    {"compaction_copied_bytes", "compaction_copied_bytes_total", 1, NULL},
    {"zeroed_bytes", "zeroed_bytes_total", 1, NULL},
    {"footer_bytes", "footer_bytes_total", 1, NULL},
    {"scrubbed_bytes", "scrubbed_bytes_total", 1, NULL},
    {"recycled_segments", "recycled_segments_total", 1, NULL},
    {"promises_given", "promises_given_total", 1, NULL},
    {"promises_refused", "promises_refused_total", 1, NULL},
    {"writes_outbid", "writes_outbid_total", 1, NULL},
    {"requests_denied", "requests_denied_total", 1, NULL},
    {"handshakes_failed", "handshakes_failed_total", 1, NULL},
    {"writes_over_quota", "writes_over_quota_total", 1, NULL},
    {"throttled_ms", "throttled_seconds_total", MILLI, NULL},
    {"attestations", "attestations_total", 1, NULL},
    {"audit_entries", "audit_entries_total", 1, NULL},
    {"audit_dropped_blocks", "audit_dropped_blocks_total", 1, NULL},
    {"audit_refusals", "audit_refusals_total", 1, NULL},
    {"cpu_us", "cpu_seconds_total", MICRO, NULL},
    {"memory_max", "memory_limit_bytes", 1, NULL},
    {"disk_free", "disk_free_bytes", 1, NULL},
    {"disk_total", "disk_size_bytes", 1, NULL},
    {"disk_reserve", "disk_reserve_bytes", 1, NULL},
    {"scrub_age", "scrub_age_seconds", 1, NULL},
    {"recovery_ms", "recovery_duration_seconds", MILLI, NULL},
    {"disk_stalled_ms", "disk_stalled_seconds", MILLI, NULL},
    {"writes_stalled_ms", "writes_stalled_seconds", MILLI, NULL},
    {"clock_behind_ms", "clock_behind_seconds", MILLI, NULL},
    {"clock_ahead_ms", "clock_ahead_seconds", MILLI, NULL},
    {"version_lead_ms", "version_lead_seconds", MILLI, NULL},
    {"clients_refused_ms", "clients_refused_seconds", MILLI, NULL},
    {"uptime_ms", "uptime_seconds", MILLI, "The time since the node started."},
    {"commit_p99_us", "recent_commit_p99_seconds", MICRO,
     "The 99th percentile of the commits of the last one to two minutes, or 0 without commits."},
    /* A shard reports these as 0 or 1, and the node's value is the sum. */
    {"suspect", "suspect_shards", 1, "Shards whose log may have a damaged end."},
    {"readonly", "read_only_shards", 1, "Shards that refuse writes because a disk write failed."},
    {"disk_full", "disk_full_shards", 1, "Shards that have no disk space for any write."},
    {"disk_low", "disk_low_shards", 1, "Shards whose free disk space is below the reserve."},
    {"memory_full", "memory_full_shards", 1, "Shards that refuse new keys for lack of memory."},
    {"audit_full", "audit_full_shards", 1, "Shards that refuse audited requests."},
    {"encrypted", "encrypted_shards", 1, "Shards that encrypt their data."},
    {"erasure_overdue", "erasure_overdue_shards", 1,
     "Shards that have not completed an erasure within 72 hours."},
};

/* --- The text format -------------------------------------------------------------------------- */

/* One metric that is being written. Its HELP and TYPE lines precede its first sample. */
struct family {
    FILE *out;
    const char *name, *help;
    bool is_histogram;
    bool begun;
};

/* Names and values of labels, alternating. The first NULL ends the list. */
struct labels {
    const char *texts[12];
};

static struct labels labels_with(struct labels labels, const char *name, const char *value)
{
    size_t at = 0;
    while (labels.texts[at] != NULL)
        at += 2;
    KHO_ASSERT(at + 2 < KHO_COUNT_OF(labels.texts));
    labels.texts[at] = name;
    labels.texts[at + 1] = value;
    return labels;
}

static struct labels labels_of(const char *name, const char *value)
{
    return (struct labels){{name, value}};
}

static const struct labels no_labels;

static void write_labels(FILE *out, const struct labels *labels)
{
    for (size_t i = 0; labels->texts[i] != NULL; i += 2) {
        fprintf(out, "%c%s=\"", i == 0 ? '{' : ',', labels->texts[i]);
        for (const char *at = labels->texts[i + 1]; *at != '\0'; at++) {
            if (*at == '\\' || *at == '"' || *at == '\n')
                fputc('\\', out);
            fputc(*at == '\n' ? 'n' : *at, out);
        }
        fputc('"', out);
    }
    if (labels->texts[0] != NULL)
        fputc('}', out);
}

static void write_series(struct family *family, const char *suffix, struct labels labels,
                         double value)
{
    if (!family->begun) {
        const char *last_word = strrchr(family->name, '_');
        const char *type = strcmp(last_word, "_total") == 0 ? "counter" : "gauge";
        fprintf(family->out, "# HELP %s %s\n# TYPE %s %s\n", family->name, family->help,
                family->name, family->is_histogram ? "histogram" : type);
        family->begun = true;
    }
    fprintf(family->out, "%s%s", family->name, suffix);
    write_labels(family->out, &labels);
    fprintf(family->out, " %.15g\n", value);
}

static void write_sample(struct family *family, struct labels labels, double value)
{
    write_series(family, "", labels, value);
}

/* Writes a sample if `value` is a number or a boolean. */
static void write_value(struct family *family, struct labels labels, const json_t *value,
                        unsigned divisor)
{
    if (json_is_boolean(value))
        write_sample(family, labels, json_is_true(value));
    else if (json_is_number(value))
        write_sample(family, labels, json_number_value(value) / divisor);
}

static void write_histogram(struct family *family, struct labels labels, const json_t *latency)
{
    const json_t *buckets = json_object_get(latency, "buckets");
    double count = 0;
    if (json_array_size(buckets) != KHO_LATENCY_BUCKETS)
        return;
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++) {
        char bound[24] = "+Inf";
        if (i + 1 < KHO_LATENCY_BUCKETS)
            snprintf(bound, sizeof bound, "%.9g", (double)kho_latency_bound_us(i) / MICRO);
        count += json_number_value(json_array_get(buckets, i));
        write_series(family, "_bucket", labels_with(labels, "le", bound), count);
    }
    write_series(family, "_sum", labels, member_number(latency, "sum_us") / MICRO);
    write_series(family, "_count", labels, count);
}

static const json_t *follow_path(const json_t *object, const char *path)
{
    for (;;) {
        size_t len = strcspn(path, ".");
        char name[64];
        KHO_ASSERT(len < sizeof name);
        memcpy(name, path, len);
        name[len] = '\0';
        object = json_object_get(object, name);
        if (path[len] == '\0')
            return object;
        path += len + 1;
    }
}

/* --- The cluster ------------------------------------------------------------------------------ */

/* Writes 1 for the state that `current` names, and 0 for the other states. */
static void write_states(struct family family, const char *const *states, const char *current)
{
    for (; *current != '\0' && *states != NULL; states++)
        write_sample(&family, labels_of("state", *states), strcmp(*states, current) == 0);
}

/* Writes how many elements of `list` have each code. */
static void write_codes(struct family family, const json_t *list)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *code = member_text(json_array_get(list, i), "code");
        size_t count = 0, first = i;
        for (size_t j = 0; j < json_array_size(list); j++) {
            if (member_is(json_array_get(list, j), "code", code) && count++ == 0)
                first = j;
        }
        if (first == i)
            write_sample(&family, labels_of("code", code), (double)count);
    }
}

static struct family family_of(FILE *out, const char *name, const char *help)
{
    return (struct family){.out = out, .name = name, .help = help};
}

static void write_cluster(FILE *out, const json_t *snapshot)
{
    static const char *const verdicts[] = {"healthy", "degraded", "unavailable", NULL};
    static const char *const repair_states[] = {"idle", "running", "failed", NULL};
    write_states(family_of(out, "kho_cluster_health", "1 for the cluster's current state."),
                 verdicts, member_text(snapshot, "health"));
    write_codes(family_of(out, "kho_cluster_problems", "The problems that kho status reports."),
                json_object_get(snapshot, "problems"));
    write_codes(family_of(out, "kho_cluster_warnings", "The warnings that kho status reports."),
                json_object_get(snapshot, "warnings"));
    if (json_object_get(snapshot, "cluster") == NULL)
        return;
    struct family family =
        family_of(out, "kho_cluster_info", "The cluster's id and map authority.");
    write_sample(&family,
                 labels_with(labels_of("id", member_text(snapshot, "cluster")), "authority",
                             member_text(snapshot, "authority")),
                 1);
    family = family_of(out, "kho_rebalance_active", "1 during a rebalance.");
    /* The member "rebalancing" is missing if the progress could not be measured. */
    write_sample(&family, no_labels,
                 member_known(snapshot, "rebalancing") ||
                     member_count(snapshot, "partitions_rebalancing") > 0);
    write_states(family_of(out, "kho_repair_state", "1 for the repair daemon's current state."),
                 repair_states, member_text(follow_path(snapshot, "jobs.repair"), "state"));
    for (size_t i = 0; i < KHO_COUNT_OF(cluster_metrics); i++) {
        const struct metric *metric = &cluster_metrics[i];
        family = family_of(out, metric->name, metric->help);
        write_value(&family, no_labels, follow_path(snapshot, metric->path), metric->divisor);
    }
}

/* --- Nodes and collections -------------------------------------------------------------------- */

static struct labels node_labels(const json_t *node)
{
    return labels_with(labels_of("node", member_text(node, "name")), "zone",
                       member_text(node, "zone"));
}

static struct labels collection_labels(const json_t *collection)
{
    return labels_of("collection", member_text(collection, "name"));
}

static struct labels of_collection_labels(const json_t *element)
{
    return labels_of("collection", member_text(element, "collection"));
}

static struct labels mirror_labels(const json_t *mirror)
{
    return labels_with(of_collection_labels(mirror), "role", member_text(mirror, "role"));
}

/* Writes a metric with one sample per element of `list`. */
static void write_each(FILE *out, const struct metric *metric, const json_t *list,
                       struct labels (*labels)(const json_t *element))
{
    struct family family = family_of(out, metric->name, metric->help);
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *element = json_array_get(list, i);
        write_value(&family, labels(element), follow_path(element, metric->path), metric->divisor);
    }
}

static void write_stat(FILE *out, const json_t *nodes, const char *stat)
{
    char path[METRIC_NAME_MAX], name[METRIC_NAME_MAX];
    struct metric metric = {.name = stat, .divisor = 1};
    for (size_t i = 0; i < KHO_COUNT_OF(stat_metrics); i++)
        if (strcmp(stat_metrics[i].path, stat) == 0)
            metric = stat_metrics[i];
    snprintf(path, sizeof path, "stats.%s", stat);
    snprintf(name, sizeof name, "kho_node_%s", metric.name);
    metric.path = path;
    metric.name = name;
    if (metric.help == NULL)
        metric.help = kho_stat_description(stat);
    if (metric.help != NULL)
        write_each(out, &metric, nodes, node_labels);
}

static void write_stats(FILE *out, const json_t *nodes)
{
    /* New statistics are only ever appended, so the longest list includes all others. */
    json_t *longest = NULL;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        json_t *stats = json_object_get(json_array_get(nodes, i), "stats");
        if (json_object_size(stats) > json_object_size(longest))
            longest = stats;
    }
    for (void *at = json_object_iter(longest); at != NULL; at = json_object_iter_next(longest, at))
        write_stat(out, nodes, json_object_iter_key(at));
}

static void write_node_info(struct family *family, struct labels labels, const json_t *node)
{
    const char *version = member_text(node, "version");
    labels = labels_with(labels, "role", member_text(node, "role"));
    write_sample(family, labels_with(labels, "version", *version != '\0' ? version : "unknown"), 1);
}

static void write_key_info(struct family *family, struct labels labels, const json_t *node)
{
    if (member_known(node, "key_id"))
        write_sample(family, labels_with(labels, "key_id", member_text(node, "key_id")), 1);
}

static void write_conditions(struct family *family, struct labels labels, const json_t *node)
{
    if (!member_flag(node, "reachable"))
        return;
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        write_sample(family, labels_with(labels, "condition", c->code),
                     snapshot_node_has_condition(node, c->code));
}

static void write_commit_latency(struct family *family, struct labels labels, const json_t *node)
{
    write_histogram(family, labels, json_object_get(node, "commit_latency"));
}

static void write_requests(struct family *family, struct labels labels, const json_t *operation)
{
    static const char *const results[] = {"ok", "refused", "failed"};
    for (size_t i = 0; i < KHO_COUNT_OF(results); i++)
        write_value(family, labels_with(labels, "result", results[i]),
                    json_object_get(operation, results[i]), 1);
}

static void write_entries(struct family *family, struct labels labels, const json_t *operation)
{
    write_value(family, labels, json_object_get(operation, "entries"), 1);
}

static void write_request_latency(struct family *family, struct labels labels,
                                  const json_t *operation)
{
    write_histogram(family, labels, json_object_get(operation, "latency"));
}

/* The metrics that have several samples per node, or further labels. */
static const struct composite_metric {
    const char *name, *help;
    void (*write)(struct family *family, struct labels labels, const json_t *object);
    bool per_operation; /* `write` receives each member of "operations" instead of the node */
    bool is_histogram;
} composite_metrics[] = {
    {"kho_node_info", "The node's role and version.", write_node_info, false, false},
    {"kho_node_master_key_info", "The id of an encrypted node's current master key.",
     write_key_info, false, false},
    {"kho_node_condition", "1 while the node has the condition.", write_conditions, false, false},
    {"kho_node_commit_duration_seconds", "The time that a commit takes to become durable.",
     write_commit_latency, false, true},
    {"kho_node_requests_total", "Requests that the node has finished.", write_requests, true,
     false},
    {"kho_node_request_entries_total", "The records or keys in those requests.", write_entries,
     true, false},
    {"kho_node_request_duration_seconds", "The time from receiving a request to its last response.",
     write_request_latency, true, true},
};

static void write_composite(FILE *out, const struct composite_metric *metric, const json_t *nodes)
{
    struct family family = family_of(out, metric->name, metric->help);
    family.is_histogram = metric->is_histogram;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        if (!metric->per_operation) {
            metric->write(&family, node_labels(node), node);
            continue;
        }
        json_t *all = json_object_get(node, "operations");
        for (void *at = json_object_iter(all); at != NULL; at = json_object_iter_next(all, at))
            metric->write(&family,
                          labels_with(node_labels(node), "operation", json_object_iter_key(at)),
                          json_object_iter_value(at));
    }
}

/* --- Security --------------------------------------------------------------------------------- */

/* The map's signer has the role "signer", because that admin may also be connected. */
static struct labels principal_labels(const json_t *principal)
{
    const char *role =
        member_flag(principal, "is_signer") ? "signer" : member_text(principal, "role");
    return labels_with(labels_of("role", role), "name", member_text(principal, "name"));
}

static struct labels grant_labels(const json_t *grant)
{
    struct labels labels = labels_of("service", member_text(grant, "service"));
    labels = labels_with(labels, "collection", member_text(grant, "collection"));
    return labels_with(labels, "purpose", member_text(grant, "purpose"));
}

static void write_privacy(FILE *out, const json_t *security)
{
    const json_t *holds = follow_path(security, "erasure.holds");
    const json_t *unaudited = follow_path(security, "audit.unaudited");
    struct family family = family_of(out, "kho_collection_legal_hold",
                                     "1 for a collection that is under a legal hold.");
    for (size_t i = 0; i < json_array_size(holds); i++)
        write_sample(&family, of_collection_labels(json_array_get(holds, i)), 1);
    family = family_of(out, "kho_collection_unaudited", "1 for a collection that is not audited.");
    for (size_t i = 0; i < json_array_size(unaudited); i++)
        write_sample(&family, of_collection_labels(json_array_get(unaudited, i)), 1);
    if (!member_known(security, "audit"))
        return;
    family = family_of(out, "kho_cluster_auditors", "The auditors that the map lists.");
    write_sample(&family, no_labels,
                 (double)json_array_size(follow_path(security, "audit.auditors")));
    family = family_of(out, "kho_cluster_lost_directories",
                       "Data directories that have left the cluster without being erased.");
    write_sample(&family, no_labels,
                 (double)json_array_size(follow_path(security, "erasure.lost_directories")));
}

static void write_security(FILE *out, const json_t *security)
{
    static const char *const levels[] = {"off", "enforced", NULL};
    const json_t *principals = json_object_get(security, "principals");
    write_states(family_of(out, "kho_cluster_security", "1 for the cluster's security level."),
                 levels, member_text(security, "level"));
    for (size_t i = 0; i < KHO_COUNT_OF(certificate_metrics); i++)
        write_each(out, &certificate_metrics[i], principals, principal_labels);
    for (size_t i = 0; i < KHO_COUNT_OF(principal_metrics); i++)
        write_each(out, &principal_metrics[i], principals, principal_labels);
    write_each(out, &grant_metric, json_object_get(security, "grants"), grant_labels);
    write_each(out, &quota_metric, json_object_get(security, "quotas"), of_collection_labels);
    write_privacy(out, security);
}

void metrics_write_snapshot(FILE *out, const json_t *snapshot)
{
    const json_t *nodes = json_object_get(snapshot, "nodes");
    write_cluster(out, snapshot);
    for (size_t i = 0; i < KHO_COUNT_OF(node_metrics); i++)
        write_each(out, &node_metrics[i], nodes, node_labels);
    write_stats(out, nodes);
    for (size_t i = 0; i < KHO_COUNT_OF(composite_metrics); i++)
        write_composite(out, &composite_metrics[i], nodes);
    for (size_t i = 0; i < KHO_COUNT_OF(collection_metrics); i++)
        write_each(out, &collection_metrics[i], json_object_get(snapshot, "collection_stats"),
                   collection_labels);
    write_each(out, &backup_metric, follow_path(snapshot, "jobs.backups"), of_collection_labels);
    for (size_t i = 0; i < KHO_COUNT_OF(mirror_metrics); i++)
        write_each(out, &mirror_metrics[i], follow_path(snapshot, "jobs.mirrors"), mirror_labels);
    write_security(out, json_object_get(snapshot, "security"));
}

void metrics_write_monitor(FILE *out, uint64_t age_ms, bool stale)
{
    struct family family = family_of(out, "kho_monitor_build_info", "The version of the monitor.");
    write_sample(&family, labels_of("version", kho_version_string()), 1);
    family = family_of(out, "kho_monitor_snapshot_age_seconds", "The age of all other metrics.");
    write_sample(&family, no_labels, (double)age_ms / MILLI);
    family = family_of(out, "kho_monitor_stale", "1 if the other metrics are too old to rely on.");
    write_sample(&family, no_labels, stale);
}
