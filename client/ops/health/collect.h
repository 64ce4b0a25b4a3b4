/* snapshot.h: collects the state of the cluster as one JSON object, the snapshot. `kho status` and
 * `kho monitor` render all their output from it, so they cannot disagree.
 *
 * client/doc/status-json.md describes every member. */
#ifndef KHO_CLIENT_CLI_HEALTH_SNAPSHOT_H
#define KHO_CLIENT_CLI_HEALTH_SNAPSHOT_H

#include <jansson.h>

#include "client/cli/cluster/connect.h"
#include "client/ops/health/rebalance_progress.h"

enum { SNAPSHOT_PATIENCE_MS = 400 };

struct snapshot_options {
    /* The command line, for the search for nodes that have moved. NULL turns the search off. */
    const struct args *args;
    /* Write and read the probe keys, and record since when nodes are down. If it is false, the
     * snapshot writes nothing to the cluster. */
    bool probe;
    /* How long to wait for a node that the cluster can do without, as in struct kho_health_options.
     * 0 waits until the connection's deadline. */
    uint32_t patience_ms;
    /* "collection_stats" needs a digest of every partition. A result that is younger than this is
     * reused. 0 measures it for every snapshot. */
    uint32_t collections_interval_ms;
    /* The rate of a rebalance is measured between snapshots. If this is not 0 and there is no
     * earlier snapshot, the call takes a second sample after this time. */
    uint32_t sample_ms;
};

/* What one snapshot passes on to the next. Zero it before the first snapshot. It remains valid if
 * the caller reconnects. Its members are private. */
struct snapshot_state {
    json_t *down;        /* the latest observation; see downtime.h */
    json_t *collections; /* the latest "collection_stats" */
    uint64_t collections_ms;
    struct rebalance_sample rebalance;
};
void snapshot_state_fini(struct snapshot_state *state);

/* Takes a snapshot, which the caller owns. It never returns NULL and prints nothing. It runs the
 * connection's event loop, so it must not be called from a callback. Each of its few steps ends by
 * the connection's deadline. If no node responds, the nodes of the client's map are listed as
 * unreachable, and the first problem is "no_response". */
json_t *snapshot_take(struct connection *connection, const struct snapshot_options *options,
                      struct snapshot_state *state);
/* Returns the snapshot of a cluster to which no connection could be opened. `addresses` are the
 * seeds, and `status` is the error of connection_open_at(). The snapshot has only the members
 * "health", "taken_at_ms", "problems", "next" and "nodes", which is empty. */
json_t *snapshot_no_response(const char *addresses, int status);

struct snapshot_traffic {
    unsigned writes, reads;
};
/* Returns at most how many records were written and read to take this snapshot. That happens after
 * the nodes are queried, so the counters in the next snapshot include them. */
struct snapshot_traffic snapshot_traffic(const json_t *snapshot);

/* Returns the verdict that the snapshot's member "health" names. */
enum kho_verdict snapshot_verdict(const json_t *snapshot);

#endif
