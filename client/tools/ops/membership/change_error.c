/* change_error.c: see change_error.h. */
#include "client/tools/ops/membership/change_error.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/cluster/stranded.h"
#include "client/tools/ops/cluster/topology.h"
#include "client/tools/ops/membership/authority.h"

static bool is_zone(const char *zone)
{
    size_t len = strlen(zone);
    for (size_t i = 0; i < len; i++)
        if (zone[i] < 0x21 || zone[i] > 0x7E)
            return false;
    return len <= 32;
}

/* Explains what -EINVAL means for this kind of change. */
static int describe_invalid(const struct kho_node_change *wanted, struct ops_error *error)
{
    const char *name = wanted->name != NULL ? wanted->name : "";
    if (wanted->zone != NULL && !is_zone(wanted->zone))
        return ops_fail(
            error, OPS_EUSAGE,
            "invalid zone name '%s': use up to 32 printable ASCII characters, without spaces",
            wanted->zone);

    switch (wanted->verb) {
    case KHO_NODE_DRAIN:
    case KHO_NODE_REMOVE:
        return ops_fail(
            error, OPS_EFAILED,
            "node %s cannot leave: fewer nodes would remain than each record has replicas; use "
            "'kho node replace %s%s NEW HOST:PORT' instead",
            name, shell_dashes(name), name);
    case KHO_NODE_SET_AUTHORITY:
        return ops_fail(error, OPS_EFAILED,
                        "node %s cannot become the map authority while it is joining or draining",
                        name);
    case KHO_NODE_UNDRAIN:
    case KHO_NODE_SET:
    case KHO_NODE_REBALANCE:
        return ops_fail(
            error, OPS_EFAILED,
            "fewer nodes accept records than each record has replicas; add a node ('kho node add') "
            "or cancel a drain ('kho node undrain')");
    default:
        return ops_fail(error, OPS_EUSAGE, "invalid node name '%s': use 1 to 32 of a-z, 0-9, '-'",
                        wanted->replacement != NULL ? wanted->replacement : name);
    }
}

