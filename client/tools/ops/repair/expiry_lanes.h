/* expiry_lanes.h: divides the passes of expiry.h among lanes. Each lane runs an ordinary pass on
 * its own connection, and keeps its own schedules. The owner sees their sum as one pass. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_EXPIRY_LANES_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_EXPIRY_LANES_H

#include "client/tools/ops/cluster/lanes.h"
#include "client/tools/ops/repair/expiry.h"

struct expiry_lanes {
    /* The owner uses the public members of this, and calls expiry_init() on it. If there is only
     * one lane, it also does the work. */
    struct expiry sum;

    /* Private to expiry_lanes.c. */
    struct lanes lanes;
    bool running;
    char *seeds;
    uint64_t lane_rate; /* under lanes_lock() */
    struct expiry_lane {
        struct expiry_schedules schedules;
        struct expiry_result result; /* these three are under lanes_lock() */
        struct expiry_position position;
        bool finished;
    } each[LANES_MAX];
};

/* Starts a pass. The nodes must have responded recently (kho_cluster_time()). Returns 0, -ENOENT if
 * no collection has records that can expire, or an error of kho_cluster_time(). */
int expiry_lanes_start(struct expiry_lanes *all);
/* These work like their counterparts in expiry.h. The second also frees the schedules. */
void expiry_lanes_cancel(struct expiry_lanes *all);
void expiry_lanes_fini(struct expiry_lanes *all);

/* Initialises the struct, queries the nodes for their time, runs one pass and cleans up. It returns
 * like expiry_lanes_start(), or KHO_ENOCOLLECTION if `only` does not exist. */
int expiry_lanes_run(struct expiry_lanes *all, struct connection *connection);

#endif
