/* repair_diff.h: finds the damage markers, and the partitions whose replicas differ. */
#ifndef KHO_CLIENT_REPAIR_REPAIR_DIFF_H
#define KHO_CLIENT_REPAIR_REPAIR_DIFF_H

#include "client/repair/repair_internal.h"

/* Asks for episodes, then digests; then marks what is open and what needs work: repair_looked(). */
void repair_look(struct client *client, struct repair *repair, struct kho_now now);
void repair_look_stop(struct client *client, struct repair *repair);
/* Looks once more at the digests, where that is due. */
void repair_look_again(struct client *client, struct repair *repair, struct kho_now now);
/* Did the digests, under the epoch in force, show that no replica in reach has anything there? */
bool repair_empty(const struct client *client, const struct repair *repair, uint32_t collection,
                  uint32_t partition);
/* Do the replicas in reach tell different digests of this table? */
bool repair_differs(const struct client *client, const struct repair *repair, uint32_t collection,
                    uint32_t partition);

#endif
