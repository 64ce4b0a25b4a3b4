/* snapshot.c: see snapshot.h. A snapshot is taken in these steps:
 *
 * 1. kho_health() queries every node (health_report.c).
 * 2. If a node did not respond, a search finds out whether it has moved.
 * 3. The digests and the progress of a rebalance are fetched concurrently.
 * 4. In a secured cluster, the principals are listed (security_report.c).
 * 5. The reserved records are read, and the nodes that are down are recorded (downtime.c).
 * 6. The probe writes and reads its keys (probe.c).
 * 7. findings.c draws the conclusions.
 *
 * Only a failure of step 1 leaves no snapshot. After any other, the affected figures are null.
 *
 * The calls of steps 2, 3 and 4 query every node, so they would wait again for one that step 1 has
 * given up on. In that case they get a short deadline. A timeout of these calls does not change
 * the verdict. A timeout of the probe does, so the probe keeps the full deadline. It needs only
 * quorums, so it does not wait for the silent node.
 *
 * All writes come after those calls. A node whose disk hangs responds to queries, but a write that
 * waits for its audit log also delays every later request on the same connection. */
#include "client/ops/health/collect.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/base.h>

#include "client/cli/health/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/cli/cluster/zone_warning.h"
#include "client/ops/health/downtime.h"
#include "client/ops/health/problems.h"
#include "client/ops/health/survey.h"
#include "client/cli/health/health_store.h"
#include "client/cli/health/job_record.h"
#include "client/ops/health/probe.h"
#include "client/cli/health/security_report.h"
#include "client/cli/util/member.h"
#include "client/ops/cluster/topology.h"

/* A node whose map is behind may be in the middle of a map change. It is therefore queried again
 * every MAP_RETRY_MS, for up to MAP_WAIT_MS. That is a little longer than the node itself waits
 * before it logs that its map is outdated. */
enum { MAP_RETRY_MS = 250, MAP_WAIT_MS = 2500 };
/* The deadline of calls whose failure does not change the verdict. */
enum { OPTIONAL_MS = 2000 };

struct collector {
    struct connection *connection;
    const struct snapshot_options *options;
    struct snapshot_state *state;
    json_t *snapshot;
    struct waited_status health;
    bool map_behind;  /* a node has an outdated map */
    bool node_silent; /* a node did not respond to step 1 within options->patience_ms */
    bool digests_done;
};

void snapshot_state_fini(struct snapshot_state *state)
{
    json_decref(state->down);
    json_decref(state->collections);
}

enum kho_verdict snapshot_verdict(const json_t *snapshot)
{
    if (member_is(snapshot, "health", verdict_names[KHO_HEALTHY]))
        return KHO_HEALTHY;
    return member_is(snapshot, "health", verdict_names[KHO_DEGRADED]) ? KHO_DEGRADED
                                                                      : KHO_UNAVAILABLE;
}

struct snapshot_traffic snapshot_traffic(const json_t *snapshot)
{
    /* Besides the probe keys, exchange_records() reads some records, and writes one if it may. */
    unsigned reads = (unsigned)health_record_count(member_count(snapshot, "collections"));
    const json_t *live = json_object_get(json_object_get(snapshot, "quality"), "live");
    if (!member_known(live, "ok"))
        return (struct snapshot_traffic){.reads = reads};
    unsigned keys = probe_key_count(snapshot);
    return (struct snapshot_traffic){.writes = keys + 1, .reads = keys + reads};
}

json_t *snapshot_no_response(const char *addresses, int status)
{
    int cause = status == KHO_EDEADLINE ? -ETIMEDOUT : status;
    json_t *problem = findings_problem("no_response", NULL, status_code_name(cause),
                                       "No node at %s returned the cluster map: %s.", addresses,
                                       peers_describe_error(cause));
    json_t *snapshot = exit_if_null(
        json_pack("{s:s, s:I, s:[o], s:[]}", "health", verdict_names[KHO_UNAVAILABLE],
                  "taken_at_ms", (json_int_t)health_now_ms(), "problems", problem, "nodes"));
    findings_add_next(snapshot);
    return snapshot;
}

/* Returns the deadline of a call that would wait for a node that is known to be silent. */
static uint32_t deadline_of_query(const struct collector *collector)
{
    return collector->node_silent ? collector->options->patience_ms / 2 + 1
                                  : collector->connection->deadline_ms;
}

