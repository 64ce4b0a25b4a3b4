/* repair_run.c: see repair_run.h. */
#include "client/tools/ops/repair/repair_run.h"

#include <stdio.h>
#include <stdlib.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/repair/purge_delay.h"

enum { STATUS_MS = 5000 };

void repair_run_progress(const struct ops_observer *observer, const char *what,
                         const struct kho_repair_result *result)
{
    ops_progress(observer, &(struct ops_progress){.what = what,
                                                  .records = result->records_copied,
                                                  .bytes = result->bytes_copied,
                                                  .done = result->partitions_done,
                                                  .total = result->partitions});
}

static void on_repair(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct repair_run *run = arg;
    if (!done) {
        repair_run_progress(run->observer, "repair", result);
        return;
    }
    ops_progress(run->observer, NULL);
    run->done = true;
    waited_status_cb(client, status, &run->waited);
    run->result = *result;
    run->result.losses = ops_copy(result->losses, result->loss_count * sizeof *result->losses);
}

/* Names the first node that has the condition with which the repair's copies were refused. */
static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct repair_run *run = arg;
    bool of_memory = run->status == KHO_EFULL;
    for (size_t i = 0; status == 0 && i < count && run->remedy.text[0] == '\0'; i++)
        if (node_stat(&nodes[i], of_memory ? STAT_memory_full : STAT_disk_full) != 0)
            snprintf(run->remedy.text, sizeof run->remedy.text,
                     "on node %s, %s, or replace it with a larger node ('kho node replace'); then "
                     "run 'kho repair' again",
                     nodes[i].name,
                     of_memory ? "raise --memory and restart it"
                               : "enlarge the file system, remove files that are not kho's");
    waited_status_cb(client, status, &run->waited);
}

void repair_run_wait(struct connection *connection, const struct kho_repair_options *options,
                     const struct ops_observer *observer, struct repair_run *ret_run)
{
    *ret_run = (struct repair_run){.observer = observer};
    struct kho_repair_options delayed = *options;
    delayed.keep_deletes_since_ms = purge_delay_get(connection);
    int rc = kho_repair(connection->client, &delayed, on_repair, ret_run, NULL);
    ret_run->status = connection_await(connection, rc, &ret_run->waited);
    peers_remedy(connection->client, NULL, &ret_run->remedy);

    /* A node without any free space cannot write its audit log, and so refuses even a listing. */
    bool was_refused = ret_run->status == KHO_EUNAVAILABLE && ret_run->result.nodes_unreached == 0;
    if (ret_run->status == KHO_ENOSPACE || ret_run->status == KHO_EFULL || was_refused) {
        rc = kho_status(connection->client, kho_min(connection->deadline_ms, STATUS_MS), on_status,
                        ret_run);
        (void)connection_await(connection, rc, &ret_run->waited);
    }
}

void repair_run_fini(struct repair_run *run)
{
    free((void *)run->result.losses);
    run->result.losses = NULL;
}

const char *repair_run_describe(int status)
{
    if (status == KHO_EUNAVAILABLE)
        return "a replica was unreachable, but the rest was repaired";
    if (status == KHO_ENOSPACE)
        return "a node has no disk space for the records that it lacks";
    if (status == KHO_EFULL)
        return "a node has no memory for the keys that it lacks";
    if (status == KHO_EROLLEDBACK)
        return "a node runs on a snapshot or an outdated copy (see 'kho status'), and the others "
               "have all its records; start it on a new data directory from 'kho-node init', and "
               "run 'kho node readmit NAME' and 'kho repair'";
    return status == 0 ? "ok" : kho_strerror(status);
}
