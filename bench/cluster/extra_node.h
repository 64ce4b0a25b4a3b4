/* extra_node.h: a node on loopback that is not yet a member of the local cluster, for use as a
 * replacement. */
#ifndef KHO_BENCH_CLUSTER_EXTRA_NODE_H
#define KHO_BENCH_CLUSTER_EXTRA_NODE_H

#include "bench/cluster/local_cluster.h"

struct extra_node {
    pid_t pid; /* 0 if the node is not running */
    char dir[4200];
    char address[32];
};

/* Creates the directory `name` beside the cluster's nodes and starts kho-node on it, preferring the
 * program in kho-bench's own directory. Returns 0, or -1 after a message on stderr. */
int extra_node_start(struct extra_node *node, struct local_cluster *local, const char *name,
                     unsigned shards, const char *memory);
/* Kills the node and, without `keep`, removes its directory. The node need not have started. */
void extra_node_stop(struct extra_node *node, bool keep);

#endif
