/* shortage.h: chooses the remedy for a node that is short of room. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_SHORTAGE_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_SHORTAGE_H

#include "client/tools/ops/health/snapshot.h"

/* Advises on a finding that its node is short of memory, if `of_memory` is set, or of disk space.
 * The remedy is REMEDY_split_partition if one partition is the cause, and REMEDY_set_weight if the
 * node is small for its share and another weight would relieve it. Otherwise it is more room. */
void shortage_advise(const struct snapshot *snapshot, struct finding *finding, bool of_memory);

#endif
