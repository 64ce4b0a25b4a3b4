/* sift.c: passes over all segments, and what a record says of a tombstone (sift.h). */
#include "node/store/maintenance/purge_check.h"

#include "node/store/state/usage.h"

uint64_t sift_old(const struct depot *depot, struct kho_now now)
{
    return version_counter_at(now.wall_ms - kho_min(now.wall_ms, depot->options.tombstone_ms));
}

/* --- Records ---------------------------------------------------------------------------------- */

static void sift_record(struct depot *depot, struct segment *segment, const struct record *record,
                        uint64_t old)
{
    struct index_entry entry;
    struct key_hash hash =
        key_hash(record->collection, record->key, record->key_len, depot->map.seed);
    uint32_t partition = depot_partition(depot, record, hash);
    if (!index_get(depot->index, record->collection, partition, key_tag(hash), &entry) ||
        !entry.tombstone || version_compare(record->version, entry.version) >= 0)
        return;
    if (entry.version.counter <= old)
        segment->covers = true;
    else
        sift_came(&depot->manifest, partition, entry.version.counter);
}

void sift_commit(struct depot *depot, uint32_t slot, const uint8_t *bytes,
                 const struct commit_head *head, struct kho_now now)
{
    struct segment *segment = manifest_segment(&depot->manifest, slot);
    struct index_digest totals;
    struct block_head block;
    struct record record;
    uint8_t unpacked[BLOCK_RAW_MAX];
    uint64_t old = sift_old(depot, now);
    uint32_t at = COMMIT_HEAD, begins = at;
    index_totals(depot->index, &totals);
    if (totals.tombstones == 0)
        return; /* those to come are fresh */
    for (; commit_next_block(bytes, head, &depot->manifest.identity, &at, &block) == 1;
         begins = at) {
        const uint8_t *raw = bytes + begins + BLOCK_HEAD;
        uint32_t offset = 0;
        if (!block_body_matches(&block, raw))
            continue; /* the segment is rewritten without it */
        if (block.codec != KHO_CODEC_NONE) {
            if (block_unpack(&block, raw, unpacked) != 0)
                continue;
            raw = unpacked;
        }
        while (block_next(raw, block.raw_len, &offset, &record) == 1)
            sift_record(depot, segment, &record, old);
    }
}

/* --- Passes ----------------------------------------------------------------------------------- */

/* Marks what has records. Segments to come only get records that are still to come, or copies of
 * what the index names. */
static void segments_mark(const struct manifest *manifest)
{
    struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        s->unsifted = (s->sealed ? s->end : s->landed) > segment_start(s->alignment);
    }
}

static bool segments_sifted(const struct manifest *manifest)
{
    const struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (s->unsifted || s->covers)
            return false;
    }
    return true;
}

void sift_turn(struct sift *sift, struct depot *depot, uint64_t taken, uint64_t durable)
{
    struct manifest *manifest = &depot->manifest;
    if (depot->options.compact_rate == 0)
        return; /* older versions stay for ever */
    /* A power cut must not bring back a segment that was taken off the list meanwhile. */
    bool stable = !depot->manifest_dirty && depot->manifest_stable == manifest->generation;
    if (sift->phase == SIFT_LOOK && stable && segments_sifted(manifest)) {
        for (uint32_t p = 0; p < manifest->partitions; p++)
            manifest->floors[p].clean = manifest->floors[p].fresh - 1;
        sift->phase = SIFT_IDLE;
    }
    if (sift->phase == SIFT_IDLE) {
        for (uint32_t p = 0; p < manifest->partitions; p++)
            manifest->floors[p].fresh = UINT64_MAX;
        sift->sequence = taken;
        sift->rewriting = depot->rewriting;
        sift->phase = SIFT_SETTLE;
    }
    bool copied = sift->rewriting == 0 || sift->rewriting != depot->rewriting;
    if (sift->phase == SIFT_SETTLE && durable >= sift->sequence && copied) {
        segments_mark(manifest);
        sift->phase = SIFT_LOOK;
    }
}
