/* authority.h: the map authority in a run, which is a node or etcd. This module plans its use,
 * injects etcd faults and checks the final map. The etcd parts do nothing in a cluster without
 * etcd. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_AUTHORITY_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_AUTHORITY_H

#include "tests/sim/check/run_state.h"

/* Decides from the seed whether the cluster has an etcd, and adjusts the plan if so. */
void authority_plan(const struct sim *sim, struct plan *plan, struct cluster_options *options);
/* Runs after the cluster was created. In some seeds it makes etcd the authority from the start. */
void authority_begin(struct workload *workload);
/* These enable and disable etcd's faults. */
void authority_faults_begin(struct workload *workload);
void authority_heal(struct workload *workload);
void inject_etcd_fault(struct injector *injector);
/* Returns true if a compare-and-swap on etcd is in flight, or if etcd's map is newer than that of
 * every running node. */
bool authority_change_pending(const struct workload *workload);

/* After the faults have ended, waits until etcd's map has reached a node, even if the admin who
 * committed it has crashed. */
void authority_wait_for_nodes(struct workload *workload);
/* Checks that the current authority can commit a change, by creating a collection. Does nothing in
 * a cluster without etcd. */
void authority_check_can_commit(struct workload *workload, struct sim_client *sim_client);
/* After a map push, checks that all nodes hold the committed map and that it contains all
 * acknowledged changes. */
void authority_check(struct workload *workload);

#endif
