/* status_metrics.h: one node's version, histograms and request counters, summed over its shards. */
#ifndef KHO_CLIENT_ADMIN_CLUSTER_STATUS_METRICS_H
#define KHO_CLIENT_ADMIN_CLUSTER_STATUS_METRICS_H

#include <internal/proto/wire_metrics.h>

/* A zeroed struct is empty. */
struct status_metrics {
    struct wire_metrics sum;
    char warnings[WIRE_WARNINGS_MAX + 1];
    bool incomplete; /* some shard sent no valid metrics */
};

/* Adds the metrics of one shard's STATUS response. In `body`, they follow `count` statistics. */
void status_metrics_add(struct status_metrics *metrics, uint32_t count, const uint8_t *body,
                        size_t len);
/* Sets the software version, commit latency, operations and warnings of `result`, as pointers into
 * `metrics`. Does nothing if the node failed or did not report them. */
void status_metrics_publish(const struct status_metrics *metrics, struct kho_node_status *result);

#endif
