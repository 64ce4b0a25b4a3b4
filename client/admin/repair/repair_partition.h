/* repair_partition.h: repairs the partitions that need work, several at a time. Each function that
 * returns an int returns the outcome of the phase WORK. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_PARTITION_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_PARTITION_H

#include "client/admin/repair/repair_state.h"

/* Starts to repair further partitions. */
int repair_work(struct client *client, struct repair *repair, struct kho_now now);
/* Gets the next partition that needs work, starting with those that have the fewest copies. Returns
 * false if none is left, or if a backfill has priority over the remaining ones. The next pass then
 * handles those. */
bool repair_next_partition(struct repair *repair, uint32_t *ret_partition);
/* Continues the partitions that wait for the throttle, as far as it allows. */
int repair_work_resume(struct client *client, struct repair *repair, struct kho_now now);
/* Cancels the requests in flight, and returns each unit to the start of its page. */
void repair_work_suspend(struct client *client, struct repair *repair);
/* Continues the suspended units under the current map. */
int repair_work_follow_map(struct client *client, struct repair *repair, struct kho_now now);
void repair_work_stop(struct client *client, struct repair *repair);
/* These continue a unit after its watermarks, its listing, a discard and its copies. */
int repair_unit_list(struct client *client, struct repair_unit *unit, struct kho_now now);
int repair_unit_listed(struct client *client, struct repair_unit *unit, int status,
                       struct kho_now now);
int repair_work_request_ended(struct client *client, struct request *request, int status,
                              struct kho_now now);
int repair_unit_reconciled(struct client *client, struct repair_unit *unit, int status,
                           struct kho_now now);

#endif
