/* map_loss.h: loses one node after a missed or interrupted map change. */
#ifndef KHO_TESTS_SIM_WORKLOAD_MAP_LOSS_H
#define KHO_TESTS_SIM_WORKLOAD_MAP_LOSS_H

#include "tests/sim/check/run_state.h"

/* Checks that reads and writes go on without an admin. The cluster must be healed and repaired.
 * This is the last step of a run, because it stops all clients and leaves a node down. */
void map_loss_check(struct workload *workload);

#endif
