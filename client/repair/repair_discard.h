/* repair_discard.h: discards versions that were never acknowledged and whose value no replica has.
 */
#ifndef KHO_CLIENT_REPAIR_REPAIR_DISCARD_H
#define KHO_CLIENT_REPAIR_REPAIR_DISCARD_H

#include "client/repair/repair_internal.h"

/* Has the versions of the page given up that nobody ever acknowledged and nobody can give:
 * repair_forgot(). False: there are none. -ENOMEM ends the repair: true. */
bool repair_forget(struct client *client, struct repair_unit *unit, struct kho_now now);
void repair_forget_stop(struct client *client, struct repair_unit *unit);

#endif
