/* fence.h: passes the promises of a partition's replicas on to some of them, the targets (R8). A
 * replica that is new, or has lost its data, must refuse every ballot that the others refuse. */
#ifndef KHO_CLIENT_LIB_RECONCILE_FENCE_H
#define KHO_CLIENT_LIB_RECONCILE_FENCE_H

#include "client/lib/base/quorum.h"
#include "client/lib/rpc/session.h"

struct fence;
struct fence_shard;

/* Returns the targets among a partition's replicas, which are `nodes` in `placements`. */
typedef replica_mask_t (*fence_targets_fn)(const struct fence *fence, uint32_t partition,
                                           const uint16_t *nodes, struct placements placements);
/* Called once when all requests have ended, unless the fence was stopped. `status` is 0 (each node
 * then has its own status), KHO_EEPOCHOLD or -ENOMEM. */
typedef void (*fence_end_fn)(struct client *client, struct fence *fence, int status,
                             struct kho_now now);

struct fence {
    /* The owner zeroes the struct and sets these fields. */
    fence_targets_fn targets;
    /* Per node, in map order, and borrowed. A node whose status is not 0 gets no request, and a
     * node that fails gets the error as its status. The targets of a partition have the promises of
     * all its replicas whose status is still 0 at the end. */
    int *statuses;
    uint64_t timeout_ns; /* timeout of each request */
    fence_end_fn end;
    void *owner;

    /* Private state. */
    struct fence_shard *shards; /* `shards_per_node` entries for each node */
    uint32_t shard_count, shards_per_node, waiting;
    bool raising;
};

/* Starts the requests. Returns 1, 0 if there is nothing to do, or -ENOMEM. Only after 1 is `end`
 * called. */
int fence_start(struct client *client, struct fence *fence, struct kho_now now);
/* Cancels the requests in flight and frees their memory. A zeroed struct is allowed. */
void fence_stop(struct client *client, struct fence *fence);

#endif
