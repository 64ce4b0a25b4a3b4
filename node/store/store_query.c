/* store_ask.c: what a store tells: probes, reads, listings, digests, episodes, numbers (store.h).
 *
 * A partition with an episode that hides what it may have lost answers unknown (R2); one whose
 * versions are known, or of a suspect shard, answers from the index. */
#include "node/store/read/block_fetch.h"
#include "node/store/store_internal.h"

#include <assert.h>

/* --- Reading ---------------------------------------------------------------------------------- */

static uint8_t entry_state(const struct index_entry *entry)
{
    if (entry->place == PLACE_UNKNOWN)
        return WIRE_VALUE_UNKNOWN;
    return entry->tombstone ? WIRE_TOMBSTONE : WIRE_PRESENT;
}

void store_floor(const struct store *store, uint32_t partition, uint64_t *ret_floor,
                 uint64_t *ret_drops)
{
    const struct manifest *manifest = &store->depot.manifest;
    bool there = partition < manifest->partitions;
    *ret_floor = there ? manifest->floors[partition].floor : 0;
    *ret_drops = there ? manifest->floors[partition].drops : 0;
}

/* Every answer carries its partition's floor. */
static void floor_prefetch(const struct store *store, uint32_t partition)
{
    if (partition < store->depot.manifest.partitions)
        kho_prefetch(&store->depot.manifest.floors[partition]);
}

static_assert((int)STORE_GROUP == (int)INDEX_GROUP, "the index's own");

/* `entry`: the key's, or NULL. */
static void probe_answer(const struct depot *depot, uint32_t partition,
                         const struct index_entry *entry, struct wire_probe_answer *ret_answer)
{
    *ret_answer = (struct wire_probe_answer){.state = WIRE_UNKNOWN};
    if (depot->index == NULL || partition >= depot->manifest.partitions)
        return;
    ret_answer->floor = depot->manifest.floors[partition].floor;
    ret_answer->drops = depot->manifest.floors[partition].drops;
    if (manifest_hides(&depot->manifest, partition) != 0 && !KHO_PLANTED(hidden_partition_votes))
        return;
    ret_answer->state = WIRE_ABSENT;
    if (entry == NULL || (KHO_PLANTED(damage_as_absent) && entry->place == PLACE_UNKNOWN) ||
        (KHO_PLANTED(delete_absent) && entry->tombstone))
        return;
    ret_answer->version = entry->version;
    ret_answer->state = entry_state(entry);
}

void store_probe(const struct store *store, const struct wire_probe_ask *asks, uint32_t count,
                 struct wire_probe_answer *ret_answers)
{
    const struct depot *depot = &store->depot;
    struct index_key keys[STORE_GROUP];
    struct index_entry entries[STORE_GROUP];
    uint32_t found = 0;
    KHO_ASSERT(count >= 1 && count <= STORE_GROUP);
    for (uint32_t i = 0; i < count; i++) {
        keys[i] = (struct index_key){asks[i].collection, asks[i].partition, key_tag(asks[i].hash)};
        floor_prefetch(store, asks[i].partition);
    }
    if (depot->index != NULL)
        found = index_get_group(depot->index, keys, count, entries);
    for (uint32_t i = 0; i < count; i++)
        probe_answer(depot, asks[i].partition, (found >> i & 1) != 0 ? &entries[i] : NULL,
                     &ret_answers[i]);
}

void store_look(struct store *store, struct store_read *reads, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        floor_prefetch(store, reads[i].partition);
    reader_look(&store->reader, reads, count);
}

bool store_read(struct store *store, struct store_read *read, struct kho_now now)
{
    (void)now;
    return reader_read(&store->reader, read);
}

uint32_t store_read_cached(struct store *store, struct store_read *reads, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        floor_prefetch(store, reads[i].partition);
    return reader_read_cached(&store->reader, reads, count);
}

void store_read_end(struct store *store, struct store_read *read)
{
    reader_end(&store->reader, read);
}

void *store_read_keep(struct store *store, const struct store_read *read)
{
    return reader_keep(&store->reader, read);
}

void store_kept_end(struct store *store, void *kept)
{
    page_release(&store->reader, kept);
}

uint32_t store_reads_pending(const struct store *store)
{
    return store->reader.pending;
}

bool store_next(const struct store *store, uint32_t collection, uint32_t partition,
                struct key_tag from, struct wire_list_entry *ret_entry)
{
    struct index_entry entry;
    if (store->depot.index == NULL ||
        !index_next(store->depot.index, collection, partition, from, &entry))
        return false;
    *ret_entry = (struct wire_list_entry){.partition = partition,
                                          .version = entry.version,
                                          .tag = entry.tag,
                                          .state = entry_state(&entry),
                                          .record_len = index_record_len(&entry)};
    return true;
}

bool store_digest(const struct store *store, uint32_t collection, uint32_t partition,
                  struct wire_digest_entry *ret_digest)
{
    const struct depot *depot = &store->depot;
    struct index_digest digest = {0};
    struct wire_digest_entry entry = {.collection = collection, .partition = partition};
    bool there = depot->index != NULL &&
                 index_digest(depot->index, collection, partition, &digest) && digest.count > 0;
    if (there) {
        entry.count = digest.count;
        entry.bytes = digest.bytes;
        entry.sum_low = digest.sum_low;
        entry.sum_high = digest.sum_high;
    }
    if (partition < depot->manifest.partitions) {
        entry.floor = depot->manifest.floors[partition].floor;
        entry.drops = depot->manifest.floors[partition].drops;
        entry.episode = manifest_episode_of(&depot->manifest, partition);
    }
    *ret_digest = entry;
    return there;
}

