/* node_change.c: see node_change.h. */
#include "client/tools/ops/membership/node_change.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/cluster/removed_nodes.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/erasure/node_erase.h"
#include "client/tools/ops/membership/authority.h"
#include "client/tools/ops/membership/change_error.h"

enum { MACHINES_QUERY_MS = 2000 };

int node_address_check(const char *text, struct ops_error *error)
{
    struct address address;
    const char *problem = address_parse(text, strlen(text), &address);
    if (problem != NULL)
        return ops_fail(error, OPS_EUSAGE, "invalid address '%s': %s", text, problem);
    if ((problem = address_unusable(address.host)) != NULL)
        return ops_fail(error, OPS_EUSAGE,
                        "%s %s; give the address at which other machines reach the node", text,
                        problem);
    return 0;
}

void node_address_warn(struct kho *client, const char *address, const struct ops_observer *observer)
{
    char *all = topology_addresses(client);
    topology_warn_loopback_names(address, all, observer);
    free(all);
}

struct unreachable_query {
    struct waited_status waited;
    char *names;
};

static void unreachable_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                           size_t count, void *arg)
{
    struct unreachable_query *query = arg;
    for (size_t i = 0; status == 0 && i < count; i++)
        if (nodes[i].status != 0)
            name_list_add(&query->names, nodes[i].name);
    waited_status_cb(client, status, &query->waited);
}

int node_list_unreachable(struct connection *connection, char **ret_names)
{
    struct unreachable_query query = {.names = NULL};
    int rc = kho_status(connection->client, connection->deadline_ms, unreachable_cb, &query);
    rc = connection_await(connection, rc, &query.waited);
    if (rc == 0)
        *ret_names = query.names;
    return rc;
}

/* If the new node of an add or replace is already in the map, the library assumes that the same
 * command is being run again, and leaves the node's entry unchanged. This function checks that the
 * entry matches the command. Returns 0 if it does, if the node is not in the map yet, or if the
 * change makes a draining node join again. Otherwise the error names each difference. */
static int check_repeated_add(const struct connection *connection,
                              const struct kho_node_change *wanted, struct ops_error *error)
{
    const char *name = wanted->replacement != NULL ? wanted->replacement : wanted->name;
    struct kho_map_node node;
    struct address address;
    if ((wanted->verb != KHO_NODE_ADD && wanted->verb != KHO_NODE_REPLACE) ||
        rebalance_keeps_name(wanted) || wanted->address == NULL ||
        !topology_find(connection->client, name, &node) ||
        address_parse(wanted->address, strlen(wanted->address), &address) != NULL)
        return 0;

    /* In a replacement, `wanted->name` is the old node, which an earlier run may have removed. In
     * an add, it is the node that was just found. */
    bool old_missing = !topology_has_node(connection->client, wanted->name);
    bool draining = node.state == KHO_STATE_DRAINING;
    if (draining && !old_missing)
        return 0; /* The change makes the draining node join again, with the new settings. */

    bool other_address = !address_equal(node.address, node.port, address.host, address.port);
    bool other_zone = wanted->zone != NULL && strcmp(wanted->zone, node.zone) != 0;
    bool other_weight = wanted->weight != 0 && wanted->weight != node.weight;
    if (!draining && !other_address && !other_zone && !other_weight)
        return 0;

    /* If the authority has not confirmed the map, the differences may come from an outdated one. */
    if (connection->refresh_error != 0)
        return ops_fail(error, connection->refresh_error, "node %s: %s", name,
                        kho_strerror(connection->refresh_error));

    struct ops_error differences = {.status = 0};
    if (draining)
        ops_detail(&differences,
                   "node %s is already in the map, but it is draining; 'kho node undrain %s%s' "
                   "cancels that",
                   name, shell_dashes(name), name);
    if (other_address)
        ops_detail(&differences,
                   "node %s is already in the map, but at %s, not %s; choose another name, or run "
                   "'kho node set-address %s%s %s' if it has moved",
                   name, address_format(node.address, node.port, &(struct address_text){0}),
                   wanted->address, shell_dashes(name), name, wanted->address);
    if (other_zone)
        ops_detail(&differences,
                   "node %s is already in the map, but its zone is '%s', not '%s'; 'kho node "
                   "set-zone %s%s %s' changes it",
                   name, node.zone, wanted->zone, shell_dashes(*name == '-' ? name : wanted->zone),
                   name, wanted->zone);
    if (other_weight)
        ops_detail(&differences,
                   "node %s is already in the map, but its weight is %u, not %u; 'kho node "
                   "set-weight %s%s %u' changes it",
                   name, node.weight, wanted->weight, shell_dashes(name), name, wanted->weight);

    /* Unless the old node is missing, the first difference becomes the error's message. */
    char *rest = differences.details;
    int rc = old_missing ? ops_no_node(error, wanted->name)
                         : ops_fail(error, -EEXIST, "%s", strsep(&rest, "\n"));
    while (rest != NULL && *rest != '\0')
        ops_detail(error, "%s", strsep(&rest, "\n"));
    return rc;
}

