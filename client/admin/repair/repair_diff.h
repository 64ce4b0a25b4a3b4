/* repair_diff.h: finds the damage markers, and the partitions whose replicas differ. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_DIFF_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_DIFF_H

#include "client/admin/repair/repair_state.h"

/* These start and continue the phase MARKERS, and return its outcome. */
int repair_markers_query(struct client *client, struct repair *repair, struct kho_now now);
int repair_markers_ended(struct repair *repair, struct request *request, int status);
/* Compares the digests, marks the partitions that need work, and returns the outcome of the phase
 * DIGESTS. If that is pending, it needs new digests at repair->next_diff_ns. */
int repair_diff(struct client *client, struct repair *repair, struct kho_now now);
void repair_diff_stop(struct client *client, struct repair *repair);
/* Returns true if the digests are from repair->proof_epoch, and show that no reachable replica has
 * records of the collection in the partition. `collection` is an index in the map. */
bool repair_digests_empty(const struct client *client, const struct repair *repair,
                          uint32_t collection, uint32_t partition);
/* Returns true if the reachable replicas reported different digests for the collection in the
 * partition. `collection` is an index in the map. */
bool repair_digests_differ(const struct client *client, const struct repair *repair,
                           uint32_t collection, uint32_t partition);

#endif
