/* create.c: see create.h. */
#include "client/cli/cluster/create.h"

#include <errno.h>
#include <stdbool.h>
#include <string.h>
#include <uv.h>

#include "client/cli/cluster/connect.h"

#include "client/cli/util/atomic_file.h"
#include "client/cli/util/print.h"

struct creation {
    const char *map_file;
    bool map_saved;
    int status;
    bool done;
};

static void init_cb(int status, const char *message, const void *map, size_t map_len, void *arg)
{
    struct creation *creation = arg;
    const char *cause = message != NULL && *message != '\0' ? message : kho_strerror(status);
    creation->status = map != NULL ? 0 : status;
    creation->done = true;
    if (map == NULL) {
        report_error(status, "cannot create the cluster: %s", cause);
        return;
    }
    if (status != 0) /* The map authority has committed the map, so the cluster exists. */
        report_message("the cluster was created, but a node did not receive the map: %s", cause);
    int rc = atomic_file_write(creation->map_file, map, map_len);
    creation->map_saved = rc == 0;
    if (rc != 0)
        report_message(
            "the cluster was created, but its map could not be saved to %s: %s; save it with 'kho "
            "cluster map --export FILE'",
            creation->map_file, kho_strerror(rc));
}

int cluster_init_at(const struct kho_cluster_plan *plan, uint32_t deadline_ms, const char *map_file,
                    bool *ret_map_saved)
{
    uv_loop_t loop;
    struct creation creation = {.map_file = map_file};
    int rc = uv_loop_init(&loop);
    if (rc == 0) {
        rc = kho_cluster_init(&loop, plan, deadline_ms, init_cb, &creation);
        if (rc == 0) {
            uv_run(&loop, UV_RUN_DEFAULT);
            uv_loop_close(&loop);
            *ret_map_saved = creation.map_saved;
            return creation.done ? creation.status : KHO_EINTERNAL;
        }
        uv_run(&loop, UV_RUN_DEFAULT);
        uv_loop_close(&loop);
    }
    report_error(rc, "cannot create the cluster: %s", kho_strerror(rc));
    return rc;
}

int etcd_set_authority(struct connection *connection, const struct kho_set_authority *move)
{
    struct waited_status waited = {.done = false};
    struct kho_cluster_info info;
    const char *node = move->node;
    int rc = kho_set_authority(connection->client, move, connection->deadline_ms, waited_status_cb,
                               &waited);
    if (rc == 0) {
        connection_wait(connection, &waited.done);
        rc = connection_final_status(connection, waited.status);
    }
    if (rc == -ENOENT && node != NULL) {
        report_no_node(node);
        return CLI_ENONODE;
    }
    if (rc == KHO_EUNAVAILABLE && node != NULL) {
        if (kho_cluster(connection->client, &info) == 0 && !info.in_etcd)
            report_error(rc,
                         "node %s is now the map authority, but a majority is unreachable; clients "
                         "send the new map to those nodes when they are back",
                         info.authority);
        else
            report_error(rc, "node %s does not respond, so the map authority is unchanged", node);
    } else if (rc == -EINVAL && node != NULL) {
        report_error(rc, "node %s cannot become the map authority while it is joining or draining",
                     node);
    } else if (rc == KHO_EETCD) {
        report_error(rc, "this change needs the address of etcd; give it with --etcd or KHO_ETCD");
    } else if (rc == KHO_EETCDMAP) {
        report_error(rc,
                     "%s; if etcd's data is permanently lost, add --force to 'kho cluster "
                     "set-authority' to continue with the nodes' map",
                     kho_strerror(rc));
    } else if (rc != 0) {
        report_error(rc, "cannot change the map authority: %s", kho_strerror(rc));
    }
    return rc;
}
