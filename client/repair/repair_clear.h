/* repair_clear.h: clears the damage markers of replicas that have been repaired. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_CLEAR_H
#define KHO_CLIENT_REPAIR_REPAIR_CLEAR_H

#include "client/repair/repair_internal.h"

/* Closes what is proved: repair_closed(). */
void repair_close(struct client *client, struct repair *repair, struct kho_now now);
void repair_close_stop(struct client *client, struct repair *repair);

#endif
