/* workload.h: one seeded run: a cluster, clients that write and read, faults, and the verdict.
 *
 * The seed draws the plan: sizes, rates, and which faults are on at all (few at a time find more
 * than all at once); each draw and each fault has dice of its own. A run has a few rounds of two
 * phases: while faults come, safety alone is demanded; then everything is healed and all must be
 * live again, whole and equal, before the next round.
 *
 * What is injected stays within what R = 3 must survive: at any moment one node at most is down,
 * cut off or fails (or the whole site, whose disks keep what they acknowledged), and in each round
 * the disks of one node at most, the weak one, may rot or lie: the same one in each round, once
 * something of that is on them. A run *beyond* damages those of a
 * second one, too: then no call may end with wrong bytes, an old value or a false "not found", but
 * errors are allowed, and nothing has to heal. */
#ifndef KHO_SIM_WORKLOAD_H
#define KHO_SIM_WORKLOAD_H

#include "tests/sim/check/run_state.h"

/* The plan and the cluster that a seed stands for. */
void plan_draw(struct sim *sim, struct plan *ret_plan, struct cluster_options *ret_options);
/* Runs all rounds; the verdict is sim->failed. `limits` may be NULL. */
void workload_run(struct workload *workload, struct sim *sim);
void workload_run_limited(struct workload *workload, struct sim *sim, const struct limits *limits);
void workload_fini(struct workload *workload);

#endif
