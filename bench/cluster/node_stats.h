/* node_stats.h: the statistics of a cluster's nodes that benchmarks use, summed over the nodes. */
#ifndef KHO_BENCH_CLUSTER_NODE_STATS_H
#define KHO_BENCH_CLUSTER_NODE_STATS_H

#include "bench/cluster/connection.h"

struct node_stats {
    size_t nodes, responded;
    /* Every node has responded. Only then can the totals be compared with another reading. */
    bool complete;
    char failed_name[64]; /* the first node that has not responded, or empty */
    /* The version of kho-node on the first node that has reported one, or empty. `other_version` is
     * one that differs from it, as during an upgrade, or empty. */
    char version[32], other_version[32];
    /* Each member is the sum of the statistic that has its name. */
    double records, segments, segment_bytes, index_bytes, memory_max, disk_free, resident_bytes;
    double cpu_us, reads, disk_reads, compacted_segments, compaction_read_bytes;
};

/* Queries all nodes, and waits at most `deadline_ms` for them. Returns 0 if any has responded, or
 * else an error code. `ret_stats` is set in both cases. */
int node_stats_read(struct connection *connection, uint32_t deadline_ms,
                    struct node_stats *ret_stats);

/* If a node has not responded, prints its name and `remedy`, and returns true. */
bool node_stats_report_failed(const struct node_stats *stats, const char *remedy);

/* Returns true if all nodes responded both times, and no restart has reset their counters. */
static inline bool node_stats_continue(const struct node_stats *before,
                                       const struct node_stats *after)
{
    return before->complete && after->complete && before->nodes == after->nodes &&
           before->cpu_us <= after->cpu_us && before->reads <= after->reads &&
           before->compaction_read_bytes <= after->compaction_read_bytes;
}

/* A reading that nobody waits for. `stats` is valid once `waited.done` is set. */
struct node_stats_query {
    struct waited_status waited;
    struct node_stats stats;
};

/* Starts a reading, and borrows `query` until it is done. Returns 0 or an error of kho_status(). */
int node_stats_start(struct connection *connection, uint32_t deadline_ms,
                     struct node_stats_query *query);

#endif
