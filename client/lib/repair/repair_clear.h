/* repair_clear.h: clears the damage markers of replicas that have been repaired. */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_CLEAR_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_CLEAR_H

#include "client/lib/repair/repair_state.h"

/* Copies the other replicas' promises to each repaired replica (R8). Then clears a node's damage
 * markers wherever it is proved to have every acknowledged record. Calls repair_clear_done()
 * last. */
void repair_clear(struct client *client, struct repair *repair, struct kho_now now);
void repair_clear_stop(struct client *client, struct repair *repair);

#endif
