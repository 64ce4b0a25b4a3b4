/* rewrite.h: replaces every segment below an id, so that no file keeps any of their dead bytes. An
 * erasure (R14) uses this, because it also covers corrupt blocks, torn tails and the records of
 * former partitions, which no search could find.
 *
 * The id is manifest.rewrite_below, so a rewrite resumes after a restart. The work is shared:
 *
 * - The log leaves its current segment if that is below the id (log.h).
 * - Compaction empties these segments, oldest first, even if it is turned off (compaction.h).
 * - Their files are unlinked and never reused (reclaim.h).
 * - This module retries what has failed: it removes the files that remain on the manifest's list of
 *   reclaimed segments, and creates the damage markers without which a segment must be kept.
 *
 * A rewrite waits while disk space is low, and for the repair of a segment that startup could not
 * read completely. It never removes a stray file, which is one that the manifest does not list. */
#ifndef KHO_NODE_STORE_MAINTENANCE_REWRITE_H
#define KHO_NODE_STORE_MAINTENANCE_REWRITE_H

#include "node/store/log/prealloc.h"
#include "node/store/maintenance/reclaim.h"

struct rewrite {
    struct store_state *shared;
    struct reclaim *reclaim;
    const struct prealloc *prealloc;
    uint64_t retry_ns; /* when rewrite_step() next retries failed work */
};

/* Starts or extends the rewrite, so that it covers all segments below `id`. The id must be at most
 * manifest.next_segment. */
void rewrite_extend(struct rewrite *rewrite, uint64_t id);
void rewrite_step(struct rewrite *rewrite, struct kho_now now);
/* Returns the lowest segment id whose data may still be in a file, even after a power cut. Returns
 * 0 if a segment file exists that the manifest does not know, because its contents are unknown. */
uint64_t rewrite_oldest_file(const struct store_state *shared);
/* Returns the size of the listed segments below `id`. */
uint64_t rewrite_bytes_below(const struct store_state *shared, uint64_t id);

#endif
