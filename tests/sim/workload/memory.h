/* memory.h: runs in which the nodes reach their memory limit. */
#ifndef KHO_SIM_MEMORY_H
#define KHO_SIM_MEMORY_H

#include "tests/sim/check/run_state.h"

void memory_plan(struct plan *plan, struct cluster_options *options);
/* New keys are refused behind it by some node. */
void memory_fill(struct workload *workload);
/* Faults are over: what all replicas have can be updated and deleted. */
void memory_check(struct workload *workload, struct client_end *end);
/* All nodes start anew with more of it. */
void memory_raise(struct workload *workload);

#endif
