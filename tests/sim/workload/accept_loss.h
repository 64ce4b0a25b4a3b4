/* accept_loss.h: checks the cluster after a data loss has been accepted. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACCEPT_LOSS_H
#define KHO_TESTS_SIM_WORKLOAD_ACCEPT_LOSS_H

#include "tests/sim/check/run_state.h"

void verdict_accepted(struct workload *workload, struct sim_client *sim_client);

#endif
