/* repair_confirm.h: tells the shards that have restarted that they lack nothing (R16.8). */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_CONFIRM_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_CONFIRM_H

#include "client/admin/repair/repair_state.h"

/* Starts the phase CONFIRM, and returns its outcome. The repair must have reached every node, and
 * left no difference in any collection. */
int repair_confirm(struct client *client, struct repair *repair, struct kho_now now);
/* Cancels the requests in flight. */
void repair_confirm_stop(struct client *client, struct repair *repair);

#endif
