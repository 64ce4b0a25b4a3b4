/* survey.c: see survey.h. Everything is copied within the callback, so that it belongs to one map.
 */
#include "client/tools/ops/health/survey.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/clock.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/cluster/rules.h"
#include "client/tools/ops/cluster/unused_copy.h"

struct survey {
    struct waited_status waited;
    struct snapshot *snapshot;
};

static void copy_node(struct snapshot_node *node, const struct kho_node_status *from,
                      const struct peers *peers)
{
    snprintf(node->name, sizeof node->name, "%s", from->name);
    snprintf(node->zone, sizeof node->zone, "%s", from->zone);
    snprintf(node->address, sizeof node->address, "%s", from->address);
    node->port = from->port;
    node->role = from->role;
    node->status = from->status;
    if (node->status != 0) {
        /* If a node is down without a recorded connection error, report a timeout. */
        const struct kho_peer_error *peer = peers_find(peers, node->name);
        node->cause = peer != NULL                  ? peer->cause
                      : snapshot_node_is_down(node) ? -ETIMEDOUT
                                                    : node->status;
        node->series = peer != NULL ? peer->series : 0;
        return;
    }

    hex_encode(from->incarnation, sizeof from->incarnation, node->incarnation);
    node->epoch = from->epoch;
    node->map_conflict = from->map_conflict;
    memcpy(node->stats, from->stats, sizeof node->stats);
    if (node->stats[STAT_encrypted] > 0)
        snprintf(node->key_id, sizeof node->key_id, "%08x", (unsigned)node->stats[STAT_key_id]);
    if (from->warnings != NULL)
        snprintf(node->warnings, sizeof node->warnings, "%s", from->warnings);

    /* A node whose metrics were invalid has no operations, and its version and latency are NULL. */
    node->has_metrics = from->operation_count >= WIRE_OPERATIONS;
    if (node->has_metrics) {
        snprintf(node->metrics.version, sizeof node->metrics.version, "%s", from->version);
        node->metrics.commit_latency = *from->commit_latency;
        memcpy(node->metrics.operations, from->operations, sizeof node->metrics.operations);
    }
}

static void add_critical_zone(struct snapshot *snapshot, const char *zone)
{
    LIST_EACH (listed, snapshot->critical_zones)
        if (strcmp(*listed, zone) == 0)
            return;
    *LIST_PUSH(snapshot->critical_zones) = zone;
}

static void copy_report(struct snapshot *snapshot, struct kho *client,
                        const struct kho_health_report *report)
{
    struct peers peers = peers_get(client);
    for (size_t i = 0; i < report->node_count; i++)
        copy_node(LIST_PUSH(snapshot->nodes), &report->nodes[i], &peers);
    free(peers.errors);

    LIST_EACH (node, snapshot->nodes) {
        node->health = report->node_health[node - snapshot->nodes.items];
        if (!node->health.safe_to_stop)
            add_critical_zone(snapshot, node->zone[0] != '\0' ? node->zone : node->name);
        node->health.safe_to_stop &= report->verdict != KHO_UNAVAILABLE;
    }

    snapshot->verdict = report->verdict;
    snapshot->availability = *report;
    snapshot->availability.nodes = NULL;
    snapshot->availability.node_health = NULL;
}

/* Notes the nodes that have presented the data directory of another node. */
static void find_owners(struct snapshot *snapshot, const struct kho_map *map,
                        const struct kho_health_report *report)
{
    for (size_t i = 0; i < report->node_count; i++) {
        for (uint32_t k = 0; report->nodes[i].status == KHO_EINCARNATION && k < map->node_count;
             k++) {
            struct kho_map_node owner;
            kho_map_node(map, k, &owner);
            if (k != i && memcmp(owner.incarnation, report->nodes[i].incarnation,
                                 sizeof owner.incarnation) == 0)
                snapshot->nodes.items[i].owner = snapshot_node(snapshot, owner.name);
        }
    }
}

static void copy_placement(struct snapshot *snapshot, const struct kho_map *map)
{
    bool *is_down = abort_if_null(calloc(map->node_count, sizeof *is_down));
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct kho_map_node entry;
        kho_map_node(map, i, &entry);
        struct snapshot_node *node = snapshot_node(snapshot, entry.name);
        if (node == NULL)
            continue;
        node->entry = entry;
        is_down[i] = node->status != 0;
    }

    if (map->partitions_rebalancing > 0)
        snapshot->stranded = stranded_find(map, is_down);
    free(is_down);
}

