/* faults_disk.h: faults that damage the disks of a node. */
#ifndef KHO_SIM_FAULTS_DISK_H
#define KHO_SIM_FAULTS_DISK_H

#include "tests/sim/check/run_state.h"

/* One that damages, or has the disks of a weak node lie. */
void trouble_disk(struct trouble *trouble);
/* The manifest or the map of the weak node is damaged while it is down. */
void trouble_file(struct trouble *trouble);
/* A footer of the weak node is. */
void trouble_footer(struct trouble *trouble);
/* Zeroes a range of a file of a weak node, and may then stop or crash the node. */
void trouble_zero(struct trouble *trouble);
/* May zero, truncate or remove a file of a weak node that is about to start. */
void trouble_while_down(struct workload *workload, struct node *node);
/* Excuses the operations that may have counted on what a shard lost (cluster.h, window_hit). */
void trouble_window_hit(void *workload, const struct node_shard *shard, uint64_t since_ns,
                        uint64_t until_ns);
/* A node's disks as they should be, but for what is on them. */
void disk_heal(struct node *node);

#endif
