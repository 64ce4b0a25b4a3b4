/* rewrite.c: starts a rewrite, measures its progress, and retries its failures (see rewrite.h). */
#include "node/store/maintenance/rewrite.h"

#include "node/store/state/damage.h"

static const uint64_t RETRY_NS = 10000000000ull;

void rewrite_extend(struct rewrite *rewrite, uint64_t id)
{
    struct store_state *shared = rewrite->shared;
    KHO_ASSERT(id <= shared->manifest.next_segment);
    if (id <= shared->manifest.rewrite_below)
        return;
    shared->manifest.rewrite_below = id;
    shared->manifest_dirty = true;
    rewrite->retry_ns = 0;
}

/* Returns the id of a reclaimed segment below manifest.rewrite_below whose file no other module
 * will remove or reuse. Returns 0 if there is none. */
static uint64_t abandoned_file(const struct rewrite *rewrite)
{
    const struct manifest *manifest = &rewrite->shared->manifest;
    const uint64_t *ids = manifest->reclaimed.items;
    for (uint32_t i = 0; i < manifest->reclaimed.count; i++) {
        bool in_use =
            ids[i] == rewrite->shared->spare_segment_id ||
            (reclaim_busy(rewrite->reclaim) && ids[i] == rewrite->reclaim->id) ||
            (prealloc_busy(rewrite->prealloc) && ids[i] == rewrite->prealloc->recycled_id);
        if (ids[i] < manifest->rewrite_below && !in_use)
            return ids[i];
    }
    return 0;
}

/* Lets compaction retry segments that it had to keep because no damage marker could be opened. */
static void retry_uncompactable(struct store_state *shared, struct kho_now now)
{
    struct segment *s;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (!manifest_must_rewrite(&shared->manifest, s))
            return;
        if (s->uncompactable && damage_ensure_markers(shared, now) == 0)
            s->uncompactable = false;
    }
}

void rewrite_step(struct rewrite *rewrite, struct kho_now now)
{
    struct store_state *shared = rewrite->shared;
    if (shared->manifest.rewrite_below == 0 || now.mono_ns < rewrite->retry_ns ||
        shared->read_only || shared->metadata_failed)
        return;
    rewrite->retry_ns = now.mono_ns + RETRY_NS;
    uint64_t id = abandoned_file(rewrite);
    if (id != 0)
        reclaim_remove_file(rewrite->reclaim, id);
    retry_uncompactable(shared, now);
}

uint64_t rewrite_oldest_file(const struct store_state *shared)
{
    const struct manifest *manifest = &shared->manifest;
    const uint64_t *reclaimed = manifest->reclaimed.items;
    if (shared->stray_files > 0 && !KHO_MUTATION(oldest_ignores_strays))
        return 0;
    uint64_t oldest = manifest->oldest != MANIFEST_NO_SLOT
                          ? manifest_segment(manifest, manifest->oldest)->id
                          : manifest->next_segment;
    /* An id leaves this list only when its file is durably removed, or zeroed for reuse. */
    for (uint32_t i = 0; i < manifest->reclaimed.count; i++)
        if (!KHO_MUTATION(oldest_ignores_reclaimed))
            oldest = kho_min(oldest, reclaimed[i]);
    return oldest;
}

uint64_t rewrite_bytes_below(const struct store_state *shared, uint64_t id)
{
    const struct segment *s;
    uint64_t bytes = 0;
    for (uint32_t i = shared->manifest.oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(&shared->manifest, i);
        if (s->id >= id)
            break;
        bytes += s->sealed ? s->end : kho_max(s->end, s->written_end);
    }
    return bytes;
}
