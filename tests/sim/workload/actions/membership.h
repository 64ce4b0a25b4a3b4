/* membership.h: adds nodes to the cluster and removes them. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_MEMBERSHIP_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_MEMBERSHIP_H

#include "tests/sim/check/run_state.h"

/* Submits a random change of the membership, the placement or the replica count, if there are more
 * nodes than replicas. */
void admin_random_membership_change(struct workload *workload);
/* A rebalance that was rolled back may leave two replicas of a partition in one zone, and kho then
 * advises the admin to rebalance again. If that has happened, this function starts the rebalance
 * and returns true. */
bool membership_rebalance_if_needed(struct workload *workload, struct sim_client *sim_client);
/* Checks that no partition has two replicas in one zone, provided that there are enough zones. */
void membership_zones_check(struct workload *workload);
/* Runs when a membership call has ended with `status`. It counts a successful join or removal, and
 * calls membership_update(). */
void membership_changed(struct workload *workload, enum kho_node_verb verb, int status);
/* Chooses the node that may be added in this round. If faults may damage disks, the joining node
 * must also be the weak node. This function makes it the weak node only if `weak_node_may_change`
 * is set. */
void membership_begin(struct workload *workload, bool weak_node_may_change);
/* Adds the nodes of the newest map to workload.member_mask. While faults are being injected, it
 * also reinitialises the nodes that have left the cluster, and removes them from the mask. */
void membership_update(struct workload *workload);

/* Returns true if two nodes share a machine or, in a run without machines, a zone. */
bool membership_fail_together(const struct workload *w, const struct map_node *a,
                              const struct map_node *b);

#endif
