/* repair_clear.h: clears the damage markers of replicas that have been repaired. */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_CLEAR_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_CLEAR_H

#include "client/lib/repair/repair_internal.h"

/* Passes on the promises (R8). Then clears each node's damage markers in the partitions in which
 * the repair has proved that the node has every acknowledged record, and then calls
 * repair_clear_done(). */
void repair_clear(struct client *client, struct repair *repair, struct kho_now now);
void repair_clear_stop(struct client *client, struct repair *repair);

#endif
