/* repair_internal.h: the transitions of repair.c that its parts call. */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_INTERNAL_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_INTERNAL_H

#include "client/lib/repair/repair_state.h"

/* Ends the call with `status`. Does nothing if it has already ended. */
void repair_end(struct client *client, struct repair *repair, int status);
/* Ends the repair if `status` is -ENOMEM or KHO_EDENIED, and restarts the pass if it is
 * KHO_EEPOCHOLD. Returns true in these cases. */
bool repair_handle_interruption(struct client *client, struct repair *repair, int status,
                                struct kho_now now);
void repair_work_done(struct client *client, struct repair *repair, struct kho_now now);

#endif