static int describe_status(struct rebalance *rebalance, const struct kho_node_change *wanted,
                           int rc, struct ops_error *error)
{
    const char *name = wanted->name != NULL ? wanted->name : "";
    bool sets_address = wanted->verb == KHO_NODE_SET_ADDRESS || rebalance_keeps_name(wanted);
    bool removes =
        wanted->verb == KHO_NODE_REMOVE || (wanted->verb == KHO_NODE_REPLACE && !sets_address);

    if (rc == KHO_EAUDIT && removes)
        return ops_fail(error, rc,
                        "node %s %s removed, because its audit log has not been collected; "
                        "repeat the command while the collector of each auditor is running",
                        name, wanted->plan ? "would not be" : "is not");

    switch (rc) {
    case 0:
        return 0;
    case -ENOENT:
        return ops_no_node(error, name);
    case -EEXIST:
        if (sets_address)
            return ops_fail(error, rc,
                            "another node of the map responds at %s; 'kho status' shows which",
                            wanted->address);
        return ops_fail(error, rc,
                        "the map already has a node %s, or has the same node under another name; "
                        "'kho status' lists the nodes, and 'kho help node replace' explains how a "
                        "new node keeps an old name",
                        wanted->replacement != NULL ? wanted->replacement : name);
    case -EBUSY:
        if (sets_address)
            return ops_fail(
                error, rc,
                "node %s still responds at its old address, and the node at %s is empty; move "
                "its records there under a new name with 'kho node replace %s%s NEW %s', or stop "
                "it first if they are lost",
                name, wanted->address, shell_dashes(name), name, wanted->address);
        return ops_fail(error, rc,
                        "node %s still holds partitions; run 'kho node drain %s%s' first", name,
                        shell_dashes(name), name);
    case -EINVAL:
        return describe_invalid(wanted, error);
    case KHO_EREBALANCING:
        if (wanted->plan)
            return ops_fail(error, rc,
                            "another rebalancing is in progress; try again when it has finished");
        return ops_fail(
            error, rc,
            "some partitions could not be moved, because a required node is unreachable or "
            "records are damaged; see 'kho status --details', and run the same command to resume");
    case KHO_EROLLEDBACK:
        if (!sets_address)
            return ops_fail(error, rc, "%s", kho_strerror(rc));
        return ops_fail(error, rc,
                        "node %s responds both at its old address and at %s, so one is a clone "
                        "that lacks writes; "
                        "unless 'kho status' reports the node as outdated, discard the new copy, "
                        "and stop the node before you copy it again",
                        name, wanted->address);
    case KHO_EINCARNATION:
        return ops_fail(
            error, rc,
            "the node at %s runs on a data directory that has been in the cluster, and "
            "may hold deleted records; start it on a new directory from 'kho-node init', "
            "and run the same command again",
            wanted->address != NULL ? wanted->address : "that address");
    case KHO_ECLUSTER:
        return ops_fail(
            error, rc,
            "the node at %s belongs to another cluster; check the address, or start the node "
            "on a new directory from 'kho-node init' if nobody needs its data",
            wanted->address != NULL ? wanted->address : "that address");
    case KHO_EADDRESS:
        return ops_fail(
            error, rc,
            "node %s at %s would mix loopback with other addresses, and other machines "
            "cannot reach a loopback address; use loopback for all nodes or for none ('kho "
            "node set-address' takes nodes off loopback)",
            wanted->replacement != NULL ? wanted->replacement : name, wanted->address);
    case -EADDRINUSE:
        return ops_fail(
            error, rc,
            "another node of the map has the address %s; 'kho status' shows which, and 'kho node "
            "replace' or 'kho node readmit' puts a new node in its place",
            wanted->address);
    case KHO_EUNAVAILABLE:
        if (wanted->verb == KHO_NODE_SET_AUTHORITY)
            return ops_fail(
                error, rc,
                "node %s or a majority of the nodes is unreachable; if nodes are permanently "
                "lost, see 'kho help cluster set-authority'",
                name);
        ops_fail(error, rc,
                 "a required node is unreachable; see 'kho status --details', and run the same "
                 "command to resume when it is back");
        if (wanted->force)
            ops_detail(error, "if the lost nodes had a majority of some records' replicas, accept "
                              "the loss first; see 'A server is lost' in the runbook");

        /* No round has begun, so it is the change of the map that has failed, and not the
         * copying. */
        if ((wanted->verb == KHO_NODE_DRAIN || wanted->verb == KHO_NODE_REMOVE) && !wanted->force &&
            rebalance->rounds == 0)
            ops_detail(error, "a change of the map needs a majority of the nodes; if those that "
                              "you named are permanently lost, run the same command with --force");
        return rc;
    default:
        /* Errors of the kernel and of the resolver come from the connection to the new address. */
        if (wanted->address != NULL && (kho_error_name(rc) == NULL || rc == KHO_ERESOLVE ||
                                        rc == KHO_ERESOLVER || rc == KHO_ENOTKHO)) {
            bool needs_empty_node =
                wanted->verb == KHO_NODE_ADD || wanted->verb == KHO_NODE_REPLACE;

            /* The message names the cause, so the command need not list the unreachable peers. */
            rebalance->address_failed = true;
            return ops_fail(
                error, rc, "node %s (%s): %s%s",
                wanted->replacement != NULL ? wanted->replacement : name, wanted->address,
                peers_describe_error(rc),
                needs_empty_node && rc == -ECONNREFUSED
                    ? "; first initialise an empty node there with 'kho-node init', and start it"
                    : "");
        }
        if (wanted->address != NULL && cause_is_release(rc))
            return ops_fail(error, rc, "cannot use the node at %s: %s", wanted->address,
                            peers_strerror(rebalance->connection->client, rc));
        return ops_fail(error, rc, "node %s: %s", name, kho_strerror(rc));
    }
}

/* Explains that the change failed because the map authority does not respond, and names a node
 * that can take over. Returns false if there is none. */
static bool describe_lost_authority(struct kho *client, const struct kho_node_change *wanted,
                                    struct ops_error *error)
{
    struct kho_cluster_info info;
    struct kho_map_node node;
    if (!authority_successor(client, wanted, &node) || kho_cluster(client, &info) != 0)
        return false;

