/* collections.c: checks, creates and drops a benchmark's collections. Each call uses a client of
 * its own, so the caller may fork between the calls, and the cleanup does not depend on the state
 * of a client that was interrupted. */
#include "bench/cluster/collections.h"

#include <math.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include <internal/base/base.h>

#include "bench/cluster/connection.h"
#include "bench/util/message.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/policy/policy.h"

enum {
    INDEX_BYTES_PER_RECORD = 32,
    BUFFER_BYTES = 72 << 20,
    DROP_DEADLINE_MS = 10000,
    GRANT_S = 7 * 86400
};

static int report_error(const char *what, int status)
{
    warnx("%s: %s", what, kho_strerror(status));
    if (status == KHO_EDENIED || status == KHO_EPLAINTEXT)
        fputs("kho-bench: a benchmark creates collections and reads statistics, so it needs an "
              "admin's certificate; give one with --certs\n",
              stderr);
    return -1;
}

static int check_names(const struct collections *collections, const struct connection *connection)
{
    for (size_t i = 0; i < collections->count; i++) {
        const char *name = collections->names[i];
        KHO_ASSERT(strncmp(name, COLLECTIONS_PREFIX, strlen(COLLECTIONS_PREFIX)) == 0);
        if (collections->existing == connection_has_collection(connection, name))
            continue;
        if (collections->existing)
            warnx("--loaded needs the collection '%s', which does not exist; run the benchmark "
                  "once with --keep and without --loaded",
                  name);
        else
            warnx("the benchmark collection '%s' already exists, so nothing was written. Another "
                  "benchmark is using it, or an earlier one has left it behind ('kho collection "
                  "drop %s' removes it).",
                  name, name);
        return -1;
    }
    return 0;
}

/* Estimates the free capacity of the whole cluster. At least one node must have responded. */
static struct capacity capacity_of(const struct node_stats *stats)
{
    double responded = (double)stats->responded, scale = (double)stats->nodes / responded;
    /* Estimate the free index memory: the cache takes an eighth of a node's memory limit, the
     * buffers take a fixed amount, and the index may use the rest. */
    double index = stats->memory_max * 7 / 8 - responded * BUFFER_BYTES - stats->index_bytes;
    return (struct capacity){.disk_bytes = stats->disk_free * scale, .index_bytes = index * scale};
}

/* Checks that `needed` is at most half of the capacity that was free before the run. Otherwise it
 * prints an error that starts with `message_start`, and returns -1. */
static int check_within_half_capacity(const struct collections *collections, struct capacity needed,
                                      const char *message_start)
{
    const double mib = 1 << 20;
    const struct capacity *initial = &collections->initial;
    bool disk = needed.disk_bytes > initial->disk_bytes / 2;
    if (!disk && needed.index_bytes <= initial->index_bytes / 2)
        return 0;
    return fail("%s %.0f MiB of %s, but a benchmark may use at most half of the %.0f MiB that was "
                "free in the cluster; use fewer or smaller records, or a shorter run",
                message_start, (disk ? needed.disk_bytes : needed.index_bytes) / mib,
                disk ? "disk space" : "index memory",
                fmax(disk ? initial->disk_bytes : initial->index_bytes, 0) / mib);
}

/* Warns once if a node is down. A closing client waits until each write has reached all replicas or
 * has timed out. Without a warning, the user would think that the program hangs. */
static void warn_if_degraded(struct collections *collections, const struct node_stats *stats)
{
    if (!collections->warned)
        collections->warned = node_stats_report_failed(
            stats, "if it stays down, the run waits up to a minute for it after the last write");
}

static int check_capacity(struct collections *collections, struct connection *connection,
                          unsigned replicas)
{
    struct node_stats stats;
    int error = node_stats_read(connection, COLLECTIONS_CHECK_MS, &stats);
    if (error != 0)
        return report_error("cannot read the status of the nodes", error);
    if (collections->needs_all_nodes &&
        node_stats_report_failed(&stats, "nothing was written, because the records that this "
                                         "benchmark loads must reach all replicas; start the node "
                                         "and try again"))
        return -1;
    warn_if_degraded(collections, &stats);
    collections->facts.nodes = stats;
    collections->initial = capacity_of(&stats);
    if (collections->existing)
        return 0;
    double records = (double)collections->records * replicas;
    const struct capacity needed = {.disk_bytes = (double)collections->bytes * replicas,
                                    .index_bytes = records * INDEX_BYTES_PER_RECORD};
    return check_within_half_capacity(collections, needed,
                                      "nothing was written: the run needs up to");
}

int collections_check_usage(struct collections *collections, const struct node_stats *stats)
{
    warn_if_degraded(collections, stats);
    if (stats->responded == 0)
        return 0;
    const struct capacity now = capacity_of(stats);
    const struct capacity used = {.disk_bytes = collections->initial.disk_bytes - now.disk_bytes,
                                  .index_bytes =
                                      collections->initial.index_bytes - now.index_bytes};
    return check_within_half_capacity(collections, used, "stopped: the run has used");
}

