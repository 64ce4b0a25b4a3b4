/* purge_check.c: checks records against tombstones, and tracks the passes (see purge_check.h). */
#include "node/store/maintenance/purge_check.h"

#include "node/store/state/usage.h"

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
    if (entry.version.counter <= cutoff)
        segment->has_shadowed = true;
    else
        usage_note_tombstone(&shared->manifest, partition, entry.version.counter);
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
    if (shared->options.compact_rate == 0)
        return; /* without compaction, older versions are never removed */
    /* The manifest must be durable, so that a power cut cannot bring back a reclaimed segment. */
    bool manifest_durable =
        !shared->manifest_dirty && shared->durable_generation == manifest->generation;
    if (purge_check->phase == PURGE_CHECK_SCANNING && manifest_durable &&
        segments_checked(manifest)) {
        for (uint32_t p = 0; p < manifest->partitions; p++)
            manifest->watermarks[p].purgeable = manifest->watermarks[p].lowest_unchecked - 1;
        purge_check->phase = PURGE_CHECK_IDLE;
    }
    if (purge_check->phase == PURGE_CHECK_IDLE) {
        for (uint32_t p = 0; p < manifest->partitions; p++)
            manifest->watermarks[p].lowest_unchecked = UINT64_MAX;
        purge_check->sequence = assigned_sequence;
        purge_check->running_compaction = shared->running_compaction;
        purge_check->phase = PURGE_CHECK_WAITING;
    }
    bool compaction_ended = purge_check->running_compaction == 0 ||
                            purge_check->running_compaction != shared->running_compaction;
    if (purge_check->phase == PURGE_CHECK_WAITING && durable_sequence >= purge_check->sequence &&
        compaction_ended) {
        segments_mark(manifest);
        purge_check->phase = PURGE_CHECK_SCANNING;
    }
}