uint32_t store_collections(const struct store *store, uint32_t partition, uint32_t *ret_ids,
                           uint32_t max)
{
    const struct index *index = store->depot.index;
    return index != NULL ? index_collections(index, partition, ret_ids, max) : 0;
}

/* --- Pulling ---------------------------------------------------------------------------------- */

int store_pull(struct store *store, void *owner, const struct wire_pull_ask *ask,
               const uint8_t *wanted)
{
    struct wire_pull_ask page = *ask;
    if (page.from.segment == 0)
        page.from.until = store->log.durable;
    return pull_begin(&store->pull, owner, wanted, &page);
}

enum store_pulled store_pull_next(struct store *store, uint32_t *units,
                                  struct store_pulled_block *ret_block)
{
    return pull_next(&store->pull, units, ret_block);
}

void store_pull_place(const struct store *store, struct wire_pull_head *ret_head)
{
    pull_place(&store->pull, ret_head);
}

void store_pull_end(struct store *store, const void *owner, struct kho_now now)
{
    pull_end(&store->pull, owner, now);
}

/* --- Episodes --------------------------------------------------------------------------------- */

uint64_t store_episode_of(const struct store *store, uint32_t partition)
{
    return manifest_hides(&store->depot.manifest, partition);
}

bool store_suspect(const struct store *store)
{
    return manifest_suspect(&store->depot.manifest);
}

uint32_t store_episodes(const struct store *store, struct wire_episode *ret, uint32_t max)
{
    const struct manifest *manifest = &store->depot.manifest;
    for (uint32_t i = 0; i < manifest->episodes.count && i < max; i++) {
        const struct episode *e = manifest_episode(manifest, i);
        uint32_t first = 0;
        while (!manifest_episode_has(e, first))
            first++;
        ret[i] = (struct wire_episode){.id = e->id,
                                       .kind = e->kind,
                                       .partitions = e->open,
                                       .epoch = e->epoch,
                                       .opened_ms = e->opened_ms,
                                       .first_partition = first};
    }
    return manifest->episodes.count;
}

/* --- Numbers -----------------------------------------------------------------------------------
 */

void store_stats(const struct store *store, uint64_t *stats)
{
    const struct depot *depot = &store->depot;
    const struct manifest *manifest = &depot->manifest;
    struct index_digest totals = {0};
    if (depot->index != NULL) {
        index_totals(depot->index, &totals);
        stats[STAT_index_bytes] += index_memory(depot->index);
    }
    stats[STAT_records] += totals.count;
    stats[STAT_tombstones] += totals.tombstones;
    stats[STAT_value_bytes] += totals.bytes;
    stats[STAT_segments] += manifest->listed;
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        stats[STAT_segment_bytes] += i == store->log.current ? store->log.position : s->end;
    }
    stats[STAT_commits] += store->log.commits_landed;
    stats[STAT_commit_bytes] += store->log.bytes_landed;
    stats[STAT_written] += store->log.records_landed;
    stats[STAT_reads] += store->reader.reads;
    stats[STAT_disk_reads] += store->reader.disk_reads;
    stats[STAT_cache_hits] += store->reader.cache_hits;
    stats[STAT_memory_bytes] += depot->world->memory_bytes;
    stats[STAT_memory_max] += depot->world->memory_max;
    stats[STAT_disk_free] += depot->disk_free == UINT64_MAX ? 0 : depot->disk_free;
    stats[STAT_damaged_blocks] += manifest_damage_count(manifest);
    stats[STAT_values_unknown] += depot->values_unknown;
    for (uint32_t i = 0; i < manifest->episodes.count; i++)
        stats[STAT_episode_partitions] += manifest_episode(manifest, i)->open;
    stats[STAT_durable] += store->log.durable;
    stats[STAT_epoch] += depot->epoch;
    stats[STAT_recovery_ms] += store->recovery_ms;
    uint64_t dead, sealed;
    compact_dead(&store->compact, &dead, &sealed);
    stats[STAT_sealed_bytes] += sealed;
    stats[STAT_dead_bytes] += dead;
    stats[STAT_compacted_segments] += store->compact.segments;
    stats[STAT_compacted_in] += store->compact.bytes_in;
    stats[STAT_compacted_out] += store->compact.bytes_out;
    stats[STAT_as_written] += compact_as_written(&store->compact);
    stats[STAT_zeroed_bytes] += store->maker.zeroed_bytes;
    stats[STAT_recycled_segments] += store->maker.recycled_segments;
    stats[STAT_footer_bytes] += store->log.footer_bytes_landed;
    stats[STAT_scrubbed_bytes] += store->scrub.bytes;
    stats[STAT_scrub_age] = kho_max(stats[STAT_scrub_age], scrub_age(&store->scrub));
    store_health_stats(store, stats);
}

void store_health_stats(const struct store *store, uint64_t *stats)
{
    const struct depot *depot = &store->depot;
    int refused = store_copies_refused(store);
    stats[STAT_episodes] += depot->manifest.episodes.count;
    stats[STAT_suspect] += manifest_suspect(&depot->manifest);
    stats[STAT_readonly] += depot->read_only;
    stats[STAT_disk_full] += refused == KHO_ENOSPACE;
    stats[STAT_memory_full] += refused == KHO_EFULL || depot->memory_full_ns != 0;
    stats[STAT_disk_low] += depot->disk_free < depot->options.reserve_bytes;
}
