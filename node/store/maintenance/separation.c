/* separation.c: finds mixed segments, and orders the passes over them (see separation.h).
 *
 * Other compactions may run between two victims. They can only leave some records mixed. Erasures
 * stay correct, because they rely on the summaries alone. */
#include "node/store/maintenance/separation.h"

#include "node/store/maintenance/victim.h"
#include "node/store/state/usage.h"

enum {
    MIXED_DIVISOR = 8,   /* a collection with this part of a segment can make it mixed */
    SEAL_DIVISOR = 4,    /* one with this part of the current segment has it sealed early */
    LARGE_DIVISOR = 2,   /* one with this part of a segment's size in a batch is large */
    NEWEST_SEGMENTS = 4, /* the segments of the log that are searched for recent writes */
    BATCH_SPACE_MIN = 4  /* batches with space for fewer segments would leave too many half empty */
};

/* --- Mixed segments --------------------------------------------------------------------------- */

bool separation_applies(const struct map *map)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < map->collection_count && count < 2; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        count += !state_collection_is_reserved(map, collection.id);
    }
    return count > 1;
}

/* Returns the collection with the most live bytes if they reach size / `divisor`, or else 0. */
static uint32_t main_collection(const struct segment *s, uint32_t divisor)
{
    const struct summary_entry *most = s->summary.entries;
    for (uint32_t i = 1; i < s->summary.count; i++)
        if (s->summary.entries[i].live_logical_bytes > most->live_logical_bytes)
            most = &s->summary.entries[i];
    return usage_stored_bytes(s, most->live_logical_bytes) >= s->size / divisor ? most->collection
                                                                                : 0;
}

/* The log's newest segments, whose summaries show what clients have written after `after_ns`. */
struct recent_segments {
    const struct segment *segments[NEWEST_SEGMENTS];
    uint32_t count;
    uint64_t after_ns;
};
static const struct recent_segments NO_WRITES = {0};

static struct recent_segments recent_segments(const struct manifest *manifest, uint64_t after_ns)
{
    struct recent_segments recent = {.after_ns = after_ns};
    const struct segment *s;
    for (uint32_t i = manifest->newest; i != MANIFEST_NO_SLOT && recent.count < NEWEST_SEGMENTS;
         i = s->older) {
        s = manifest_segment(manifest, i);
        if (!s->cold)
            recent.segments[recent.count++] = s;
    }
    return recent;
}

static bool is_being_written(const struct recent_segments *recent, uint32_t collection)
{
    for (uint32_t n = 0; n < recent->count; n++) {
        const struct summary *summary = &recent->segments[n]->summary;
        for (uint32_t i = 0; i < summary->count; i++)
            if (summary->entries[i].collection == collection &&
                summary->entries[i].written_ns > recent->after_ns)
                return true;
    }
    return false;
}

static bool is_mixed(const struct store_state *shared, const struct segment *s,
                     const struct recent_segments *recent)
{
    uint32_t main_id = main_collection(s, MIXED_DIVISOR);
    if (main_id == 0 || s->separated || !s->open || s->uncompactable || s->partly_unread)
        return false;
    for (uint32_t i = 0; i < s->summary.count; i++) {
        uint32_t other = s->summary.entries[i].collection;
        if (other != main_id && !state_collection_is_reserved(&shared->map, other) &&
            !is_being_written(recent, other))
            return true;
    }

    /* An erasure cannot rely on the summary of a recovered segment, so that counts as mixed too. */
    return s->recovered && s->sealed;
}

bool separation_wants_seal(const struct store_state *shared, const struct segment *current)
{
    /* Only a secured node erases. */
    return manifest_encrypts(&shared->manifest) && current->copied_bytes < current->stored / 2 &&
           main_collection(current, SEAL_DIVISOR) != 0 && separation_applies(&shared->map);
}

/* --- Batches ---------------------------------------------------------------------------------- */

static bool is_large(const struct separation *separation, const struct store_state *shared,
                     uint32_t collection)
{
    uint64_t bytes = 0;
    for (uint32_t k = 0; k < separation->count; k++) {
        const struct segment *s = manifest_segment(&shared->manifest, separation->slots[k]);
        for (uint32_t i = 0; i < s->summary.count; i++)
            if (s->summary.entries[i].collection == collection)
                bytes += usage_stored_bytes(s, s->summary.entries[i].live_logical_bytes);
    }
    return bytes >= shared->options.segment_bytes / LARGE_DIVISOR;
}

