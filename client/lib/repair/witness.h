/* witness.h: advances the nodes' witnesses, with which a rolled-back node is detected (R16). */
#ifndef KHO_CLIENT_LIB_REPAIR_WITNESS_H
#define KHO_CLIENT_LIB_REPAIR_WITNESS_H

#include "client/lib/repair/repair_state.h"

/* Continues the repair. `complete` is true if the current map has a new witness of every node, and
 * no other change has come in between. */
typedef void (*witness_end_fn)(struct client *client, struct repair *repair, bool complete,
                               struct kho_now now);

/* Returns true if an advance is due, given the nodes that the comparison has reached. */
bool witness_is_due(const struct client *client, const struct repair *repair, struct kho_now now);
/* Advances the witnesses, and then calls `end`, possibly before it returns. `end` is not called if
 * the repair ends or restarts instead. `own_epoch` is true if the repair has just committed the
 * current map, and a majority has it. */
void witness_advance(struct client *client, struct repair *repair, bool own_epoch,
                     witness_end_fn end, struct kho_now now);
/* Cancels the requests in flight, and frees their memory. */
void witness_stop(struct client *client, struct repair *repair);

#endif