static void copy_settings(struct snapshot *snapshot, const struct kho_cluster_info *info,
                          const struct kho_map *map)
{
    hex_encode(info->cluster, sizeof info->cluster, snapshot->cluster);
    snapshot->epoch = info->epoch;
    snapshot->partitions = info->partitions;
    snapshot->replicas = info->replicas;
    if (!info->in_etcd && info->authority != NULL)
        snapshot->authority = snapshot_node(snapshot, info->authority);

    int64_t crowded[KHO_REPLICAS_MAX + 1]; /* per replica count, or -1 until it is needed */
    memset(crowded, -1, sizeof crowded);

    snapshot->security.holds.items = holds_list(info, NULL, &snapshot->security.holds.count);
    for (size_t i = 0; i < info->collection_count; i++) {
        const struct kho_collection_info *from = &info->collections[i];
        snapshot->trash.collections += from->state == KHO_COLLECTION_TRASHED;

        /* A FILLING collection shows a restore, unless it is an unused trial copy. Mirrors and
         * holds fill collections with reserved names, so of those only the restore's journal
         * counts. */
        const bool is_filling = from->state == KHO_COLLECTION_FILLING;
        const bool is_trial = is_filling && unused_copy_in_map(map, from->dataset);
        snapshot->restoring |=
            is_filling && !is_trial &&
            (!collection_is_reserved(from->name) || strcmp(from->name, RESTORE_JOURNAL) == 0);
        if (collection_is_reserved(from->name))
            continue;

        struct snapshot_collection *collection = LIST_PUSH(snapshot->collections);
        snprintf(collection->name, sizeof collection->name, "%s", from->name);
        collection->dataset = from->dataset;
        collection->replicas = from->replicas;
        if (crowded[from->replicas] < 0)
            crowded[from->replicas] = topology_crowded_partitions(map, from->replicas);
        collection->partitions_crowded = (uint32_t)crowded[from->replicas];
        collection->state = from->state;
        collection->is_trial = is_trial;
        collection->fenced = from->fenced;
        collection->quarantined = from->quarantined;
        collection->expires = from->retention_s > 0 || from->expiry;
        collection->unaudited = from->unaudited;
        collection->quota_bytes = from->quota_bytes;
        collection->locked_for_s = from->locked_for_s;

        /* Each node reports only the collection that is closest to its quota in some shard. */
        LIST_EACH (node, snapshot->nodes) {
            if (node->stats[STAT_quota_collection] != from->id)
                continue;
            collection->shard_quota_percent =
                kho_max(collection->shard_quota_percent, node->stats[STAT_quota_percent]);
            collection->tombstones_percent =
                kho_max(collection->tombstones_percent, node->stats[STAT_tombstones_percent]);
        }
    }
}

/* Converts to milliseconds, capped at the year 9999: a certificate or grant may have any time. */
static uint64_t time_ms(uint64_t time_s)
{
    const uint64_t end_of_9999_s = 253402300799;
    return kho_min(time_s, end_of_9999_s) * 1000;
}

