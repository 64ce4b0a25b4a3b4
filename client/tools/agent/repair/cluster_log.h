/* cluster_log.h: logs how the cluster changes between the checks of the repair job. If `active` is
 * false, the functions only track the changes, because another repair daemon logs them. They still
 * log that partitions are available again if they have logged the outage. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_CLUSTER_LOG_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_CLUSTER_LOG_H

#include "client/tools/agent/repair/node_watch.h"
#include "client/tools/ops/cluster/connection.h"

/* The state kept between checks. The owner zeroes it, sets `connection`, and frees `map_bytes`. */
struct cluster_log {
    struct connection *connection;
    uint64_t unavailable_since_ms; /* when unavailable partitions were logged, or 0 */
    void *map_bytes;               /* a copy of the map, or NULL */
    size_t map_len;
    uint64_t epoch; /* the epoch of the map in `map_bytes` */
};

/* Logs changes of the map, nodes and availability. Update `watch` with `report` before the call. */
void cluster_log_check(struct cluster_log *log, const struct node_watch *watch,
                       const struct kho_health_report *report, bool active);
/* Logs how the client's map differs from the one at the previous call, and keeps a copy of it. */
void cluster_log_map(struct cluster_log *log, bool active);
/* Logs that a node is reachable again, is unreachable, or responds with an error. */
void cluster_log_node(struct kho *client, const struct watched_node *node);

#endif
