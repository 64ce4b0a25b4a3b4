/* node_erase.c: erases a node before its removal (node_erase.h).
 *
 * The erasure is a receipt for this one node, which is advanced until it is complete and is not
 * stored. A node that is unreachable from the start, or cannot recompact its files, is removed
 * without an erasure, and its data directory is listed as lost. If a node becomes unreachable
 * later, the command fails instead, because the node may only be restarting. */
#include "client/tools/ops/erasure/node_erase.h"

#include <errno.h>
#include <string.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/erasure/receipt_call.h"
#include "client/tools/ops/policy/policy.h"

enum { POLL_MIN_MS = 50, POLL_MAX_MS = 2000, STATUS_MS = 1000, COLLECT_POLLS = 50 };

/* A query for the part of a node's audit log that is not collected. */
struct backlog {
    const char *node;
    enum wire_stat stat;
    uint64_t bytes;
    struct waited_status waited;
};

static void backlog_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                       size_t count, void *arg)
{
    struct backlog *backlog = arg;
    for (size_t i = 0; status == 0 && i < count; i++) {
        if (strcmp(nodes[i].name, backlog->node) == 0) {
            backlog->bytes = node_stat(&nodes[i], backlog->stat);
            status = nodes[i].status;
        }
    }
    waited_status_cb(client, status, &backlog->waited);
}

static int backlog_query(struct backlog *backlog, struct connection *connection,
                         uint32_t deadline_ms)
{
    int started = kho_status(connection->client, deadline_ms, backlog_cb, backlog);
    return connection_await(connection, started, &backlog->waited);
}

/* Sets backlog->bytes. Returns an error if the node does not respond. */
static int backlog_read(struct backlog *backlog, struct connection *connection)
{
    /* The short deadline avoids waiting for other nodes. If this one is merely slow, it must not be
     * removed with its log. */
    int status = backlog_query(backlog, connection, STATUS_MS);
    return status == 0 ? 0 : backlog_query(backlog, connection, connection->deadline_ms);
}

/* Returns the bytes of the node's audit log that are not collected, or an error if the node does
 * not respond. If an auditor is listed, it repeats the query up to COLLECT_POLLS times, so that the
 * auditor can catch up. */
static int64_t uncollected_bytes(struct connection *connection, const char *node, bool has_auditor)
{
    struct backlog backlog = {.node = node,
                              .stat = has_auditor ? STAT_audit_backlog_bytes : STAT_audit_bytes};
    for (int polls = 0;; polls++) {
        int status = backlog_read(&backlog, connection);
        if (status != 0)
            return status;

        if (!has_auditor || backlog.bytes == 0 || polls == COLLECT_POLLS)
            return (int64_t)kho_min(backlog.bytes, INT64_MAX);
        connection_sleep(connection, 100);
    }
}

/* Returns true if the backlog of a node that still serves falls within COLLECT_POLLS queries, which
 * shows that its log is being collected. A node that does not respond passes. */
static bool collection_advances(struct connection *connection, const char *node)
{
    struct backlog backlog = {.node = node, .stat = STAT_audit_backlog_bytes};
    uint64_t previous_bytes = 0;
    for (int polls = 0; polls <= COLLECT_POLLS; polls++) {
        if (backlog_read(&backlog, connection) != 0 || backlog.bytes == 0 ||
            backlog.bytes < previous_bytes)
            return true;

        previous_bytes = backlog.bytes;
        connection_sleep(connection, 100);
    }
    return false;
}

int node_check_collected(struct connection *connection, const char *name)
{
    struct kho_map map = policy_map(connection);
    struct kho_map_node node;
    if (kho_map_auditor_count(&map) == 0 || !topology_find(connection->client, name, &node))
        return 0;

    bool collected = node.state == KHO_STATE_DRAINING
                         ? uncollected_bytes(connection, name, true) <= 0
                         : collection_advances(connection, name);
    return collected ? 0 : KHO_EAUDIT;
}