static void copy_rules(struct snapshot_security *security, const struct kho_map *map,
                       uint64_t now_ms)
{
    security->enforced = rules_counts(map).level == KHO_SECURITY_ENFORCED;
    for (uint32_t i = 0; i < rules_counts(map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(map, i, &grant);
        uint64_t end_ms = time_ms(grant.until_s);
        if (end_ms > now_ms &&
            (security->grant_ends_at_ms == 0 || end_ms < security->grant_ends_at_ms))
            security->grant_ends_at_ms = end_ms;
    }

    for (uint32_t i = 0; i < rules_counts(map).limit_count; i++)
        kho_map_limit(map, i, LIST_PUSH(security->limits));
    for (uint32_t i = 0; i < kho_map_auditor_count(map); i++)
        kho_map_auditor(map, i, LIST_PUSH(security->auditors)->name);

    for (uint32_t i = 0; i < kho_map_lost_directory_count(map); i++) {
        struct snapshot_directory *directory = LIST_PUSH(security->lost_directories);
        struct kho_lost_directory lost;
        kho_map_lost_directory(map, i, &lost);
        memcpy(directory->node, lost.node, sizeof directory->node);
        hex_encode(lost.incarnation, sizeof lost.incarnation, directory->incarnation);
        directory->since_at_ms = time_ms(lost.since_s);
    }
}

static void health_cb(struct kho *client, int status, const struct kho_health_report *report,
                      void *arg)
{
    struct survey *survey = arg;
    struct kho_cluster_info info;
    struct kho_map map;
    if (status == 0 && (kho_cluster(client, &info) != 0 || !topology_map(client, &map)))
        status = KHO_ENOMAP;
    waited_status_cb(client, status, &survey->waited);
    if (status != 0)
        return;

    struct snapshot *snapshot = survey->snapshot = abort_if_null(calloc(1, sizeof *snapshot));
    snapshot->has_map = true;
    snapshot->taken_at_ms = wall_clock_ms();
    copy_rules(&snapshot->security, &map, snapshot->taken_at_ms);
    copy_report(snapshot, client, report);
    find_owners(snapshot, &map, report);
    copy_placement(snapshot, &map);
    copy_settings(snapshot, &info, &map);
    protections_list(snapshot, &map);

    snapshot->zones = report->zones;
    snapshot->partitions_sharing_zone = report->partitions_sharing_zone;
    snapshot->partitions_rebalancing = map.partitions_rebalancing;
    snapshot->topology = topology_check(client, NULL);
}

int survey_nodes(struct connection *connection, const struct kho_health_options *options,
                 struct snapshot **ret_snapshot)
{
    struct survey survey = {.snapshot = NULL};
    int rc = kho_health(connection->client, options, connection->deadline_ms, health_cb, &survey);
    rc = connection_await(connection, rc, &survey.waited);
    if (rc != 0)
        return rc;

    /* The nodes that this program cannot use may well serve the others, so it cannot judge. */
    LIST_EACH (node, survey.snapshot->nodes)
        if (cause_is_release(node->status) &&
            survey.snapshot->availability.partitions_unreadable > 0)
            rc = node->status;
    if (rc != 0)
        snapshot_destroy(survey.snapshot);
    else
        *ret_snapshot = survey.snapshot;
    return rc;
}

int survey_fail(const struct connection *connection, int status, struct ops_error *error)
{
    return ops_fail(error, status,
                    cause_is_release(status) ? "cannot use a node of the cluster: %s"
                                             : "cannot query the nodes: %s",
                    peers_strerror(connection->client, status));
}

static void copy_overloads(struct snapshot *snapshot, const struct kho_principal *principals,
                           size_t count)
{
    for (enum kho_resource resource = 0; resource < KHO_RESOURCES; resource++) {
        for (const struct kho_principal *who = principals; who < principals + count; who++) {
            bool is_service = who->role == KHO_ROLE_SERVICE || who->role == KHO_ROLE_NONE;
            if (!is_service || who->overloads[resource].shards == 0)
                continue;
            struct snapshot_overload *overload = LIST_PUSH(snapshot->overloads);
            overload->resource = resource;
            overload->extent = who->overloads[resource];
            memcpy(overload->service, who->name, sizeof overload->service);
        }
    }
}

static void principals_cb(struct kho *client, int status, const struct kho_principal *principals,
                          size_t count, void *arg)
{
    struct survey *survey = arg;
    waited_status_cb(client, status, &survey->waited);
    if (status != 0 || count == 0)
        return;
    copy_overloads(survey->snapshot, principals, count);

    for (size_t i = 0; survey->snapshot->security.enforced && i < count; i++) {
        const struct kho_principal *who = &principals[i];
        struct snapshot_principal *one = LIST_PUSH(survey->snapshot->security.principals);
        one->who = *who;
        /* Ignore the certificate of a disconnected client, because it may have been renewed. */
        if (who->role != KHO_ROLE_NONE &&
            (who->connections > 0 || who->is_signer || who->role == KHO_ROLE_NODE)) {
            one->begins_at_ms = time_ms(who->not_before_s);
            one->ends_at_ms = time_ms(who->not_after_s);
        }
    }
}

void survey_principals(struct connection *connection, struct snapshot *snapshot,
                       uint32_t deadline_ms)
{
    struct survey survey = {.snapshot = snapshot};
    if (snapshot->security.enforced || snapshot_sum(snapshot, STAT_overloaded) > 0) {
        int rc = kho_principals(connection->client, deadline_ms, principals_cb, &survey);
        (void)connection_await(connection, rc, &survey.waited);
    }
}
