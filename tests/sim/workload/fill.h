/* fill.h: fills the disks of a repaired cluster by ordinary puts, and checks that it then refuses
 * only new data (R4). */
#ifndef KHO_TESTS_SIM_WORKLOAD_FILL_H
#define KHO_TESTS_SIM_WORKLOAD_FILL_H

#include "tests/sim/check/run_state.h"

/* Returns true if a run with these options is small enough to be filled in a moment. */
bool fill_is_quick(const struct plan *plan, const struct cluster_options *options);
/* Runs the check. It stops all clients, and leaves the disks with ample space. */
void fill_check(struct workload *workload);

#endif
