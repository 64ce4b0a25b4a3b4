/* membership.h: adds nodes to the cluster and removes them. */
#ifndef KHO_SIM_MEMBERSHIP_H
#define KHO_SIM_MEMBERSHIP_H

#include "tests/sim/check/run_state.h"

/* Changes what some node holds, or who belongs to the cluster, where there are more nodes than
 * replicas. */
void admin_member(struct workload *workload);
/* Where a round that was taken back left two replicas in a zone, the admin begins the next one, as
 * he was told to: true. */
bool membership_balance(struct workload *workload, struct client_end *end);
/* No partition has two replicas in a zone, while zones last. */
void membership_zones_check(struct workload *workload);
/* Such a change has ended. */
void membership_changed(struct workload *workload, enum kho_node_verb verb, int status);
/* Draws who may be let in this round, which may make it the weak node (`weak_moves`: that one may
 * be another one now). */
void membership_begin(struct workload *workload, bool weak_moves);
/* Gives machines that have left a new folder, while faults go on. */
void membership_look(struct workload *workload);

#endif
