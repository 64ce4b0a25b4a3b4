/* repair_throttle.h: limits the rate of a repair by how fast the nodes respond. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_THROTTLE_H
#define KHO_CLIENT_REPAIR_REPAIR_THROTTLE_H

#include "client/repair/repair_internal.h"

/* Asks a node how soon it answers, and lets go on what the pace allows. Returns when to come again:
 * CLIENT_NEVER without a pace. */
uint64_t repair_pace(struct client *client, struct repair *repair, struct kho_now now);
void repair_pace_stop(struct client *client, struct repair *repair);

#endif
