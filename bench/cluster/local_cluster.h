/* local_cluster.h: a private cluster on this machine. It is started and stopped with 'kho local',
 * using the kho program in kho-bench's own directory or else in PATH. */
#ifndef KHO_BENCH_CLUSTER_LOCAL_CLUSTER_H
#define KHO_BENCH_CLUSTER_LOCAL_CLUSTER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "bench/cluster/collections.h"
#include "bench/util/proc_stats.h"
#include "bench/util/security.h"

enum { LOCAL_NODES_MAX = 48 };
#define LOCAL_SERVICE "bench" /* the service that runs the load on a secured cluster */

struct local_cluster {
    char kho[4096]; /* path of the kho program */
    char dir[4096]; /* parent of the nodes' data directories */
    bool up;
    char cluster[2048]; /* the nodes' addresses, as HOST:PORT,… */
    /* The certificate directories of a secured cluster's admin and of LOCAL_SERVICE. They are NULL
     * in an insecure cluster. */
    const char *admin_certs, *service_certs;
    char admin_path[4200], service_path[4200];
    size_t node_count;
    struct {
        char name[64];
        pid_t pid;
    } nodes[LOCAL_NODES_MAX];
};

/* Starts up to LOCAL_NODES_MAX nodes, each with the limit `memory` (such as "2G"). Their data goes
 * into a new directory inside `parent`, so an existing cluster is never touched. If `parent` is
 * NULL, it is $TMPDIR or /var/tmp.
 * Returns 0, or -1 after a message on stderr. After a failure, no node is left running. */
int local_cluster_up(struct local_cluster *local, const char *parent, unsigned nodes,
                     unsigned shards, const char *memory, const struct security_options *security);
/* Returns the settings for creating one collection, which a secured cluster audits and grants to
 * LOCAL_SERVICE. `name` is borrowed. */
struct collections local_cluster_collection(const struct local_cluster *local,
                                            const char *const *name);
/* Creates the master key and the certificate directory of another node of a secured cluster.
 * Returns 0 or -1. */
int local_cluster_equip(struct local_cluster *local, char *name, char *key_file, char *certs);
/* Returns the directory that local_cluster_up() uses for `parent`, and creates it if necessary. */
const char *local_cluster_parent(const char *parent);
/* These functions kill a node with SIGKILL, and start it again. They return 0 once the node has
 * exited or serves requests, or -1 after a message on stderr. */
int local_cluster_kill(struct local_cluster *local, size_t node);
int local_cluster_start(struct local_cluster *local, size_t node);
/* Computes a node's memory limit that fits the index of `records` records and a cache of
 * `cached_bytes`, up to a maximum. Formats it for local_cluster_up() into `to`, which has at least
 * 32 bytes, and returns `to`. */
char *local_cluster_memory(char *to, uint64_t records, uint64_t cached_bytes);
/* Like local_cluster_memory(), for one of `nodes` nodes that share the records and this machine.
 * Together they get at most three quarters of its memory. Returns `to`, or NULL after a message on
 * stderr if that leaves too little for their `shards` shards. */
char *local_cluster_memory_share(char *to, unsigned nodes, unsigned shards, uint64_t records,
                                 uint64_t cached_bytes);
/* Returns the total CPU time and resident memory of the nodes. */
struct process_usage local_cluster_usage(const struct local_cluster *local);
/* Stops the nodes and removes their data. With `keep`, it prints where the data is instead. */
void local_cluster_down(struct local_cluster *local, bool keep);

#endif
