/* repair_loss.h: records the data that a repair finds to be lost, or possibly lost. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_LOSS_H
#define KHO_CLIENT_REPAIR_REPAIR_LOSS_H

#include "client/repair/repair_internal.h"

/* A collection of the unit's partition was worked on: notes what is lost there, or may be. -ENOMEM
 * ends the repair: false. */
bool repair_note_loss(struct client *client, struct repair_unit *unit, bool overlap);
/* Can all nodes in reach be told that an admin accepts a loss? */
bool repair_may_accept(struct client *client, const struct repair *repair, struct kho_now now);

#endif
