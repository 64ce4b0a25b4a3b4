/* repair_partition.h: repairs the partitions that need work, several at a time. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_PARTITION_H
#define KHO_CLIENT_REPAIR_REPAIR_PARTITION_H

#include "client/repair/repair_internal.h"

/* Keeps units busy until all partitions are done: repair_worked(). */
void repair_work(struct client *client, struct repair *repair, struct kho_now now);
/* The next partition that needs work, those with the fewest copies first. False: there is none, or
 * others are to be filled before those that are left, which the next pass finds. */
bool repair_next(struct repair *repair, uint32_t *ret_partition);
void repair_work_stop(struct client *client, struct repair *repair);
/* The page's versions that had to be given up were: on with the page. */
void repair_forgot(struct client *client, struct repair_unit *unit, struct kho_now now);

#endif
