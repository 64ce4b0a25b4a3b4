/* rebalance.c: see rebalance.h. Partitions move in rounds. A round is a map that gives some
 * partitions new replicas, followed by a repair that copies their records. The map of the change
 * itself starts the first round. Further rounds follow until nothing is left to move (see
 * internal/api/admin.h). */
#include "client/tools/ops/repair/rebalance.h"

#include <string.h>

#include <internal/base/base.h>

#include "client/tools/ops/cluster/removed_nodes.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/repair/purge_delay.h"
#include "client/tools/ops/repair/repair_run.h"

static void changed_cb(struct kho *client, int status, const struct kho_node_change_result *result,
                       void *arg)
{
    struct rebalance *rebalance = arg;
    rebalance->change = *result;
    waited_status_cb(client, status, &rebalance->waited);
}

int rebalance_commit(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    if (rebalance->stop)
        return KHO_ECANCELED;
    int rc = kho_node_change(rebalance->connection->client, wanted,
                             rebalance->connection->deadline_ms, changed_cb, rebalance);
    return connection_await(rebalance->connection, rc, &rebalance->waited);
}

/* Commits or plans a change. Without `accept_full`, it refuses one that would move records to a
 * node that has no room for them. */
static int commit_if_room(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    bool moves = wanted->verb != KHO_NODE_REMOVE && wanted->verb != KHO_NODE_SET_AUTHORITY &&
                 wanted->verb != KHO_NODE_SET_ADDRESS;
    int rc = 0;
    if (moves && !rebalance->accept_full && !rebalance->stop)
        rc = room_check(rebalance->connection, wanted, rebalance->observer, rebalance->shortage);
    return rc != 0 ? rc : rebalance_commit(rebalance, wanted);
}

static void repair_cb(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct rebalance *rebalance = arg;
    rebalance->repair = *result;
    repair_run_progress(rebalance->observer, "rebalance", result);
    if (done)
        waited_status_cb(client, status, &rebalance->waited);
}

/* Finishes the current round with a repair. Unrelated problems that the repair finds, such as an
 * unreachable node that is not needed or a damage marker elsewhere, do not stop the change. */
static int copy_round(struct rebalance *rebalance)
{
    const struct kho_repair_options options = {.bytes_per_second = rebalance->max_rate,
                                               .keep_deletes_since_ms =
                                                   purge_delay_get(rebalance->connection)};
    if (rebalance->stop)
        return KHO_ECANCELED;

    int rc =
        kho_repair(rebalance->connection->client, &options, repair_cb, rebalance, &rebalance->call);
    if (rc != 0)
        return rc;
    rc = connection_await(rebalance->connection, rc, &rebalance->waited);
    rebalance->call = 0;
    ops_progress(rebalance->observer, NULL);

    rebalance->copied_records += rebalance->repair.records_copied;
    rebalance->copied_bytes += rebalance->repair.bytes_copied;
    if (rebalance->repair.partitions_rebalancing == 0)
        return 0;
    return rc != 0 ? rc : KHO_EREBALANCING;
}

static const struct kho_node_change next_round = {.verb = KHO_NODE_REBALANCE};

/* Runs rounds until no partition is left to move. */
static int run_rounds(struct rebalance *rebalance)
{
    int rc = 0;
    while (rc == 0 && rebalance->change.partitions > 0) {
        rebalance->rounds++;
        rc = copy_round(rebalance);
        if (rc == 0)
            rc = rebalance_commit(rebalance, &next_round);
        while (rc == KHO_EREBALANCING && (rc = copy_round(rebalance)) == 0)
            rc = rebalance_commit(rebalance, &next_round);
    }
    return rc;
}

double rebalance_seconds(double bytes, unsigned shards, bool restores, uint64_t max_rate)
{
    uint64_t reserved = kho_max(shards, 1) * (restores ? KHO_RATE_RESTORE : KHO_RATE_MOVE);
    return bytes / (double)kho_min(reserved, max_rate != 0 ? max_rate : KHO_RATE_DEFAULT);
}

bool rebalance_keeps_name(const struct kho_node_change *wanted)
{
    return wanted->verb == KHO_NODE_REPLACE && strcmp(wanted->name, wanted->replacement) == 0;
}

/* Replaces a node with one of the same name, and fills it with a repair. If the repair fails, a dry
 * run of the change shows whether the node is complete anyway. */
static int rebuild_node(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    KHO_ASSERT(rebalance_keeps_name(wanted));
    struct kho_node_change remaining = *wanted;
    remaining.plan = 1;
    int rc = commit_if_room(rebalance, wanted);
    rebalance->unchanged =
        rc == 0 && rebalance->change.unchanged != 0 && rebalance->change.partitions == 0;
    if (rc != 0 || wanted->plan || rebalance->unchanged)
        return rc;

    rebalance->rounds++;
    rc = copy_round(rebalance);
    int repaired = rc != 0 ? rc : rebalance->waited.status;
    if (repaired == 0)
        rebalance->change.epoch = rebalance->repair.epoch;
    else if (rebalance_commit(rebalance, &remaining) != 0 || rebalance->change.partitions > 0)
        return repaired;
    return 0;
}

static int commit_change(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    if (wanted->verb != KHO_NODE_REMOVE)
        return commit_if_room(rebalance, wanted);

    /* The removal of a node that is in service will be refused. */
    struct kho_map_node node;
    if (!wanted->plan && !rebalance->stop &&
        topology_find(rebalance->connection->client, wanted->name, &node) &&
        node.state != KHO_STATE_UP)
        removed_nodes_note(rebalance->connection, &node, wanted->force);

    return rebalance->remove != NULL ? rebalance->remove(rebalance, wanted)
                                     : rebalance_commit(rebalance, wanted);
}

int rebalance_run(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    if (rebalance_keeps_name(wanted))
        return rebuild_node(rebalance, wanted);

    int rc = commit_change(rebalance, wanted);
    bool already_in_map = rc == 0 && rebalance->change.unchanged != 0;
    uint64_t epoch = rebalance->change.epoch;

    /* Another rebalance is in progress. Finish its round, and try again. */
    while (rc == KHO_EREBALANCING && !wanted->plan && (rc = copy_round(rebalance)) == 0)
        rc = commit_change(rebalance, wanted);

    /* An undrain cancels only the current round of the drain. Start a new round to move back the
     * partitions that earlier rounds moved off the node. */
    if (rc == 0 && !wanted->plan && wanted->verb == KHO_NODE_UNDRAIN &&
        rebalance->change.partitions == 0)
        rc = commit_if_room(rebalance, &next_round);
    if (rc == 0 && !wanted->plan)
        rc = run_rounds(rebalance);

    /* The old node holds no partition any more, so it can leave the map. */
    if (rc == 0 && wanted->verb == KHO_NODE_REPLACE && !wanted->plan) {
        const struct kho_node_change removal = {.verb = KHO_NODE_REMOVE, .name = wanted->name};
        rc = commit_change(rebalance, &removal);
    }

    /* Even if the map already had the change, this run may have finished its rebalance, which
     * raises the epoch. */
    rebalance->unchanged = already_in_map && rebalance->change.epoch == epoch;
    return rc;
}
