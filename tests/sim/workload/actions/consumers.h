/* consumers.h: the consumers of the change feeds of a run's collections.
 *
 * A collection has up to three consumers, each of which follows one part. A consumer starts from
 * the beginning or from now, and stores its cursor after some pages. It is killed at random, or
 * with its client, and then resumes from the stored cursor on any client. After KHO_ECURSOR it
 * starts again with an empty copy. feed_check.h checks what the consumers receive. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_CONSUMERS_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_CONSUMERS_H

#include "tests/sim/check/run_state.h"

/* These set and free workload->consumers. Destroy the cluster before the consumers. */
void consumers_create(struct workload *workload);
void consumers_destroy(struct workload *workload);

/* Lets the consumers follow their feeds until the round's faults stop. */
void consumers_start(struct workload *workload);

/* What a consumer may expect of the cluster. */
enum consumers_cluster {
    CONSUMERS_UNSURVIVABLE, /* any page may fail */
    CONSUMERS_HEALED,       /* a page may fail only with KHO_EDAMAGED */
    CONSUMERS_REPAIRED      /* no page may fail, and the copy must equal what gets have returned */
};
/* Runs each consumer on this client until it has completed a new round. */
void consumers_catch_up(struct workload *workload, struct sim_client *sim_client,
                        enum consumers_cluster cluster);

/* Runs after an admin has accepted a loss and every key has been read. If the map records a loss in
 * a collection, its feed must refuse the earlier cursors. Otherwise the feed must keep all its
 * guarantees, and the copies must equal what the gets have returned. */
void consumers_check_after_loss(struct workload *workload, struct sim_client *sim_client);

/* Returns true if a feed may refuse a cursor with this time (cursor_time_ms), because
 * deletions after it may have been purged. `is_first` is set if no page has returned the cursor. */
bool consumers_cursor_may_expire(uint64_t cursor_ms, bool is_first, uint64_t watermark);

#endif
