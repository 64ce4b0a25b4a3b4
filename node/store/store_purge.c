/* store_purge.c: purges tombstones (store.h, R7).
 *
 * The client has verified that all replicas have the same tombstones up to a counter, and no older
 * versions of their keys. It has done so both before and after it raised the map's purge watermark
 * to that counter. The tombstones therefore shadow nothing, and the watermark rejects late writes.
 * That makes it safe to remove the tombstones from the index.
 *
 * In the log they remain as dead records. The next start loads them and purges them again, up to
 * the partition's own watermark in the manifest. If the power fails before that watermark is
 * durable, they stay in the index until the next purge.
 *
 * The shard does not rely on the client for what it can check itself: that the tombstones are old
 * enough, and that they shadow nothing in its own log. */
#include "node/store/log/log_inflight.h"
#include "node/store/maintenance/purge_check.h"
#include "node/store/state/usage.h"
#include "node/store/store_internal.h"

/* --- Summarising tombstones ------------------------------------------------------------------- */

struct tombstone_summary {
    struct wire_tombstones_response *response;
    uint32_t collection;
    bool unknown; /* one of the tombstones is damaged */
};

/* Adds a hash of each tombstone to the sum. Replicas with the same tombstones have equal sums. */
static void tombstone_summary_add(struct tombstone_summary *summary,
                                  const struct index_entry *entries, uint32_t count)
{
    struct wire_tombstones_response *response = summary->response;
    uint8_t bytes[28];
    kho_store32(bytes, summary->collection);
    for (uint32_t i = 0; i < count; i++) {
        const struct index_entry *e = &entries[i];
        kho_store64(bytes + 4, e->fingerprint.high);
        kho_store32(bytes + 12, e->fingerprint.low);
        kho_store64(bytes + 16, e->version.counter);
        kho_store32(bytes + 24, e->version.writer);
        XXH128_hash_t hash = XXH3_128bits(bytes, sizeof bytes);
        response->sum_low += hash.low64;
        response->sum_high += hash.high64 + (response->sum_low < hash.low64);
        response->count++;
        summary->unknown |= e->location == LOCATION_UNKNOWN;
    }
}

/* Returns the highest counter up to which the partition's tombstones can be purged, as far as this
 * shard knows. */
static uint64_t purgeable_up_to(const struct store_state *shared, uint32_t partition,
                                struct kho_now now)
{
    const struct manifest *manifest = &shared->manifest;
    if (manifest_suspect(manifest) || manifest_marker_of(manifest, partition) != 0 ||
        shared->read_only || shared->metadata_failed)
        return 0;
    return kho_min(manifest->watermarks[partition].purgeable,
                   version_purge_limit(now.wall_ms, shared->options.tombstone_ms));
}

static bool has_tombstones(const struct index *index, uint32_t partition)
{
    uint32_t ids[KHO_MAP_COLLECTIONS_MAX];
    uint32_t count = index_collections(index, KHO_ALL, ids, KHO_MAP_COLLECTIONS_MAX);
    struct index_digest digest;
    bool found = false;
    for (uint32_t i = 0; i < count && !found; i++)
        found = index_digest(index, ids[i], partition, &digest) && digest.tombstones > 0;
    return found;
}

void store_tombstones(const struct store *store, uint32_t collection, uint32_t partition,
                      uint64_t counter, struct kho_now now,
                      struct wire_tombstones_response *ret_response)
{
    const struct store_state *shared = &store->shared;
    struct tombstone_summary summary = {.response = ret_response, .collection = collection};
    struct index_entry entries[INDEX_BUCKET_MAX];
    struct key_fingerprint from = {0};
    uint32_t count;

    /* No version has the counter 0, so such a request needs no scan. */
    bool more = counter > 0;
    *ret_response = (struct wire_tombstones_response){0};
    if (shared->index == NULL || partition >= shared->manifest.partitions)
        return;

    while (more) {
        more =
            index_tombstones(shared->index, collection, partition, counter, &from, entries, &count);
        tombstone_summary_add(&summary, entries, count);
    }

    /* A damaged tombstone prevents a purge. If the request is for all collections and the partition
     * has no tombstones, the response reports nothing to purge beyond the watermark. */
    ret_response->watermark = shared->manifest.watermarks[partition].counter;
    ret_response->purgeable = summary.unknown ? 0 : purgeable_up_to(shared, partition, now);
    if (collection == KHO_ALL && !has_tombstones(shared->index, partition))
        ret_response->purgeable = kho_min(ret_response->purgeable, ret_response->watermark);
}

