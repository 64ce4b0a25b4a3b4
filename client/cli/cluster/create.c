/* cluster.c: see cluster.h. */
#include "client/cli/cluster/create.h"

#include <errno.h>
#include <stdbool.h>
#include <string.h>
#include <uv.h>

#include "client/cli/cluster/connect.h"
#include "client/cli/cluster/topology.h"
#include "client/cli/util/atomic_file.h"
#include "client/cli/util/print.h"

struct making {
    const char *map_file;
    bool kept;
    int status;
    bool done;
};

static void init_cb(int status, const char *message, const void *map, size_t map_len, void *arg)
{
    struct making *making = arg;
    const char *cause = message != NULL && *message != '\0' ? message : kho_strerror(status);
    making->status = map != NULL ? 0 : status;
    making->done = true;
    if (map == NULL) {
        say("the cluster isn't made: %s", cause);
        return;
    }
    if (status != 0) /* the home has decided */
        say("the cluster is made, but a node lacks its map: %s", cause);
    int rc = whole_write(making->map_file, map, map_len);
    making->kept = rc == 0;
    if (rc != 0)
        say("the cluster is made, but no copy of its map could be written to %s: %s; 'kho cluster "
            "map --export FILE' writes one",
            making->map_file, kho_strerror(rc));
}

int cluster_init_at(const struct kho_cluster_plan *plan, uint32_t deadline_ms, const char *map_file,
                    bool *ret_kept)
{
    uv_loop_t loop;
    struct making making = {.map_file = map_file};
    int rc = uv_loop_init(&loop);
    if (rc == 0) {
        rc = kho_cluster_init(&loop, plan, deadline_ms, init_cb, &making);
        if (rc == 0) {
            uv_run(&loop, UV_RUN_DEFAULT);
            uv_loop_close(&loop);
            *ret_kept = making.kept;
            return making.done ? making.status : KHO_EINTERNAL;
        }
        uv_run(&loop, UV_RUN_DEFAULT);
        uv_loop_close(&loop);
    }
    say("the cluster isn't made: %s", kho_strerror(rc));
    return rc;
}

/* The library refuses every move if no etcd is named. If a node is the map authority already, a
 * move to `home` needs no etcd, so this returns its result instead of that refusal. */
static int move_without_etcd(const struct connection *connection, const char *home)
{
    struct kho_cluster_info info;
    if (kho_cluster(connection->client, &info) != 0 || info.in_etcd)
        return KHO_EETCD;
    if (connection->unconfirmed != 0)
        return connection->unconfirmed;
    if (!members_have(connection->client, home))
        return -ENOENT;
    return strcmp(info.home, home) == 0 ? 0 : KHO_ENOTHOME;
}

int etcd_move(struct connection *connection, const struct kho_cluster_move *move)
{
    struct waited_status waited = {.done = false};
    int rc = kho_cluster_move(connection->client, move, connection->deadline_ms, waited_status_cb,
                              &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = connection_verdict(connection, waited.status);
    }
    if (rc == KHO_EETCD && move->home != NULL)
        rc = move_without_etcd(connection, move->home);
    if (rc == -ENOENT)
        say("the map has no node %s; 'kho status' shows the names", move->home);
    else if (rc == KHO_ENOTHOME)
        say("etcd doesn't decide in this cluster; 'kho node home %s' hands its home on",
            move->home);
    else if (rc == KHO_EUNAVAILABLE && move->home != NULL) {
        struct kho_cluster_info info = {0};
        if (kho_cluster(connection->client, &info) == 0 && !info.in_etcd)
            say("node %s is now the map authority, but a majority is unreachable; clients relay "
                "the map to "
                "them when they are back",
                info.home);
        else
            say("node %s doesn't answer: the decisions don't move", move->home);
    } else if (rc == -EINVAL && move->home != NULL)
        say("node %s can't decide changes while it joins or drains", move->home);
    else if (rc == KHO_EETCDMAP)
        say("%s; if that is for good, 'kho cluster move --force' goes on with the nodes' map",
            kho_strerror(rc));
    else if (rc != 0)
        say("the decisions don't move: %s", kho_strerror(rc));
    return rc;
}
