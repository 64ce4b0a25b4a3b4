/* stop_check.c: see stop_check.h. The check makes a test write (the probe), because a node notices
 * a hanging disk only when it uses the disk. */
#include "client/tools/ops/membership/stop_check.h"

#include <stdlib.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/health/probe.h"
#include "client/tools/ops/health/slow_disk.h"
#include "client/tools/ops/health/survey.h"

enum { POLL_MS = 100 };
/* A node that has just started expects its clients for 3 s, even if it has none. */
enum { HANDSHAKES_WAIT_MIN_MS = 5000 };

bool stop_check_names(const struct stop_check *check, const struct snapshot_node *node)
{
    for (size_t i = 0; node != NULL && i < check->count; i++)
        if (strcmp(check->names[i], node->name) == 0)
            return true;
    return false;
}

/* Surveys the cluster as if the named nodes and those in the check's lists were stopping. */
static int query(const struct stop_check *check, struct snapshot **ret_snapshot)
{
    char *stopping = NULL;
    for (size_t i = 0; i < check->count; i++)
        name_list_add(&stopping, check->names[i]);
    if (check->connecting != NULL)
        name_list_add(&stopping, check->connecting);
    if (check->unproven != NULL)
        name_list_add(&stopping, check->unproven);
    if (check->slow != NULL)
        name_list_add(&stopping, check->slow);

    const struct kho_health_options options = {.stopping = stopping};
    int rc = survey_nodes(check->connection, &options, ret_snapshot);
    free(stopping);
    return rc;
}

static bool keeps_quorums(const struct snapshot *snapshot)
{
    return snapshot->availability.partitions_lost_if_stopped == 0 &&
           snapshot->availability.partitions_unavailable == 0;
}

/* Surveys the cluster as if the nodes in *list, one of the check's lists, were stopping too. Clears
 * the list if the quorums do not need those nodes. */
static int keep_if_needed(struct stop_check *check, char **list)
{
    struct snapshot *without = NULL;
    if (*list == NULL)
        return 0;

    int rc = query(check, &without);
    if (rc == 0 && keeps_quorums(without)) {
        free(*list);
        *list = NULL;
    }
    snapshot_destroy(without);
    return rc;
}

/* Replaces the check's survey with a new one, and clears the lists. */
static int query_again(struct stop_check *check)
{
    stop_check_fini(check);
    int rc = query(check, &check->snapshot);
    KHO_ASSERT(rc != 0 || check->snapshot != NULL);
    return rc;
}

/* Returns true if a named node responds. Otherwise no client depends on them anyway. */
static bool stops_responder(const struct stop_check *check)
{
    LIST_EACH (node, check->snapshot->nodes)
        if (stop_check_names(check, node) && node->status == 0)
            return true;
    return false;
}

/* Waits until the clients are connected to the remaining nodes, or until the deadline. A restarted
 * node responds to this check long before thousands of clients have completed their handshakes with
 * it. Lists in check->connecting the nodes that stay behind, if the quorums need them. */
static int await_handshakes(struct stop_check *check)
{
    struct connection *connection = check->connection;
    uint64_t until_ms =
        uv_now(&connection->loop) + kho_max(connection->deadline_ms, HANDSHAKES_WAIT_MIN_MS);

    while (keeps_quorums(check->snapshot) && stops_responder(check)) {
        LIST_EACH (node, check->snapshot->nodes)
            if (node->stats[STAT_handshakes_behind] != 0 && !stop_check_names(check, node))
                name_list_add(&check->connecting, node->name);

        int rc = keep_if_needed(check, &check->connecting);
        if (rc != 0 || check->connecting == NULL || uv_now(&connection->loop) >= until_ms)
            return rc;

        connection_sleep(connection, POLL_MS);
        rc = query_again(check);
        if (rc != 0)
            return rc;
    }
    return 0;
}

/* Returns how many writes the node counts as successful, which means that they are durable. */
static uint64_t writes_committed(const struct snapshot_node *node)
{
    return node != NULL ? node->metrics.operations[WIRE_OPERATION_WRITE].requests[KHO_REQUEST_OK]
                        : 0;
}

/* Queries the nodes again. Lists in check->unproven the nodes that will keep running and claim to
 * accept writes, but have committed none since `before`. Clears the list if the quorums do not need
 * those nodes, or if kho_flush() has confirmed that all replicas have the test write. */
static int find_unproven(struct stop_check *check, const struct snapshot *before)
{
    struct snapshot *without = NULL;
    int rc = query_again(check);
    if (rc != 0)
        return rc;

    LIST_EACH (node, check->snapshot->nodes)
        if (!stop_check_names(check, node) && node->health.can_write &&
            node->health.partitions > 0 &&
            writes_committed(node) <= writes_committed(snapshot_node(before, node->name)))
            name_list_add(&check->unproven, node->name);
    if (check->unproven == NULL || !keeps_quorums(check->snapshot))
        return 0;

    /* This survey also counts the unproven nodes as stopped. */
    rc = query(check, &without);
    if (rc == 0 && (keeps_quorums(without) || (check->flush.done && check->flush.status == 0))) {
        free(check->unproven);
        check->unproven = NULL;
    }
    snapshot_destroy(without);
    return rc;
}

