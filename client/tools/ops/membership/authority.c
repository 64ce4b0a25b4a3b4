/* authority.c: see authority.h. */
#include "client/tools/ops/membership/authority.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/cluster/topology.h"

enum { AUTHORITY_STATUS_MS = 2000 };

int authority_move(struct connection *connection, const struct kho_set_authority *move,
                   struct ops_error *error)
{
    struct waited_status waited = {.done = false};
    struct kho_cluster_info info;
    const char *node = move->node;
    int rc = kho_set_authority(connection->client, move, connection->deadline_ms, waited_status_cb,
                               &waited);
    if (rc == 0)
        rc = connection_final_status(connection, connection_await(connection, rc, &waited));
    if (rc == 0)
        return 0;

    if (rc == -ENOENT && node != NULL)
        return ops_no_node(error, node);
    if (rc == KHO_EUNAVAILABLE && node != NULL) {
        /* The status does not say whether the handover was committed, but the client's map does. */
        if (kho_cluster(connection->client, &info) == 0 && !info.in_etcd)
            return ops_fail(error, rc,
                            "node %s is now the map authority, but a majority is unreachable; "
                            "clients send the new map to those nodes when they are back",
                            info.authority);
        return ops_fail(error, rc, "node %s does not respond, so the map authority is unchanged",
                        node);
    }
    if (rc == -EINVAL && node != NULL)
        return ops_fail(error, rc,
                        "node %s cannot become the map authority while it is joining or draining",
                        node);

    if (rc == KHO_EETCD)
        ops_fail(error, rc,
                 "this change needs the address of etcd; give it with --etcd or KHO_ETCD");
    else
        ops_fail(error, rc, "cannot change the map authority: %s", kho_strerror(rc));

    if (node != NULL && (move->force || rc == KHO_EETCDMAP))
        ops_detail(error, "only etcd can hand over to a node, even with --force; if etcd is lost "
                          "or stolen, start an empty one, and first run 'kho cluster set-authority "
                          "etcd --force' with its address");
    else if (rc == KHO_EETCDMAP)
        ops_detail(
            error,
            "if etcd's data is permanently lost, add --force to continue with the nodes' map");
    return rc;
}

int authority_move_to_etcd(const struct target *target, struct ops_error *error)
{
    const struct kho_set_authority to_etcd = {0};
    struct connection *connection = NULL;
    int rc = connection_create(target, &connection, error);
    if (rc == 0)
        rc = authority_move(connection, &to_etcd, error);
    connection_close(connection);
    return rc;
}

static bool drains(const struct kho_node_change *change, const char *name)
{
    for (; change != NULL && change->verb == KHO_NODE_DRAIN; change = change->next)
        if (strcmp(change->name, name) == 0)
            return true;
    return false;
}

bool authority_is_drained(struct kho *client, const struct kho_node_change *change)
{
    struct kho_cluster_info info;
    return kho_cluster(client, &info) == 0 && !info.in_etcd && drains(change, info.authority);
}

bool authority_successor(struct kho *client, const struct kho_node_change *change,
                         struct kho_map_node *ret_node)
{
    struct kho_map map;
    struct peers peers = peers_get(client);
    uint32_t count = topology_map(client, &map) ? map.node_count : 0;
    bool found = false;
    for (uint32_t i = 0; i < count && !found; i++) {
        kho_map_node(&map, i, ret_node);
        found = i != map.authority && ret_node->state == KHO_STATE_UP &&
                peers_find(&peers, ret_node->name) == NULL && !drains(change, ret_node->name);
    }
    free(peers.errors);
    return found;
}

/* Checks that each node that is said to be lost is in the map, and is not the new authority. */
static int check_lost_names(struct kho *client, const struct kho_node_change *wanted,
                            struct ops_error *error)
{
    char *names = abort_if_null(strdup(wanted->lost)), *rest = names;
    int rc = 0;
    for (const char *name; rc == 0 && (name = strsep(&rest, ",")) != NULL;)
        if (*name != '\0' && !topology_has_node(client, name))
            rc = ops_fail(error, OPS_ENONODE, "--lost: the cluster has no node named '%s'", name);
        else if (strcmp(name, wanted->name) == 0)
            rc = ops_fail(error, OPS_EUSAGE,
                          "--lost lists %s, which would become the map authority; name a running "
                          "node as the authority, and list only the lost ones",
                          name);
    free(names);
    return rc;
}

/* Fails if the map authority was found running at another address. */
static int check_not_moved(struct kho *client, struct ops_error *error)
{
    struct kho_cluster_info info;
    struct peers peers = peers_get(client);
    const struct kho_peer_error *authority =
        kho_cluster(client, &info) == 0 ? peers_find(&peers, info.authority) : NULL;
    bool moved = authority != NULL && authority->found_at[0] != '\0';

    if (moved)
        ops_fail(
            error, OPS_EFAILED,
            "the map authority, node %s, is not lost: it is running at %s; record that with 'kho "
            "node set-address %s%s %s'",
            authority->name, authority->found_at, shell_dashes(authority->name), authority->name,
            authority->found_at);
    free(peers.errors);
    return moved ? OPS_EFAILED : 0;
}

static void authority_status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                                size_t count, void *arg)
{
    struct waited_status *waited = arg;
    struct kho_cluster_info info;
    *waited = (struct waited_status){.done = true, .status = KHO_EAUTHORITYUNREACHABLE};
    if (status != 0 || kho_cluster(client, &info) != 0)
        return;
    for (size_t i = 0; i < count; i++)
        if (strcmp(nodes[i].name, info.authority) == 0 && node_healthy(&nodes[i]))
            waited->status = 0;
}

/* Returns true if the map authority responds and is healthy. An unhealthy one, such as one whose
 * disk is read-only, may be unable to commit a handover. */
static bool authority_is_healthy(struct connection *connection)
{
    struct waited_status waited = {.done = false};
    if (connection->refresh_error != 0)
        return false;
    int rc = kho_status(connection->client, kho_min(connection->deadline_ms, AUTHORITY_STATUS_MS),
                        authority_status_cb, &waited);
    return connection_await(connection, rc, &waited) == 0;
}

int authority_check_force(struct connection *connection, struct kho_node_change *wanted,
                          const struct ops_observer *observer, struct ops_error *error)
{
    int rc = wanted->lost != NULL ? check_lost_names(connection->client, wanted, error) : 0;
    if (rc == 0)
        rc = check_not_moved(connection->client, error);
    if (rc != 0)
        return rc;

    /* Force can lead to two different maps, so it is kept only if the admin has named lost nodes,
     * or if the authority may be unable to hand over. */
    wanted->force = wanted->lost != NULL || !authority_is_healthy(connection);
    if (wanted->force)
        ops_warn(
            observer,
            "--force: the previous map authority must be permanently lost; if it still runs "
            "anywhere, it can commit a different map, and services that use it fail until 'kho "
            "repair' reaches both sides");
    else
        ops_warn(
            observer,
            "--force is ignored because the map authority responds; this is an ordinary handover");
    return 0;
}
