/* faults.h: chooses which faults are injected, and when. */
#ifndef KHO_TESTS_SIM_WORKLOAD_FAULTS_H
#define KHO_TESTS_SIM_WORKLOAD_FAULTS_H

#include "tests/sim/check/run_state.h"

/* Chooses the enabled faults, once per run. */
void faults_choose(struct workload *workload);
/* Starts injecting faults. */
void faults_begin(struct workload *workload);
/* Ends all faults and brings all nodes up. */
void faults_heal(struct workload *workload);

#endif