bool node_is_collected(struct connection *connection, const char *name)
{
    struct kho_map map = policy_map(connection);
    struct kho_map_node node;
    if (kho_map_auditor_count(&map) == 0 || !topology_find(connection->client, name, &node) ||
        node.state != KHO_STATE_DRAINING)
        return false;

    struct backlog backlog = {.node = name, .stat = STAT_audit_backlog_bytes};
    return backlog_read(&backlog, connection) == 0 && backlog.bytes == 0;
}

static void warn_if_uncollected(const struct rebalance *rebalance, const char *node,
                                bool has_auditor)
{
    struct small_text size;
    int64_t bytes = uncollected_bytes(rebalance->connection, node, has_auditor);
    if (bytes < 0)
        ops_warn(rebalance->observer,
                 "node %s has not said whether its audit log is collected: %s; keep its data "
                 "directory if the auditors need that log",
                 node, kho_strerror((int)bytes));
    else if (bytes > 0)
        ops_warn(rebalance->observer,
                 "%s of node %s's audit log have not been collected, and are now only in its "
                 "data directory; keep that directory if the auditors need them",
                 human_bytes((uint64_t)bytes, &size), node);
}

/* Advances the receipt until the node has recompacted its data, or an error blocks the erasure. */
static int await_recompaction(const struct rebalance *rebalance, const char *node,
                              struct receipt_call *call)
{
    struct connection *connection = rebalance->connection;
    struct ops_progress progress = {.what = "erase"};
    int status = 0;
    for (uint32_t pause_ms = POLL_MIN_MS;
         status == 0 && call->receipt->state == KHO_RECEIPT_OPEN && call->nodes[0].cause == 0;
         pause_ms = pause_ms < POLL_MAX_MS ? pause_ms + POLL_MIN_MS : pause_ms) {
        uint64_t left =
            connection_node_stat(connection, node, STAT_erasure_pending_bytes, STATUS_MS);

        /* The node reports only what is left, so the highest value so far serves as the total. */
        progress.total = left > progress.total ? left : progress.total;
        progress.bytes = progress.done = progress.total - left;
        ops_progress(rebalance->observer, &progress);

        connection_sleep(connection, pause_ms);
        status = receipt_call_advance(connection, call->receipt, KHO_ERASE_NOW, call);
    }

    ops_progress(rebalance->observer, NULL);

    /* The client has the CA, so a receipt stays unverified only if memory has run out. */
    if (status == 0 && call->receipt->state == KHO_RECEIPT_UNVERIFIED)
        return -ENOMEM;

    /* A node that has become unreachable may only be restarting, so it is not given up. */
    return status == 0 && call->nodes[0].wait == KHO_WAIT_UNREACHABLE ? KHO_EUNAVAILABLE : status;
}

/* Sets change->erased if the node has been erased. Returns 0 if the removal may go ahead. */
static int erase_node(const struct rebalance *rebalance, const struct kho_map_node *node,
                      struct kho_node_change *change)
{
    struct connection *connection = rebalance->connection;
    struct kho_map map = policy_map(connection);
    struct receipt_call call = {0};
    if (rules_counts(&map).level == KHO_SECURITY_OFF)
        return 0;

    bool has_auditor = kho_map_auditor_count(&map) > 0;

    /* No collector reads the log of a removed node. The check precedes the erasure, which is logged
     * too, so that an auditor who collects only now and then can satisfy it. A node that does not
     * respond passes, so that a dead one can be removed. */
    if (node->state == KHO_STATE_DRAINING && !rebalance->was_collected &&
        node_check_collected(connection, change->name) != 0)
        return KHO_EAUDIT;

    const struct kho_erasure erasure = {.node = change->name, .flags = KHO_ERASE_NOW};
    int status = receipt_call_erase(connection, &erasure, &call);

    /* If the erasure cannot begin, the node is removed without it. A timeout or a lack of memory
     * does not show that, so the command then fails. */
    if (call.receipt == NULL) {
        if (status == KHO_EUNAVAILABLE)
            ops_warn(rebalance->observer, "node %s cannot be erased, because it is unreachable",
                     change->name);
        return status == KHO_EDEADLINE || status == -ENOMEM ? status : 0;
    }

