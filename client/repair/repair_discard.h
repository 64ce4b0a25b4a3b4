/* repair_discard.h: discards versions that were never acknowledged and whose value no replica has.
 */
#ifndef KHO_CLIENT_REPAIR_REPAIR_DISCARD_H
#define KHO_CLIENT_REPAIR_REPAIR_DISCARD_H

#include "client/repair/repair_internal.h"

/* Discards the versions in the current page that have no value left and were never acknowledged, or
 * whose loss is accepted. Then calls repair_page_continue(). Returns false, without that call, if
 * there are none. If memory runs out, it ends the repair and returns true. */
bool repair_discard(struct client *client, struct repair_unit *unit, struct kho_now now);
void repair_discard_stop(struct client *client, struct repair_unit *unit);

#endif
