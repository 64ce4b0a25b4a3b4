/* repair_discard.h: discards versions that were never acknowledged and whose value no replica has.
 */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_DISCARD_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_DISCARD_H

#include "client/lib/repair/repair_internal.h"

/* Discards the versions in the unit's current page (the batch of keys that it has just listed)
 * whose value no replica has, if they were never acknowledged or an admin accepts their loss.
 * Returns true if it has sent requests, and calls repair_page_continue() when they have ended.
 * Returns false if there is nothing to discard. If memory runs out, it ends the repair and returns
 * true. */
bool repair_discard(struct client *client, struct repair_unit *unit, struct kho_now now);
void repair_discard_stop(struct client *client, struct repair_unit *unit);

#endif
