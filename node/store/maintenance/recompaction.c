/* recompaction.c: marks files, measures a recompaction's progress, and retries its failures
 * (recompaction.h). */
#include "node/store/maintenance/recompaction.h"

#include "node/store/state/damage.h"

#include <internal/base/family.h>

static const uint64_t RETRY_NS = 10000000000ull;

/* --- Marking ---------------------------------------------------------------------------------- */

/* Returns true if an erasure in the data set covers the collection of a summary's entry. */
static bool entry_is_covered(const struct map *map, const struct summary_entry *entry,
                             uint64_t dataset)
{
    struct map_collection collection;
    if (KHO_MUTATION(erasure_skips_dead) && entry->live_logical_bytes == 0)
        return false;
    if (!map_find_collection(map, entry->collection, &collection))
        return !KHO_MUTATION(erasure_skips_dropped); /* it was dropped, or it is KHO_ALL */
    return family_same(collection.dataset, dataset) && map_collection_is_erasable(&collection);
}

/* Returns false only if no byte of the file can belong to a collection that is covered. */
static bool may_hold(const struct store_state *shared, const struct segment *s, uint64_t dataset)
{
    if (!s->sealed || (s->recovered && !KHO_MUTATION(erasure_skips_recovered)))
        return true;
    /* Damage may be a write that was meant for another segment. */
    if (!s->open || s->needs_recompaction || s->partly_unread ||
        manifest_has_damage(&shared->manifest, s->id))
        return true;
    for (uint32_t i = 0; i < s->summary.count; i++)
        if (entry_is_covered(&shared->map, &s->summary.entries[i], dataset))
            return true;
    return false;
}

/* Returns true if the boundary concerns the file, and no earlier one has marked it. */
static bool lacks_mark(uint64_t id, uint64_t erase_by, uint64_t boundary)
{
    return id < boundary && (erase_by == 0 || erase_by > boundary);
}

bool recompaction_mark(struct store_state *shared, uint64_t boundary, uint32_t collection)
{
    struct manifest *manifest = &shared->manifest;
    struct map_collection named = {0};

    /* The scope is everything if the boundary names no collection, a dropped one or one of kho's
     * own (R14.4). */
    bool all = !map_find_collection(&shared->map, collection, &named) ||
               state_collection_is_reserved(&shared->map, collection);
    bool changed = false;
    struct segment *s;

    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        if (lacks_mark(s->id, s->erase_by, boundary) &&
            (all || may_hold(shared, s, named.dataset))) {
            s->erase_by = boundary;
            changed = true;
        }
    }

    /* A reclaimed segment has no summary any more, so its file is marked whatever the scope. */
    for (uint32_t i = 0; i < manifest->reclaimed.count; i++) {
        struct reclaimed_file *file = manifest_reclaimed(manifest, i);
        if (lacks_mark(file->id, file->erase_by, boundary)) {
            file->erase_by = boundary;
            changed = true;
        }
    }
    return changed;
}

/* --- Recompacting ----------------------------------------------------------------------------- */

void recompaction_extend(struct recompaction *recompaction, uint64_t id)
{
    struct store_state *shared = recompaction->shared;
    KHO_ASSERT(id <= shared->manifest.next_segment);
    if (id <= shared->manifest.recompact_below)
        return;
    shared->manifest.recompact_below = id;
    shared->manifest_dirty = true;
    recompaction->retry_ns = 0;
}

/* Returns the id of a marked, reclaimed segment whose file no other module will remove or reuse.
 * Returns 0 if there is none. */
static uint64_t abandoned_file(const struct recompaction *recompaction)
{
    const struct manifest *manifest = &recompaction->shared->manifest;
    for (uint32_t i = 0; i < manifest->reclaimed.count; i++) {
        const struct reclaimed_file *file = manifest_reclaimed(manifest, i);
        bool in_use =
            file->id == recompaction->shared->spare_segment_id ||
            (reclaim_busy(recompaction->reclaim) && file->id == recompaction->reclaim->id) ||
            (prealloc_busy(recompaction->prealloc) &&
             file->id == recompaction->prealloc->recycled_id);
        if (file->erase_by != 0 && !in_use)
            return file->id;
    }
    return 0;
}

/* Lets compaction retry segments that it had to keep because no damage marker could be opened. */
static void retry_uncompactable(struct store_state *shared, struct kho_now now)
{
    struct segment *s;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (s->uncompactable && manifest_must_recompact(&shared->manifest, s) &&
            damage_ensure_markers(shared, now) == 0)
            s->uncompactable = false;
    }
}

void recompaction_step(struct recompaction *recompaction, struct kho_now now)
{
    struct store_state *shared = recompaction->shared;
    if (shared->manifest.erasure.boundary == 0 || now.mono_ns < recompaction->retry_ns ||
        shared->read_only || shared->metadata_failed)
        return;
    recompaction->retry_ns = now.mono_ns + RETRY_NS;
    uint64_t id = abandoned_file(recompaction);
    if (id != 0)
        reclaim_remove_file(recompaction->reclaim, id);
    retry_uncompactable(shared, now);
}

/* --- Progress --------------------------------------------------------------------------------- */

static uint64_t progress_before(uint64_t progress, uint64_t erase_by)
{
    return erase_by != 0 ? kho_min(progress, erase_by - 1) : progress;
}

uint64_t recompaction_progress(const struct store_state *shared)
{
    const struct manifest *manifest = &shared->manifest;
    uint64_t progress = manifest->erasure.boundary;
    const struct segment *s;
    if (shared->stray_files > 0 && !KHO_MUTATION(oldest_ignores_strays))
        return 0;

    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        progress = progress_before(progress, s->erase_by);
    }

    /* A file leaves this list only when it is durably removed, or zeroed for reuse. */
    for (uint32_t i = 0; i < manifest->reclaimed.count; i++)
        if (!KHO_MUTATION(oldest_ignores_reclaimed))
            progress = progress_before(progress, manifest_reclaimed(manifest, i)->erase_by);
    return progress;
}

uint64_t recompaction_marked_bytes(const struct store_state *shared, uint64_t boundary)
{
    const struct segment *s;
    uint64_t bytes = 0;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (s->erase_by != 0 && s->erase_by <= boundary)
            bytes += s->sealed ? s->end : kho_max(s->end, s->written_end);
    }
    return bytes;
}
