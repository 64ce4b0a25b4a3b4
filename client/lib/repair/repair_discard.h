/* repair_discard.h: discards versions that were never acknowledged and whose value no replica has.
 */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_DISCARD_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_DISCARD_H

#include "client/lib/repair/repair_internal.h"

/* Discards versions whose value no replica has, if they were never acknowledged or an admin accepts
 * their loss. It covers the batch of keys that `unit` has just listed. Returns false if there is
 * nothing to discard. Otherwise it returns true, and calls repair_page_continue() when its requests
 * have ended, or ends the repair if memory runs out. */
bool repair_discard(struct client *client, struct repair_unit *unit, struct kho_now now);
void repair_discard_stop(struct client *client, struct repair_unit *unit);

#endif