static uint32_t deadline_of_optional(const struct collector *collector)
{
    uint32_t deadline_ms = collector->connection->deadline_ms;
    return collector->options->patience_ms != 0 ? kho_min(deadline_ms, OPTIONAL_MS) : deadline_ms;
}

/* Returns the deadline of a read or write of records. */
static uint32_t deadline_of_records(const struct collector *collector)
{
    return snapshot_verdict(collector->snapshot) == KHO_UNAVAILABLE
               ? kho_min(collector->connection->deadline_ms, OPTIONAL_MS)
               : collector->connection->deadline_ms;
}

/* --- The nodes -------------------------------------------------------------------------------- */

static void health_cb(struct kho *client, int status, const struct kho_health_report *report,
                      void *arg)
{
    struct collector *collector = arg;
    json_decref(collector->snapshot);
    collector->snapshot = status == 0 ? health_report_json(client, report) : NULL;
    collector->health.done = true;
    collector->health.status = status == 0 && collector->snapshot == NULL ? KHO_ENOMAP : status;
    collector->map_behind = collector->node_silent = false;
    for (size_t i = 0; status == 0 && i < report->node_count; i++) {
        collector->map_behind |= node_stat(&report->nodes[i], "epochs_behind") != 0;
        collector->node_silent |=
            collector->options->patience_ms != 0 && report->nodes[i].status == KHO_EDEADLINE;
    }
}

static int query_health(struct collector *collector)
{
    struct connection *connection = collector->connection;
    const struct kho_health_options options = {.struct_size = sizeof options,
                                               .patience_ms = collector->options->patience_ms};
    for (uint64_t until_ms = 0;; connection_sleep(connection, MAP_RETRY_MS)) {
        collector->health.done = false;
        int rc =
            kho_health(connection->client, &options, connection->deadline_ms, health_cb, collector);
        if (rc != 0)
            return rc;
        connection_wait(connection, &collector->health.done);
        if (until_ms == 0)
            until_ms = uv_now(&connection->loop) + MAP_WAIT_MS;
        if (!collector->map_behind || uv_now(&connection->loop) >= until_ms)
            return collector->health.status;
    }
}

static void find_moved_nodes(struct collector *collector)
{
    json_t *nodes = json_object_get(collector->snapshot, "nodes"), *node;
    uint32_t deadline_ms = collector->connection->deadline_ms;
    size_t i;
    json_array_foreach (nodes, i, node)
        if (collector->node_silent &&
            member_is(json_object_get(node, "cause"), "code", "ETIMEDOUT"))
            deadline_ms = deadline_of_query(collector) / 2 + 1;
    struct peers found = peers_search(collector->connection, deadline_ms);
    json_array_foreach (nodes, i, node) {
        const struct kho_peer_error *peer = peers_find(&found, member_text(node, "name"));
        if (member_flag(node, "reachable") || peer == NULL || peer->found_at[0] == '\0')
            continue;
        json_object_set_new(node, "state", json_string("moved"));
        json_object_set_new(node, "moved_to", json_string(peer->found_at));
    }
    free(found.errors);
}

/* --- The probe -------------------------------------------------------------------------------- */

/* Creates the reserved collection if a map change can be expected to succeed. Returns 0 if the
 * collection exists afterwards, or the reason why it does not. */
static int ensure_collection(struct collector *collector)
{
    struct connection *connection = collector->connection;
    const json_t *snapshot = collector->snapshot, *nodes = json_object_get(snapshot, "nodes");
    const json_t *authority = member_find(nodes, "name", member_text(snapshot, "authority"));
    struct waited_status waited = {.done = false};
    if (connection_has_collection(connection, HEALTH_COLLECTION))
        return 0;
    if (!member_flag(snapshot, "in_etcd") && !member_flag(authority, "can_write"))
        return KHO_EAUTHORITYUNREACHABLE;
    if (snapshot_verdict(snapshot) == KHO_UNAVAILABLE ||
        member_find(json_object_get(snapshot, "problems"), "code", "map_conflict") != NULL)
        return KHO_ENOCOLLECTION;
    const struct kho_collection_info settings = {
        .name = HEALTH_COLLECTION, .separator = -1, .unaudited = 1};
    /* After the commit, the call waits for a while until every node has the new map. */
    int rc =
        kho_collection_create_with(connection->client, &settings,
                                   collector->node_silent ? deadline_of_query(collector) / 2 + 1
                                                          : deadline_of_optional(collector),
                                   waited_status_cb, &waited);
    if (rc != 0)
        return rc;
    connection_wait(connection, &waited.done);
    return connection_has_collection(connection, HEALTH_COLLECTION) ? 0 : waited.status;
}

