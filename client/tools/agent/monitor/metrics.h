/* metrics.h: renders a snapshot in Prometheus's text format. node/doc/monitoring.md introduces the
 * metrics. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_METRICS_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_METRICS_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include "client/tools/ops/health/snapshot.h"

/* Writes the metrics of the cluster, its nodes and its collections. A figure that the snapshot
 * lacks has no sample. */
void metrics_write_snapshot(FILE *out, const struct snapshot *snapshot);
/* Writes the metrics of the monitor itself, which change between snapshots. */
void metrics_write_monitor(FILE *out, uint64_t age_ms, bool stale);

#endif
