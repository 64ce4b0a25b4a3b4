/* repair_partition.h: repairs the partitions that need work, several at a time. */
#ifndef KHO_CLIENT_LIB_REPAIR_REPAIR_PARTITION_H
#define KHO_CLIENT_LIB_REPAIR_REPAIR_PARTITION_H

#include "client/lib/repair/repair_state.h"

/* Starts to repair further partitions. Calls repair_work_done() when all partitions are done. */
void repair_work(struct client *client, struct repair *repair, struct kho_now now);
/* Gets the next partition that needs work, starting with those that have the fewest copies. Returns
 * false if none is left, or if a backfill has priority over the remaining ones. The next pass then
 * handles those. */
bool repair_next_partition(struct repair *repair, uint32_t *ret_partition);
/* Continues the partitions that wait for the throttle, as far as it allows. */
void repair_work_resume(struct client *client, struct repair *repair, struct kho_now now);
void repair_work_stop(struct client *client, struct repair *repair);
/* Copies the missing records of the page (the batch of keys that the unit has just listed), and
 * then lists the next page. It runs after repair_discard() has finished with the page. */
void repair_page_continue(struct client *client, struct repair_unit *unit, struct kho_now now);

#endif
