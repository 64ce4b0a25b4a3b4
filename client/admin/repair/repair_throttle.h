/* repair_throttle.h: applies the throttle (throttle.h) to the shards of the cluster. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_REPAIR_THROTTLE_H
#define KHO_CLIENT_ADMIN_REPAIR_REPAIR_THROTTLE_H

#include "client/admin/repair/repair_state.h"

/* Returns true if work on the partition restores redundancy. It does, unless the partition is being
 * rebalanced and all its old replicas are reachable and undamaged. */
bool repair_restores(const struct client *client, const struct repair *repair, uint32_t partition);
/* Returns the throttle's state of a shard, with its current value of `quiet`. */
struct throttle_shard *repair_shard(const struct client *client, struct repair *repair,
                                    uint32_t node, uint32_t shard);
/* Begins the step and returns true if the throttle allows it. If the step is running, it is ended
 * first. Otherwise this function sets the repair's timer, and returns false. */
bool repair_step_begin(struct client *client, struct repair *repair, struct throttle_step *step,
                       struct kho_now now);
/* Makes the repair's timer fire by `at_ns`, and resume the work that waits for the throttle. */
void repair_resume_at(struct client *client, struct repair *repair, uint64_t at_ns);

#endif
