/* give_up.c: see give_up.h. */
#include "client/cli/repaird/auto_replace.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/address.h>

#include "client/cli/cluster/topology.h"
#include "client/cli/util/print.h"

enum { NAME_MAX_LEN = 32, NUMBER_MAX = 1000000 };

/* The name of who comes after it: "b", "b-2", "b-3". */
static void successor(const char *name, char ret_name[NAME_MAX_LEN + 1])
{
    const char *dash = strrchr(name, '-');
    unsigned long number = dash != NULL ? strtoul(dash + 1, NULL, 10) : 0;
    bool numbered = number > 1 && number < NUMBER_MAX;
    size_t len = numbered ? (size_t)(dash - name) : strlen(name);
    char tail[16];
    int tail_len = snprintf(tail, sizeof tail, "-%lu", numbered ? number + 1 : 2);
    if (len > (size_t)(NAME_MAX_LEN - tail_len))
        len = (size_t)(NAME_MAX_LEN - tail_len);
    snprintf(ret_name, NAME_MAX_LEN + 1, "%.*s%s", (int)len, name, tail);
}

/* The spare is no use, and nothing was changed: the next one may be. */
static bool may_try_next(const struct moving *moving, int rc)
{
    return moving->rounds == 0 && rc != 0 && rc != KHO_ECANCELED && rc != KHO_EMOVING;
}

static int replace(struct moving *moving, const char *name, const char *spares, char ret_by[33])
{
    struct address_list list = {.rest = spares};
    int rc = -ENOENT;
    while (may_try_next(moving, rc) && address_list_next(&list)) {
        char spare[KHO_ADDRESS_SIZE];
        snprintf(spare, sizeof spare, "%.*s", (int)list.len, list.item);
        const struct kho_node_change wanted = {.struct_size = sizeof wanted,
                                               .verb = KHO_NODE_REPLACE,
                                               .name = name,
                                               .by = ret_by,
                                               .address = spare};
        successor(name, ret_by);
        rc = moving_run(moving, &wanted);
        /* Another has that name. */
        while (rc == -EEXIST && members_have(moving->connection->client, ret_by)) {
            char taken[NAME_MAX_LEN + 1];
            memcpy(taken, ret_by, sizeof taken);
            successor(taken, ret_by);
            rc = moving_run(moving, &wanted);
        }
    }
    return rc;
}

int give_up(struct moving *moving, const char *name, const char *spares, char ret_by[33])
{
    struct kho_cluster_info info;
    int rc = kho_cluster(moving->connection->client, &info);
    if (rc == 0 && !info.in_etcd && strcmp(info.home, name) == 0)
        rc = KHO_ENOTHOME;
    if (rc != 0)
        return rc;
    const struct kho_node_change gone = {
        .struct_size = sizeof gone, .verb = KHO_NODE_REMOVE, .name = name};
    /* One that holds nothing any more, or was only about to get something, just goes. */
    ret_by[0] = '\0';
    if (moving_change(moving, &gone) == 0)
        return 0;
    if (spares != NULL) {
        rc = replace(moving, name, spares, ret_by);
        if (!may_try_next(moving, rc))
            return rc;
    }
    ret_by[0] = '\0';
    const struct kho_node_change drain = {
        .struct_size = sizeof drain, .verb = KHO_NODE_DRAIN, .name = name};
    rc = moving_run(moving, &drain);
    return rc == 0 ? moving_run(moving, &gone) : rc;
}
