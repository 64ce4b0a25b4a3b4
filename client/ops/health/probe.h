/* probe.h: tests the cluster as an application would, by writing records and reading them back. */
#ifndef KHO_CLIENT_CLI_HEALTH_PROBE_H
#define KHO_CLIENT_CLI_HEALTH_PROBE_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"

/* Returns how many keys a probe writes and reads in the cluster that `snapshot` describes. */
unsigned probe_key_count(const json_t *snapshot);
/* Writes the probe keys in the reserved collection, and then reads them. Each of the two steps may
 * take `deadline_ms`. The keys and their number are derived from `snapshot`, which must have its
 * nodes. Returns the member "quality.live" of the snapshot, which the caller owns. */
json_t *probe_run(struct connection *connection, const json_t *snapshot, uint32_t deadline_ms);
/* Returns "quality.live" for a probe that did not run. `status` is the reason, or 0 if no probe was
 * requested. */
json_t *probe_not_run(int status);

#endif
