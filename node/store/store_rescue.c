/* store_rescue.c: replaces the files that another program has taken from a running store (store.h).
 *
 * The manifest and the map are written again from memory. A segment is still open, so compaction
 * copies its records. What a truncation has destroyed becomes damage there (R2).
 *
 * Failure: the file stays lost, for example while the disk is full. If the node stops meanwhile,
 * recovery reports the loss. */
#include "node/store/store_internal.h"

static bool segment_rescue(struct store *store, uint64_t id)
{
    struct manifest *manifest = &store->shared.manifest;
    uint32_t slot = manifest->newest;
    while (slot != MANIFEST_NO_SLOT && manifest_segment(manifest, slot)->id != id)
        slot = manifest_segment(manifest, slot)->older;
    if (slot == MANIFEST_NO_SLOT)
        return false;

    struct segment *segment = manifest_segment(manifest, slot);
    if (segment->sealed || segment->cold) {
        segment->needs_recompaction = true;
        segment->read_retried = true; /* a failed read has a known cause, so it is damage at once */
    } else if (slot == store->log.current || slot == store->log.next) {
        /* New writes are at risk too, so the log must leave the segment as soon as it can. */
        segment->seal_early = manifest_segment(manifest, store->log.current)->seal_early = true;
        store->prealloc.pace.at_once = true;
    }
    return true;
}

bool store_file_lost(struct store *store, struct file_name name)
{
    KHO_ASSERT(store->phase == STORE_READY);
    if (name.kind == FILE_SEGMENT)
        return segment_rescue(store, name.id);
    if (name.kind == FILE_MAP)
        map_install_repeat(&store->map_install);
    else
        store->shared.manifest_dirty = true;
    return true;
}