/* Makes a test write, and waits until enough nodes have committed it, or until the deadline. */
static int prove_writes(struct stop_check *check)
{
    struct connection *connection = check->connection;
    struct snapshot *before = check->snapshot;

    /* The creation may report an error although the collection exists afterwards, so look again. */
    if (!connection_has_collection(connection, HEALTH_COLLECTION) &&
        connection_create_collection(connection, HEALTH_COLLECTION) != 0 &&
        !connection_has_collection(connection, HEALTH_COLLECTION)) {
        check->probe_failed = true;
        return 0;
    }

    probe_run(connection, before, connection->deadline_ms);
    check->probe_failed = before->probe.outcome != PROBE_PASSED;

    /* Detach `before`, because find_unproven() frees the check's snapshot. */
    check->snapshot = NULL;
    uint64_t until_ms = uv_now(&connection->loop) + connection->deadline_ms;

    /* The probe ends with a quorum. The flush completes once all replicas have its writes, and
     * find_unproven() looks at its result. */
    int rc =
        kho_flush(connection->client, connection->deadline_ms, waited_status_cb, &check->flush);
    for (; rc == 0; connection_sleep(connection, POLL_MS)) {
        rc = find_unproven(check, before);
        if (rc != 0 || check->unproven == NULL || !keeps_quorums(check->snapshot) ||
            uv_now(&connection->loop) >= until_ms)
            break;
    }

    snapshot_destroy(before);
    return rc;
}

/* Returns true if a named node accepts writes. Otherwise stopping them slows no write down. */
static bool stops_writer(const struct stop_check *check)
{
    LIST_EACH (node, check->snapshot->nodes)
        if (stop_check_names(check, node) && node->health.can_write)
            return true;
    return false;
}

/* Lists in check->slow the remaining nodes with slow disks, if the quorums need them. */
static int find_slow(struct stop_check *check)
{
    slow_disks_find(check->connection, check->snapshot);
    LIST_EACH (node, check->snapshot->nodes)
        if (node->disk_slow && !stop_check_names(check, node))
            name_list_add(&check->slow, node->name);
    return keep_if_needed(check, &check->slow);
}

/* Returns true if the reserved collection exists, or if the map can be changed to create it. */
static bool can_probe(const struct stop_check *check)
{
    const struct snapshot_node *authority = check->snapshot->authority;
    return connection_has_collection(check->connection, HEALTH_COLLECTION) ||
           (authority != NULL && authority->health.can_write);
}

int stop_check_run(struct stop_check *check, struct connection *connection,
                   const char *const *names, size_t count, struct stop_check_options options,
                   struct ops_error *error)
{
    *check = (struct stop_check){.connection = connection, .names = names, .count = count};
    int rc = query(check, &check->snapshot);

    /* The query has brought the client's map up to date, so the names are checked after it. */
    for (size_t i = 0; i < count; i++)
        if (!topology_has_node(connection->client, names[i]))
            return ops_no_node(error, names[i]);

    if (rc == 0 && options.probe && !KHO_MUTATION(handshakes_not_awaited))
        rc = await_handshakes(check);

    /* A node can respond to queries while its disk hangs or is slow. Only a write shows that the
     * remaining nodes can form the quorums. */
    check->probed = rc == 0 && options.probe && check->connecting == NULL &&
                    keeps_quorums(check->snapshot) && can_probe(check);
    if (check->probed)
        rc = prove_writes(check);
    bool proven = check->probed && !check->probe_failed && check->unproven == NULL;
    if (rc == 0 && proven && stops_writer(check))
        rc = find_slow(check);
    if (rc != 0)
        return survey_fail(connection, rc, error);

    /* A node whose files were removed could not start again, so its records must be saved first. */
    for (size_t i = 0; i < count && !options.accept_lost_files; i++) {
        const struct snapshot_node *node = snapshot_node(check->snapshot, names[i]);
        if (node != NULL && node->stats[STAT_files_lost] != 0 && node->health.partitions > 0)
            check->files_lost = names[i];
    }

    check->ok = keeps_quorums(check->snapshot) && check->unproven == NULL && !check->probe_failed &&
                check->files_lost == NULL && check->slow == NULL && check->connecting == NULL;
    return 0;
}

void stop_check_fini(struct stop_check *check)
{
    snapshot_destroy(check->snapshot);
    free(check->connecting);
    free(check->unproven);
    free(check->slow);
    check->snapshot = NULL;
    check->connecting = check->unproven = check->slow = NULL;
}
