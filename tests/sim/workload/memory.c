/* memory.c: checks nodes at their memory limit. They must refuse new keys as full, but accept
 * updates and deletes of keys that all replicas have.
 *
 * A node's minimum memory holds a million records, and no run writes that many. However, each
 * non-empty collection needs index tables for dozens of partitions, so filler collections
 * ("ballast") use up the memory. The first round's reads, feeds and repairs must finish on the full
 * nodes (R4). Only then does the admin give them more memory. */
#include "tests/sim/workload/memory.h"

#include "client/lib/rpc/types.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/verdict.h"

enum { FILL_KEYS = 4, FILL_KEYS_MAX = FILL_KEYS * VNET_NODES_MAX * NODE_SHARDS_MAX };
static const uint64_t ample_memory_bytes = 128ull << 20;

void memory_plan(struct plan *plan, struct cluster_options *options)
{
    plan->at_memory_limit = true;
    plan->keys = (uint32_t)kho_max(plan->keys, 16);
    options->partitions = 1024;
    options->filler_collections = 256;
    /* 64 MiB is the lowest limit that a node accepts. The buffers for three commits leave 2 MiB of
     * it for the index. */
    options->memory_max = 64ull << 20;
    options->commits_max = 3;
}

/* Writes enough records to the filler collection with this number that every shard gets some.
 * Returns true if at least half were refused as full. */
static bool fill_collection(struct workload *w, struct sim_client *sim_client, uint32_t collection)
{
    const struct cluster_options *o = &w->cluster->options;
    char name[24], keys[FILL_KEYS_MAX][12];
    struct kho_item items[FILL_KEYS_MAX];
    struct call_result result = {0};
    size_t count = (size_t)FILL_KEYS * o->nodes * o->shards, full = 0;
    memset(items, 0, sizeof items);
    snprintf(name, sizeof name, "ballast-%u", collection);
    for (size_t i = 0; i < count; i++) {
        int len = snprintf(keys[i], sizeof keys[i], "b-%zu", i);
        items[i] = (struct kho_item){.key = keys[i], .key_len = (size_t)len};
    }
    int rc = submit_records(&result, sim_client, CLIENT_PUT, name, items, count, 10000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.count != count)
        sim_fail(w->sim, "a put into %s does not complete (submit returned %d)", name, rc);
    for (size_t i = 0; i < result.count && !w->sim->failed; i++) {
        full += result.results[i].status == KHO_EFULL;
        if (result.results[i].status != 0 && result.results[i].status != KHO_EFULL &&
            result.results[i].status != KHO_EINDOUBT)
            sim_fail(w->sim, "a put into %s fails: %d", name, result.results[i].status);
    }
    call_result_fini(&result);
    return full >= count / 2;
}

void memory_fill(struct workload *w)
{
    struct sim_client *sim_client = &w->cluster->clients[w->plan.first_admin];
    bool full = false;
    /* Write every second key of the workload before the memory is full. Later writes of these keys
     * are updates, whereas writes of the others need a new index entry. So little memory is free
     * that only the first key is certain to fit. */
    workload_put(w, sim_client, &w->tracked_keys[0], false);
    for (size_t i = 2; i < w->tracked_count && !w->sim->failed; i += 2) {
        const int status = workload_try_put(w, sim_client, &w->tracked_keys[i], false);
        if (status != 0 && status != KHO_EFULL && status != KHO_EINDOUBT)
            sim_fail(w->sim, "a put before the ballast fails: %d", status);
    }
    for (uint32_t i = 0; i < w->cluster->options.filler_collections && !full && !w->sim->failed;
         i++)
        full = fill_collection(w, sim_client, i);
    if (!full && !w->sim->failed)
        sim_fail(w->sim, "%u collections don't fill the memory of a node",
                 w->cluster->options.filler_collections);
    sim_trace(w->sim, "the memory of the nodes is full");
}

/* --- At the limit ----------------------------------------------------------------------------- */

/* Returns true if all replicas have an index entry for the key. */
static bool on_all_replicas(struct workload *w, const struct tracked_key *tracked)
{
    for (uint32_t k = 0; k < workload_replica_count(w); k++) {
        struct wire_probe_response response;
        if (verdict_probe(w, tracked, k, &response) != 0 ||
            (response.state != WIRE_PRESENT && response.state != WIRE_TOMBSTONE))
            return false;
    }
    return true;
}

void memory_check(struct workload *w, struct sim_client *sim_client)
{
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        if (!on_all_replicas(w, &w->tracked_keys[i]))
            continue;
        workload_put(w, sim_client, &w->tracked_keys[i], i % 3 == 0);
        w->checked.updates_full++;
    }
}

void memory_raise_limit(struct workload *w)
{
    w->cluster->options.memory_max = ample_memory_bytes;
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++) {
        struct node *node = &w->cluster->nodes[i];
        node_kill(node);
        node_start(node);
        if (!node_wait_serving(node, 120 * SIM_S))
            sim_fail(w->sim, "%s does not start with more memory: %s", node->name, node->failure);
    }
    /* After a slow start, clients regard the node as unreachable until they next try to connect. */
    cluster_run(w->cluster, SESSION_BACKOFF_MAX);
}
