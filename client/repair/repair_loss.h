/* repair_loss.h: records the data that a repair finds to be lost, or possibly lost. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_LOSS_H
#define KHO_CLIENT_REPAIR_REPAIR_LOSS_H

#include "client/repair/repair_internal.h"

/* Records any certain or possible loss in the collection that the unit has just finished. `overlap`
 * means that too many replicas of the partition are damaged to rule out a loss. If memory runs out,
 * it ends the repair and returns false. */
bool repair_note_loss(struct client *client, struct repair_unit *unit, bool overlap);
/* Returns true if all reachable nodes support accepting data loss. */
bool repair_may_accept(struct client *client, const struct repair *repair, struct kho_now now);

#endif
