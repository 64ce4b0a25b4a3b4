/* faults_node.h: faults that take a node down or make it unreachable. */
#ifndef KHO_SIM_FAULTS_NODE_H
#define KHO_SIM_FAULTS_NODE_H

#include "tests/sim/check/run_state.h"

/* May the fault damage the disks of the weak node? Is any such fault on? */
bool trouble_damaging(enum sim_fault fault);
bool trouble_damages(const struct workload *workload);
/* One that takes a node down, or away, for a while; nothing if there is such a one already. */
void trouble_node(struct trouble *trouble);
void trouble_node_init(struct workload *workload);
/* The power of a node goes when it next has a file zeroed. */
void trouble_stale(struct trouble *trouble);
/* That of the weak node goes in the middle of a write. */
void trouble_garbage(struct trouble *trouble);
/* Stops, kills or powers off a serving node for a while, as the dice choose. */
void trouble_down(struct trouble *trouble, struct node *node);
void node_up(struct workload *workload, struct node *node);
/* Folders go back to where they belong; the nodes are down behind it. */
void folders_return(struct workload *workload);

#endif
