/* faults.h: chooses which faults are injected, and when. */
#ifndef KHO_SIM_FAULTS_H
#define KHO_SIM_FAULTS_H

#include "tests/sim/check/run_state.h"

/* Draws which faults are on, once a run. */
void troubles_draw(struct workload *workload);
/* Faults come from now on. */
void trouble_begin(struct workload *workload);
/* Ends all faults; nodes come up. */
void trouble_heal(struct workload *workload);

#endif
