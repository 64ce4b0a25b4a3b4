/* rebalance_progress.h: measures the progress of a rebalance for a snapshot. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_REBALANCE_PROGRESS_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_REBALANCE_PROGRESS_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/snapshot.h"

/* Sets snapshot->rebalance if the cluster is rebalancing and the query succeeds. The copy rate is
 * measured against the snapshot `previous`. If that is NULL or has no measurement for this map
 * epoch, and `sample_ms` is not 0, the function waits that long and measures again. */
void rebalance_progress_add(struct connection *connection, struct snapshot *snapshot,
                            const struct snapshot *previous, uint32_t deadline_ms,
                            uint32_t sample_ms);

#endif