    char *remedy = authority_is_drained(client, wanted)
                       ? ops_format("run the same command with --force")
                       : ops_format("run 'kho cluster set-authority %s'; then run the same "
                                    "command again",
                                    shell_with_options(node.name, "--force").text);
    ops_fail(error, KHO_EAUTHORITYUNREACHABLE,
             "the authority node, %s, does not respond at its address in the map; start it, or if "
             "it is permanently lost, %s",
             info.authority, remedy);
    free(remedy);
    return true;
}

/* Names the unreachable nodes that are not draining, for which a rebalance waits indefinitely. */
static void suggest_drain(struct kho *client, struct ops_error *error)
{
    struct peers peers = peers_get(client);
    struct kho_map_node node;
    char *names = NULL;
    for (size_t i = 0; i < peers.count; i++)
        if (topology_find(client, peers.errors[i].name, &node) && node.state != KHO_STATE_DRAINING)
            name_list_add(&names, node.name);

    for (char *comma = names; comma != NULL && (comma = strchr(comma, ',')) != NULL;)
        *comma = ' ';
    if (names != NULL)
        ops_detail(error, "to give up the unreachable nodes, run 'kho node drain %s%s'",
                   *names == '-' || strstr(names, " -") != NULL ? "-- " : "", names);
    free(names);
    free(peers.errors);
}

/* Explains a failure that only collections with few replicas cause. Returns false if there are
 * none. */
static bool describe_stranded(struct kho *client, const struct kho_node_change *wanted, int status,
                              struct ops_error *error)
{
    struct kho_map map;
    if (!topology_map(client, &map))
        return false;

    /* A node that is to be replaced under its name counts as down, whoever has its address. */
    const bool keeps_name = rebalance_keeps_name(wanted);
    struct peers peers = peers_get(client);
    bool *is_down = abort_if_null(calloc(map.node_count, sizeof *is_down));
    for (uint32_t i = 0; i < map.node_count; i++) {
        struct kho_map_node node;
        kho_map_node(&map, i, &node);
        is_down[i] = peers_find(&peers, node.name) != NULL ||
                     (keeps_name && strcmp(node.name, wanted->name) == 0);
    }
    const struct stranded stranded = stranded_find(&map, is_down);
    free(is_down);
    free(peers.errors);
    if (stranded.count == 0)
        return false;

    char *obstacle = stranded_describe(&stranded);
    const char *node = stranded.node;
    ops_fail(error, status, "%s, because %s",
             keeps_name ? "nothing was changed" : "some partitions could not be moved", obstacle);
    free(obstacle);

    if (stranded_is_trash(&stranded))
        ops_detail(error,
                   "if node %s is permanently lost, run 'kho trash empty %s', and then the same "
                   "command again",
                   node, stranded.first.name);
    else
        ops_detail(error,
                   "if node %s is permanently lost, start an empty node with its name, and run "
                   "'kho node set-address %s%s %s', 'kho cluster accept-loss' and the same command "
                   "again",
                   node, shell_dashes(node), node, keeps_name ? wanted->address : "HOST:PORT");
    return true;
}

/* Explains that the change failed because the map authority's data directory is not the one that
 * the map names. Returns false if that is not the cause. */
static bool describe_refused_authority(struct kho *client, struct ops_error *error)
{
    struct kho_cluster_info info;
    struct peers peers = peers_get(client);
    const struct kho_peer_error *authority =
        kho_cluster(client, &info) == 0 ? peers_find(&peers, info.authority) : NULL;
    bool refused = authority != NULL && authority->cause == KHO_EINCARNATION;

    if (refused)
        ops_fail(error, KHO_EINCARNATION,
                 "the authority node, %s, cannot commit the change, because its data directory "
                 "is not the one that the map names; if it was reinitialised, run 'kho node "
                 "readmit %s%s' first",
                 authority->name, shell_dashes(authority->name), authority->name);
    free(peers.errors);
    return refused;
}

/* Explains why replacing a node with one of the same name was refused or is incomplete. Returns
 * false for any other error, which describe_status() handles. */
