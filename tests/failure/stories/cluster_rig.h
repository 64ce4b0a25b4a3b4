/* cluster_rig.h: a simulated cluster and client built from the production cores, with a history of
 * all reads and writes.
 *
 * Failures hit only the client or the first node, so a majority can always respond. While failures
 * are injected, a call only has to finish in time with a valid status. After they end, everything
 * is checked: the nodes start, a repair succeeds, the replicas are equal, no allocation is left,
 * and the history of reads and writes is consistent (a write reported as not applied is never read,
 * and an acknowledged write is present). */
#ifndef KHO_TESTS_FAILURE_STORIES_CLUSTER_RIG_H
#define KHO_TESTS_FAILURE_STORIES_CLUSTER_RIG_H

#include "tests/sim/check/history.h"
#include "tests/sim/cluster/call_result.h"
#include "tests/sim/cluster/cluster.h"

enum { KEYS = 64, VALUES = 512, BATCH = 40 };

struct cluster_rig {
    struct sim sim;
    struct cluster *cluster;
    struct sim_client *client;
    struct history history;
    struct {
        uint8_t bytes[32];
        size_t len;
        bool event;
        bool known; /* false until an append has returned the key */
    } keys[KEYS];
    uint32_t key_count;
    uint32_t lens[VALUES]; /* indexed by value id */
    uint64_t value_count;
};

/* Below, the functions that return int return the status of their call. A caller sets `must` when
 * no failure is being injected, and the call must then succeed. */

/* Creates the cluster. If `given` is NULL, it has three nodes. */
struct cluster_rig *cluster_rig_begin(const struct cluster_options *given);
/* Stops injecting failures, runs all final checks, and destroys the rig. */
void cluster_rig_end(struct cluster_rig *t);
/* Reports a violation if the simulator has detected one. */
void cluster_rig_check(struct cluster_rig *t);
uint32_t cluster_rig_key_new(struct cluster_rig *t, const char *name, bool event);
uint8_t *cluster_rig_value_bytes(uint64_t id, uint32_t len);
/* Writes `count` keys, starting at `first`, in one call. With CLIENT_DEL, deletes them. */
void cluster_rig_write_many(struct cluster_rig *t, enum client_verb verb, uint32_t first,
                            uint32_t count, uint32_t len);
uint32_t cluster_rig_put(struct cluster_rig *t, const char *name, uint32_t len);
/* Reads one key and records the result in the history. */
void cluster_rig_read_one(struct cluster_rig *t, uint32_t key, bool must);
/* Lists all pages of the collection "records" and checks the values. */
void cluster_rig_list(struct cluster_rig *t, bool must);
/* Waits for one call to finish. `rc` is the result of submitting it, and `what` is its name. */
int cluster_rig_wait(struct cluster_rig *t, struct call_result *a, int rc, const char *what);
int cluster_rig_flush(struct cluster_rig *t);
int cluster_rig_compare(struct cluster_rig *t);
int cluster_rig_repair(struct cluster_rig *t);
int cluster_rig_push(struct cluster_rig *t);
int cluster_rig_create(struct cluster_rig *t, const char *name);
int cluster_rig_grant(struct cluster_rig *t, const char *service, uint32_t collection,
                      uint32_t rights);
int cluster_rig_readmit(struct cluster_rig *t, unsigned node);
int cluster_rig_status(struct cluster_rig *t);
int cluster_rig_principals(struct cluster_rig *t);
int cluster_rig_health(struct cluster_rig *t);
void cluster_rig_opened(struct cluster_rig *t);
/* Sends the first node a write that it must reject, because the collection is not in the map. */
void cluster_rig_write_rejected(struct cluster_rig *t);
/* Stops or kills a node and starts it again. Without `must`, the start is allowed to fail. */
void cluster_rig_restart_node(struct cluster_rig *t, unsigned index, bool kill, bool must);
/* Creates a client if there is none. Returns true if one exists afterwards. */
bool cluster_rig_ensure_client(struct cluster_rig *t, bool must);
void cluster_rig_close_client(struct cluster_rig *t);

#endif
