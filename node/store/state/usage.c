/* usage.c: the usage operations that scan the index, and the estimate of live bytes (usage.h). */
#include "node/store/state/usage.h"

static bool count_entry(void *arg, uint32_t collection, uint32_t partition,
                        struct index_entry *entry)
{
    struct store_state *shared = arg;
    (void)partition;
    shared->damaged_values += entry->location == LOCATION_UNKNOWN;
    usage_add(&shared->manifest, collection, entry->location, entry->value_bytes);
    return false;
}

void usage_recount(struct store_state *shared)
{
    struct manifest *manifest = &shared->manifest;
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        struct segment *segment = manifest_segment(manifest, i);
        segment->live_logical_bytes = 0;
        segment->live_records = 0;
        for (uint32_t k = 0; k < segment->summary.count; k++)
            segment->summary.entries[k].live_logical_bytes = 0;
    }

    shared->damaged_values = 0;
    index_scan(shared->index, KHO_ALL, KHO_ALL, count_entry, shared);

    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        struct segment *segment = manifest_segment(manifest, i);
        /* Recovery may have loaded records of an unsealed segment without counting their sizes. */
        segment->logical_bytes = kho_max(segment->logical_bytes, segment->live_logical_bytes);

        /* Without a stored size, the live bytes would be estimated as 0, so use the written
         * length. */
        if (segment->stored == 0 && segment->live_records > 0)
            segment->stored = segment->end - segment_start(segment->alignment);
    }
}

static bool drop_entry(void *arg, uint32_t collection, uint32_t partition,
                       struct index_entry *entry)
{
    struct store_state *shared = arg;
    (void)partition;
    shared->damaged_values -= entry->location == LOCATION_UNKNOWN;
    usage_remove(&shared->manifest, collection, entry->location, entry->value_bytes);
    return false;
}

void usage_drop(struct store_state *shared, uint32_t collection, uint32_t partition)
{
    index_scan(shared->index, collection, partition, drop_entry, shared);
}

void usage_mark_all_loose(struct manifest *manifest)
{
    struct segment *s;
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (s->stored > 0)
            s->loose_bytes = kho_max(s->loose_bytes, s->size * (LOOSE_PERCENT + 1) / 100 + 1);
    }
}

uint64_t usage_stored_bytes(const struct segment *segment, uint64_t logical_bytes)
{
    if (logical_bytes == 0)
        return 0;
    KHO_ASSERT(segment->logical_bytes > 0);
    double share = (double)logical_bytes / (double)segment->logical_bytes;
    return (uint64_t)((double)segment->stored * share);
}
