/* replace_node.c: see replace_node.h. */
#include "client/tools/ops/repair/replace_node.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/address.h>

#include "client/tools/ops/cluster/topology.h"

enum { NAME_MAX_LEN = 32, NUMBER_MAX = 1000000 };

/* Derives the name of a replacement node: "b" gives "b-2", and "b-2" gives "b-3". */
static void next_node_name(const char *name, char ret_name[NAME_MAX_LEN + 1])
{
    const char *dash = strrchr(name, '-');
    unsigned long number = dash != NULL ? strtoul(dash + 1, NULL, 10) : 0;
    bool numbered = number > 1 && number < NUMBER_MAX;
    size_t len = numbered ? (size_t)(dash - name) : strlen(name);
    char suffix[16];
    int suffix_len = snprintf(suffix, sizeof suffix, "-%lu", numbered ? number + 1 : 2);
    if (len > (size_t)(NAME_MAX_LEN - suffix_len))
        len = (size_t)(NAME_MAX_LEN - suffix_len);
    snprintf(ret_name, NAME_MAX_LEN + 1, "%.*s%s", (int)len, name, suffix);
}

/* Returns true if the next standby can be tried: the attempt failed before it changed the map, and
 * was neither cancelled nor blocked by another rebalance. */
static bool may_try_next(const struct rebalance *rebalance, int rc)
{
    return rebalance->rounds == 0 && rc != 0 && rc != KHO_ECANCELED && rc != KHO_EREBALANCING;
}

/* In a secured cluster, a standby can only join under the name in its certificate. Returns true if
 * that name is free, or if an interrupted replacement has already given it to the standby. */
static bool certified_name_usable(const struct rebalance *rebalance)
{
    const char *name = rebalance->change.certified_name;
    struct kho_map_node node;
    return name[0] != '\0' && (!topology_find(rebalance->connection->client, name, &node) ||
                               node.state == KHO_STATE_JOINING);
}

static int replace_with_standby(struct rebalance *rebalance, const char *name, const char *standbys,
                                char ret_new_name[33])
{
    struct address_list list = {.rest = standbys};
    int rc = -ENOENT;
    while (may_try_next(rebalance, rc) && address_list_next(&list)) {
        char standby[KHO_ADDRESS_SIZE];
        snprintf(standby, sizeof standby, "%.*s", (int)list.len, list.item);
        const struct kho_node_change wanted = {.verb = KHO_NODE_REPLACE,
                                               .name = name,
                                               .replacement = ret_new_name,
                                               .address = standby};

        next_node_name(name, ret_new_name);
        rc = rebalance_run(rebalance, &wanted);

        /* In a secured cluster, a node can join only under the name in its certificate. */
        if (rc == KHO_ENODENAME && certified_name_usable(rebalance)) {
            memcpy(ret_new_name, rebalance->change.certified_name, NAME_MAX_LEN + 1);
            rc = rebalance_run(rebalance, &wanted);
            continue;
        }

        /* Skip names that are already in use. */
        while (rc == -EEXIST && topology_has_node(rebalance->connection->client, ret_new_name)) {
            char taken[NAME_MAX_LEN + 1];
            memcpy(taken, ret_new_name, sizeof taken);
            next_node_name(taken, ret_new_name);
            rc = rebalance_run(rebalance, &wanted);
        }
    }
    return rc;
}

int replace_node(struct rebalance *rebalance, const char *name, const char *standbys,
                 char ret_new_name[33])
{
    /* Every change of the map needs the map authority, so that node cannot be replaced in this
     * way. */
    struct kho_cluster_info info;
    int rc = kho_cluster(rebalance->connection->client, &info);
    if (rc == 0 && !info.in_etcd && strcmp(info.authority, name) == 0)
        rc = KHO_ENOTAUTHORITY;
    if (rc != 0)
        return rc;

    const struct kho_node_change removal = {.verb = KHO_NODE_REMOVE, .name = name};
    /* A node that holds no data, or was only joining, can be removed directly. */
    ret_new_name[0] = '\0';
    if (rebalance_commit(rebalance, &removal) == 0)
        return 0;

    if (standbys != NULL) {
        rc = replace_with_standby(rebalance, name, standbys, ret_new_name);
        if (!may_try_next(rebalance, rc))
            return rc;
    }

    /* No standby is usable, so the remaining nodes take over. */
    ret_new_name[0] = '\0';
    const struct kho_node_change drain = {.verb = KHO_NODE_DRAIN, .name = name};
    rc = rebalance_run(rebalance, &drain);
    return rc == 0 ? rebalance_run(rebalance, &removal) : rc;
}
