/* forecast.h: the cluster's capacity, and the time until its first node is full at the growth that
 * was measured over the last day. A disk counts as full when only the node's --reserve is free. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_FORECAST_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_FORECAST_H

#include <stdint.h>

#include <jansson.h>

#include "client/tools/ops/health/snapshot.h"

/* Each node is sampled every 5 minutes. A forecast needs at least one hour of samples. */
enum { FORECAST_SAMPLE_MS = 300000, FORECAST_SAMPLES_MIN = 13, FORECAST_SAMPLES_MAX = 288 };

/* The samples of disk and memory use from which growth is computed. Zero it before use. */
struct forecast {
    struct forecast_node *nodes; /* a linked list with the samples of each node */
};
void forecast_fini(struct forecast *forecast);

/* Samples the nodes that are due, and forgets those that have left the cluster. `now_ms` is the
 * time of a monotonic clock. */
void forecast_add(struct forecast *forecast, const struct snapshot *snapshot, uint64_t now_ms);
/* Returns the member "capacity" of /status.json, which the caller owns. The sums cover the nodes
 * that responded. "days_left" is null if there are too few samples, or if nothing grows. */
json_t *forecast_json(const struct forecast *forecast, const struct snapshot *snapshot);

#endif
