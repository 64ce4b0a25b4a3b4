/* memory.h: runs in which the nodes reach their memory limit. */
#ifndef KHO_TESTS_SIM_WORKLOAD_MEMORY_H
#define KHO_TESTS_SIM_WORKLOAD_MEMORY_H

#include "tests/sim/check/run_state.h"

void memory_plan(struct plan *plan, struct cluster_options *options);
/* Writes records to filler collections until the nodes' memory is so full that at least half of a
 * batch of new keys is refused. */
void memory_fill(struct workload *workload);
/* After the faults, checks that a key can still be updated and deleted if all its replicas hold it.
 */
void memory_check(struct workload *workload, struct sim_client *sim_client);
/* Restarts all nodes with a higher memory limit, and lets the clients reconnect. */
void memory_raise_limit(struct workload *workload);

#endif
