/* accept_loss.h: checks the cluster after a data loss has been accepted. */
#ifndef KHO_SIM_ACCEPT_LOSS_H
#define KHO_SIM_ACCEPT_LOSS_H

#include "tests/sim/check/run_state.h"

void verdict_accepted(struct workload *workload, struct client_end *end);

#endif