/* Checks that an earlier run has left enough records in the collection. */
static int check_loaded(const struct collections *collections, struct connection *connection)
{
    struct kho_verify_result found = {0};
    const char *name = collections->names[0];
    int error = connection_verify(connection, name, &found);
    if (error != 0)
        return report_error(name, error);
    if (found.records >= collections->records)
        return 0;
    return fail("--loaded expects %llu records in '%s', but it holds %llu; pass the same --records "
                "as in the run that loaded it",
                (unsigned long long)collections->records, name, (unsigned long long)found.records);
}

/* Completes collections->facts from the map, in which the collections exist by now. */
static int facts_read(struct collections *collections, struct connection *connection)
{
    struct cluster_facts *facts = &collections->facts;
    const char *name = collections->names[0];
    const struct kho_collection_info *info = connection_collection(connection, name);
    if (info == NULL)
        return report_error(name, KHO_ENOCOLLECTION);
    facts->replicas = info->replicas;
    facts->audited = collections->certs != NULL && !info->unaudited;
    if (collections->audit && !facts->audited)
        return fail("--audit does not change the existing collection '%s', which is not audited; "
                    "run 'kho collection set %s --audit on', or omit --audit",
                    name, name);

    const void *bytes;
    size_t len;
    struct kho_map map;
    int error = kho_map_export(connection->client, &bytes, &len);
    if (error == 0)
        error = kho_map_decode(bytes, len, &map);
    if (error != 0)
        return report_error("cannot read the cluster map", error);

    facts->partitions = map.partitions;
    for (uint32_t i = 0; i < map.node_count; i++) {
        struct kho_map_node node;
        kho_map_node(&map, i, &node);
        facts->shards += node.shards;
    }
    return 0;
}

static int grant(struct connection *connection, const char *service, const char *name)
{
    bool changed;
    struct kho_security_change change = {
        .action = KHO_SECURITY_GRANT,
        .grant = {.purpose = "benchmark",
                  .rights = KHO_RIGHT_LIST | KHO_RIGHT_WRITE | KHO_RIGHT_ERASE,
                  .until_s = (uint64_t)time(NULL) + GRANT_S}};
    snprintf(change.grant.service, sizeof change.grant.service, "%s", service);
    return policy_commit_grant(connection, &change, name, &changed, NULL);
}

static int create_all(struct collections *collections, struct connection *connection)
{
    while (!collections->existing && collections->created < collections->count) {
        const char *name = collections->names[collections->created];
        const struct kho_collection_info settings = {
            .name = name,
            .separator = -1,
            .objects = collections->objects,
            .unaudited = !collections->audit,
            .compression = collections->zstd ? KHO_COMPRESSION_ZSTD : KHO_COMPRESSION_LZ4};
        int error = collection_create(connection, &settings, false, NULL);
        /* If the call failed, for example with a timeout, the collection may still exist. Count it
         * as created so that the cleanup drops it, unless the call was refused. */
        if (error != KHO_ECOLLECTIONEXISTS && error != KHO_EDENIED && error != KHO_EETCD)
            collections->created++;
        if (error == 0 && collections->service != NULL)
            error = grant(connection, collections->service, name);
        if (error != 0)
            return report_error(name, error);
    }
    return 0;
}

int collections_prepare(struct collections *collections)
{
    struct connection *connection = NULL;
    struct kho_cluster_info cluster;
    int error = connection_open_with_etcd(&connection, collections->seeds, collections->certs,
                                          &collections->etcd);
    if (error == 0)
        error = kho_cluster(connection->client, &cluster);
    if (error != 0)
        error = report_error(collections->seeds, error);
    if (error == 0)
        error = check_names(collections, connection);
    if (error == 0)
        error = check_capacity(collections, connection, cluster.replicas);
    if (error == 0 && collections->existing)
        error = check_loaded(collections, connection);
    if (error == 0)
        error = create_all(collections, connection);
    if (error == 0)
        error = facts_read(collections, connection);
    connection_release(connection);
    return error;
}

static int drop_collection(const struct collections *collections, const char *name)
{
    struct connection *connection = NULL;
    int error = connection_open_with_etcd(&connection, collections->seeds, collections->certs,
                                          &collections->etcd);
    if (error == 0) {
        connection->deadline_ms = DROP_DEADLINE_MS;
        error = collection_drop(connection, name, true, NULL);
    }
    connection_close(connection);
    if (error == 0 || error == KHO_ENOCOLLECTION)
        return 0;
    return fail("cannot drop the benchmark collection '%s': %s; remove it later with 'kho "
                "collection drop %s --permanent'",
                name, kho_strerror(error), name);
}

int collections_cleanup(struct collections *collections, bool keep)
{
    int result = 0;
    for (size_t i = 0; i < collections->created; i++) {
        if (keep)
            warnx("kept the collection '%s'", collections->names[i]);
        else if (drop_collection(collections, collections->names[i]) != 0)
            result = -1;
    }
    collections->created = 0;
    return result;
}