/* --- Purging ---------------------------------------------------------------------------------- */

/* Purges the tombstones at or below `counter` in one table. It skips keys with a write in flight.
 * `update_usage` is true if the segments' counts of live records (usage.h) exist and must be
 * updated. It is false during startup. */
static void table_purge(struct store *store, uint32_t collection, uint32_t partition,
                        uint64_t counter, bool update_usage)
{
    struct store_state *shared = &store->shared;
    struct index_entry entries[INDEX_BUCKET_MAX];
    struct key_fingerprint from = {0};
    uint32_t count;
    bool more = true;
    while (more) {
        more =
            index_tombstones(shared->index, collection, partition, counter, &from, entries, &count);
        for (uint32_t i = 0; i < count; i++) {
            const struct index_entry *e = &entries[i];
            struct record record = {.collection = collection, .version = e->version};
            struct log_lookup lookup = {0};

            /* During startup, no write can be in flight. */
            if (update_usage)
                log_lookup(&store->log, collection, partition, e->fingerprint, &record, &lookup);
            if (lookup.found || lookup.same_version)
                continue; /* a newer version is in flight and will replace the tombstone */

            KHO_ASSERT(e->tombstone && e->version.counter <= counter);
            index_remove(shared->index, collection, partition, e->fingerprint);
            if (update_usage)
                usage_remove(&shared->manifest, collection, e->location, e->value_bytes);
            shared->damaged_values -= e->location == LOCATION_UNKNOWN && shared->damaged_values > 0;
        }
    }
}

static void partition_purge(struct store *store, uint32_t partition, uint64_t counter,
                            bool update_usage)
{
    uint32_t ids[KHO_MAP_COLLECTIONS_MAX];
    uint32_t count = index_collections(store->shared.index, KHO_ALL, ids, KHO_MAP_COLLECTIONS_MAX);
    for (uint32_t i = 0; i < count; i++)
        table_purge(store, ids[i], partition, counter, update_usage);
}

/* Returns true if the shard may raise the partition's purge watermark to `counter`. The counter
 * must be old enough, and a scrub pass must have shown that the tombstones up to it shadow nothing
 * (purge_check.h). No pass is needed if the partition has no such tombstones, as on a new replica.
 */
static bool may_purge(const struct store_state *shared, uint32_t partition, uint64_t counter,
                      struct kho_now now)
{
    if (counter > purge_check_cutoff(shared, now))
        return false;
    if (counter <= purgeable_up_to(shared, partition, now))
        return true;

    uint32_t ids[KHO_MAP_COLLECTIONS_MAX];
    uint32_t collections = index_collections(shared->index, KHO_ALL, ids, KHO_MAP_COLLECTIONS_MAX);
    struct index_entry entries[INDEX_BUCKET_MAX];
    uint32_t found = 0;
    for (uint32_t i = 0; i < collections && found == 0; i++) {
        struct key_fingerprint from = {0};
        bool more = true;
        while (more && found == 0)
            more =
                index_tombstones(shared->index, ids[i], partition, counter, &from, entries, &found);
    }
    return found == 0;
}

int store_purge(struct store *store, uint32_t partition, uint64_t counter, struct kho_now now)
{
    struct store_state *shared = &store->shared;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (shared->index == NULL || partition >= shared->manifest.partitions)
        return KHO_ENOMAP;

    /* The map's watermark must already refuse the late writes that the tombstones shadow (R7). */
    if (counter > shared->map.watermark && !KHO_MUTATION(purge_without_watermark))
        return KHO_EMALFORMED;
    if (!may_purge(shared, partition, counter, now) && !KHO_MUTATION(fresh_tombstone_purged))
        return KHO_ENOTPURGEABLE;

    struct watermark *watermark = &shared->manifest.watermarks[partition];
    partition_purge(store, partition, counter, true);

    /* A copy that was read before this purge could revive a deleted key. The new generation lets
     * the shard recognise such a copy (R7). A repeated purge leaves the generation as it is. */
    if (counter <= watermark->counter)
        return 0;
    watermark->counter = counter;
    watermark->purge_generation++;
    shared->manifest_dirty = true;
    return 0;
}

void store_purge_after_recovery(struct store *store)
{
    const struct manifest *manifest = &store->shared.manifest;
    for (uint32_t p = 0; p < manifest->partitions; p++)
        if (manifest->watermarks[p].counter > 0)
            partition_purge(store, p, manifest->watermarks[p].counter, false);
    purge_check_recover(&store->shared);
}