    if (status == 0)
        status = await_recompaction(rebalance, change->name, &call);
    if (status == 0 && call.receipt->state == KHO_RECEIPT_COMPLETE) {
        memcpy(change->erased, call.nodes[0].incarnation, sizeof change->erased);
        ops_warn(rebalance->observer, "node %s is erased: its files hold no records", change->name);
    } else if (status == 0) {
        ops_incomplete(rebalance->observer, "node %s cannot be erased: %s", change->name,
                       kho_strerror(call.nodes[0].cause));
    }

    if (status == 0)
        warn_if_uncollected(rebalance, change->name, has_auditor);
    receipt_call_fini(&call);
    return status;
}

static void warn_if_lost(const struct rebalance *rebalance, const uint8_t incarnation[16])
{
    struct kho_map map = policy_map(rebalance->connection);
    for (uint32_t i = 0; i < kho_map_lost_directory_count(&map); i++) {
        struct kho_lost_directory lost;
        kho_map_lost_directory(&map, i, &lost);
        if (memcmp(lost.incarnation, incarnation, sizeof lost.incarnation) == 0)
            ops_warn(rebalance->observer,
                     "the data directory of node %s may still hold records, so it keeps "
                     "every new receipt open; destroy it, and then run 'kho node destroyed %s%s'",
                     lost.node, shell_dashes(lost.node), lost.node);
    }
}

/* Turns a node that could be removed without a drain, such as a joining one, into a drained node,
 * and updates node->state. While it serves requests, it cannot be erased, and its audit log keeps
 * growing. This cancels a join at once, even if the removal must then wait for an auditor. */
static int mark_drained(struct rebalance *rebalance, struct kho_node_change removal,
                        struct kho_map_node *node)
{
    struct kho_map map = policy_map(rebalance->connection);
    if (node->state == KHO_STATE_DRAINING || rules_counts(&map).level == KHO_SECURITY_OFF)
        return 0;

    /* A dead node can be neither erased nor collected from, so it leaves in one step. */
    struct backlog backlog = {.node = removal.name, .stat = STAT_audit_bytes};
    if (backlog_read(&backlog, rebalance->connection) != 0)
        return 0;

    removal.stays_drained = 1;
    int status = rebalance_commit(rebalance, &removal);
    if (status != 0)
        return status;

    ops_warn(rebalance->observer, "node %s is drained, and receives no more records", removal.name);
    node->state = KHO_STATE_DRAINING;
    return 0;
}

int node_erase_and_remove(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    KHO_ASSERT(wanted->verb == KHO_NODE_REMOVE);
    struct kho *client = rebalance->connection->client;
    struct kho_node_change removal = *wanted;
    struct kho_map_node node;

    /* A plan makes the checks of the steps below, but takes none of them. */
    if (wanted->plan) {
        int status = rebalance_commit(rebalance, wanted);
        return status != 0 ? status : node_check_collected(rebalance->connection, wanted->name);
    }

    if (!topology_find(client, wanted->name, &node))
        return rebalance_commit(rebalance, &removal);

    rebalance->change.partitions_left = 0;
    int status = mark_drained(rebalance, removal, &node);
    uint32_t left_by_cancellation = rebalance->change.partitions_left;

    if (status == 0)
        status = erase_node(rebalance, &node, &removal);
    if (status == 0)
        status = rebalance_commit(rebalance, &removal);
    if (status != 0)
        return status;

    /* Only the change that cancels a round counts the partitions that must still move. */
    rebalance->change.partitions_left += left_by_cancellation;
    warn_if_lost(rebalance, node.incarnation);
    return 0;
}

int node_remove_if_collected(struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    KHO_ASSERT(wanted->verb == KHO_NODE_REMOVE && !wanted->plan);
    struct kho_map map = policy_map(rebalance->connection);
    if (kho_map_auditor_count(&map) > 0 &&
        uncollected_bytes(rebalance->connection, wanted->name, true) > 0)
        return KHO_EAUDIT;

    return rebalance_commit(rebalance, wanted);
}
