/* churn_node.h: a node beside the local cluster, which an admin may let in: a folder, a process, an
 * address on loopback. */
#ifndef KHO_BENCH_CHURN_NODE_H
#define KHO_BENCH_CHURN_NODE_H

#include <stdbool.h>
#include <sys/types.h>

struct churn_node {
    pid_t pid; /* 0: none */
    char folder[4200];
    char address[32];
};

/* Makes the folder `dir`/`name` and starts kho-node on it, the one beside our own program. 0, or -1
 * with a sentence on stderr. */
int churn_node_start(struct churn_node *node, const char *dir, const char *name, unsigned shards,
                     const char *memory);
/* Ends the node and, without `keep`, removes its directory. The node need not have started. */
void churn_node_stop(struct churn_node *node, bool keep);

#endif
