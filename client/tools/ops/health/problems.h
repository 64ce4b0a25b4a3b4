/* problems.h: draws the conclusions from a snapshot's measurements, without I/O. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_PROBLEMS_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_PROBLEMS_H

#include "client/tools/ops/health/snapshot.h"

/* Lists the problems and the warnings (warnings.h), and chooses the next step. Any problem makes
 * the verdict at best degraded, and a failed probe makes it unavailable. */
void problems_conclude(struct snapshot *snapshot);
/* Like problems_conclude(), for a snapshot without a map. `status` is why no seed returned one.
 * `message` describes it, and is used if the nodes are of an unsuitable release. */
void problems_conclude_no_map(struct snapshot *snapshot, const char *seeds, int status,
                              const char *message);

#endif
