/* faults_node.h: faults that take a node down or make it unreachable. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_NODE_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_NODE_H

#include "tests/sim/check/run_state.h"

/* fault_is_damaging() returns true if the fault may damage the weak node's disks.
 * damaging_fault_enabled() returns true if any such fault is enabled. */
bool fault_is_damaging(enum sim_fault fault);
bool damaging_fault_enabled(const struct workload *workload);
/* Makes a node fail or become unreachable for a while, either now or by planning a crash in a later
 * step. The fault does not occur while another node has such a fault. */
void inject_node_fault(struct injector *injector);
void node_faults_init(struct workload *workload);
/* Plans a power cut for the next time that any node has zeroed a file but not yet synced it. The
 * cut may bring the file's stale contents back. */
void inject_stale_data(struct injector *injector);
/* Plans a power cut of the weak node in the middle of a write, which may leave random bytes in its
 * sectors. */
void inject_garbage(struct injector *injector);
/* Takes a serving node down for a while. It chooses at random between a clean stop, a kill and a
 * power cut. */
void inject_node_down(struct injector *injector, struct node *node);
void node_bring_up(struct workload *workload, struct node *node);
/* Deletes a stray file that a shard has warned of, and restarts its node, as the warning asks. A
 * preallocated segment becomes stray if it is damaged. On an undamaged disk, a stray file is a bug,
 * so it stays. */
void nodes_remove_stray_files(struct workload *workload);
/* Returns swapped and cloned data directories to their own nodes. These nodes are down
 * afterwards. */
void datadirs_restore(struct workload *workload);
/* Marks the node as faulty for `ns`, and then brings it up. The scheduled end of any earlier fault
 * is cancelled, so that fault lasts until this one ends. */
void node_fault_begin(struct workload *workload, const struct node *node, uint64_t ns);

#endif
