/* quota.c: enforces the shard's share of each collection's quota.
 *
 * Nodes do not talk to each other, so a shard that is a replica of one partition in ten allows a
 * tenth of the quota. It compares that with the collection's records in its index. The writes that
 * are not yet durable are not counted, so the quota can be exceeded by their size.
 *
 * An object lies on one shard, so in a collection of objects, each shard allows the whole quota.
 * The writers check the sum of all shards (client/lib/object/quota.h).
 *
 * The quota stops new values. Deletes must continue, because they free the space. So must the
 * writes that replicate an existing value: copies, attested rewrites and those of admins are
 * exempt, and other rewrites have a higher limit.
 *
 * Tombstones take index memory too, and a client can delete any number of keys that it invents.
 * They therefore have a separate allowance of the same size. While that is used up, no ordinary put
 * or delete may add a key to the index.
 *
 * No quota must prevent an erasure, but an eraser must not fill the index either. Its deletes add
 * keys only until tombstones take half of the index's capacity. The entries of ledgers are
 * permanent, so they have a smaller part. A ledger can grow to the size that is still free in that
 * part, which leaves room for those of other data sets. */
#include "node/server/data/quota.h"

/* Rewrites may continue up to twice the shard's quota. A smaller quota counts as this size. */
enum { QUOTA_REWRITE_MIN_BYTES = KHO_VALUE_MAX };
/* However small its quota is, a collection may have this many bytes of tombstones per shard. */
enum { QUOTA_TOMBSTONES_MIN_BYTES = 1 << 20 };
/* In a collection of objects, values that may be heads can exceed the quota by this much. An object
 * that fills the quota then gets its head, and the sweep can rewrite heads to free space. */
enum { QUOTA_HEADS_BYTES = 1 << 20, QUOTA_HEAD_MAX = 256 << 10 };
/* A hold, or a collection of the jobs' reports, may use a full shard's reserves up to this size. */
enum { QUOTA_RESERVED_BYTES = 4 << 20 };
/* All ledgers together may have this fraction of the keys that the index can have. */
enum { QUOTA_LEDGERS_DIVISOR = 8 };

/* Returns how many partitions this shard holds of a collection that has `replicas` replicas. */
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

static struct wire_probe_response stored_state(const struct server *server,
                                               const struct store_entry *entry)
{
    struct wire_probe_request key = {entry->record.collection, entry->partition, entry->hash};
    struct wire_probe_response stored;
    store_probe(server->store, &key, 1, &stored);
    return stored;
}

/* Returns true if `used` bytes exhaust the shard's `share` of the quota. A rewrite of an existing
 * value has a higher limit. It is not exempt, because a client can falsely claim a rewrite. */
static bool exceeds(uint64_t used, uint64_t share, const struct record *record)
{
    return used >= share && (!record_has_earlier_origin(record) ||
                             used / 2 >= kho_max(share, QUOTA_REWRITE_MIN_BYTES));
}

static bool values_allow(const struct server *server, const struct store_entry *entry,
                         uint64_t share)
{
    const struct record *record = &entry->record;
    if (record_is_tombstone(record) ||
        !exceeds(store_collection_bytes(server->store, record->collection), share, record))
        return true;
    /* Do not refuse a write that stores nothing, such as the retry of a successful write. */
    struct wire_probe_response stored = stored_state(server, entry);
    return (stored.state == WIRE_PRESENT || stored.state == WIRE_TOMBSTONE) &&
           version_compare(stored.version, record->version) >= 0;
}

static bool tombstones_allow(const struct server *server, const struct store_entry *entry,
                             uint64_t share)
{
    const struct record *record = &entry->record;
    uint64_t count = store_collection_tombstones(server->store, record->collection);
    return !exceeds(count * KHO_RECORD_HEADER, kho_max(share, QUOTA_TOMBSTONES_MIN_BYTES),
                    record) ||
           !version_is_zero(stored_state(server, entry).version) ||
           KHO_MUTATION(tombstones_unbounded);
}