/* Returns the large collection with the lowest id above that of the current pass, or KHO_ALL. */
static uint32_t next_large(const struct separation *separation, const struct store_state *shared)
{
    uint32_t next = KHO_ALL;
    for (uint32_t k = 0; k < separation->count; k++) {
        const struct segment *s = manifest_segment(&shared->manifest, separation->slots[k]);
        for (uint32_t i = 0; i < s->summary.count; i++) {
            uint32_t id = s->summary.entries[i].collection;
            if (id > separation->collection && id < next && is_large(separation, shared, id))
                next = id;
        }
    }
    return next;
}

/* Returns the next batch, which is empty if it would have no large collection. The copies of all
 * shards may take half of the disk space above the reserve. */
static struct separation batch_plan(const struct store_state *shared,
                                    const struct recent_segments *recent)
{
    const struct shard_options *options = &shared->options;
    uint64_t space = shared->disk_free - kho_min(state_reserve_bytes(shared), shared->disk_free);
    uint64_t count_max =
        kho_min(space / 2 / options->shard_count / options->segment_bytes, SEPARATION_BATCH);
    struct separation batch = {0};
    const struct segment *s;

    if (count_max < BATCH_SPACE_MIN || !separation_applies(&shared->map))
        return batch;

    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT && batch.count < count_max;
         i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (is_mixed(shared, s, recent))
            batch.slots[batch.count++] = i;
    }
    return next_large(&batch, shared) != KHO_ALL ? batch : (struct separation){0};
}

static void pass_begin(struct separation *separation, struct cold *cold)
{
    const struct segment *output = cold_current(cold);
    separation->collection = next_large(separation, cold->shared);
    separation->next = 0;
    if (output != NULL && output->stored > 0)
        cold_seal(cold);
}

void separation_start(struct separation *separation, struct cold *cold, uint64_t written_ns)
{
    KHO_ASSERT(separation->count == 0);
    const struct recent_segments recent = recent_segments(&cold->shared->manifest, written_ns);
    *separation = batch_plan(cold->shared, &recent);
    for (uint32_t k = 0; k < separation->count; k++) {
        struct segment *s = manifest_segment(&cold->shared->manifest, separation->slots[k]);
        s->separating = true;
        s->seal_early |= !s->sealed;
    }
    if (separation->count > 0)
        pass_begin(separation, cold);
}

uint32_t separation_next_victim(struct separation *separation, struct cold *cold)
{
    while (separation->count > 0) {
        for (; separation->next < separation->count; separation->next++) {
            uint32_t slot = separation->slots[separation->next];
            struct segment *s = manifest_segment(&cold->shared->manifest, slot);

            /* If another compaction has freed the slot since the batch began, `separating` is
             * clear. */
            if (!s->separating || !summary_has_live(&s->summary, separation->collection))
                continue;
            /* If the last pass fails to empty the segment, no later batch tries again. */
            s->separated = separation->collection == KHO_ALL;

            /* A batch can include the log's current segment. That is sealed only once the log has
             * left it, and its last writes have completed. */
            return s->sealed ? slot : MANIFEST_NO_SLOT;
        }

        if (separation->collection != KHO_ALL)
            pass_begin(separation, cold);
        else
            separation_stop(separation, cold);
    }
    return MANIFEST_NO_SLOT;
}

void separation_flag_output(struct cold *cold)
{
    struct segment *output = cold_current(cold);
    if (output != NULL)
        output->separated = true;
}

void separation_stop(struct separation *separation, struct cold *cold)
{
    /* The open segment will receive other copies too, so it may become mixed. If the batch itself
     * has left it mixed, it keeps its flag, because another batch would do the same. */
    struct segment *output = cold_current(cold);
    if (separation->count > 0 && output != NULL && output->separated) {
        output->separated = false; /* is_mixed() ignores a flagged segment */
        output->separated = is_mixed(cold->shared, output, &NO_WRITES);
    }

    for (uint32_t k = 0; k < separation->count; k++)
        manifest_segment(&cold->shared->manifest, separation->slots[k])->separating = false;
    separation->count = 0;
}

uint64_t separation_pending_bytes(const struct separation *separation,
                                  const struct store_state *shared)
{
    bool more = batch_plan(shared, &NO_WRITES).count > 0;
    uint64_t bytes = 0;
    const struct segment *s;
    if (!more && separation->count == 0)
        return 0;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if ((s->separating || is_mixed(shared, s, &NO_WRITES)) && !victim_is_unclustered(s))
            bytes += usage_live_bytes(s);
    }
    return bytes;
}