static bool describe_rebuild_failure(const struct rebalance *rebalance,
                                     const struct kho_node_change *wanted, int rc,
                                     struct ops_error *error)
{
    const char *name = wanted->name;
    if (rc == KHO_EOVERLAP && rebalance->rounds == 0)
        ops_fail(error, rc,
                 "nothing was changed, because the old node %s may hold the only copy of some "
                 "records: too few other replicas are reachable and undamaged; start and "
                 "repair the other nodes first, or give up its data with 'kho node "
                 "set-address %s%s %s'",
                 name, shell_dashes(name), name, wanted->address);
    else if (rc == KHO_EOVERLAP || rc == KHO_EDAMAGED)
        ops_fail(error, rc,
                 "node %s is replaced, but the other replicas cannot restore all its records; "
                 "'kho cluster accept-loss' lists what is or may be lost",
                 name);
    return rc == KHO_EOVERLAP || rc == KHO_EDAMAGED;
}

/* Explains the errors that are specific to a change of the replica count. Returns 0 for others. */
static int describe_replicas(const struct rebalance *rebalance, unsigned replicas, int rc,
                             struct ops_error *error)
{
    struct kho_cluster_info info;
    if (kho_cluster(rebalance->connection->client, &info) != 0)
        return 0;

    if (rc == -ERANGE)
        return ops_fail(error, OPS_EFAILED,
                        "the replica count cannot be lowered from %u to %u; restore a backup into "
                        "a new cluster instead",
                        info.replicas, replicas);
    if (rc == -EINVAL)
        return ops_fail(error, OPS_EFAILED,
                        "%u replicas need at least %u nodes that are not draining; add nodes with "
                        "'kho node add' first",
                        replicas, replicas);
    if (rc == KHO_ETOOLARGE)
        return ops_fail(error, rc,
                        "the cluster map has no room for %u replicas of each partition; remove "
                        "unused grants with 'kho grant rm', or restore a backup into a new cluster "
                        "with fewer partitions",
                        replicas);

    /* The rounds have ended without an error, but the map lacks the count that they were for. */
    if (rc == 0 && rebalance->rounds > 0 && info.replicas < replicas)
        return ops_fail(error, OPS_EFAILED,
                        "another admin has cancelled the change; the replica count is %u",
                        info.replicas);
    return 0;
}

int change_error_describe(struct rebalance *rebalance, const struct kho_node_change *wanted,
                          int status, struct ops_error *error)
{
    struct kho *client = rebalance->connection->client;
    if (rebalance->shortage[0] != '\0') {
        ops_fail(error, status, "%s; to move the records anyway, add --accept-full",
                 rebalance->shortage);
        if (wanted->verb == KHO_NODE_ADD)
            ops_detail(error, "a node that is smaller than the others needs a lower --weight");
        return status;
    }

    int rc = wanted->verb == KHO_NODE_SET_REPLICAS
                 ? describe_replicas(rebalance, wanted->replicas, status, error)
                 : 0;
    if (rc != 0)
        return rc;

    const bool is_stuck = (status == KHO_EREBALANCING || status == KHO_EUNAVAILABLE) &&
                          rebalance->repair.partitions_rebalancing > 0;
    const bool is_refused =
        status == KHO_EOVERLAP && rebalance_keeps_name(wanted) && rebalance->rounds == 0;
    if ((is_stuck || is_refused) && describe_stranded(client, wanted, status, error))
        return status;

    if ((status == KHO_EAUTHORITYUNREACHABLE && describe_lost_authority(client, wanted, error)) ||
        (status == KHO_EINCARNATION && describe_refused_authority(client, error)) ||
        (rebalance_keeps_name(wanted) &&
         describe_rebuild_failure(rebalance, wanted, status, error)))
        return status;

    /* If the change lists several nodes, describe the one that the error concerns. */
    for (uint32_t i = 0; i < rebalance->change.subject && wanted->next != NULL; i++)
        wanted = wanted->next;
    if (status == KHO_ENODENAME && rebalance->change.certified_name[0] != '\0')
        return ops_fail(error, status,
                        "the node at %s has a certificate for the name '%s'; a node joins only "
                        "under its certificate's name, and only if that is not revoked",
                        wanted->address, rebalance->change.certified_name);

    rc = describe_status(rebalance, wanted, status, error);
    if (is_stuck)
        suggest_drain(client, error);
    return rc;
}
