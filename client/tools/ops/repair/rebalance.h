/* rebalance.h: runs a membership change to completion. It commits the new map, and then runs
 * repairs until no partition is left to move. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_REBALANCE_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_REBALANCE_H

#include "client/tools/ops/base/observer.h"
#include "client/tools/ops/cluster/connection.h"
#include "client/tools/ops/repair/room.h"

struct rebalance {
    struct connection *connection;
    uint64_t max_rate; /* bytes per second, as in struct kho_repair_options */
    const struct ops_observer *observer;
    bool accept_full; /* if set, rebalance_run() does not check the room of the nodes */
    bool stop;        /* if set, the next commit or repair fails with KHO_ECANCELED */
    /* If not NULL, rebalance_run() calls it instead of rebalance_commit() to remove a node, or to
     * plan that. */
    int (*remove)(struct rebalance *rebalance, const struct kho_node_change *wanted);
    /* Set if the node to remove had no uncollected audit entries when the command began. */
    bool was_collected;

    /* The results. */
    struct kho_node_change_result change;
    uint64_t copied_records, copied_bytes; /* totals of all rounds */
    uint64_t rounds;     /* each round moves some of the partitions; see rebalance.c */
    bool unchanged;      /* set by rebalance_run() if the map already contained the whole change */
    bool address_failed; /* the error came from connecting to the change's new address */
    char shortage[ROOM_TEXT_SIZE]; /* why room_check() has refused the change, or "" */

    kho_call_id call; /* the repair in flight, for kho_cancel() */
    struct waited_status waited;
    struct kho_repair_result repair;
};

/* Commits the membership change to the cluster map, without copying any data. Returns the status of
 * kho_node_change(). */
int rebalance_commit(struct rebalance *rebalance, const struct kho_node_change *wanted);
/* Finishes any rebalancing in progress, commits the change and copies the data. After an
 * interruption, calling it again with the same change resumes the work. Returns 0, or an error of
 * room_check(), kho_node_change() or kho_repair(). */
int rebalance_run(struct rebalance *rebalance, const struct kho_node_change *wanted);

/* Estimates how long a node with `shards` shards takes to copy `bytes` under load, which is at the
 * reserved rate (internal/api/repair.h). `max_rate` is as in struct rebalance. */
double rebalance_seconds(double bytes, unsigned shards, bool restores, uint64_t max_rate);
/* Returns true if the change replaces a node with one of the same name. */
bool rebalance_keeps_name(const struct kho_node_change *wanted);

#endif
