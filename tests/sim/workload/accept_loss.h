/* accept_loss.h: makes an admin accept a data loss (`kho cluster accept-loss`), and checks that
 * the cluster is healthy afterwards. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACCEPT_LOSS_H
#define KHO_TESTS_SIM_WORKLOAD_ACCEPT_LOSS_H

#include "tests/sim/check/run_state.h"

void verdict_accept_loss(struct workload *workload, struct sim_client *sim_client);

#endif
