/* health_report.c: see health_report.h. */
#include "client/ops/health/survey.h"

#include <errno.h>
#include <stdlib.h>

#include "client/cli/health/node_table.h"
#include "client/cli/cluster/peer_errors.h"
#include "client/ops/health/problems.h"
#include "client/cli/health/health_store.h"
#include "client/cli/util/member.h"
#include "client/ops/cluster/topology.h"

const char *const verdict_names[] = {
    [KHO_HEALTHY] = "healthy", [KHO_DEGRADED] = "degraded", [KHO_UNAVAILABLE] = "unavailable"};

/* --- Nodes ------------------------------------------------------------------------------------ */

static json_t *latency_json(const struct kho_latency *latency)
{
    if (latency == NULL)
        return json_null();
    json_t *buckets = exit_if_null(json_array());
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        json_array_append_new(buckets, json_integer((json_int_t)latency->buckets[i]));
    return json_pack("{s:I, s:o}", "sum_us", (json_int_t)latency->sum_us, "buckets", buckets);
}

static json_t *operations_json(const struct kho_node_status *node)
{
    if (node->operation_count == 0)
        return json_null();
    json_t *operations = exit_if_null(json_object());
    for (size_t i = 0; i < node->operation_count; i++) {
        const struct kho_operation_stats *stats = &node->operations[i];
        json_t *json = exit_if_null(json_object());
        member_set_count(json, "ok", stats->requests[KHO_REQUEST_OK]);
        member_set_count(json, "refused", stats->requests[KHO_REQUEST_REFUSED]);
        member_set_count(json, "failed", stats->requests[KHO_REQUEST_FAILED]);
        member_set_count(json, "entries", stats->entries);
        json_object_set_new(json, "latency", latency_json(&stats->latency));
        json_object_set_new(operations, stats->name, json);
    }
    return operations;
}

static json_t *conditions_json(const struct kho_node_status *node)
{
    json_t *list = exit_if_null(json_array());
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has_condition(node, c))
            json_array_append_new(list, json_string(c->code));
    return list;
}

static void add_response(json_t *json, const struct kho_node_status *node)
{
    char incarnation[33];
    json_t *stats = exit_if_null(json_object());
    hex_encode(node->incarnation, sizeof node->incarnation, incarnation);
    json_object_set_new(json, "incarnation", json_string(incarnation));
    member_set_count(json, "epoch", node->epoch);
    for (size_t i = 0; i < node->stat_count; i++)
        member_set_count(stats, node->stat_names[i], node->stats[i]);
    json_object_set_new(json, "stats", stats);
    json_object_set_new(json, "key_id",
                        node_stat(node, "encrypted") == 0
                            ? json_null()
                            : json_sprintf("%08x", (unsigned)node_stat(node, "key_id")));
}

/* A node for which the client has recorded no connection error has been silent. */
static void add_failure(json_t *json, const struct kho_node_status *node, const struct peers *peers)
{
    const struct kho_peer_error *peer = peers_find(peers, node->name);
    bool silent = node->status == KHO_EDEADLINE || node->status == KHO_EUNAVAILABLE;
    int cause = peer != NULL ? peer->cause : silent ? -ETIMEDOUT : node->status;
    json_object_set_new(json, "message", json_string(kho_strerror(node->status)));
    json_object_set_new(json, "cause",
                        json_pack("{s:s, s:s}", "code", status_code_name(cause), "message",
                                  peers_describe_error(cause)));
}

static json_t *node_json(const struct kho_health_report *report, size_t index,
                         const struct peers *peers)
{
    const struct kho_node_status *node = &report->nodes[index];
    const struct kho_node_health *health = &report->node_health[index];
    json_t *json = exit_if_null(json_object());
    json_object_set_new(json, "name", json_string(node->name));
    json_object_set_new(json, "address", json_string(node->address));
    member_set_count(json, "port", node->port);
    json_object_set_new(json, "zone", json_string(node->zone));
    json_object_set_new(json, "role", json_string(node->role));
    json_object_set_new(json, "map_conflict", json_boolean(node->map_conflict));
    json_object_set_new(json, "reachable", json_boolean(node->status == 0));
    json_object_set_new(json, "code", json_string(status_code_name(node->status)));
    json_object_set_new(json, "state", json_string(node_state(node)));
    json_object_set_new(json, "conditions", conditions_json(node));
    json_object_set_new(json, "version",
                        node->version != NULL ? message_json(node->version) : json_null());
    json_object_set_new(json, "can_read", json_boolean(health->can_read));
    json_object_set_new(json, "can_write", json_boolean(health->can_write));
    json_object_set_new(json, "safe_to_stop",
                        json_boolean(health->safe_to_stop && report->verdict != KHO_UNAVAILABLE));
    member_set_count(json, "partitions", health->partitions);
    json_object_set_new(json, "down_since_at_ms", json_null());
    if (node->status == 0)
        add_response(json, node);
    else
        add_failure(json, node, peers);
    json_object_set_new(json, "commit_latency", latency_json(node->commit_latency));
    json_object_set_new(json, "operations", operations_json(node));
    return json;
}

