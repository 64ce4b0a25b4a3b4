/* repair_clear.h: clears the damage markers of replicas that have been repaired. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_CLEAR_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_CLEAR_H

#include "client/admin/repair/repair_state.h"

/* Returns the replicas that must receive the other replicas' promises: those whose damage marker is
 * about to be cleared, and all new replicas of a partition that has been moved. */
replica_mask_t repair_fence_targets(const struct fence *fence, uint32_t partition,
                                    const uint16_t *nodes, struct placements placements);
/* After the phase FENCE, keeps the proofs of the partitions in which no replica has failed. */
void repair_confirm_proofs(const struct client *client, struct repair *repair);
/* These start and continue the phase CLEAR, and return its outcome. */
int repair_clear(struct client *client, struct repair *repair, struct kho_now now);
int repair_clear_request_ended(struct client *client, struct request *request, int status,
                               struct kho_now now);
void repair_clear_stop(struct client *client, struct repair *repair);

#endif
