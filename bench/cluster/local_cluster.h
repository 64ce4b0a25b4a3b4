/* local_cluster.h: a private cluster on this machine. It is started and stopped as by 'kho local',
 * using the kho-node in kho-bench's own directory or else in PATH. Its segments have the default
 * size of production. The functions that return an int return 0, or -1 after a message on stderr.
 */
#ifndef KHO_BENCH_CLUSTER_LOCAL_CLUSTER_H
#define KHO_BENCH_CLUSTER_LOCAL_CLUSTER_H

#include <limits.h>
#include <stdbool.h>
#include <sys/types.h>

#include "bench/util/scratch.h"
#include "client/tools/ops/cluster/local_dir.h"

#define LOCAL_SERVICE "bench" /* the service that runs the load on a secured cluster */

struct local_cluster {
    /* The caller sets these members, and zeroes the others. */
    size_t node_count, shards;
    uint64_t memory_bytes; /* the limit of each node */
    bool secure;

    bool up;
    char dir[SCRATCH_PATH_MAX];     /* parent of the nodes' data directories */
    char cluster[LOCAL_SEEDS_SIZE]; /* the nodes' addresses, as HOST:PORT,… */
    /* The certificate directories of a secured cluster's admin and of LOCAL_SERVICE. */
    char admin_certs[PATH_MAX], service_certs[PATH_MAX];
    struct local layout; /* all nodes: first the `node_count` members, then the standbys */
};

/* Sets `memory_bytes` so that the nodes can hold the index of `records` records and, up to a
 * maximum, a cache of `cached_bytes`. Both are counted before replication. The nodes share at most
 * three quarters of the machine's memory; the call fails if their shards need more. */
int local_cluster_size_memory(struct local_cluster *local, uint64_t records, uint64_t cached_bytes);
/* Starts the nodes. Their data goes into a new directory in scratch_parent(parent), so an existing
 * cluster is never touched. Call local_cluster_down() also after a failure. */
int local_cluster_up(struct local_cluster *local, const char *parent);
/* Starts a standby, which is a node that is not yet a member of the cluster. */
int local_cluster_add_standby(struct local_cluster *local);
/* Returns the process id of a node, or 0 if it is not running. */
pid_t local_cluster_pid(const struct local_cluster *local, size_t node);
/* These functions kill a node with SIGKILL, and start it again. The first returns once the node has
 * exited, and the second once it serves requests. */
int local_cluster_kill(struct local_cluster *local, size_t node);
int local_cluster_start(struct local_cluster *local, size_t node);
/* Stops the nodes and removes their data. With `keep`, it prints where the data is instead. */
void local_cluster_down(struct local_cluster *local, bool keep);

#endif
