/* workload.h: one seeded run: a cluster, clients that write and read, faults, and the final checks.
 *
 * The seed determines the plan: sizes, rates, and which faults are enabled. Only some faults are
 * enabled in a run, because that finds more bugs than enabling all of them. Each choice and each
 * fault has its own random stream. A run has a few rounds of two phases. While faults are injected,
 * calls may fail, but must not return wrong results. Then all faults end, and the cluster must
 * become available, intact and consistent before the next round.
 *
 * The faults stay within what R = 3 must survive. At any time, at most one node is down,
 * unreachable or failing; or the whole site loses power, and its disks keep what they acknowledged.
 * In each round, only one node's disks may be corrupted or return wrong results. This is the weak
 * node. Once its disks are damaged, it remains the weak node in later rounds.
 *
 * An unsurvivable run also damages a second node. Then calls may fail and the cluster need not heal
 * by itself, but no call may return wrong bytes, a stale value or a false "not found". */
#ifndef KHO_TESTS_SIM_WORKLOAD_WORKLOAD_H
#define KHO_TESTS_SIM_WORKLOAD_WORKLOAD_H

#include "tests/sim/check/run_state.h"

/* Derives the plan and the cluster options of an insecure run from the seed. */
void plan_from_seed(struct sim *sim, struct plan *ret_plan, struct cluster_options *ret_options);
/* Returns whether the seed secures its cluster. A quarter of the seeds do not. */
enum run_security security_of_seed(const struct sim *sim);
/* Runs all rounds. The result is in sim->failed. `limits` may be NULL. */
void workload_run_limited(struct workload *workload, struct sim *sim, const struct limits *limits);
void workload_fini(struct workload *workload);

#endif
