/* usage.h: tracks how much of each segment is still live, that is, referenced by the index.
 *
 * A record's logical size is its header plus its uncompressed value. The key and the lineage
 * are excluded because the index does not know them. Each segment counts the logical size of all
 * records ever written to it, the stored size of their blocks, and the logical size and number of
 * its live records.
 *
 * The live stored bytes are estimated from the live fraction of the logical size, as if all records
 * compressed equally well. If they do not, a sample corrects that (sampling.h). Padding, commit
 * headers and the unused end of a sealed segment count as dead from the start.
 *
 * A segment's *loose* bytes estimate what packing its records again would save, even if all of them
 * are live. They have two parts. The first is the headers and the padding of clients' commits. For
 * a record that was written alone, these are larger than the record. The second is a quarter of
 * each block that does not have its collection's compression. Compaction's own headers and padding
 * are not loose, so it does not repeat its work.
 *
 * The live counts change whenever the index does: when a record is applied, relocated or dropped,
 * or loses its value. The totals of a sealed segment are stored in the manifest. The live counts
 * are recomputed at startup. */
#ifndef KHO_NODE_STORE_STATE_USAGE_H
#define KHO_NODE_STORE_STATE_USAGE_H

#include "node/store/format/location.h"
#include "node/store/state/state.h"

/* A segment is worth packing again if at least this percentage of it is loose. */
enum { LOOSE_PERCENT = 5 };

static inline uint64_t usage_logical_size(uint32_t value_bytes)
{
    /* The index records a length of exactly 16 MiB as one byte less. */
    return (uint64_t)KHO_RECORD_HEADER + kho_min(value_bytes, KHO_VALUE_MAX - 1);
}
/* Counts a record at `location` as live. Does nothing for LOCATION_UNKNOWN. */
static inline void usage_add(struct manifest *manifest, uint32_t collection, uint64_t location,
                             uint32_t value_bytes)
{
    if (location == LOCATION_UNKNOWN)
        return;
    struct segment *segment = manifest_segment(manifest, location_slot(location));
    segment->live_logical_bytes += usage_logical_size(value_bytes);
    segment->live_records++;
    segment->largest_logical_bytes =
        kho_max(segment->largest_logical_bytes, usage_logical_size(value_bytes));
    summary_entry_add_live(summary_add(&segment->summary, collection), manifest->env, segment->size,
                           location, usage_logical_size(value_bytes));
}
/* Counts a record at `location` as no longer live. Does nothing for LOCATION_UNKNOWN. */
static inline void usage_remove(struct manifest *manifest, uint32_t collection, uint64_t location,
                                uint32_t value_bytes)
{
    if (location == LOCATION_UNKNOWN)
        return;
    struct segment *segment = manifest_segment(manifest, location_slot(location));
    KHO_ASSERT(segment->live_records > 0);
    segment->live_logical_bytes -= usage_logical_size(value_bytes);
    segment->live_records--;
    summary_add(&segment->summary, collection)->live_logical_bytes -=
        usage_logical_size(value_bytes);
}
/* Adds a record that recovery found, live or not, to the total of an unsealed segment. */
static inline void usage_count_recovered(struct manifest *manifest, uint64_t location,
                                         uint32_t value_bytes)
{
    struct segment *segment = manifest_segment(manifest, location_slot(location));
    if (!segment->sealed)
        segment->logical_bytes += usage_logical_size(value_bytes);
}

/* Recomputes the live counts of all segments after recovery, with one scan of the index. */
void usage_recount(struct store_state *shared);
/* Subtracts the records of a collection (or KHO_ALL) in a partition (or KHO_ALL) from the live
 * counts of their segments. Call this before dropping them from the index. */
void usage_drop(struct store_state *shared, uint32_t collection, uint32_t partition);
/* Raises `loose_bytes` of every segment that has records, so that compaction repacks it. */
void usage_mark_all_loose(struct manifest *manifest);
/* Estimates the stored bytes of some records of a segment, from their logical size. */
uint64_t usage_stored_bytes(const struct segment *segment, uint64_t logical_bytes);
/* Estimates the stored bytes of a segment's live records. */
static inline uint64_t usage_live_bytes(const struct segment *segment)
{
    double bytes = (double)usage_stored_bytes(segment, segment->live_logical_bytes);
    return kho_min((uint64_t)(bytes * (1 + segment->live_correction)), segment->stored);
}
/* Estimates the disk space that compacting the segment would free. */
static inline uint64_t usage_dead_bytes(const struct segment *segment)
{
    uint64_t live = usage_live_bytes(segment);
    uint64_t all = KHO_MUTATION(padding_counted_live) ? segment->stored : segment->size;
    return live < all ? all - live : 0;
}

/* Tells the purge check that a tombstone with this counter may shadow an older record in the log.
 * Tombstones from that counter upward cannot be purged until a later pass has checked them. */
static inline void usage_note_tombstone(struct manifest *manifest, uint32_t partition,
                                        uint64_t counter)
{
    struct watermark *watermark = &manifest->watermarks[partition];
    KHO_ASSERT(counter > 0);
    watermark->purgeable = kho_min(watermark->purgeable, counter - 1);
    watermark->lowest_unchecked = kho_min(watermark->lowest_unchecked, counter);
    watermark->oldest = kho_min(watermark->oldest, counter);
}

#endif
