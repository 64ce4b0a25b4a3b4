/* damage.c: records damage (damage.h). It scans the index, because only the index knows which live
 * records the damaged bytes held. */
#include "node/store/state/damage.h"

#include "node/store/state/usage.h"

#include <errno.h>

/* The state of an index scan that finds the entries pointing into damaged ranges. */
struct damage_scan {
    struct store_state *shared;
    struct damage_marker *marker;
    struct damage_found *found;
    uint32_t count;
    uint64_t now_ms;
    bool marker_failed; /* a marker was needed but could not be opened */
};

static bool range_starts_before(const struct damage_found *found, uint32_t slot, uint64_t offset)
{
    return found->slot != slot ? found->slot < slot : found->offset < offset;
}

/* Returns the damaged range that contains the block at `location`, or NULL. */
static struct damage_found *range_containing(const struct damage_scan *scan, uint64_t location)
{
    uint32_t slot = location_slot(location), low = 0, high = scan->count;
    uint64_t offset = location_offset(location);
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (range_starts_before(&scan->found[middle], slot, offset + 1))
            low = middle + 1;
        else
            high = middle;
    }
    struct damage_found *found = low > 0 ? &scan->found[low - 1] : NULL;
    bool hit = found != NULL && found->slot == slot && offset - found->offset < found->length;
    return hit ? found : NULL;
}

/* The callback of index_scan(). Returns true if it has changed the entry. */
static bool mark_entry_if_damaged(void *arg, uint32_t collection, uint32_t partition,
                                  struct index_entry *entry)
{
    struct damage_scan *scan = arg;
    struct store_state *shared = scan->shared;
    struct damage_found *found =
        entry->location != LOCATION_UNKNOWN ? range_containing(scan, entry->location) : NULL;
    if (found == NULL)
        return false;

    /* One marker serves the whole scan. It is opened only now, because damage to dead records needs
     * none. */
    if (scan->marker == NULL && !scan->marker_failed && !KHO_MUTATION(damage_without_marker))
        scan->marker = manifest_open_marker(&shared->manifest, WIRE_MARKER_CORRUPTION,
                                            shared->epoch, scan->now_ms, true);
    if (scan->marker != NULL)
        manifest_marker_set(&shared->manifest, scan->marker, partition);
    else
        scan->marker_failed = true;

    /* The entry keeps its version, so that the key never reads as absent (R2). */
    found->entries++;
    shared->damaged_values++;
    usage_remove(&shared->manifest, collection, entry->location, entry->value_bytes);
    entry->location = LOCATION_UNKNOWN;
    return true;
}

struct marker_check {
    struct store_state *shared;
    struct damage_marker *marker;
    uint64_t now_ms;
    uint32_t partitions;
    bool marker_failed; /* a marker was needed but could not be opened */
};

static bool marker_check_entry(void *arg, uint32_t collection, uint32_t partition,
                               struct index_entry *entry)
{
    struct marker_check *marker_check = arg;
    struct store_state *shared = marker_check->shared;
    (void)collection;
    if (entry->location != LOCATION_UNKNOWN ||
        manifest_marker_of(&shared->manifest, partition) != 0)
        return false;
    marker_check->partitions++;
    if (marker_check->marker == NULL)
        marker_check->marker = manifest_open_marker(&shared->manifest, WIRE_MARKER_CORRUPTION,
                                                    shared->epoch, marker_check->now_ms, true);
    if (marker_check->marker != NULL)
        manifest_marker_set(&shared->manifest, marker_check->marker, partition);
    marker_check->marker_failed |= marker_check->marker == NULL;
    return false;
}

