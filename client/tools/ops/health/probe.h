/* probe.h: tests the cluster as an application would, by writing records and reading them back. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_PROBE_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_PROBE_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/snapshot.h"

/* Writes the probe keys in the reserved collection, reads them, and sets snapshot->probe. Each of
 * the two steps may take `deadline_ms`. The number of keys depends on the snapshot's nodes. */
void probe_run(struct connection *connection, struct snapshot *snapshot, uint32_t deadline_ms);

#endif