/* Checks each node of the change, because the library cannot say which name is invalid. */
static int check_nodes(struct rebalance *rebalance, const struct kho_node_change *wanted,
                       struct ops_error *error)
{
    int rc = check_repeated_add(rebalance->connection, wanted, error);
    while (rc == 0 && (wanted = wanted->next) != NULL)
        rc = kho_principal_name_valid(wanted->name)
                 ? check_repeated_add(rebalance->connection, wanted, error)
                 : change_error_describe(rebalance, wanted,
                                         wanted->verb == KHO_NODE_ADD ? -EINVAL : -ENOENT, error);
    return rc;
}

/* Returns true if the drain names an unknown node, or would leave too few. */
static bool drain_is_invalid(struct connection *connection, struct kho_node_change drain)
{
    struct rebalance trial = {.connection = connection, .accept_full = true};
    drain.plan = 1;
    int rc = rebalance_run(&trial, &drain);
    return rc == -ENOENT || rc == -EINVAL;
}

/* If the drain includes the map authority, and another node can take over, makes that node the
 * authority. It uses force unless an ordinary handover works. */
static int replace_lost_authority(const struct rebalance *rebalance,
                                  const struct kho_node_change *drain, struct ops_error *error)
{
    struct connection *connection = rebalance->connection;
    struct rebalance handover = {.connection = connection, .observer = rebalance->observer};
    struct kho_map_node node;
    if (!authority_is_drained(connection->client, drain) ||
        !authority_successor(connection->client, drain, &node))
        return 0;

    /* A drain that is about to be refused must not move an authority that works. */
    if (connection->refresh_error == 0 && drain_is_invalid(connection, *drain))
        return 0;

    /* If the authority has not responded, all drained nodes are declared lost, because they may be
     * the majority. Otherwise the list stays empty, which allows an ordinary handover. */
    char *lost = NULL;
    for (; drain != NULL && connection->refresh_error != 0; drain = drain->next)
        name_list_add(&lost, drain->name);
    const struct kho_node_change change = {
        .verb = KHO_NODE_SET_AUTHORITY, .name = node.name, .force = 1, .lost = lost};
    int rc = node_change_run(&handover, change, error);
    free(lost);

    if (rc == 0)
        connection_refresh(connection);
    return rc;
}

/* Fails if a removal names a node that is neither in the confirmed map nor known to have left. */
static int check_removed_names(struct connection *connection, const struct kho_node_change *removal,
                               struct ops_error *error)
{
    int rc = 0;
    for (; rc == 0 && removal != NULL; removal = removal->next)
        if (connection->refresh_error == 0 && !topology_has_node(connection->client, removal->name))
            rc = removed_nodes_check(connection, removal->name, error);
    return rc;
}

/* Returns true if a partition of the client's map has a replica on the node. */
static bool holds_partitions(struct kho *client, const char *name)
{
    struct kho_map map;
    struct kho_map_node node;
    struct kho_map_partition partition;
    if (!topology_map(client, &map))
        return false;

    for (uint32_t p = 0; p < map.partitions; p++) {
        kho_map_partition(&map, p, &partition);
        for (unsigned i = 0; i < partition.count; i++) {
            kho_map_node(&map, partition.nodes[i], &node);
            if (strcmp(node.name, name) == 0)
                return true;
        }
    }
    return false;
}

static bool is_joining(struct kho *client, const char *name)
{
    struct kho_map_node node;
    return topology_find(client, name, &node) && node.state == KHO_STATE_JOINING;
}

/* Fails if one of several nodes would be refused, because an earlier node's removal cannot be taken
 * back. */
static int check_removable(struct rebalance *rebalance, const struct kho_node_change *wanted,
                           struct ops_error *error)
{
    struct connection *connection = rebalance->connection;
    bool cancels_join = false;
    for (const struct kho_node_change *one = wanted; one != NULL; one = one->next) {
        if (is_joining(connection->client, one->name))
            cancels_join = true;
        else if (holds_partitions(connection->client, one->name))
            return change_error_describe(rebalance, one,
                                         connection_final_status(connection, -EBUSY), error);
    }

