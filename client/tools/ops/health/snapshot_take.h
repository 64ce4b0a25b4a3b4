/* snapshot_take.h: takes a snapshot of a cluster. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_SNAPSHOT_TAKE_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_SNAPSHOT_TAKE_H

#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/health/snapshot.h"

enum { SNAPSHOT_PATIENCE_MS = 400 };

struct snapshot_options {
    /* If set, the snapshot writes and reads the probe keys, and stores when each unreachable node
     * went down. Otherwise it writes nothing to the cluster. */
    bool probe;
    /* How long to wait for a node that the cluster can do without, as in struct kho_health_options.
     * 0 waits until the connection's deadline. */
    uint32_t patience_ms;
    /* Measuring the collections' sizes needs a digest of every partition, so a measurement is
     * reused for this long. With 0, every snapshot measures them. */
    uint32_t contents_interval_ms;
    /* The rate of a rebalance is measured between snapshots. If this is not 0 and there is no
     * earlier snapshot, the call takes a second sample after this time. */
    uint32_t sample_ms;
    struct finding_reader reader; /* for whom the advice is written */
};

/* Returns a snapshot, which the caller destroys. `previous` is the last one of the same cluster, or
 * NULL.
 *
 * If *connection is NULL, it first connects to `target`, and the caller closes that connection. If
 * that fails, *connection stays NULL, `error` says why unless it is NULL, and the snapshot has no
 * map.
 *
 * It runs the connection's event loop, so it must not be called from a callback. Each of its few
 * steps ends by the connection's deadline. */
struct snapshot *collect_snapshot(const struct target *target, struct connection **connection,
                                  const struct snapshot_options *options,
                                  const struct snapshot *previous, struct ops_error *error);

#endif