/* --- The cluster ------------------------------------------------------------------------------ */

/* A node without a zone is a zone of its own, which has the node's name. */
static json_t *critical_zones_json(const struct kho_health_report *report)
{
    json_t *seen = exit_if_null(json_object()), *zones = exit_if_null(json_array());
    for (size_t i = 0; i < report->node_count; i++) {
        const struct kho_node_status *node = &report->nodes[i];
        const char *zone = node->zone[0] != '\0' ? node->zone : node->name;
        if (report->node_health[i].safe_to_stop || json_object_get(seen, zone) != NULL)
            continue;
        json_object_set_new(seen, zone, json_true());
        json_array_append_new(zones, json_string(zone));
    }
    json_decref(seen);
    return zones;
}

static json_t *availability_json(const struct kho_health_report *report)
{
    json_t *json = exit_if_null(json_object());
    member_set_count(json, "partitions_unreadable", report->partitions_unreadable);
    member_set_count(json, "partitions_unwritable", report->partitions_unwritable);
    member_set_count(json, "partitions_unavailable", report->partitions_unavailable);
    member_set_count(json, "partitions_short", report->partitions_short);
    member_set_count(json, "partitions_damaged", report->partitions_damaged);
    member_set_count(json, "partitions_worst", report->partitions_worst);
    member_set_count(json, "copies_min", report->copies_min);
    member_set_count(json, "copies_wanted", report->copies_wanted);
    member_set_count(json, "node_failures_tolerated", report->node_failures_tolerated);
    member_set_count(json, "zone_failures_tolerated", report->zone_failures_tolerated);
    json_object_set_new(json, "critical_zones", critical_zones_json(report));
    return json;
}

static void add_map(json_t *snapshot, const struct kho_cluster_info *info)
{
    char cluster[33];
    size_t collections = 0;
    const char *authority = info->in_etcd ? "etcd" : info->authority;
    for (size_t i = 0; i < info->collection_count; i++)
        collections += !collection_is_reserved(info->collections[i].name);
    hex_encode(info->cluster, sizeof info->cluster, cluster);
    json_object_set_new(snapshot, "cluster", json_string(cluster));
    member_set_count(snapshot, "epoch", info->epoch);
    member_set_count(snapshot, "partitions", info->partitions);
    member_set_count(snapshot, "replicas", info->replicas);
    member_set_count(snapshot, "collections", collections);
    json_object_set_new(snapshot, "authority", json_string(authority != NULL ? authority : "-"));
    json_object_set_new(snapshot, "in_etcd", json_boolean(info->in_etcd));
}

static json_t *condition_problems_json(const struct kho_health_report *report)
{
    json_t *problems = exit_if_null(json_array());
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++) {
        for (size_t i = 0; i < report->node_count; i++) {
            const struct kho_node_status *node = &report->nodes[i];
            char text[NODE_CONDITION_TEXT_MAX];
            if (!node_has_condition(node, c))
                continue;
            node_condition_text(node, c, text);
            json_array_append_new(problems, findings_problem(c->code, node->name, NULL,
                                                             "Node %s: %s.", node->name, text));
        }
    }
    return problems;
}

json_t *health_report_json(struct kho *client, const struct kho_health_report *report)
{
    struct kho_cluster_info info;
    if (kho_cluster(client, &info) != 0)
        return NULL;
    json_t *snapshot = exit_if_null(json_object()), *nodes = exit_if_null(json_array());
    json_object_set_new(snapshot, "health", json_string(verdict_names[report->verdict]));
    member_set_count(snapshot, "taken_at_ms", health_now_ms());
    add_map(snapshot, &info);
    member_set_count(snapshot, "zones", topology_zone_count(client));
    member_set_count(snapshot, "partitions_sharing_zone", topology_partitions_sharing_zone(client));
    member_set_count(snapshot, "partitions_rebalancing", topology_partitions_rebalancing(client));
    json_object_set_new(snapshot, "availability", availability_json(report));
    json_object_set_new(snapshot, "problems", condition_problems_json(report));
    struct peers peers = peers_get(client);
    for (size_t i = 0; i < report->node_count; i++)
        json_array_append_new(nodes, node_json(report, i, &peers));
    free(peers.errors);
    json_object_set_new(snapshot, "nodes", nodes);
    return snapshot;
}
