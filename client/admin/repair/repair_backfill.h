/* repair_backfill.h: loads a nearly empty replica from another replica's log. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_BACKFILL_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_BACKFILL_H

#include "client/admin/repair/repair_state.h"

/* Finds the replicas that lack most of their records, and chooses a source for each. Their
 * partitions are marked in repair->backfilling, and the WORK phase skips them. */
void repair_backfill_plan(struct client *client, struct repair *repair);
/* These start or continue the backfill, as far as the throttle allows, and return its outcome. */
int repair_backfill(struct client *client, struct repair *repair, struct kho_now now);
int repair_backfill_request_ended(struct client *client, struct request *request, int status,
                                  struct kho_now now);
/* Cancels the requests in flight, so that repair_backfill() repeats them. */
void repair_backfill_suspend(struct client *client, struct repair *repair);
void repair_backfill_stop(struct client *client, struct repair *repair);

#endif