static uint64_t share_of(struct server *server, const struct access_policy *policy)
{
    if (policy->objects)
        return policy->quota_bytes;
    return (uint64_t)((unsigned __int128)policy->quota_bytes *
                      partitions_held(server, policy->replicas) /
                      store_map(server->store)->partitions);
}

void quota_stats(struct server *server, uint64_t *stats)
{
    const struct map *map = store_map(server->store);
    for (uint32_t i = 0; map != NULL && i < map->collection_count; i++) {
        struct map_collection collection;
        struct access_policy policy = {0};
        map_collection(map, i, &collection);
        if (access_policy_load(server, &policy, collection.id) != 0 || policy.quota_bytes == 0)
            continue;

        /* Values and tombstones have separate allowances, and the fuller one is reported. */
        uint64_t share = share_of(server, &policy);
        uint64_t tombstones = store_collection_tombstones(server->store, collection.id);
        uint64_t tombstones_percent = stat_percent(tombstones * KHO_RECORD_HEADER,
                                                   kho_max(share, QUOTA_TOMBSTONES_MIN_BYTES));
        uint64_t percent =
            kho_max(stat_percent(store_collection_bytes(server->store, collection.id), share),
                    tombstones_percent);

        if (percent > stats[STAT_quota_percent]) {
            stats[STAT_quota_percent] = percent;
            stats[STAT_quota_collection] = collection.id;
            stats[STAT_tombstones_percent] = tombstones_percent;
        }
    }
}

int quota_check(struct server *server, const struct access_policy *policy,
                const struct store_entry *entry)
{
    uint64_t share = share_of(server, policy);
    if (policy->objects && entry->record.raw_len <= QUOTA_HEAD_MAX)
        share = kho_max(share, share + QUOTA_HEADS_BYTES); /* the sum may wrap around */
    if ((values_allow(server, entry, share) && tombstones_allow(server, entry, share)) ||
        KHO_MUTATION(quota_ignored))
        return 0;
    server->writes_over_quota++;
    return KHO_EQUOTA;
}

int quota_check_erasure(struct server *server, const struct store_entry *entry)
{
    if (store_collection_tombstones(server->store, KHO_ALL) <
            store_key_capacity(server->store) / 2 ||
        !version_is_zero(stored_state(server, entry).version))
        return 0;
    server->writes_over_quota++;
    return KHO_EQUOTA;
}

bool quota_allows_report(const struct server *server, uint32_t collection)
{
    return store_collection_bytes(server->store, collection) < QUOTA_RESERVED_BYTES &&
           !KHO_MUTATION(reports_are_puts);
}

bool quota_allows_hold(const struct server *server, uint32_t collection)
{
    /* There can be many holds, so their size alone would not protect the repairs. */
    return store_collection_bytes(server->store, collection) < QUOTA_RESERVED_BYTES &&
           store_reserves_are_ample(server->store);
}

static void ledgers_survey(const struct server *server, struct ledger_survey *survey)
{
    const struct map *map = store_map(server->store);
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        if (one.kind == KHO_COLLECTION_LEDGER)
            survey->bytes += store_collection_bytes(server->store, one.id);
        if (one.separator <= UINT8_MAX)
            survey->separators[one.separator / 64] |= UINT64_C(1) << one.separator % 64;
    }
    survey->done = true;
}

int quota_check_ledger(struct server *server, struct ledger_survey *survey, uint32_t collection,
                       uint16_t separator)
{
    if (!survey->done)
        ledgers_survey(server, survey);
    if (separator <= UINT8_MAX && (survey->separators[separator / 64] >> separator % 64 & 1) == 0)
        return KHO_EDENIED;

    /* This ledger counts twice, so that it can grow only to the size that is still free. */
    uint64_t bytes = store_collection_bytes(server->store, collection) + survey->bytes;
    if (bytes / KHO_RECORD_HEADER < store_key_capacity(server->store) / QUOTA_LEDGERS_DIVISOR)
        return 0;
    server->writes_over_quota++;
    return KHO_EQUOTA;
}