static json_t *measure_live(struct collector *collector)
{
    /* If another program has just created the collection, this client returns to the older map
     * until most nodes have the new one. */
    for (uint32_t waited_ms = 0;; waited_ms += MAP_RETRY_MS) {
        json_t *live =
            probe_run(collector->connection, collector->snapshot, deadline_of_records(collector));
        if (!member_is(live, "code", "ENOCOLLECTION") || collector->node_silent ||
            waited_ms >= MAP_WAIT_MS)
            return live;
        json_decref(live);
        connection_sleep(collector->connection, MAP_RETRY_MS);
    }
}

/* --- Collections and jobs --------------------------------------------------------------------- */

static unsigned collection_replicas(struct kho *client, const char *name)
{
    struct kho_cluster_info info;
    size_t count = kho_cluster(client, &info) == 0 ? info.collection_count : 0;
    for (size_t i = 0; i < count; i++)
        if (strcmp(info.collections[i].name, name) == 0)
            return info.collections[i].replicas;
    return 0;
}

/* The figures are discarded if they may lack partitions: if some partition has no working replica,
 * or if more partitions were unreached than the nodes that are down can explain. */
static void digests_cb(struct kho *client, int status, const struct kho_verify_result *results,
                       size_t count, void *arg)
{
    struct collector *collector = arg;
    const json_t *availability = json_object_get(collector->snapshot, "availability");
    json_t *list = exit_if_null(json_array());
    bool complete = status == 0 && member_count(availability, "copies_min") > 0;
    for (size_t i = 0; complete && i < count; i++) {
        const struct kho_verify_result *result = &results[i];
        if (collection_is_reserved(result->collection))
            continue;
        complete = result->partitions_unreached <= member_count(availability, "partitions_short");
        json_t *json = exit_if_null(json_pack("{s:s}", "name", result->collection));
        member_set_count(json, "replicas", collection_replicas(client, result->collection));
        member_set_count(json, "records", result->records);
        member_set_count(json, "bytes", result->bytes);
        member_set_count(json, "partitions_differing", result->partitions_differing);
        json_array_append_new(list, json);
    }
    if (complete)
        collector->state->collections = list;
    else
        json_decref(list);
    collector->digests_done = true;
}

static void start_digests(struct collector *collector)
{
    struct snapshot_state *state = collector->state;
    uint64_t now_ms = uv_hrtime() / 1000000;
    collector->digests_done =
        state->collections != NULL &&
        now_ms - state->collections_ms < collector->options->collections_interval_ms;
    if (collector->digests_done)
        return;
    json_decref(state->collections);
    state->collections = NULL;
    state->collections_ms = now_ms;
    if (kho_verify(collector->connection->client, NULL, deadline_of_query(collector), digests_cb,
                   collector) != 0)
        collector->digests_done = true;
}

static void exchange_records(struct collector *collector)
{
    struct connection *connection = collector->connection;
    struct snapshot_state *state = collector->state;
    json_t *snapshot = collector->snapshot;
    struct health_records records;
    health_store_get(connection,
                     kho_min(deadline_of_records(collector), deadline_of_optional(collector)),
                     &records);
    connection_wait(connection, &records.done);

    json_t *observation = downtime_observe(snapshot, state->down, records.down);
    json_decref(state->down);
    state->down = observation;
    if (collector->options->probe)
        (void)health_store_put(connection, HEALTH_KEY_DOWN, observation);
    uint64_t now_ms = member_count(snapshot, "taken_at_ms");
    json_object_set_new(snapshot, "jobs",
                        json_pack("{s:o, s:o, s:o}", "repair",
                                  job_record_json(records.repair_job, now_ms), "backups",
                                  job_backups_json(records.backups, now_ms), "mirrors",
                                  job_mirrors_json(records.mirrors, now_ms)));
    json_decref(records.backups);
    json_decref(records.mirrors);
    json_decref(records.down);
    json_decref(records.repair_job);
}

/* --- Quality ---------------------------------------------------------------------------------- */

