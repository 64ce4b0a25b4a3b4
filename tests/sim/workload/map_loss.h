/* map_loss.h: tests the loss of one node after a map change that was interrupted or that a node
 * missed. */
#ifndef KHO_TESTS_SIM_WORKLOAD_MAP_LOSS_H
#define KHO_TESTS_SIM_WORKLOAD_MAP_LOSS_H

#include "tests/sim/check/run_state.h"

/* Checks that reads and writes continue after that loss, without help from an admin. All faults
 * must have ended, and the cluster must be repaired. This is the last step of a run, because it
 * stops all clients and leaves a node down. */
void map_loss_check(struct workload *workload);

#endif
