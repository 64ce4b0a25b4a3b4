/* status_json.c: see status_json.h. A figure that was not measured is null. */
#include "client/tools/program/status_json.h"

#include "client/tools/ops/cluster/peers.h"
#include "client/tools/program/json.h"

/* Adds a member to an object, or with a NULL name an element to an array. Takes ownership of
 * `value`, and returns it so that the caller can fill it. */
static json_t *add(json_t *parent, const char *name, json_t *value)
{
    int rc = name != NULL ? json_object_set_new(parent, name, value)
                          : json_array_append_new(parent, value);
    return abort_if_null(rc == 0 ? value : NULL);
}

static json_t *count(uint64_t value)
{
    return json_integer((json_int_t)kho_min(value, INT64_MAX));
}

static json_t *count_if(bool known, uint64_t value)
{
    return known ? count(value) : json_null();
}

static json_t *text(const char *value)
{
    return value != NULL && value[0] != '\0' ? message_json(value) : json_null();
}

/* Adds a member of a struct under its own name. */
#define ADD_COUNT(json, from, member) add(json, #member, count((from)->member))
#define ADD_TIME(json, from, member)                                                               \
    add(json, #member, count_if((from)->member != 0, (from)->member))

/* --- Nodes ------------------------------------------------------------------------------------ */

static json_t *latency_json(const struct kho_latency *latency)
{
    json_t *buckets = json_array();
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        add(buckets, NULL, count(latency->buckets[i]));
    return json_pack("{s:o, s:o}", "sum_us", count(latency->sum_us), "buckets", buckets);
}

static json_t *operations_json(const struct kho_operation_stats *operations)
{
    json_t *all = json_object();
    for (const struct kho_operation_stats *one = operations; one < operations + WIRE_OPERATIONS;
         one++) {
        json_t *json = add(all, one->name, json_object());
        for (size_t i = 0; i < KHO_REQUEST_RESULTS; i++)
            add(json, request_result_names[i], count(one->requests[i]));
        ADD_COUNT(json, one, entries);
        add(json, "latency", latency_json(&one->latency));
    }
    return all;
}

static void add_response(json_t *json, const struct snapshot_node *node)
{
    add(json, "incarnation", text(node->incarnation));
    ADD_COUNT(json, node, epoch);
    json_t *stats = add(json, "stats", json_object());
    for (size_t i = 0; i < STAT_COUNT; i++)
        add(stats, node_stat_names[i], count(node->stats[i]));
    add(json, "key_id", text(node->key_id));
}

static void add_failure(json_t *json, const struct snapshot_node *node)
{
    add(json, "message", text(kho_strerror(node->status)));
    add(json, "cause",
        json_pack("{s:s, s:s}", "code", status_code_name(node->cause), "message",
                  peers_describe(node->cause, node->series, &(struct mismatch_text){0})));
    if (node->moved_to[0] != '\0')
        add(json, "moved_to", text(node->moved_to));
}

static json_t *node_json(const struct snapshot_node *node)
{
    json_t *json =
        json_pack("{s:s, s:o, s:i, s:s, s:s}", "name", node->name, "address", text(node->address),
                  "port", node->port, "zone", node->zone, "role", node->role);
    add(json, "map_conflict", json_boolean(node->map_conflict));
    add(json, "reachable", json_boolean(node->status == 0));
    add(json, "code", text(status_code_name(node->status)));
    add(json, "state", text(snapshot_node_state(node)));

    json_t *conditions = add(json, "conditions", json_array());
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (snapshot_node_has(node, c))
            add(conditions, NULL, text(c->code));

    add(json, "version", text(node->metrics.version));
    add(json, "can_read", json_boolean(node->health.can_read));
    add(json, "can_write", json_boolean(node->health.can_write));
    add(json, "safe_to_stop", json_boolean(node->health.safe_to_stop));
    ADD_COUNT(json, &node->health, partitions);
    ADD_TIME(json, node, down_since_at_ms);

    if (node->status == 0)
        add_response(json, node);
    else
        add_failure(json, node);

    add(json, "commit_latency",
        node->has_metrics ? latency_json(&node->metrics.commit_latency) : json_null());
    add(json, "operations",
        node->has_metrics ? operations_json(node->metrics.operations) : json_null());
    return json;
}

/* --- Security --------------------------------------------------------------------------------- */

static json_t *principal_json(const struct snapshot_principal *principal)
{
    const struct kho_principal *who = &principal->who;
    json_t *json = json_pack("{s:s, s:s, s:b}", "role", kho_role_name(who->role), "name", who->name,
                             "is_signer", who->is_signer);
    struct release_text version;
    if (who->release != 0)
        add(json, "version", text(release_format(who->release, &version)));
    ADD_COUNT(json, who, connections);
    ADD_COUNT(json, who, denials);
    ADD_COUNT(json, who, throttled_ms);
    if (principal->ends_at_ms != 0) {
        ADD_COUNT(json, principal, begins_at_ms);
        ADD_COUNT(json, principal, ends_at_ms);
    }
    return json;
}

static json_t *quota_json(const struct snapshot_collection *collection, bool measured)
{
    return json_pack("{s:s, s:o, s:o, s:o}", "collection", collection->name, "used_bytes",
                     count_if(measured, collection->contents.bytes), "quota_bytes",
                     count(collection->quota_bytes), "percent",
                     count(snapshot_quota_percent(collection)));
}

static json_t *directory_json(const struct snapshot_directory *lost)
{
    return json_pack("{s:s, s:s, s:o}", "node", lost->node, "incarnation", lost->incarnation,
                     "since_at_ms", count(lost->since_at_ms));
}

static json_t *audit_json(const struct snapshot *snapshot)
{
    json_t *json = json_object(), *list = add(json, "auditors", json_array());
    LIST_EACH (auditor, snapshot->security.auditors)
        add(list, NULL, text(auditor->name));
    list = add(json, "unaudited", json_array());
    LIST_EACH (collection, snapshot->collections)
        if (collection->unaudited)
            add(list, NULL, json_pack("{s:s}", "collection", collection->name));
    add(json, "backlog_bytes", count(snapshot_sum(snapshot, STAT_audit_backlog_bytes)));
    add(json, "dropped_blocks", count(snapshot_sum(snapshot, STAT_audit_dropped_blocks)));
    return json;
}

static void fill_erasure(json_t *json, const struct snapshot *snapshot)
{
    add(json, "holds", count(snapshot->security.holds.count));
    json_t *list = add(json, "lost_directories", json_array());
    LIST_EACH (lost, snapshot->security.lost_directories)
        add(list, NULL, directory_json(lost));
    add(json, "pending_bytes", count(snapshot_sum(snapshot, STAT_erasure_pending_bytes)));
    add(json, "overdue_shards", count(snapshot_sum(snapshot, STAT_erasure_overdue)));
}

static void fill_security(json_t *json, const struct snapshot *snapshot)
{
    const struct snapshot_security *security = &snapshot->security;
    add(json, "level", text(security->enforced ? "enforced" : "off"));

    json_t *list = add(json, "quotas", json_array());
    LIST_EACH (collection, snapshot->collections)
        if (collection->quota_bytes > 0)
            add(list, NULL, quota_json(collection, snapshot->has_contents));

    list = add(json, "limits", json_array());
    LIST_EACH (limit, security->limits)
        add(list, NULL,
            json_pack("{s:s, s:o, s:o}", "service", limit->service, "operations",
                      count(limit->operations), "bytes", count(limit->bytes)));

    add(json, "requests_denied", count(snapshot_sum(snapshot, STAT_requests_denied)));
    add(json, "audit", security->enforced ? audit_json(snapshot) : json_null());
    add(json, "encryption",
        json_pack("{s:o}", "old_key_files", count(snapshot_sum(snapshot, STAT_old_key_files))));
    fill_erasure(add(json, "erasure", json_object()), snapshot);

    /* An empty list means that the principals were not listed, so it becomes null. */
    list = add(json, "principals", security->principals.count > 0 ? json_array() : json_null());
    LIST_EACH (principal, security->principals)
        add(list, NULL, principal_json(principal));
}

/* --- Background work -------------------------------------------------------------------------- */

static void fill_rebalance(json_t *json, const struct snapshot *snapshot)
{
    const struct snapshot_rebalance *rebalance = &snapshot->rebalance;
    ADD_COUNT(json, &rebalance->status, partitions);
    ADD_COUNT(json, &rebalance->status, partitions_complete);
    ADD_COUNT(json, &rebalance->status, partitions_blocked);
    ADD_COUNT(json, &rebalance->status, records);
    ADD_COUNT(json, &rebalance->status, records_left);
    ADD_COUNT(json, &rebalance->status, bytes);
    ADD_COUNT(json, &rebalance->status, bytes_left);

    if (rebalance->idle)
        add(json, "idle", json_true());
    if (rebalance->seconds_left > 0)
        add(json, "seconds_left", json_real(rebalance->seconds_left));
    if (rebalance->bytes_per_second > 0)
        ADD_COUNT(json, rebalance, bytes_per_second);

    if (rebalance->blocked_node != NULL) {
        add(json, "blocked_partition", count(rebalance->status.partition));
        add(json, "blocked_node", text(rebalance->blocked_node->name));
        add(json, "why", text(rebalance->why));
    }

    /* A rebalance needs the map authority to commit its next map. */
    if (snapshot->authority != NULL && snapshot->authority->status != 0)
        add(json, "authority_unreachable", text(snapshot->authority->name));
}

static json_t *repair_json(const struct repair_record *repair, bool stale)
{
    json_t *json =
        json_pack("{s:o, s:s, s:o, s:b}", "holder", text(repair->holder), "state",
                  job_state_names[repair->state], "code", text(repair->code), "stale", stale);
    ADD_COUNT(json, repair, updated_at_ms);
    ADD_COUNT(json, repair, partitions);
    ADD_COUNT(json, repair, partitions_done);
    ADD_COUNT(json, repair, records_copied);
    ADD_COUNT(json, repair, bytes_copied);
    if (repair->seconds_left > 0)
        ADD_COUNT(json, repair, seconds_left);

    ADD_TIME(json, repair, finished_at_ms);
    ADD_TIME(json, repair, expiry_at_ms);
    ADD_COUNT(json, repair, records_expired);
    ADD_COUNT(json, repair, expiry_failures);

    ADD_TIME(json, repair, sweep_at_ms);
    ADD_COUNT(json, repair, sweep_failures);
    ADD_COUNT(json, repair, bytes_swept);
    ADD_COUNT(json, repair, objects_broken);
    return json;
}

static void fill_jobs(json_t *json, const struct snapshot *snapshot)
{
    add(json, "repair",
        snapshot->has_repair ? repair_json(&snapshot->repair, snapshot->repair_stale)
                             : json_null());

    json_t *list = add(json, "waived", json_array());
    LIST_EACH (protection, snapshot->protections)
        if (protection->waived)
            add(list, NULL, text(protection->key));

    list = add(json, "rotations", json_array());
    LIST_EACH (protection, snapshot->protections)
        if (protection->report.rotation_ms != 0)
            add(list, NULL,
                json_pack("{s:o, s:o}", "key", text(protection->key), "seconds",
                          count(protection->report.rotation_ms / 1000)));

    list = add(json, "backups", json_array());
    LIST_EACH (copy, snapshot->backups) {
        json_t *one = add(list, NULL, json_pack("{s:s}", "collection", copy->collection));
        ADD_COUNT(one, &copy->backup, point);
        ADD_COUNT(one, &copy->backup, started_at_ms);
        ADD_COUNT(one, &copy->backup, failed_at_ms);
        add(one, "age_seconds", count(copy->age_s));
    }

    list = add(json, "first_backups", json_array());
    LIST_EACH (protection, snapshot->protections)
        if (protection->running)
            add(list, NULL, text(protection->subject));

    list = add(json, "offsite", json_array());
    LIST_EACH (protection, snapshot->protections) {
        if (!protection_has_offsite(protection))
            continue;
        uint64_t at_ms = protection->report.offsite_at_ms;
        json_t *one = add(list, NULL, json_pack("{s:s}", "key", protection->key));
        add(one, "directory", text(protection->report.target));
        add(one, "age_seconds", count(job_age_s(at_ms, snapshot->taken_at_ms)));
    }

    list = add(json, "mirrors", json_array());
    LIST_EACH (copy, snapshot->mirrors) {
        json_t *one = add(list, NULL, json_pack("{s:s}", "collection", copy->collection));
        add(one, "role", text(copy->mirror.is_target ? "target" : "source"));
        add(one, "filling", json_boolean(copy->mirror.filling));
        add(one, "stale", json_boolean(copy->stale));
        ADD_COUNT(one, &copy->mirror, copied_until_ms);
        add(one, "lag_seconds", count(copy->age_s));
    }
}

/* --- The cluster ------------------------------------------------------------------------------ */

static void fill_availability(json_t *json, const struct snapshot *snapshot)
{
    ADD_COUNT(json, &snapshot->availability, partitions_unreadable);
    ADD_COUNT(json, &snapshot->availability, partitions_unwritable);
    ADD_COUNT(json, &snapshot->availability, partitions_unavailable);
    ADD_COUNT(json, &snapshot->availability, partitions_short);
    ADD_COUNT(json, &snapshot->availability, partitions_damaged);
    ADD_COUNT(json, &snapshot->availability, partitions_worst);
    ADD_COUNT(json, &snapshot->availability, copies_min);
    ADD_COUNT(json, &snapshot->availability, copies_wanted);
    ADD_COUNT(json, &snapshot->availability, node_failures_tolerated);
    ADD_COUNT(json, &snapshot->availability, machine_failures_tolerated);
    ADD_COUNT(json, &snapshot->availability, zone_failures_tolerated);
    json_t *zones = add(json, "critical_zones", json_array());
    LIST_EACH (zone, snapshot->critical_zones)
        add(zones, NULL, text(*zone));
}

static void fill_quality(json_t *quality, const struct snapshot *snapshot)
{
    const struct probe_result *probe = &snapshot->probe;
    bool responded = snapshot_nodes_responding(snapshot) > 0,
         tested = probe->outcome != PROBE_UNTESTED;

    json_t *json = add(quality, "correct", json_object());
    add(json, "scrub_age_seconds", count_if(responded, snapshot_max(snapshot, STAT_scrub_age)));
    add(json, "corrupt_blocks", count_if(responded, snapshot_corrupt_blocks(snapshot)));

    json = add(quality, "complete", json_object());
    add(json, "partitions_differing",
        count_if(snapshot->has_contents, snapshot_partitions_differing(snapshot)));
    ADD_COUNT(json, &snapshot->availability, partitions_short);

    json = add(quality, "clean", json_object());
    add(json, "dead_bytes", count_if(responded, snapshot_sum(snapshot, STAT_dead_bytes)));
    add(json, "tombstones", count_if(responded, snapshot_sum(snapshot, STAT_tombstones)));

    json = add(quality, "live", json_object());
    add(json, "ok", tested ? json_boolean(probe->outcome == PROBE_PASSED) : json_null());
    add(json, "write_ms", probe->write_ms > 0 ? json_real(probe->write_ms) : json_null());
    add(json, "read_ms", probe->read_ms > 0 ? json_real(probe->read_ms) : json_null());
    add(json, "code", text(tested || probe->status != 0 ? status_code_name(probe->status) : NULL));
}

static json_t *contents_json(const struct snapshot *snapshot)
{
    json_t *list = json_array();
    LIST_EACH (collection, snapshot->collections) {
        json_t *json = add(list, NULL, json_pack("{s:s}", "name", collection->name));
        ADD_COUNT(json, collection, replicas);
        ADD_COUNT(json, collection, locked_for_s);
        ADD_COUNT(json, &collection->contents, records);
        ADD_COUNT(json, &collection->contents, bytes);
        ADD_COUNT(json, &collection->contents, partitions_differing);
    }
    return list;
}

static void add_measurements(json_t *json, const struct snapshot *snapshot)
{
    add(json, "cluster", text(snapshot->cluster));
    add(json, "local_dir", text(snapshot->local_dir));
    ADD_COUNT(json, snapshot, epoch);
    ADD_COUNT(json, snapshot, partitions);
    ADD_COUNT(json, snapshot, replicas);

    add(json, "collections", count(snapshot->collections.count));
    add(json, "trash_collections", count(snapshot->trash.collections));
    add(json, "trash_bytes", count_if(snapshot->has_contents, snapshot->trash.bytes));

    add(json, "authority", text(snapshot_authority_name(snapshot)));
    add(json, "in_etcd", json_boolean(snapshot->authority == NULL));
    ADD_COUNT(json, &snapshot->availability, machines);
    ADD_COUNT(json, &snapshot->availability, partitions_sharing_machine);
    ADD_COUNT(json, snapshot, zones);
    ADD_COUNT(json, snapshot, partitions_sharing_zone);
    ADD_COUNT(json, snapshot, partitions_rebalancing);
    add(json, "version_lead_ms", count(snapshot_max(snapshot, STAT_version_lead_ms)));

    fill_availability(add(json, "availability", json_object()), snapshot);
    if (snapshot->rebalance.measured)
        fill_rebalance(add(json, "rebalancing", json_object()), snapshot);
    add(json, "collection_stats", snapshot->has_contents ? contents_json(snapshot) : json_null());
    fill_security(add(json, "security", json_object()), snapshot);
    fill_jobs(add(json, "jobs", json_object()), snapshot);
    fill_quality(add(json, "quality", json_object()), snapshot);
}

/* --- Findings --------------------------------------------------------------------------------- */

static json_t *finding_json(const struct finding *finding, const char *message)
{
    json_t *json =
        json_pack("{s:s, s:s?, s:o}", "code", finding->code, "node",
                  finding->node != NULL ? finding->node->name : NULL, "message", text(message));
    add(json, "key", text(finding->protection != NULL ? finding->protection->key : NULL));
    add(json, "advice", text(finding->advice.code));
    add(json, "command", text(finding->advice.command));

    const struct advice *last = &finding->last_resort;
    add(json, "last_resort",
        last->code == NULL ? json_null()
                           : json_pack("{s:s, s:o, s:o}", "advice", last->code, "message",
                                       text(last->text), "command", text(last->command)));
    return json;
}

static json_t *alarm_json(const struct alarm_summary *alarm)
{
    return json_pack("{s:s, s:s, s:o}", "collection", alarm->collection, "kind",
                     alarm_texts[alarm->kind].name, "last_point", count(alarm->last_point));
}

static json_t *overload_json(const struct snapshot_overload *overload)
{
    enum kho_role role = overload->service[0] != '\0' ? KHO_ROLE_SERVICE : KHO_ROLE_NONE;
    json_t *json =
        json_pack("{s:s, s:s, s:s}", "resource", overload_resource_names[overload->resource],
                  "role", kho_role_name(role), "name", overload->service);
    ADD_COUNT(json, &overload->extent, seconds);
    ADD_COUNT(json, &overload->extent, shards);
    return json;
}

/* Describes a problem or a warning. */
static json_t *listed_json(const struct finding *finding)
{
    json_t *json = finding_json(finding, finding->message);

    /* The time since which a node is down belongs only to a finding about its failure, which has a
     * cause. */
    uint64_t since_ms =
        finding->cause != 0 && finding->node != NULL ? finding->node->down_since_at_ms : 0;
    add(json, "since_at_ms", count_if(since_ms != 0, since_ms));
    add(json, "cause", text(finding->cause != 0 ? status_code_name(finding->cause) : NULL));
    add(json, "lapse", json_boolean(finding->lapse));
    add(json, "remedy", text(finding->advice.text));

    if (finding->subject == SUBJECT_PRINCIPAL)
        add(json, "subject", principal_json(finding->principal));
    else if (finding->subject == SUBJECT_GRANT)
        add(json, "subject", json_pack("{s:o}", "ends_at_ms", count(*finding->grant_ends_at_ms)));
    else if (finding->subject == SUBJECT_QUOTA)
        add(json, "subject", quota_json(finding->quota, true));
    else if (finding->subject == SUBJECT_DIRECTORY)
        add(json, "subject", directory_json(finding->directory));
    else if (finding->subject == SUBJECT_ALARM)
        add(json, "subject", alarm_json(finding->alarm));
    else if (finding->subject == SUBJECT_OVERLOAD)
        add(json, "subject", overload_json(finding->overload));
    if (finding->subject != SUBJECT_NONE)
        add(json, finding->subject == SUBJECT_NODES ? "other_nodes" : "others",
            count(finding->others));
    return json;
}

static json_t *next_json(const struct finding *next)
{
    json_t *json = finding_json(next, next->advice.text);
    ADD_TIME(json, next, seconds);
    return json;
}

json_t *status_json(const struct snapshot *snapshot)
{
    json_t *json = json_pack("{s:s}", "health", verdict_names[snapshot->verdict]);
    ADD_COUNT(json, snapshot, taken_at_ms);

    json_t *list = add(json, "problems", json_array());
    LIST_EACH (problem, snapshot->problems)
        add(list, NULL, listed_json(problem));
    add(json, "next", snapshot->next != NULL ? next_json(snapshot->next) : json_null());

    if (snapshot->has_map) {
        list = add(json, "warnings", json_array());
        LIST_EACH (warning, snapshot->warnings)
            add(list, NULL, listed_json(warning));
        add_measurements(json, snapshot);
    }

    list = add(json, "nodes", json_array());
    LIST_EACH (node, snapshot->nodes)
        add(list, NULL, node_json(node));
    return json;
}