int damage_ensure_markers(struct store_state *shared, struct kho_now now)
{
    struct marker_check marker_check = {.shared = shared, .now_ms = now.wall_ms};
    if (shared->damaged_values == 0)
        return 0;

    index_scan(shared->index, KHO_ALL, KHO_ALL, marker_check_entry, &marker_check);
    if (marker_check.marker_failed)
        return -ENOMEM;
    if (marker_check.marker == NULL)
        return 0;

    shared->manifest_dirty = true;
    env_log(shared->env, EVENT_ERROR,
            "shard %u: %u partitions have records with damaged values (damage marker %llu); run "
            "'kho repair'",
            shared->options.shard, marker_check.partitions,
            (unsigned long long)marker_check.marker->id);
    return 0;
}

/* Logs a damaged range, and adds it to the manifest unless its marker could not be opened. */
static void report_range(struct store_state *shared, const struct damage_found *found,
                         uint64_t marker, bool marker_failed, uint64_t now_ms)
{
    char text[96];
    struct segment *segment = manifest_segment(&shared->manifest, found->slot);
    struct damage damage = {.segment = segment->id,
                            .offset = found->offset,
                            .length = found->length,
                            .marker = found->entries > 0 ? marker : 0,
                            .found_ms = now_ms};

    /* A range that lacks its marker is not recorded, so that the next start reports it as new. */
    if (!marker_failed && segment->state == SEGMENT_LISTED &&
        !manifest_damage_known(&shared->manifest, damage.segment, damage.offset, damage.length))
        manifest_add_damage(&shared->manifest, &damage);

    /* A reclaimed segment is not compacted again. The flag only prevents reuse of its file. */
    if (segment->state == SEGMENT_RECLAIMED)
        segment->needs_recompaction = true;

    env_log(shared->env, EVENT_ERROR,
            "segment-%016llx offset %llu: damaged block: %s; %u records have lost their value on "
            "this node (damage marker %llu); run 'kho repair'",
            (unsigned long long)damage.segment, (unsigned long long)damage.offset,
            env_error_text(found->error, text, sizeof text), found->entries,
            (unsigned long long)damage.marker);
}

/* Does damage_record() for all ranges in `found`, which are sorted by location and disjoint. */
static bool record_ranges(struct store_state *shared, struct damage_found *found, uint32_t count,
                          struct kho_now now)
{
    KHO_ASSERT(count > 0);
    struct damage_scan scan = {
        .shared = shared, .found = found, .count = count, .now_ms = now.wall_ms};
    index_scan(shared->index, KHO_ALL, KHO_ALL, mark_entry_if_damaged, &scan);
    uint64_t marker = scan.marker != NULL ? scan.marker->id : 0;
    for (uint32_t i = 0; i < count; i++)
        report_range(shared, &found[i], marker, scan.marker_failed && found[i].entries > 0,
                     now.wall_ms);
    shared->manifest_dirty = true;
    return !scan.marker_failed;
}

bool damage_record(struct store_state *shared, uint32_t slot, uint64_t offset, uint64_t length,
                   int error, struct kho_now now)
{
    struct damage_found found = {.slot = slot, .offset = offset, .length = length, .error = error};
    return record_ranges(shared, &found, 1, now);
}

void damage_record_list(struct store_state *shared, struct damage_list *list)
{
    if (list->count > 0)
        record_ranges(shared, list->found, list->count, list->now);
    list->count = 0;
}

void damage_add(struct store_state *shared, struct damage_list *list, uint32_t slot,
                uint64_t offset, int error, struct kho_now now)
{
    KHO_ASSERT(list->count <= DAMAGE_FOUND_MAX);
    if (list->count == DAMAGE_FOUND_MAX)
        damage_record_list(shared, list);
    list->now = now;

    uint32_t at = 0;
    while (at < list->count && range_starts_before(&list->found[at], slot, offset))
        at++;
    struct damage_found *found = &list->found[at];
    if (at < list->count && found->slot == slot && found->offset == offset)
        return;

    memmove(found + 1, found, (list->count++ - at) * sizeof *found);
    *found = (struct damage_found){
        .slot = slot, .offset = offset, .length = BLOCK_HEADER, .error = error};
}
