/* store_drop.c: the end of tombstones (store.h, R7).
 *
 * Who asks has shown that all replicas have the same tombstones up to a counter, and nothing older
 * anywhere, before and after the map's floor rose to it: so nothing is left that they would have to
 * stand against, and what is late is refused by the floor. They go from the index. In the log they
 * are dead from then on; the next start finds them there and drops them again, by the partition's
 * own floor. If that isn't durable yet when the power fails, they are back, and are dropped by
 * whoever asks next.
 *
 * The shard checks for itself what it can know: that the tombstones are old enough, and that they
 * shadow nothing in its own log. */
#include "node/store/log/log_inflight.h"
#include "node/store/maintenance/purge_check.h"
#include "node/store/state/usage.h"
#include "node/store/store_internal.h"

#include <errno.h>

/* --- What there is ---------------------------------------------------------------------------- */

struct tally {
    struct wire_tombstones_answer *answer;
    uint32_t collection;
    bool unknown; /* one of them has no place */
};

/* Adds a hash of each: the sums of two replicas are equal if they have the same ones. */
static void tally_add(struct tally *tally, const struct index_entry *entries, uint32_t count)
{
    struct wire_tombstones_answer *answer = tally->answer;
    uint8_t bytes[28];
    kho_store32(bytes, tally->collection);
    for (uint32_t i = 0; i < count; i++) {
        const struct index_entry *e = &entries[i];
        kho_store64(bytes + 4, e->tag.high);
        kho_store32(bytes + 12, e->tag.low);
        kho_store64(bytes + 16, e->version.counter);
        kho_store32(bytes + 24, e->version.writer);
        XXH128_hash_t hash = XXH3_128bits(bytes, sizeof bytes);
        answer->sum_low += hash.low64;
        answer->sum_high += hash.high64 + (answer->sum_low < hash.low64);
        answer->count++;
        tally->unknown |= e->place == PLACE_UNKNOWN;
    }
}

/* Up to where the partition's tombstones could be dropped, as far as this shard knows. */
static uint64_t clean_to(const struct depot *depot, uint32_t partition, struct kho_now now)
{
    const struct manifest *manifest = &depot->manifest;
    if (manifest_suspect(manifest) || manifest_episode_of(manifest, partition) != 0 ||
        depot->read_only || depot->folder_failed)
        return 0;
    return kho_min(manifest->floors[partition].clean, sift_old(depot, now));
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
                      struct wire_tombstones_answer *ret_answer)
{
    const struct depot *depot = &store->depot;
    struct tally tally = {.answer = ret_answer, .collection = collection};
    struct index_entry entries[INDEX_TOMBSTONES];
    struct key_tag from = {0};
    uint32_t count;
    bool more = counter > 0;
    *ret_answer = (struct wire_tombstones_answer){0};
    if (depot->index == NULL || partition >= depot->manifest.partitions)
        return;
    while (more) {
        more =
            index_tombstones(depot->index, collection, partition, counter, &from, entries, &count);
        tally_add(&tally, entries, count);
    }
    ret_answer->floor = depot->manifest.floors[partition].floor;
    ret_answer->clean = tally.unknown ? 0 : clean_to(depot, partition, now);
    if (collection == KHO_ALL && !has_tombstones(depot->index, partition))
        ret_answer->clean = kho_min(ret_answer->clean, ret_answer->floor);
}

/* --- Dropping --------------------------------------------------------------------------------- */

/* `counted`: the segments know what the index names (live.h). */
static void table_drop(struct store *store, uint32_t collection, uint32_t partition,
                       uint64_t counter, bool counted)
{
    struct depot *depot = &store->depot;
    struct index_entry entries[INDEX_TOMBSTONES];
    struct key_tag from = {0};
    uint32_t count;
    bool more = true;
    while (more) {
        more =
            index_tombstones(depot->index, collection, partition, counter, &from, entries, &count);
        for (uint32_t i = 0; i < count; i++) {
            const struct index_entry *e = &entries[i];
            struct record record = {.collection = collection, .version = e->version};
            struct log_look look = {0};
            if (counted)
                log_look(&store->log, collection, partition, e->tag, &record, &look);
            if (look.found || look.same)
                continue; /* a later version, which takes its place */
            index_remove(depot->index, collection, partition, e->tag);
            if (counted)
                live_lose(&depot->manifest, e->place, e->value_bytes);
            depot->values_unknown -= e->place == PLACE_UNKNOWN && depot->values_unknown > 0;
        }
    }
}

static void partition_drop(struct store *store, uint32_t partition, uint64_t counter, bool counted)
{
    uint32_t ids[KHO_MAP_COLLECTIONS_MAX];
    uint32_t count = index_collections(store->depot.index, KHO_ALL, ids, KHO_MAP_COLLECTIONS_MAX);
    for (uint32_t i = 0; i < count; i++)
        table_drop(store, ids[i], partition, counter, counted);
}

/* Returns true if the shard may raise the partition's purge watermark to `counter`. A replica that
 * has no such tombstones, such as a new one, need not wait for a scrub pass. */
static bool may_purge(const struct depot *depot, uint32_t partition, uint64_t counter,
                      struct kho_now now)
{
    if (counter > sift_old(depot, now))
        return false;
    if (counter <= clean_to(depot, partition, now))
        return true;
    uint32_t ids[KHO_MAP_COLLECTIONS_MAX];
    uint32_t collections = index_collections(depot->index, KHO_ALL, ids, KHO_MAP_COLLECTIONS_MAX);
    struct index_entry entries[INDEX_TOMBSTONES];
    uint32_t found = 0;
    for (uint32_t i = 0; i < collections && found == 0; i++) {
        struct key_tag from = {0};
        bool more = true;
        while (more && found == 0)
            more =
                index_tombstones(depot->index, ids[i], partition, counter, &from, entries, &found);
    }
    return found == 0;
}

int store_drop(struct store *store, uint32_t partition, uint64_t counter, struct kho_now now)
{
    struct depot *depot = &store->depot;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (depot->index == NULL || partition >= depot->manifest.partitions)
        return KHO_ENOMAP;
    if (counter > depot->map.floor && !KHO_PLANTED(dropped_unraised))
        return KHO_EMALFORMED;
    if (!may_purge(depot, partition, counter, now) && !KHO_PLANTED(fresh_tombstone_purged))
        return KHO_ENOTPURGEABLE;
    struct floor *floor = &depot->manifest.floors[partition];
    partition_drop(store, partition, counter, true);
    if (counter <= floor->floor)
        return 0;
    floor->floor = counter;
    floor->drops++;
    depot->manifest_dirty = true;
    return 0;
}

void store_drop_again(struct store *store)
{
    const struct manifest *manifest = &store->depot.manifest;
    for (uint32_t p = 0; p < manifest->partitions; p++)
        if (manifest->floors[p].floor > 0)
            partition_drop(store, p, manifest->floors[p].floor, false);
}
