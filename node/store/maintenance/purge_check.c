/* purge_check.c: checks records against tombstones, and tracks the passes (see purge_check.h). */
#include "node/store/maintenance/purge_check.h"

#include <internal/base/quantities.h>

#include "node/store/state/usage.h"

/* A quick or disabled scrub does not shorten the time after which a tombstone is overdue. */
static const uint64_t OVERDUE_MIN_MS = 42ull * 24 * 3600 * 1000;
static const uint64_t WATCH_NS = SECOND_NS, WATCH_AGAIN_NS = 100000000ull;

uint64_t purge_check_cutoff(const struct store_state *shared, struct kho_now now)
{
    return version_counter_at(now.wall_ms - kho_min(now.wall_ms, shared->options.tombstone_ms));
}

/* --- Records ---------------------------------------------------------------------------------- */

static void check_record(struct store_state *shared, struct segment *segment,
                         const struct record *record, uint64_t cutoff)
{
    struct index_entry entry;
    struct key_hash hash;
    uint32_t partition = state_locate(shared, record, &hash);
    if (!index_get(shared->index, record->collection, partition, key_fingerprint(hash), &entry) ||
        !entry.tombstone || version_compare(record->version, entry.version) >= 0)
        return;

    /* Compaction is asked to remove the shadowed record only if the tombstone is old enough to
     * purge. A younger tombstone is left for a later pass. */
    if (entry.version.counter > cutoff) {
        usage_note_tombstone(&shared->manifest, partition, entry.version.counter);
    } else if (!segment->has_shadowed) {
        segment->has_shadowed = true;
        shared->manifest_dirty = true;
    }
}

bool purge_check_has_tombstones(const struct store_state *shared)
{
    struct index_digest totals;
    index_totals(shared->index, &totals);
    return totals.tombstones > 0;
}

void purge_check_block(struct store_state *shared, uint32_t slot, const struct block_header *header,
                       const uint8_t *body, struct kho_now now)
{
    struct segment *segment = manifest_segment(&shared->manifest, slot);
    struct record record;
    uint8_t unpacked[BLOCK_RAW_MAX];
    const uint8_t *raw = body;
    uint64_t cutoff = purge_check_cutoff(shared, now);
    uint32_t offset = 0;
    if (header->codec != KHO_CODEC_NONE) {
        if (block_unpack(shared->zstd, header, body, unpacked) != 0)
            return;
        raw = unpacked;
    }
    while (block_next(raw, header->raw_len, &offset, &record) == 1)
        check_record(shared, segment, &record, cutoff);
}

/* --- The index -------------------------------------------------------------------------------- */

/* Sets the partition's `oldest` exactly. Returns the lowest counter of a tombstone that has the
 * flag `shadows`, or UINT64_MAX. */
static uint64_t partition_survey(struct store_state *shared, uint32_t partition)
{
    uint32_t ids[KHO_MAP_COLLECTIONS_MAX], count;
    uint32_t collections = index_collections(shared->index, KHO_ALL, ids, KHO_MAP_COLLECTIONS_MAX);
    struct index_entry entries[INDEX_BUCKET_MAX];
    uint64_t oldest = UINT64_MAX, shadowing = UINT64_MAX;

    for (uint32_t i = 0; i < collections; i++) {
        struct key_fingerprint from = {0};
        for (bool more = true; more;) {
            more = index_tombstones(shared->index, ids[i], partition, KHO_COUNTER_MAX, &from,
                                    entries, &count);
            for (const struct index_entry *e = entries; e < entries + count; e++) {
                oldest = kho_min(oldest, e->version.counter);
                shadowing = e->shadows ? kho_min(shadowing, e->version.counter) : shadowing;
            }
        }
    }

    shared->manifest.watermarks[partition].oldest = oldest;
    return shadowing;
}

void purge_check_recover(struct store_state *shared)
{
    struct manifest *manifest = &shared->manifest;
    const struct segment *s;
    /* Without passes, a shard that missed a purge which it had agreed to might never catch up. */
    bool conclusive = shared->options.scrub_ms > 0 && shared->options.compact_rate > 0 &&
                      manifest_damage_count(manifest) == 0;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        conclusive &= s->open && !s->partly_unread;
    }

    for (uint32_t p = 0; p < manifest->partitions; p++) {
        uint64_t shadowing = partition_survey(shared, p);
        manifest->watermarks[p].purgeable = conclusive ? shadowing - 1 : 0;
    }
}

