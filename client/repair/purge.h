/* purge.h: purges the tombstones on which all replicas agree. */
#ifndef KHO_CLIENT_REPAIR_PURGE_H
#define KHO_CLIENT_REPAIR_PURGE_H

#include "client/repair/repair_internal.h"

/* Has the replicas drop old tombstones, where they agree; then the repair ends, with 0. */
void repair_drop(struct client *client, struct repair *repair, struct kho_now now);
void repair_cleaned(struct client *client, struct repair *repair, struct kho_now now);
void repair_drop_stop(struct client *client, struct repair *repair);

#endif