    /* The cancellation of a join waits for no auditor. Lost nodes would only delay the check, and a
     * plan makes it later. */
    if (cancels_join || wanted->force || wanted->plan)
        return 0;
    for (const struct kho_node_change *one = wanted; one != NULL; one = one->next)
        if (node_check_collected(connection, one->name) != 0)
            return change_error_describe(rebalance, one, KHO_EAUDIT, error);
    return 0;
}

/* Removes the nodes one by one, because each is erased first. No data moves in between. */
static int remove_each(struct rebalance *rebalance, const struct kho_node_change *wanted,
                       struct ops_error *error)
{
    KHO_ASSERT(wanted->verb == KHO_NODE_REMOVE);
    struct ops_error failure, last_failure = {.status = 0};
    bool unchanged = true;
    int rc = check_removable(rebalance, wanted, error);
    if (rc != 0)
        return rc;

    /* The remaining nodes log the map of each removal. Their logs are checked before the first one,
     * so that an auditor who collects only now and then can satisfy the whole command. */
    bool *collected = NULL;
    size_t count = 0, index = 0;
    for (const struct kho_node_change *one = wanted; one != NULL; one = one->next)
        *ARRAY_PUSH(collected, count) =
            !wanted->plan && !wanted->force && node_is_collected(rebalance->connection, one->name);

    for (const struct kho_node_change *one = wanted; rc == 0 && one != NULL; one = one->next) {
        rebalance->was_collected = collected[index++];
        const struct kho_node_change removal = {.verb = KHO_NODE_REMOVE,
                                                .name = one->name,
                                                .force = wanted->force,
                                                .plan = wanted->plan};
        rc = node_change_run(rebalance, removal, &failure);
        unchanged &= rebalance->unchanged;
        if (rc != 0)
            last_failure = failure;

        /* A node that waits for its auditor must not keep the joins of the others going. */
        if (rc == KHO_EAUDIT)
            rc = 0;
    }

    free(collected);
    rebalance->was_collected = false;
    rebalance->unchanged = unchanged;
    if (last_failure.status != 0 && error != NULL)
        *error = last_failure;
    return last_failure.status;
}

int node_change_run(struct rebalance *rebalance, struct kho_node_change wanted,
                    struct ops_error *error)
{
    struct connection *connection = rebalance->connection;
    bool keeps_name = rebalance_keeps_name(&wanted);

    /* A mistyped name must neither let other nodes be removed, nor wait for a rebalance. */
    int rc = wanted.verb == KHO_NODE_REMOVE ? check_removed_names(connection, &wanted, error) : 0;
    if (rc != 0)
        return rc;
    if (wanted.verb == KHO_NODE_REMOVE && wanted.next != NULL)
        return remove_each(rebalance, &wanted, error);

    /* These changes must work although the map has outdated addresses, so search for the nodes
     * first. */
    if (wanted.verb == KHO_NODE_SET_ADDRESS || wanted.verb == KHO_NODE_SET_AUTHORITY || keeps_name)
        peers_locate(connection, wanted.address);

    /* A query of all nodes lets each report its machine before the placement is computed. */
    if (wanted.verb == KHO_NODE_REBALANCE)
        connection_node_stat(connection, "", STAT_epoch, MACHINES_QUERY_MS);

    rc = check_nodes(rebalance, &wanted, error);
    if (rc == 0 && wanted.force && wanted.verb == KHO_NODE_SET_AUTHORITY)
        rc = authority_check_force(connection, &wanted, rebalance->observer, error);
    else if (rc == 0 && wanted.force && !wanted.plan)
        rc = replace_lost_authority(rebalance, &wanted, error);
    if (rc != 0)
        return rc;

    /* Note this before the change, which adds the replacement to the map. */
    bool replacement_in_map = wanted.replacement != NULL && !keeps_name &&
                              topology_has_node(connection->client, wanted.replacement);
    rc = rebalance_run(rebalance, &wanted);

    /* If the admin has declared the authority lost, nobody can confirm the map, and errors that
     * depend on the map are reported as they are. */
    bool authority_lost =
        wanted.force && (wanted.verb == KHO_NODE_SET_AUTHORITY ||
                         (wanted.plan && authority_is_drained(connection->client, &wanted)));
    if (!authority_lost)
        rc = connection_final_status(connection, rc);

    /* A plan commits nothing, so only the last refresh shows whether the authority would
     * respond. */
    if (rc == 0 && wanted.plan && !authority_lost)
        rc = connection->refresh_error;

    /* A replacement ends with the removal of the old node, which its plan has not tried. */
    if (rc == 0 && wanted.plan && wanted.verb == KHO_NODE_REPLACE && !keeps_name)
        rc = node_check_collected(connection, wanted.name);

