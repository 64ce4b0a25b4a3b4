/* quota.c: enforces the shard's share of each collection's quota.
 *
 * Nodes do not talk to each other, so a shard that is a replica of one partition in ten allows a
 * tenth of the quota. It compares that with the collection's records in its index. The writes that
 * are not yet durable are not counted, so the quota can be exceeded by their size.
 *
 * Only new values are refused. Deletes must continue, because they free the space, and so must the
 * writes with which reads and repairs replicate an existing value. */
#include "node/server/data/quota.h"

/* Rewrites continue up to twice the shard's share, or twice this size if that is more. */
enum { QUOTA_REWRITE_MIN_BYTES = KHO_VALUE_MAX };

/* Returns the number of partitions for which this shard holds a collection with `replicas`. */
static uint32_t partitions_held(struct server *server, uint32_t replicas)
{
    const struct map *map = store_map(server->store);
    struct quota_shares *shares = &server->quota_shares;
    KHO_ASSERT(replicas < KHO_COUNT_OF(shares->partitions));
    if (shares->epoch != map->epoch)
        *shares = (struct quota_shares){.epoch = map->epoch};
    if (shares->partitions[replicas] == 0)
        for (uint32_t p = 0; p < map->partitions; p++)
            shares->partitions[replicas] += access_is_replica(server, p, replicas);
    return shares->partitions[replicas];
}

/* Returns true if the record repeats an earlier value of a cas collection under a new ballot. */
static bool claims_rewrite(const struct record *record)
{
    return lineage_size(record->flags) > 0 &&
           version_compare(lineage_decode(record->lineage).origin, record->version) != 0;
}

/* Returns true if the write would store nothing, like the retry of a write that has succeeded. */
static bool already_stored(const struct server *server, const struct store_entry *entry)
{
    struct wire_probe_request key = {entry->record.collection, entry->partition, entry->hash};
    struct wire_probe_response stored;
    store_probe(server->store, &key, 1, &stored);
    return (stored.state == WIRE_PRESENT || stored.state == WIRE_TOMBSTONE) &&
           version_compare(stored.version, entry->record.version) >= 0;
}

int quota_check(struct server *server, const struct access_policy *policy,
                const struct store_entry *entry)
{
    const struct record *record = &entry->record;
    uint64_t share = (uint64_t)((unsigned __int128)policy->quota_bytes *
                                partitions_held(server, policy->replicas) /
                                store_map(server->store)->partitions);
    uint64_t used = store_collection_bytes(server->store, record->collection);
    if (used < share || record_is_tombstone(record) || KHO_MUTATION(quota_ignored))
        return 0;
    /* The node cannot verify that claim, so it bounds what a writer can gain by lying. */
    if (claims_rewrite(record) && used / 2 < kho_max(share, QUOTA_REWRITE_MIN_BYTES))
        return 0;
    if (already_stored(server, entry))
        return 0;
    server->writes_over_quota++;
    return KHO_EQUOTA;
}
