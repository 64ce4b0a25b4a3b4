/* recompaction.h: replaces the segments that may hold an erased value, so that no file keeps any of
 * their dead bytes (R14). That also covers corrupt blocks, torn tails and the records of former
 * partitions, which no search could find.
 *
 * An erasure boundary *marks* each file below it, unless the file provably never held a collection
 * that the erasure covers. The proof is the summary (summary.h) of a sealed segment that is neither
 * recovered nor damaged. A mark is the boundary's id, in the field `erase_by`. A recompaction
 * replaces the files with a mark up to manifest.recompact_below. Both are durable, so a
 * recompaction resumes after a restart. The work is shared:
 *
 * - The log leaves its current segment if that must be replaced (log.h).
 * - Compaction empties these segments, oldest first, even if it is turned off (compaction.h).
 * - Their files are unlinked and never reused (reclaim.h).
 * - This module retries what has failed: it removes the files that remain on the manifest's list of
 *   reclaimed segments, and creates the damage markers without which a segment must be kept.
 *
 * A recompaction waits while disk space is low, and for the repair of a segment that startup could
 * not read completely. It never removes a stray file, which is one that the manifest does not list.
 */
#ifndef KHO_NODE_STORE_MAINTENANCE_RECOMPACTION_H
#define KHO_NODE_STORE_MAINTENANCE_RECOMPACTION_H

#include "node/store/log/prealloc.h"
#include "node/store/maintenance/reclaim.h"

struct recompaction {
    struct store_state *shared;
    struct reclaim *reclaim;
    const struct prealloc *prealloc;
    uint64_t retry_ns; /* when recompaction_step() next retries failed work */
};

/* Marks the files below `boundary` for an erasure in `collection`. That covers the collections of
 * its family (family.h), and all dropped ones, whose family is unknown. If `collection` is
 * KHO_ALL, dropped or reserved for kho itself, it covers all collections. Returns true if a mark
 * has changed. The caller must raise erasure.boundary to `boundary`, and write the manifest. */
bool recompaction_mark(struct store_state *shared, uint64_t boundary, uint32_t collection);
/* Starts or extends the recompaction, so that it covers all marks up to `id`. The id must be at
 * most manifest.next_segment. */
void recompaction_extend(struct recompaction *recompaction, uint64_t id);
void recompaction_step(struct recompaction *recompaction, struct kho_now now);
/* Returns the highest id, at most erasure.boundary, up to which no boundary has a marked file left,
 * even after a power cut. Returns 0 if a segment file exists that the manifest does not know,
 * because its contents are unknown. */
uint64_t recompaction_progress(const struct store_state *shared);
/* Returns the size of the listed segments that have a mark up to `boundary`. */
uint64_t recompaction_marked_bytes(const struct store_state *shared, uint64_t boundary);

#endif
