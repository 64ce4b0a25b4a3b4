/* fence.h: copies promises between the replicas of a partition (R8). A promise makes a replica
 * refuse writes below some version. A target, which is a replica that is new or has lost its data,
 * must refuse every write that the others refuse. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_FENCE_H
#define KHO_CLIENT_ADMIN_REPAIR_FENCE_H

#include "client/lib/base/quorum.h"
#include "client/lib/rpc/routing.h"

struct fence;
struct fence_shard;

/* Returns a mask of the replicas in `nodes` that must receive the promises of the others. */
typedef replica_mask_t (*fence_targets_fn)(const struct fence *fence, uint32_t partition,
                                           const uint16_t *nodes, struct placements placements);
/* Called once when the fence has completed or failed, unless the fence was stopped. `status` is 0
 * (each node then has its own status), KHO_EEPOCHOLD or -ENOMEM. */
typedef void (*fence_end_fn)(struct client *client, struct fence *fence, int status,
                             struct kho_now now);

struct fence {
    /* The owner zeroes the struct and sets these fields. */
    fence_targets_fn targets;
    /* One status per node, in map order; borrowed. A node whose status is not 0 gets no request,
     * and a node that fails gets its error here. At the end, each target has received the promises
     * of all other replicas whose status is still 0. */
    int *statuses;
    uint64_t timeout_ns; /* timeout of each request */
    fence_end_fn end;
    void *owner;

    /* Private state. */
    struct fence_shard *shards; /* `shards_per_node` entries for each node */
    uint32_t shard_count, shards_per_node, waiting;
    bool raising;
};

/* Starts the requests. Returns 1 if `end` will be called later, 0 if there is nothing to do, or
 * -ENOMEM. */
int fence_start(struct client *client, struct fence *fence, struct kho_now now);
/* Cancels the requests in flight and frees their memory. A zeroed struct is allowed. */
void fence_stop(struct client *client, struct fence *fence);

#endif
