/* import_forecast.c: see import_forecast.h. It repeats the rules of client/doc/records.md with the
 * client's copy of the map. */
#include "client/tools/ops/transfer/import_forecast.h"

#include <time.h>

#include <internal/api/key_partition.h>
#include <internal/base/aged_version.h>
#include <internal/base/clock.h>
#include <internal/base/period.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/policy/policy.h"

struct forecast_shard {
    uint32_t partitions;
    uint64_t share_bytes; /* its part of the quota */
    uint64_t used_bytes;  /* by the admitted puts */
};

/* Returns the client's rights on a collection that is in service. */
static uint32_t own_rights(const struct connection *connection,
                           const struct kho_collection_info *collection)
{
    const char *certs = target_certs(&connection->target), *purpose = connection->target.purpose;
    const struct kho_map map = policy_map(connection);
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (rules_counts(&map).level == KHO_SECURITY_OFF || certs == NULL ||
        credentials_read_principal(certs, &own, problem) != 0 || own.role == KHO_ROLE_ADMIN)
        return KHO_RIGHTS_ALL;

    /* Only a service has grants, and a quarantine leaves it none that lets it write. */
    if (own.role != KHO_ROLE_SERVICE || collection->quarantined)
        return 0;

    uint32_t rights = 0;
    for (uint32_t i = 0; i < rules_counts(&map).grant_count; i++) {
        struct kho_grant grant;
        kho_map_grant(&map, i, &grant);
        if (grant.collection == collection->id && strcmp(grant.service, own.name) == 0 &&
            grant.until_s > (uint64_t)time(NULL) &&
            (purpose == NULL || strcmp(grant.purpose, purpose) == 0))
            rights |= grant.rights;
    }
    return rights;
}

/* Divides the quota among the shards, in proportion to their partitions. */
static void shares_init(struct import_forecast *forecast, const struct kho_map *map)
{
    /* The shards of each node are adjacent, and end where those of the next node begin. */
    uint32_t *first = abort_if_null(calloc(map->node_count + 1, sizeof *first));
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct kho_map_node node;
        kho_map_node(map, i, &node);
        first[i + 1] = first[i] + node.shards;
    }

    const uint32_t shard_count = first[map->node_count];
    forecast->shards = abort_if_null(calloc(shard_count, sizeof *forecast->shards));
    forecast->placement = abort_if_null(
        calloc((size_t)map->partitions * forecast->replicas, sizeof *forecast->placement));

    for (uint32_t p = 0; p < map->partitions; p++) {
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        for (unsigned k = 0; k < forecast->replicas; k++) {
            uint32_t node = partition.nodes[k];
            uint32_t shard = first[node] + p % (first[node + 1] - first[node]);
            forecast->placement[p * forecast->replicas + k] = shard;
            forecast->shards[shard].partitions++;
        }
    }

    for (struct forecast_shard *one = forecast->shards; one < forecast->shards + shard_count; one++)
        one->share_bytes = (uint64_t)((unsigned __int128)forecast->quota_bytes * one->partitions /
                                      map->partitions);
    free(first);
}

void import_forecast_init(struct import_forecast *forecast, struct connection *connection,
                          const struct import_options *options)
{
    const char *collection = options->collection;

    /* A seed's map may lack the latest grant. If the collection has gone, the stats report that. */
    connection_refresh(connection);
    const struct kho_collection_info *settings = connection_collection(connection, collection);
    *forecast = (struct import_forecast){.observer = options->observer};
    if (settings == NULL)
        return;

    uint32_t rights = own_rights(connection, settings);
    forecast->may_write = (rights & KHO_RIGHT_WRITE) != 0;
    forecast->takes_expiry = settings->expiry;
    forecast->lock_ms = period_ms(settings->locked_for_s);
    forecast->quota_bytes = settings->quota_bytes;
    forecast->client = connection->client;
    forecast->collection_id = settings->id;

    /* A collection of objects has no shares, and during a rebalance they keep changing. */
    const struct kho_map map = policy_map(connection);
    forecast->replicas = (unsigned)kho_min(settings->replicas, map.replicas);
    if (forecast->quota_bytes != 0 && !settings->objects && map.partitions_rebalancing == 0)
        shares_init(forecast, &map);

    /* Without the right, the measurement would only add a denial to the audit log. */
    if (forecast->quota_bytes != 0 && (rights & KHO_RIGHT_LIST) != 0)
        forecast->used_bytes = collection_measure(connection, collection).bytes;
}

bool import_forecast_may_save_layout(const struct connection *connection)
{
    const struct kho_collection_info *layouts =
        connection_collection(connection, LAYOUT_COLLECTION);
    return layouts == NULL || (own_rights(connection, layouts) & KHO_RIGHT_WRITE) != 0;
}

void import_forecast_fini(struct import_forecast *forecast)
{
    free(forecast->shards);
    free(forecast->placement);
}

static void count_record(uint64_t *used_bytes, const struct slot *slot)
{
    /* An earlier row of a repeated key has been counted in its place. */
    if (slot->repeats)
        return;

    *used_bytes += BATCH_RECORD_OVERHEAD_BYTES + slot->value_len;
    *used_bytes -= kho_min(slot->found_bytes, *used_bytes);
}

/* Counts the record on the replicas that have room for it. Returns false unless they are a
 * majority. */
static bool shards_accept(struct import_forecast *forecast, const struct batch *batch,
                          const struct slot *slot)
{
    int partition = kho_key_partition(forecast->client, forecast->collection_id,
                                      batch->bytes + slot->key, slot->key_len);
    if (partition < 0)
        return true; /* The next stat reports that the collection has gone. */

    const uint32_t *replicas = forecast->placement + (size_t)partition * forecast->replicas;
    unsigned accepted = 0;
    for (unsigned k = 0; k < forecast->replicas; k++) {
        struct forecast_shard *shard = &forecast->shards[replicas[k]];
        if (shard->used_bytes < shard->share_bytes) {
            count_record(&shard->used_bytes, slot);
            accepted++;
        }
    }
    return 2 * accepted > forecast->replicas;
}

int import_forecast_put(struct import_forecast *forecast, const struct batch *batch,
                        const struct slot *slot)
{
    if (slot->expires_s != 0 && !forecast->takes_expiry)
        return KHO_ENOEXPIRY;
    if (!forecast->may_write)
        return KHO_EDENIED;
    if (slot->replaces && forecast->lock_ms != 0 &&
        wall_clock_ms() < aged_born_ms(slot->found) + forecast->lock_ms)
        return KHO_ELOCKED;
    if (forecast->quota_bytes != 0 && forecast->used_bytes >= forecast->quota_bytes)
        return KHO_EQUOTA;

    if (forecast->shards != NULL && !shards_accept(forecast, batch, slot) && batch->first > 0) {
        if (!forecast->has_explained)
            ops_warn(forecast->observer,
                     "the records exceed a shard's share of the collection's quota; raise the "
                     "quota, or use smaller groups");
        forecast->has_explained = true;
        return KHO_EQUOTA;
    }

    count_record(&forecast->used_bytes, slot);
    return 0;
}
