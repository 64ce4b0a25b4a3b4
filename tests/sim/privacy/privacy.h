/* privacy.h: connects encryption, auditing and erasure to a run. Each function does nothing for a
 * feature that the plan lacks. */
#ifndef KHO_TESTS_SIM_PRIVACY_PRIVACY_H
#define KHO_TESTS_SIM_PRIVACY_PRIVACY_H

#include "tests/sim/check/run_state.h"

/* Creates the checks, and makes them observe the cluster that `options` will create. */
void privacy_observe(struct workload *workload, struct cluster_options *options);
/* Creates the auditor, the eraser and the admin of the master keys. */
void privacy_create(struct workload *workload);
void privacy_destroy(struct workload *workload);
/* Precedes a round and its faults. It may run the simulation. */
void privacy_round_begin(struct workload *workload);
void privacy_inject(struct injector *injector);
/* After the faults: waits for the eraser's call, and makes room in the audit logs. */
void privacy_settle(struct workload *workload);
/* After the repair: checks that receipts complete and rotations end. */
void privacy_round_end(struct workload *workload);
/* Checks the audit logs against all responses of the run. */
void privacy_run_end(struct workload *workload);

#endif
