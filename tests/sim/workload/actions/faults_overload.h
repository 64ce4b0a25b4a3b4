/* faults_overload.h: the fault `overload`, which makes the whole cluster too slow for its load. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_OVERLOAD_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_OVERLOAD_H

#include "tests/sim/check/run_state.h"

/* Gives the CPUs or the disks of all nodes a low rate for a few seconds. In a run with this fault,
 * an admin also throttles the services now and then (grants.c). */
void inject_overload(struct injector *injector);
/* Makes all CPUs and disks infinitely fast again. They still work off their queues. */
void overload_heal(struct workload *workload);

#endif
