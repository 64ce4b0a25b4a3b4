/* repair_backfill.h: loads a nearly empty replica from another replica's log. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_BACKFILL_H
#define KHO_CLIENT_REPAIR_REPAIR_BACKFILL_H

#include "client/repair/repair_internal.h"

/* Who lacks most of what it is to have, and from whom it gets it: those partitions are left out of
 * the pass's work (repair->fills). */
void repair_fill_plan(struct client *client, struct repair *repair, struct kho_now now);
/* Goes on with it, as the pace allows; then repair_close(). */
void repair_fill(struct client *client, struct repair *repair, struct kho_now now);
/* Is something under way? */
bool repair_fill_works(const struct repair *repair);
void repair_fill_stop(struct client *client, struct repair *repair);

#endif
