/* accept_loss.c: after more damage than replication survives, an admin continues with the remaining
 * data, as the documentation describes. Nodes that cannot start are reinitialised, reinitialised
 * nodes are readmitted, and a repair accepts the loss.
 *
 * Afterwards the cluster must be as healthy as after any other repair: the replicas are equal,
 * every shard votes and every call succeeds. Each surviving value must be one that was written. */
#include "tests/sim/workload/accept_loss.h"

#include <errno.h>
#include <internal/proto/map.h>

#include "tests/sim/check/medium_check.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/actions/consumers.h"
#include "tests/sim/workload/verdict.h"

enum { TRIES = 10, CALL_MS = 20000 };

/* --- Lost data directories -------------------------------------------------------------------- */

static void reinitialise(struct workload *w, struct node *node)
{
    if (node->up)
        node_kill(node);
    node_wipe(node);
    node_start(node);
    if (!node_wait_serving(node, 60 * SIM_S))
        sim_fail(w->sim, "unsurvivable damage: %s doesn't start with a new data directory: %s",
                 node->name, node->failure);
}

static void readmit(struct workload *w, struct sim_client *sim_client, struct node *node)
{
    int status = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < TRIES && status != 0 && !w->sim->failed; tries++) {
        struct call_result result = {0};
        int rc = submit_readmit(&result, sim_client, node->name, CALL_MS);
        if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S))
            sim_fail(w->sim,
                     "unsurvivable damage: readmit of %s does not complete (submit returned %d)",
                     node->name, rc);
        status = result.status == -EALREADY ? 0 : result.status;
        call_result_fini(&result);
        /* KHO_EINCARNATION means that the node was readmitted by a map that was later superseded,
         * and has stored data since. It must be reinitialised before it can be readmitted again. */
        if (status == KHO_EINCARNATION)
            reinitialise(w, node);
        cluster_run(w->cluster, SIM_S);
    }
    if (status != 0)
        sim_fail(w->sim, "unsurvivable damage: %s can't be readmitted: %d", node->name, status);
}

static void readmit_if_needed(struct workload *w, struct sim_client *sim_client, struct node *node)
{
    const struct map *map = workload_newest_map(w);
    int index = workload_map_index(w, map, node);
    struct map_node entry;
    if (map == NULL || index < 0)
        return;
    map_node(map, (uint32_t)index, &entry);
    if (!node_serving(node))
        reinitialise(w, node);
    if (!w->sim->failed && !kho_id_equal(&entry.incarnation, &node->incarnation))
        readmit(w, sim_client, node);
}

/* --- Accepting the loss ----------------------------------------------------------------------- */

static void accept_loss(struct workload *w, struct sim_client *sim_client)
{
    const struct kho_repair_options options = {.accept_loss = 1};
    int status = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < TRIES && status != 0 && !w->sim->failed; tries++) {
        struct call_result result = {0};
        int rc = submit_repair_with(&result, sim_client, &options);
        if (rc != 0 || !call_result_wait(&result, sim_client, 600 * SIM_S))
            sim_fail(w->sim,
                     "unsurvivable damage: a repair that accepts the loss does not complete "
                     "(submit returned %d)",
                     rc);
        status = result.status;
        sim_trace(w->sim,
                  "repair accepts the loss: status %d, %llu damage markers and %llu discarded "
                  "versions accepted, %llu records lost",
                  status, (unsigned long long)result.repair.markers_accepted,
                  (unsigned long long)result.repair.records_accepted,
                  (unsigned long long)result.repair.records_lost);
        w->checked.accepted += result.repair.markers_accepted;
        call_result_fini(&result);
        cluster_run(w->cluster, SIM_S);
    }
    for (size_t i = 0; status != 0 && i < w->tracked_count; i++)
        for (uint32_t k = 0; k < workload_replica_count(w); k++)
            (void)verdict_probe(w, &w->tracked_keys[i], k, &(struct wire_probe_response){0});
    if (status != 0)
        sim_fail(w->sim, "unsurvivable damage: the loss can't be accepted: %d", status);
}

/* Checks that every get returns either a value that was written or KHO_ENOTFOUND. */
static void read_surviving_records(struct workload *w, struct sim_client *sim_client)
{
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        const struct tracked_key *tracked = &w->tracked_keys[i];
        struct kho_item item = {.key = tracked->bytes, .key_len = tracked->len};
        struct call_result result = {0};
        size_t op =
            history_begin(&w->history, tracked->history_key, sim_client->index, HISTORY_READ, 0);
        int rc = submit_records(&result, sim_client, CLIENT_GET,
                                tracked->in_events ? "events" : "records", &item, 1, CALL_MS);
        if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.count != 1)
            sim_fail(
                w->sim,
                "after accepting the loss: get of key %u does not complete (submit returned %d)",
                tracked->history_key, rc);
        else if (result.results[0].status == 0 || result.results[0].status == KHO_ENOTFOUND)
            record_read_result(w, tracked, op, &result.results[0], false);
        else
            sim_fail(w->sim, "after accepting the loss: get of key %u fails: %d",
                     tracked->history_key, result.results[0].status);
        call_result_fini(&result);
    }
}

/* Discards the history, because earlier acknowledgements no longer hold. */
static void reset_history(struct workload *w)
{
    history_fini(&w->history);
    history_init(&w->history, w->sim);
    w->tracked_count = w->plan.keys;
    for (size_t i = 0; i < w->tracked_count; i++)
        w->tracked_keys[i].history_key = history_key(&w->history);
}

void verdict_accept_loss(struct workload *w, struct sim_client *sim_client)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++)
        readmit_if_needed(w, sim_client, &w->cluster->nodes[i]);
    /* Repeat the repair while the cluster needs one. Compaction may find more damage after a
     * repair, and a node may receive the newest map late. */
    bool needs_repair = true;
    for (int round = 0; round < TRIES && needs_repair && !w->sim->failed; round++) {
        accept_loss(w, sim_client);
        cluster_run(w->cluster, 30 * SIM_S);
        needs_repair = !w->sim->failed && verdict_needs_repair(w, sim_client);
    }
    if (!w->sim->failed)
        verdict_verify(w, sim_client);
    if (!w->sim->failed)
        medium_check_votes(w);
    if (!w->sim->failed)
        read_surviving_records(w, sim_client);
    if (!w->sim->failed)
        consumers_check_after_loss(w, sim_client);
    if (w->sim->failed)
        return;
    reset_history(w);
    workload_put_all(w, sim_client);
    if (!w->sim->failed)
        verdict_read_all(w, sim_client, true);
    if (!w->sim->failed)
        check_history(&w->history);
}
