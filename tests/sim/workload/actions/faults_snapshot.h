/* faults_snapshot.h: returns the weak node to a snapshot that is newer than its witness (R16.6). */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_SNAPSHOT_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_SNAPSHOT_H

#include "tests/sim/check/run_state.h"

/* Like admin_wipe_weak_node(), but an undamaged node first gets a snapshot, and returns to it. */
void inject_recent_snapshot(struct workload *workload);

#endif