/* Returns the sum of a statistic over the nodes that responded, or null if none did. */
static json_t *sum_of_nodes(const json_t *snapshot, const char *stat)
{
    const json_t *node;
    uint64_t sum = 0;
    bool known = false;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        known |= member_flag(node, "reachable");
        sum += member_count(json_object_get(node, "stats"), stat);
    }
    return known ? json_integer((json_int_t)sum) : json_null();
}

/* A corrupt block stays in the log until compaction frees its segment, but it no longer matters
 * once a repair has restored its records. Only nodes that await a repair therefore count. */
static json_t *corrupt_blocks(const json_t *snapshot)
{
    const json_t *node;
    uint64_t sum = 0;
    bool known = false;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        const json_t *stats = json_object_get(node, "stats");
        known |= member_flag(node, "reachable");
        if (member_count(stats, "damage_markers") > 0 || member_count(stats, "damaged_values") > 0)
            sum += member_count(stats, "damaged_blocks");
    }
    return known ? json_integer((json_int_t)sum) : json_null();
}

/* The scrub checks only sealed segments, so the age is null until there is one. */
static json_t *oldest_scrub(const json_t *snapshot)
{
    const json_t *node;
    uint64_t oldest = 0;
    bool known = false;
    size_t i;
    json_array_foreach (json_object_get(snapshot, "nodes"), i, node) {
        const json_t *stats = json_object_get(node, "stats");
        known |= member_count(stats, "sealed_bytes") > 0;
        oldest = kho_max(oldest, member_count(stats, "scrub_age"));
    }
    return known ? json_integer((json_int_t)oldest) : json_null();
}

/* A partition counts once for each collection in which its replicas differ. */
static json_t *partitions_differing(const json_t *snapshot)
{
    const json_t *collections = json_object_get(snapshot, "collection_stats"), *collection;
    uint64_t sum = 0;
    size_t i;
    json_array_foreach (collections, i, collection)
        sum += member_count(collection, "partitions_differing");
    return json_is_array(collections) ? json_integer((json_int_t)sum) : json_null();
}

/* Takes ownership of `live`. */
static json_t *quality_json(const json_t *snapshot, json_t *live)
{
    json_t *correct = json_pack("{s:o, s:o}", "scrub_age_seconds", oldest_scrub(snapshot),
                                "corrupt_blocks", corrupt_blocks(snapshot));
    json_t *complete = json_pack(
        "{s:o, s:O}", "partitions_differing", partitions_differing(snapshot), "partitions_short",
        json_object_get(json_object_get(snapshot, "availability"), "partitions_short"));
    json_t *clean = json_pack("{s:o, s:o}", "dead_bytes", sum_of_nodes(snapshot, "dead_bytes"),
                              "tombstones", sum_of_nodes(snapshot, "tombstones"));
    return exit_if_null(json_pack("{s:o, s:o, s:o, s:o}", "correct", correct, "complete", complete,
                                  "clean", clean, "live", live));
}

json_t *snapshot_take(struct connection *connection, const struct snapshot_options *options,
                      struct snapshot_state *state)
{
    struct collector collector = {.connection = connection, .options = options, .state = state};
    /* Deadlines count from the loop's time, which stands still while the loop does not run. */
    uv_update_time(&connection->loop);
    int rc = query_health(&collector);
    if (rc != 0) {
        json_decref(collector.snapshot);
        return snapshot_no_response(connection->cluster, rc);
    }
    if (options->args != NULL)
        find_moved_nodes(&collector);
    start_digests(&collector);
    rebalance_progress_add(connection, collector.snapshot, deadline_of_query(&collector),
                           collector.node_silent ? 0 : options->sample_ms, &state->rebalance);
    connection_wait(connection, &collector.digests_done);
    json_object_set(collector.snapshot, "collection_stats",
                    state->collections != NULL ? state->collections : json_null());
    security_report_add(connection, collector.snapshot, deadline_of_query(&collector));
    rc = options->probe ? ensure_collection(&collector) : 0;
    exchange_records(&collector);
    json_t *live = options->probe && rc == 0 ? measure_live(&collector) : probe_not_run(rc);
    json_object_set_new(collector.snapshot, "quality", quality_json(collector.snapshot, live));
    json_object_set_new(collector.snapshot, "local_dir", json_pack("s?", connection->local_dir));
    findings_add(collector.snapshot, zone_warning_json(topology_check(connection->client, NULL)));
    connection->node_silent = collector.node_silent;
    return collector.snapshot;
}
