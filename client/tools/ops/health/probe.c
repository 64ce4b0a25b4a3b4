/* probe.c: see probe.h. Every probe overwrites the same keys, so the collection does not grow.
 *
 * Several programs may probe at once. A read therefore succeeds if it returns the version that this
 * probe wrote, or any newer one. */
#include "client/tools/ops/health/probe.h"

#include <errno.h>
#include <stdlib.h>

#include "client/tools/ops/cluster/reserved.h"

enum { PROBE_KEYS_MAX = 1024 };
/* The accepted probability that a node holds none of the keys. */
#define PROBE_MISS_PROBABILITY 1e-6

struct probe {
    struct kho_item items[PROBE_KEYS_MAX];
    char keys[PROBE_KEYS_MAX][sizeof "probe/4294967295"];
    struct kho_version written[PROBE_KEYS_MAX];
    unsigned count;
    bool reading;
    struct waited_status waited;
};

/* Returns how many keys are needed so that every node with partitions very likely holds one, but at
 * most PROBE_KEYS_MAX. A node notices that its disk hangs only if it uses the disk. Keys are placed
 * by their hashes, so the node with the fewest partitions determines the number. */
static unsigned key_count(const struct snapshot *snapshot)
{
    double partitions = snapshot->partitions, fewest = partitions, miss = 1;
    unsigned count = 0;
    LIST_EACH (node, snapshot->nodes)
        if (node->health.partitions > 0 && node->health.partitions < fewest)
            fewest = node->health.partitions;
    for (; miss > PROBE_MISS_PROBABILITY && count < PROBE_KEYS_MAX; count++)
        miss *= 1 - fewest / partitions;
    return count;
}

static bool is_older(struct kho_version a, struct kho_version b)
{
    return a.counter != b.counter ? a.counter < b.counter : a.writer < b.writer;
}

static void results_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct probe *probe = arg;
    (void)client;
    probe->waited.done = true;
    for (size_t i = 0; i < count && probe->waited.status == 0; i++) {
        /* Other probes may overwrite a key so fast that the outcome of this write is unknown. That
         * shows that the cluster accepts writes, so any version will do. */
        if (!probe->reading && results[i].status == KHO_EUNDECIDABLE)
            continue;
        probe->waited.status = results[i].status;
        if (!probe->reading)
            probe->written[i] = results[i].version;
        else if (results[i].status == 0 && is_older(results[i].version, probe->written[i]))
            probe->waited.status = KHO_EDAMAGED;
    }
}

/* Writes or reads all keys, and stores the duration in *ret_ms if that
 * succeeds. Returns 0 or the first error. */
static int probe_step(struct connection *connection, struct probe *probe, uint32_t deadline_ms,
                      double *ret_ms)
{
    uint64_t start_ns = uv_hrtime();
    probe->waited = (struct waited_status){.done = false};
    int rc =
        (probe->reading ? kho_get : kho_put)(connection->client, HEALTH_COLLECTION, probe->items,
                                             probe->count, deadline_ms, results_cb, probe, NULL);
    rc = connection_await(connection, rc, &probe->waited);
    if (rc == 0)
        *ret_ms = (double)(uv_hrtime() - start_ns) / 1e6;
    return rc;
}

/* Returns true if the error says nothing about the cluster's ability to serve. */
static bool is_inconclusive(int status)
{
    return status == KHO_ENOCOLLECTION || status == KHO_ECOLLECTIONGONE || status == KHO_EBUSY ||
           status == KHO_ECLOSED || status == KHO_EDENIED || status == -ENOMEM;
}

void probe_run(struct connection *connection, struct snapshot *snapshot, uint32_t deadline_ms)
{
    struct probe *probe = abort_if_null(calloc(1, sizeof *probe));
    struct probe_result result = {.outcome = PROBE_UNTESTED};
    probe->count = key_count(snapshot);
    for (unsigned i = 0; i < probe->count; i++) {
        snprintf(probe->keys[i], sizeof probe->keys[i], "probe/%u", i);
        probe->items[i] = reserved_item(probe->keys[i], "probe");
    }

    result.status = probe_step(connection, probe, deadline_ms, &result.write_ms);
    probe->reading = true;
    if (result.status == 0)
        result.status = probe_step(connection, probe, deadline_ms, &result.read_ms);

    if (!is_inconclusive(result.status)) {
        result.outcome = result.status == 0 ? PROBE_PASSED : PROBE_FAILED;

        /* The nodes' counters will include these requests, which are not the services' traffic. */
        snapshot->own_writes += probe->count;
        snapshot->own_reads += probe->count;
    }
    snapshot->probe = result;
    free(probe);
}
