/* repair_throttle.h: limits the rate of a repair by how fast the nodes respond. */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_THROTTLE_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_THROTTLE_H

#include "client/lib/repair/repair_internal.h"

/* Probes the latency of a node, and resumes paused work as far as the throttle allows. Returns when
 * it should be called next, or CLIENT_NEVER if no throttled work is in progress. */
uint64_t repair_throttle(struct client *client, struct repair *repair, struct kho_now now);
void repair_throttle_stop(struct client *client, struct repair *repair);

#endif
