/* cluster_log.c: see cluster_log.h. */
#include "client/tools/agent/repair/cluster_log.h"

#include <stdlib.h>

#include <internal/program/logger.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/policy/map_diff.h"

void cluster_log_node(struct kho *client, const struct watched_node *node)
{
    struct peers peers = peers_get(client);
    const struct kho_peer_error *peer = peers_find(&peers, node->name);
    struct small_text time;
    json_t *facts = json_pack("{s:s}", "node", node->name);
    if (node->status == 0)
        logger_event(LEVEL_INFO, "node_reachable", 0, facts, "node %s is reachable again after %s",
                     node->name, human_seconds((double)node->previous_status_ms / 1000, &time));
    else if (node_watch_is_unreachable(node->status) && peer != NULL)
        logger_event(LEVEL_WARNING, "node_unreachable", KHO_EUNAVAILABLE, facts,
                     "node %s is unreachable at %s: %s", node->name, peer->address,
                     peers_describe(peer->cause, peer->series, &(struct mismatch_text){0}));
    else if (node_watch_is_unreachable(node->status))
        logger_event(LEVEL_WARNING, "node_unreachable", KHO_EUNAVAILABLE, facts,
                     "node %s is unreachable", node->name);
    else
        logger_event(LEVEL_WARNING, "node_refused", node->status, facts, "node %s: %s%s",
                     node->name, peers_strerror(client, node->status),
                     node->status == KHO_ECLUSTER
                         ? ", or restart this daemon if the cluster was recreated"
                         : "");
    free(peers.errors);
}

/* Logs the conditions that started or ended, with the same wording as `kho status`. */
static void log_conditions(const struct watched_node *node, const struct kho_node_status *status)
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
                         node_conditions[i].damage ? KHO_EDAMAGED : OPS_EUNHEALTHY, facts,
                         "node %s: %s", node->name, text);
        else
            logger_event(LEVEL_INFO, "condition_ended", 0, facts,
                         "node %s: the condition %s has ended", node->name, code);
    }
}

/* Logs when partitions become unavailable, and when all are available again. */
static void log_availability(struct cluster_log *log, const struct kho_health_report *report,
                             bool active)
{
    struct small_text unavailable, all, unreadable, unwritable, time;

    /* A daemon that has logged an outage also logs its end, even if it is no longer active. */
    if (report->verdict != KHO_UNAVAILABLE && log->unavailable_since_ms != 0) {
        double seconds =
            (double)(uv_now(&log->connection->loop) - log->unavailable_since_ms) / 1000;
        logger_event(LEVEL_INFO, "partitions_available", 0, json_pack("{s:f}", "seconds", seconds),
                     "all partitions can be read and written again after %s",
                     human_seconds(seconds, &time));
        log->unavailable_since_ms = 0;
    } else if (report->verdict == KHO_UNAVAILABLE && log->unavailable_since_ms == 0 && active) {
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
        log->unavailable_since_ms = uv_now(&log->connection->loop);
    }
}

void cluster_log_map(struct cluster_log *log, bool active)
{
    const void *bytes;
    size_t len;
    struct kho_map map;
    if (kho_map_export(log->connection->client, &bytes, &len) != 0 ||
        kho_map_decode(bytes, len, &map) != 0 || map.epoch == log->epoch)
        return;

    /* A daemon that stands by logs nothing, but keeps the map for the time when it takes over. */
    if (log->map_bytes != NULL && active) {
        char *changes = map_diff(log->map_bytes, log->map_len, bytes, len);
        logger_event(LEVEL_INFO, "map_changed", 0,
                     json_pack("{s:I, s:I}", "epoch", (json_int_t)map.epoch, "previous_epoch",
                               (json_int_t)log->epoch),
                     "cluster map updated to epoch %llu: %s", (unsigned long long)map.epoch,
                     changes);
        free(changes);
    }

    free(log->map_bytes);
    log->map_bytes = ops_copy(bytes, len);
    log->map_len = len;
    log->epoch = map.epoch;
}

void cluster_log_check(struct cluster_log *log, const struct node_watch *watch,
                       const struct kho_health_report *report, bool active)
{
    cluster_log_map(log, active);
    for (size_t i = 0; active && i < report->node_count; i++) {
        const struct watched_node *node = &watch->nodes[i];
        if (node->changed)
            cluster_log_node(log->connection->client, node);
        log_conditions(node, &report->nodes[i]);
        if (node->recovered)
            logger_event(LEVEL_INFO, "node_healthy", 0, json_pack("{s:s}", "node", node->name),
                         "node %s is healthy again", node->name);
    }
    log_availability(log, report, active);
}