void purge_check_watch(struct purge_check *purge_check, struct store_state *shared,
                       struct kho_now now)
{
    if (shared->index == NULL || now.mono_ns < purge_check->watch_ns)
        return;

    /* A tombstone is overdue if its counter is below `limit`. It has then outlasted the retention
     * of deletes, and the scrub has had ample time to check it. */
    uint64_t age_ms =
        shared->map.keep_deletes_ms + kho_max(3 * shared->options.scrub_ms, OVERDUE_MIN_MS);
    uint64_t limit = version_counter_at(now.wall_ms - kho_min(now.wall_ms, age_ms));
    purge_check->watch_ns = env_next_check_ns(now.mono_ns, WATCH_NS);
    purge_check->overdue = false;

    for (uint32_t p = shared->options.shard; p < shared->manifest.partitions;
         p += shared->options.shard_count) {
        const struct watermark *watermark = &shared->manifest.watermarks[p];

        /* `oldest` and the purge watermark are both lower bounds for the tombstones that still wait
         * for a purge. */
        if (kho_max(watermark->oldest, watermark->counter) >= limit)
            continue;

        /* `oldest` may be too low, because that tombstone may have been overwritten. A call scans
         * at most one partition that has tombstones. */
        (void)partition_survey(shared, p);
        purge_check->overdue = watermark->oldest < limit;

        /* A partition without tombstones was cheap to survey, so the loop goes on. After a scan
         * that found nothing overdue, the remaining partitions are checked soon. */
        if (watermark->oldest == UINT64_MAX)
            continue;
        if (!purge_check->overdue)
            purge_check->watch_ns = now.mono_ns + WATCH_AGAIN_NS;
        return;
    }
}

/* --- Passes ----------------------------------------------------------------------------------- */

/* Marks every segment that holds records as not yet checked in this pass. Later segments need no
 * check, because they receive only new records and copies of live ones. */
static void segments_mark(const struct manifest *manifest)
{
    struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        s->purge_unchecked = (s->sealed ? s->end : s->written_end) > segment_start(s->alignment);
    }
}

static bool segments_checked(const struct manifest *manifest)
{
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (s->purge_unchecked || s->has_shadowed)
            return false;
    }
    return true;
}

void purge_check_step(struct purge_check *purge_check, struct store_state *shared,
                      uint64_t assigned_sequence, uint64_t durable_sequence)
{
    struct manifest *manifest = &shared->manifest;
    const uint32_t first = shared->options.shard, stride = shared->options.shard_count;
    if (shared->options.compact_rate == 0)
        return; /* without compaction, older versions are never removed */

    /* The manifest must be durable, so that a power cut cannot bring back a reclaimed segment. */
    bool manifest_durable =
        !shared->manifest_dirty && shared->durable_generation == manifest->generation;
    if (purge_check->phase == PURGE_CHECK_SCANNING && manifest_durable &&
        segments_checked(manifest)) {
        /* The pass has shown that the tombstones below `lowest_unchecked` shadow nothing. */
        for (uint32_t p = first; p < manifest->partitions; p += stride)
            manifest->watermarks[p].purgeable = manifest->watermarks[p].lowest_unchecked - 1;
        purge_check->phase = PURGE_CHECK_IDLE;
    }

    /* The next pass begins at once. It does not cover the tombstones that arrive from now on. */
    if (purge_check->phase == PURGE_CHECK_IDLE) {
        for (uint32_t p = first; p < manifest->partitions; p += stride)
            manifest->watermarks[p].lowest_unchecked = UINT64_MAX;
        purge_check->sequence = assigned_sequence;
        purge_check->running_compaction = shared->running_compaction;
        purge_check->phase = PURGE_CHECK_WAITING;
    }

    /* Older versions may still be in commits in flight or in compaction's buffers. They must reach
     * their segments before those are marked. */
    bool compaction_ended = purge_check->running_compaction == 0 ||
                            purge_check->running_compaction != shared->running_compaction;
    if (purge_check->phase == PURGE_CHECK_WAITING && durable_sequence >= purge_check->sequence &&
        compaction_ended) {
        segments_mark(manifest);
        purge_check->phase = PURGE_CHECK_SCANNING;
    }
}
