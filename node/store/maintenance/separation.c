/* separation.c: finds mixed segments, and orders the passes over them (see separation.h).
 *
 * Other compactions and clients' writes may run between two victims. They can only leave some
 * records mixed. Erasures stay correct, because they rely on the summaries alone. */
#include "node/store/maintenance/separation.h"

#include "node/store/maintenance/victim.h"
#include "node/store/state/usage.h"

enum {
    MIXED_DIVISOR = 8,   /* a collection with this part of a segment can make it mixed */
    SEAL_DIVISOR = 4,    /* one with this part of the current segment has it sealed early */
    LARGE_DIVISOR = 2,   /* one with this part of a segment's size in a batch is large */
    NEWEST_SEGMENTS = 4, /* the segments that are searched for recent writes */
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

/* Returns true if clients have written the collection after `written_ns`. */
static bool is_being_written(const struct manifest *manifest, uint32_t collection,
                             uint64_t written_ns)
{
    uint32_t slot = manifest->newest;
    for (uint32_t n = 0; n < NEWEST_SEGMENTS && slot != MANIFEST_NO_SLOT; n++) {
        const struct segment *s = manifest_segment(manifest, slot);
        slot = s->older;
        for (uint32_t i = 0; i < s->summary.count; i++)
            if (s->summary.entries[i].collection == collection &&
                s->summary.entries[i].written_ns > written_ns)
                return true;
    }
    return false;
}

static bool is_mixed(const struct store_state *shared, const struct segment *s, uint64_t written_ns)
{
    uint32_t main_id = main_collection(s, MIXED_DIVISOR);
    if (main_id == 0 || s->separated || !s->open || s->uncompactable || s->partly_unread)
        return false;
    for (uint32_t i = 0; i < s->summary.count; i++) {
        uint32_t other = s->summary.entries[i].collection;
        if (other != main_id && !state_collection_is_reserved(&shared->map, other) &&
            !is_being_written(&shared->manifest, other, written_ns))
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
static struct separation batch_plan(const struct store_state *shared, uint64_t written_ns)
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
        if (is_mixed(shared, s, written_ns))
            batch.slots[batch.count++] = i;
    }
    return next_large(&batch, shared) != KHO_ALL ? batch : (struct separation){0};
}

/* Returns the segment that the log writes, or NULL. */
static struct segment *current_segment(const struct log *log)
{
    return log->current != LOG_NO_SEGMENT ? manifest_segment(&log->shared->manifest, log->current)
                                          : NULL;
}

static void pass_begin(struct separation *separation, struct log *log)
{
    struct segment *current = current_segment(log);
    separation->collection = next_large(separation, log->shared);
    separation->next = 0;
    if (current != NULL && (current->stored > 0 || current->recovered))
        current->seal_early = true;
}

void separation_start(struct separation *separation, struct log *log, uint64_t written_ns,
                      bool under_load)
{
    KHO_ASSERT(separation->count == 0);
    *separation = batch_plan(log->shared, written_ns);
    separation->under_load = under_load && separation->count > 0;
    for (uint32_t k = 0; k < separation->count; k++)
        manifest_segment(&log->shared->manifest, separation->slots[k])->separating = true;
    if (separation->count > 0)
        pass_begin(separation, log);
}

uint32_t separation_next_victim(struct separation *separation, struct log *log)
{
    /* A pass waits until the log has left the segment that pass_begin() has flagged. */
    while (separation->count > 0 &&
           (current_segment(log) == NULL || !current_segment(log)->seal_early)) {
        for (; separation->next < separation->count; separation->next++) {
            uint32_t slot = separation->slots[separation->next];
            struct segment *s = manifest_segment(&log->shared->manifest, slot);

            /* If another compaction has freed the slot since the batch began, `separating` is
             * clear. */
            if (!s->separating || !summary_has_live(&s->summary, separation->collection))
                continue;
            /* If the last pass fails to empty the segment, no later batch tries again. */
            s->separated = separation->collection == KHO_ALL;

            /* A batch can include the segment that the log has just left. That is sealed only once
             * its last writes have completed. */
            return s->sealed ? slot : MANIFEST_NO_SLOT;
        }

        if (separation->collection != KHO_ALL)
            pass_begin(separation, log);
        else
            separation_stop(separation, log);
    }
    return MANIFEST_NO_SLOT;
}

void separation_flag_output(struct log *log)
{
    struct segment *current = current_segment(log);
    if (current != NULL)
        current->separated = current->copied_bytes >= current->stored / 2;
}

void separation_stop(struct separation *separation, struct log *log)
{
    /* The current segment will receive other records too, so it may become mixed. If the batch
     * itself has left it mixed, it keeps its flag, because another batch would do the same. */
    struct segment *current = current_segment(log);
    if (separation->under_load && current != NULL) {
        current->seal_early =
            true; /* clients would soon mix it, and cause one batch after another */
    } else if (separation->count > 0 && current != NULL && current->separated) {
        current->separated = false; /* is_mixed() ignores a flagged segment */
        current->separated = is_mixed(log->shared, current, UINT64_MAX);
    }

    for (uint32_t k = 0; k < separation->count; k++)
        manifest_segment(&log->shared->manifest, separation->slots[k])->separating = false;
    separation->count = 0;
    separation->under_load = false;
}

uint64_t separation_pending_bytes(const struct separation *separation,
                                  const struct store_state *shared)
{
    bool more = batch_plan(shared, UINT64_MAX).count > 0;
    uint64_t bytes = 0;
    const struct segment *s;
    if (!more && separation->count == 0)
        return 0;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if ((s->separating || is_mixed(shared, s, UINT64_MAX)) && !victim_is_unclustered(s))
            bytes += usage_live_bytes(s);
    }
    return bytes;
}
