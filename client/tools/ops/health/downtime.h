/* downtime.h: determines since when each node has been down. Nodes do not watch each other, so only
 * a series of snapshots can tell.
 *
 * Programs share what they have seen through a record in the reserved collection, the JSON object
 * {"seen_at_ms": TIME, "down": {NAME: SINCE, ...}}. It lists the
 * nodes that did not respond at TIME. SINCE is when the node was first found down after it had been
 * found up, or 0 if nobody saw that happen. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_DOWNTIME_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_DOWNTIME_H

#include "client/tools/ops/health/snapshot.h"

/* An observation older than this is ignored: the node may have started and stopped again since. */
enum { DOWNTIME_GAP_MS = 5 * 60 * 1000 };

/* Sets down_since_at_ms of the nodes from this process's previous snapshot, which may be NULL, and
 * from the stored record, which may be empty or malformed. */
void downtime_observe(struct snapshot *snapshot, const struct snapshot *previous,
                      const void *record, size_t len);
/* Returns the record to store, for the caller to free. */
char *downtime_encode(const struct snapshot *snapshot);

#endif
