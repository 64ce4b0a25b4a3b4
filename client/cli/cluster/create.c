/* cluster.c: see cluster.h. */
#include "client/cli/cluster/create.h"

#include <stdbool.h>
#include <uv.h>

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
