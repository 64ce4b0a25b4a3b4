/* throttle.h: divides each shard between a repair and the applications.
 *
 * A repair works in *steps*. A step lists and copies about THROTTLE_STEP_BYTES, and occupies one
 * shard of each node that takes part. Three rules decide when it may begin. They correspond to the
 * limit, the weight and the reservation of mClock (Gulati, Merchant and Varman, 2010).
 *
 * - The limit: all steps together copy at most `max_rate` bytes per second.
 * - The share: a shard runs one step at a time, and then rests in proportion to its duration. Steps
 *   that restore redundancy get two thirds of its time, and those of a planned move a quarter.
 * - The reservation: steps are slow on a shard that is overloaded or far away. If the share would
 *   give less than KHO_RATE_RESTORE or KHO_RATE_MOVE, the rest ends early, and steps may overlap.
 *
 * A shard that serves no application never rests. A slow shard delays only the steps that use it.
 */
#ifndef KHO_CLIENT_ADMIN_REPAIR_THROTTLE_H
#define KHO_CLIENT_ADMIN_REPAIR_THROTTLE_H

#include "client/lib/base/quorum.h"

#define THROTTLE_STEP_BYTES (128u << 10) /* small, so that no other request waits for long */
#define THROTTLE_STEPS_MAX  4u           /* the most steps that overlap on one shard */

/* All times are monotonic. A zeroed struct is the initial state of all three. */
struct throttle {
    uint64_t max_rate; /* in bytes per second; 0 turns all throttling off */
    uint64_t limit_ns; /* when the limit allows the next step */
};

struct throttle_shard {
    uint64_t share_ns, reserved_ns; /* when the share and the reservation allow the next step */
    uint32_t steps;                 /* the steps that are running */
    bool quiet;                     /* the shard serves no application; the owner sets this */
};

struct throttle_step {
    /* The owner sets these three members while the step is not running. */
    struct throttle_shard *shards[REPLICA_INDEXES_MAX]; /* borrowed */
    uint32_t shard_count;
    bool restores; /* the step restores redundancy, and is not just part of a planned move */

    bool running;
    uint64_t begun_ns;
    uint64_t bytes; /* charged since the step began */
    /* Counted against the reservation in advance. It follows the size of the previous step. */
    uint64_t expected_bytes;
};

/* Returns the time from which the step may begin, or UINT64_MAX if another one must end first. */
uint64_t throttle_ready_ns(const struct throttle *throttle, const struct throttle_step *step);
/* Begins a step that is not running. */
void throttle_begin(struct throttle_step *step, uint64_t now_ns);
/* Counts bytes of a step against the limit and the reservation. */
void throttle_charge(struct throttle *throttle, struct throttle_step *step, uint64_t bytes,
                     uint64_t now_ns);
/* Takes back what a step has counted against the limit, because those bytes were not copied. */
void throttle_refund(struct throttle *throttle, const struct throttle_step *step);
/* Ends the step if it is running. After throttle_cancel(), its shards do not rest. */
void throttle_end(struct throttle_step *step, uint64_t now_ns);
void throttle_cancel(struct throttle_step *step);
/* Returns the bytes that one step must copy to reach the reservation without overlapping others, if
 * it takes as long as this one has so far. That is at most THROTTLE_STEPS_MAX usual steps. */
uint32_t throttle_serial_bytes(const struct throttle_step *step, uint64_t now_ns);

#endif
