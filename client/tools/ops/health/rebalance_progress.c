/* rebalance_progress.c: see rebalance_progress.h. */
#include "client/tools/ops/health/rebalance_progress.h"

#include <internal/base/clock.h>

#include "client/tools/ops/base/text.h"

struct query {
    struct waited_status waited;
    struct snapshot *snapshot;
    struct snapshot_rebalance before;
};

static void add_rate(struct snapshot_rebalance *after, const struct snapshot_rebalance *before)
{
    const struct kho_rebalance_status *from = &before->status, *to = &after->status;
    double seconds = after->measured_s - before->measured_s;
    if (from->epoch != to->epoch || seconds <= 0 || to->records_left == 0)
        return;
    after->idle = to->records_left >= from->records_left;
    if (after->idle)
        return;
    after->seconds_left =
        (double)to->records_left / (double)(from->records_left - to->records_left) * seconds;
    if (to->bytes_left < from->bytes_left)
        after->bytes_per_second = (uint64_t)((double)(from->bytes_left - to->bytes_left) / seconds);
}

/* Sets rebalance->why if `node` blocks the rebalance. A node that answered the earlier health query
 * is not reported as unreachable, because it may only have missed this query's deadline. */
static void explain(struct snapshot_rebalance *rebalance, const struct snapshot_node *node)
{
    const struct kho_rebalance_status *status = &rebalance->status;
    const size_t size = sizeof rebalance->why;
    struct small_text time, version;
    switch (status->cause) {
    case KHO_REBALANCE_SOURCE_UNREACHABLE:
        if (node->status != 0)
            snprintf(rebalance->why, size,
                     "is unreachable, and too few other nodes hold the data to be copied");
        break;
    case KHO_REBALANCE_SOURCE_DAMAGED:
        snprintf(rebalance->why, size,
                 "is damaged in that partition, and too few other nodes hold the data to be "
                 "copied; run 'kho repair'");
        break;
    case KHO_REBALANCE_TARGET_UNREACHABLE:
        if (node->status != 0)
            snprintf(rebalance->why, size,
                     "is unreachable, and without it records would lack a replica; start it, or "
                     "cancel the change ('kho node undrain' for a draining node, 'kho node rm' "
                     "for a joining one, or 'kho cluster set-replicas' with the old count)");
        break;
    case KHO_REBALANCE_RECORD_LOST:
        snprintf(rebalance->why, size,
                 "has a record of %s, written %s (version %s), whose value no reachable node has",
                 status->collection != NULL ? status->collection : "",
                 version_time(status->version, &time), version_text(status->version, &version));
        break;
    default:
        /* `seconds_left` is 0 unless progress was measured. A rebalance that advances is not
         * reported as blocked. */
        if (rebalance->seconds_left == 0 &&
            (node->stats[STAT_readonly] > 0 || node->stats[STAT_disk_full] > 0 ||
             node->stats[STAT_memory_full] > 0))
            snprintf(rebalance->why, size, "rejects writes (%s)", snapshot_node_state(node));
    }
}

static void query_cb(struct kho *client, int status, const struct kho_rebalance_status *result,
                     void *arg)
{
    struct query *query = arg;
    struct snapshot_rebalance *rebalance = &query->snapshot->rebalance;
    waited_status_cb(client, status, &query->waited);
    *rebalance = (struct snapshot_rebalance){.measured = status == 0 && result->partitions > 0};
    if (!rebalance->measured)
        return;

    rebalance->status = *result;
    rebalance->measured_s = seconds_now();
    add_rate(rebalance, &query->before);

    const struct snapshot_node *node =
        result->node != NULL ? snapshot_node(query->snapshot, result->node) : NULL;
    if (node != NULL)
        explain(rebalance, node);
    rebalance->blocked_node = rebalance->why[0] != '\0' ? node : NULL;

    /* These strings belong to the library, and do not outlast the callback. */
    rebalance->status.node = rebalance->status.collection = NULL;
}

static void query_run(struct connection *connection, uint32_t deadline_ms, struct query *query)
{
    int rc = kho_rebalance_status(connection->client, deadline_ms, query_cb, query);
    (void)connection_await(connection, rc, &query->waited);
}

void rebalance_progress_add(struct connection *connection, struct snapshot *snapshot,
                            const struct snapshot *previous, uint32_t deadline_ms,
                            uint32_t sample_ms)
{
    const struct kho_rebalance_status *status = &snapshot->rebalance.status;
    struct query query = {.snapshot = snapshot};
    if (previous != NULL)
        query.before = previous->rebalance;
    query_run(connection, deadline_ms, &query);
    if (sample_ms > 0 && status->records_left > 0 && status->epoch != query.before.status.epoch) {
        query.before = snapshot->rebalance;
        connection_sleep(connection, sample_ms);
        query_run(connection, deadline_ms, &query);
    }
}
