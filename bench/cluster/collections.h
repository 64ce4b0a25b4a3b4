/* collections.h: the collections that a benchmark writes to, from the checks before the first write
 * to the cleanup.
 *
 * A benchmark may run on a cluster that holds real data. It therefore uses only collections whose
 * names start with COLLECTIONS_PREFIX, and it drops only those that it has created itself. */
#ifndef KHO_BENCH_CLUSTER_COLLECTIONS_H
#define KHO_BENCH_CLUSTER_COLLECTIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "bench/cluster/node_stats.h"
#include "client/tools/ops/cluster/target.h"

#define COLLECTIONS_PREFIX   "bench."
#define COLLECTIONS_CHECK_MS 3000u

/* The free disk space and free index memory of a whole cluster. A node that does not respond counts
 * as the mean of the others. */
struct capacity {
    double disk_bytes, index_bytes;
};

/* What collections_prepare() has found out about the cluster. */
struct cluster_facts {
    size_t shards; /* of all nodes together */
    unsigned partitions;
    unsigned replicas;       /* of the benchmark's collections */
    bool audited;            /* Accesses to those collections are logged. */
    struct node_stats nodes; /* before the first write */
};

struct collections {
    const char *seeds;        /* the cluster's addresses; borrowed */
    const char *certs;        /* an admin's certificate directory, or NULL; borrowed */
    struct target_etcd etcd;  /* needed if etcd is the map authority; borrowed */
    const char *service;      /* the service to grant all rights to, or NULL; borrowed */
    const char *const *names; /* collection names, starting with COLLECTIONS_PREFIX; borrowed */
    size_t count;
    bool zstd;    /* compaction uses Zstandard instead of LZ4 */
    bool objects; /* The collections hold objects instead of records. */
    bool audit;   /* Audit the collections. An existing one must be audited already. */
    /* Set for the option --loaded, which reuses one collection into which an earlier run has put
     * `records` records. That collection is neither created nor dropped. */
    bool existing;
    /* The run waits until its records are on all replicas, so it cannot start if a node is down. */
    bool needs_all_nodes;
    /* The number of records that the run writes and their total size, before replication. Both are
     * 0 if they are not known in advance. */
    uint64_t records, bytes;

    size_t created;          /* how many of the first `names` this run has created */
    struct capacity initial; /* the free capacity before the first write */
    struct cluster_facts facts;
    bool warned; /* A warning about an unresponsive node has been printed. */
};

/* Checks that the names are free (or, with `existing`, that they exist) and that the records take
 * at most half of the cluster's free disk space and index memory. Then it creates the collections.
 * If a check fails, the cluster is unchanged. Returns 0, or -1 after a message on standard error.
 * Call collections_cleanup() in both cases. */
int collections_prepare(struct collections *collections);

/* Keeps a run of unknown size from filling the cluster. Call it with new `stats` at least every
 * COLLECTIONS_CHECK_MS. Returns -1 after a message on standard error if half of the initial free
 * disk space or index memory is gone. Returns 0 otherwise, also if no node has responded. */
int collections_check_usage(struct collections *collections, const struct node_stats *stats);

/* Drops the collections that collections_prepare() has created. With `keep`, it only prints their
 * names. Returns 0, or -1 after a message on standard error that names what is left behind. */
int collections_cleanup(struct collections *collections, bool keep);

#endif
