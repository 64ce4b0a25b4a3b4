/* unaided.h: judges the cluster as its services find it when the faults have ended. */
#ifndef KHO_TESTS_SIM_WORKLOAD_UNAIDED_H
#define KHO_TESTS_SIM_WORKLOAD_UNAIDED_H

#include "tests/sim/check/run_state.h"

/* Has the workload's own clients read and write old and new keys, before any admin pushes a map,
 * readmits a node or repairs. The run fails if a call still fails after a minute, unless the
 * health report lists the key's partition as unavailable. */
void unaided_check(struct workload *workload);

#endif
