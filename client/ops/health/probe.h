/* probe.h: tests the cluster as an application would, by writing records and reading them back. */
#ifndef KHO_CLIENT_OPS_HEALTH_PROBE_H
#define KHO_CLIENT_OPS_HEALTH_PROBE_H

#include "client/ops/cluster/connection.h"
#include "client/ops/health/snapshot.h"

/* Writes the probe keys in the reserved collection, reads them, and sets snapshot->probe. Each of
 * the two steps may take `deadline_ms`. The number of keys depends on the snapshot's nodes. */
void probe_run(struct connection *connection, struct snapshot *snapshot, uint32_t deadline_ms);

#endif