    /* An earlier run of the same command may already have removed the node. */
    if (rc == -ENOENT && (wanted.verb == KHO_NODE_REMOVE || replacement_in_map)) {
        rc = removed_nodes_check(connection, wanted.name, error);
        if (rc != 0)
            return rc;

        ops_warn(rebalance->observer, "node %s has already been removed", wanted.name);
        rebalance->unchanged = true;
        return 0;
    }

    if (rc == KHO_EMAP && replacement_in_map)
        return ops_fail(
            error, rc,
            "node %s is already in the map and has its own records, so it cannot replace %s; name "
            "a new node, or move the data to all other nodes with 'kho node drain %s%s'",
            wanted.replacement, wanted.name, shell_dashes(wanted.name), wanted.name);
    return change_error_describe(rebalance, &wanted, rc, error);
}

static void warn_moved(struct kho *client, const struct ops_observer *observer)
{
    struct peers peers = peers_get(client);
    struct ops_error moved = {.status = 0};
    peers_explain_moved(&peers, &moved);
    for (char *rest = moved.details; rest != NULL && *rest != '\0';)
        ops_warn(observer, "%s", strsep(&rest, "\n"));
    free(peers.errors);
}

void node_change_warn(const struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    const struct ops_observer *observer = rebalance->observer;
    struct kho *client = rebalance->connection->client;
    struct kho_cluster_info info;
    struct kho_map_node node;

    /* Without this warning, replicas could share a zone unnoticed until that zone fails. */
    unsigned zones = topology_zone_count(client);
    if ((wanted->zone != NULL || wanted->replicas != 0 || wanted->verb == KHO_NODE_DRAIN) &&
        kho_cluster(client, &info) == 0 && zones < info.replicas)
        ops_warn(observer,
                 "the nodes are now in %u zone%s, but each record has %u replicas; replicas that "
                 "share a zone fail together",
                 zones, plural(zones), info.replicas);

    /* The search before the change may have found further nodes at new addresses. */
    if (rebalance->connection->located)
        warn_moved(client, observer);
    if (wanted->verb == KHO_NODE_SET_ADDRESS) {
        topology_warn_addresses(client, observer);

        /* If the new address has an empty data directory, this change has also readmitted the
         * node. */
        if (!rebalance->unchanged && topology_find(client, wanted->name, &node) &&
            node.readmitted == rebalance->change.epoch)
            ops_warn(observer, "node %s is readmitted and empty; run 'kho repair' now", node.name);
    }

    if (rebalance->change.partitions_left > 0)
        ops_warn(observer,
                 "%u partitions are not placed as the weights and zones require; 'kho cluster "
                 "rebalance' moves them",
                 rebalance->change.partitions_left);
}

double node_change_seconds(const struct rebalance *rebalance, const struct kho_node_change *wanted)
{
    if (rebalance->max_rate == KHO_RATE_UNLIMITED)
        return -1;
    const struct kho_node_change_result *plan = &rebalance->change;
    bool restores = rebalance_keeps_name(wanted) ||
                    plan->partitions_at_risk >= (uint64_t)plan->partitions + plan->partitions_left;
    return rebalance_seconds((double)plan->bytes,
                             topology_fewest_shards(rebalance->connection->client), restores,
                             rebalance->max_rate);
}

int node_readmit(struct connection *connection, const char *name, struct ops_error *error)
{
    struct waited_status waited = {.done = false};
    int rc = kho_node_readmit(connection->client, name, connection->deadline_ms, waited_status_cb,
                              &waited);
    if (rc == 0)
        rc = connection_final_status(connection, connection_await(connection, rc, &waited));

    if (rc == -ENOENT)
        return ops_no_node(error, name);
    if (rc == -EALREADY)
        return ops_fail(error, rc,
                        "node %s already has the data directory that the map names; there is "
                        "nothing to readmit",
                        name);
    if (rc == -EEXIST)
        return ops_fail(
            error, rc,
            "another node of the map responds at the address of %s; do not reinitialise it, "
            "but record the address of each node with 'kho node set-address NAME HOST:PORT', or "
            "mount its own disk if 'kho status' says so",
            name);
    if (rc == KHO_EINCARNATION)
        return ops_fail(
            error, rc,
            "node %s runs on a data directory that has held records, which may have been "
            "deleted since; stop it, create a new directory with 'kho-node init', start it "
            "there, and readmit it again",
            name);
    if (rc == KHO_EUNAVAILABLE)
        return ops_fail(
            error, rc,
            "node %s or a majority of the nodes is unreachable; start them, or run 'kho "
            "node replace %s%s %s HOST:PORT' if the new data directory is at another address",
            name, shell_dashes(name), name, name);
    if (rc != 0)
        return ops_fail(error, rc, "node %s: %s", name, peers_strerror(connection->client, rc));
    return 0;
}
