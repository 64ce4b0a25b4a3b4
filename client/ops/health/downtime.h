/* downtime.h: determines since when each node has been down. Nodes do not watch each other, so only
 * a series of snapshots can tell.
 *
 * An observation is the JSON object {"seen_at_ms": TIME, "down": {NAME: SINCE, ...}}. It lists the
 * nodes that did not respond at TIME. SINCE is when the node was first found down after it had been
 * found up, or null if nobody saw that happen. */
#ifndef KHO_CLIENT_CLI_HEALTH_DOWNTIME_H
#define KHO_CLIENT_CLI_HEALTH_DOWNTIME_H

#include <jansson.h>

/* An older observation is ignored, because a node may have started and stopped again since. */
enum { DOWNTIME_GAP_MS = 5 * 60 * 1000 };

/* Sets "down_since_at_ms" of the snapshot's nodes, and returns the new observation, which the
 * caller owns. `own` is this process's previous observation, and `stored` is the one from the
 * reserved collection. Either may be NULL or malformed. */
json_t *downtime_observe(json_t *snapshot, const json_t *own, const json_t *stored);

#endif
