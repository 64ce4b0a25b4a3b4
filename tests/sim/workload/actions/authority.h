/* decider.h: who decides the cluster's map in a run, its home or etcd: the plan of it, what befalls
 * etcd, and what must hold in the end. Of clusters without an etcd, all of this asks nothing. */
#ifndef KHO_SIM_DECIDER_H
#define KHO_SIM_DECIDER_H

#include "tests/sim/check/run_state.h"

/* Some seeds have an etcd. */
void decider_plan(const struct sim *sim, struct plan *plan, struct cluster_options *options);
/* The cluster is there: some of these have etcd decide from the start. */
void decider_begin(struct workload *workload);
/* Faults come from now on; none does any more. */
void decider_trouble_begin(struct workload *workload);
void decider_heal(struct workload *workload);
void trouble_etcd(struct trouble *trouble);
/* A change may still come into force, or is in force in etcd and no node knows it. */
bool decider_unsettled(const struct workload *workload);

/* All was healed: what etcd decided comes to the nodes, though whoever asked for it may be gone. */
void decider_settle(struct workload *workload);
/* Whoever decides now does. */
void decider_change(struct workload *workload, struct client_end *end);
/* All nodes were brought the newest map: it is the decided one, with all that admins were told. */
void decider_check(struct workload *workload);

#endif
