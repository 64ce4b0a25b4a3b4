/* faults_disk.h: faults that damage the disks of a node. */
#ifndef KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_DISK_H
#define KHO_TESTS_SIM_WORKLOAD_ACTIONS_FAULTS_DISK_H

#include "tests/sim/check/run_state.h"

/* Damages a disk of a weak node, or makes it lose, misdirect or fail operations for a while. */
void inject_disk_fault(struct injector *injector);
/* Kills the weak node, damages its manifest or map or empties a shard, and restarts it. */
void inject_file_damage(struct injector *injector);
/* Damages a footer of the weak node. */
void inject_footer_damage(struct injector *injector);
/* May zero a range of a file of a weak node (run_state.h), and may stop or crash that node. A
 * random choice selects one or both actions. */
void inject_zeroing(struct injector *injector);
/* May zero, truncate or remove a file of `node`, which is about to start. Does nothing unless it is
 * a weak node. */
void inject_while_down(struct workload *workload, struct node *node);
/* Disables the faults of a node's disks. Existing damage remains. */
void disk_heal(struct node *node);

#endif
