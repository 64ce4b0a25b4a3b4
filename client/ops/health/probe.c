/* probe.c: see probe.h. Every probe overwrites the same keys, so the collection does not grow.
 *
 * Several programs may probe at once. A read therefore succeeds if it returns the version that this
 * probe wrote, or any newer one. */
#include "client/ops/health/probe.h"

#include <errno.h>
#include <stdlib.h>

#include "client/cli/health/health_store.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"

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

/* Returns how many keys are needed so that every node holds one. A node notices that its disk hangs
 * only if it uses the disk. Keys are placed by their hashes, so the node with the fewest partitions
 * determines the number. */
unsigned probe_key_count(const json_t *snapshot)
{
    const json_t *nodes = json_object_get(snapshot, "nodes");
    double partitions = member_number(snapshot, "partitions"), fewest = partitions, miss = 1;
    unsigned count = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        double held = member_number(json_array_get(nodes, i), "partitions");
        if (held > 0 && held < fewest)
            fewest = held;
    }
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
        probe->waited.status = results[i].status;
        if (!probe->reading)
            probe->written[i] = results[i].version;
        else if (results[i].status == 0 && is_older(results[i].version, probe->written[i]))
            probe->waited.status = KHO_EDAMAGED;
    }
}

/* Writes or reads all keys, and stores the duration in the member `name` of `live` if that
 * succeeds. Returns 0 or the first error. */
static int probe_step(struct connection *connection, struct probe *probe, uint32_t deadline_ms,
                      json_t *live, const char *name)
{
    uint64_t start_ns = uv_hrtime();
    probe->waited = (struct waited_status){.done = false};
    int rc =
        (probe->reading ? kho_get : kho_put)(connection->client, HEALTH_COLLECTION, probe->items,
                                             probe->count, deadline_ms, results_cb, probe, NULL);
    if (rc != 0)
        return rc;
    connection_wait(connection, &probe->waited.done);
    if (probe->waited.status == 0)
        json_object_set_new(live, name, json_real((double)(uv_hrtime() - start_ns) / 1e6));
    return probe->waited.status;
}

/* Returns true if the error says nothing about the cluster's ability to serve. */
static bool is_inconclusive(int status)
{
    return status == KHO_ENOCOLLECTION || status == KHO_ECOLLECTIONGONE || status == KHO_EBUSY ||
           status == KHO_ECLOSED || status == KHO_EDENIED || status == -ENOMEM;
}

json_t *probe_not_run(int status)
{
    return exit_if_null(json_pack("{s:n, s:n, s:n, s:s?}", "ok", "write_ms", "read_ms", "code",
                                  status != 0 ? status_code_name(status) : NULL));
}

json_t *probe_run(struct connection *connection, const json_t *snapshot, uint32_t deadline_ms)
{
    static const char value[] = "probe";
    struct probe *probe = exit_if_null(calloc(1, sizeof *probe));
    json_t *live = probe_not_run(0);
    probe->count = probe_key_count(snapshot);
    for (unsigned i = 0; i < probe->count; i++) {
        int len = snprintf(probe->keys[i], sizeof probe->keys[i], "probe/%u", i);
        probe->items[i] = (struct kho_item){.key = probe->keys[i],
                                            .key_len = (size_t)len,
                                            .value = value,
                                            .value_len = sizeof value - 1};
    }
    int rc = probe_step(connection, probe, deadline_ms, live, "write_ms");
    probe->reading = true;
    if (rc == 0)
        rc = probe_step(connection, probe, deadline_ms, live, "read_ms");
    free(probe);
    if (!is_inconclusive(rc))
        json_object_set_new(live, "ok", json_boolean(rc == 0));
    json_object_set_new(live, "code", json_string(status_code_name(rc)));
    return live;
}
