/* reclaim.h: frees segments that have no live records, one at a time. The steps are:
 *
 * - Move the segment to the manifest's list of reclaimed segments, and wait until that is durable.
 * - Wait until no read uses the segment. Remove its data from the cache, over several steps.
 * - Close the file and free its slot.
 * - Either keep the file for reuse as a new segment (prealloc.h), or unlink it, sync the directory
 *   and remove it from the list.
 *
 * At most one file is kept, and only if it has the full size, has no damage, and disk space is not
 * low. On most file systems, reusing it avoids allocating new space. If disk space becomes low, or
 * a recompaction or an erasure covers the kept file, it is unlinked even while another reclaim is
 * waiting.
 *
 * After a crash, recovery.c unlinks the files that the manifest lists as reclaimed. If that
 * manifest was not durable yet, the segment is replayed once more, and its records are found both
 * there and in their copies. */
#ifndef KHO_NODE_STORE_MAINTENANCE_RECLAIM_H
#define KHO_NODE_STORE_MAINTENANCE_RECLAIM_H

#include "node/store/read/reader.h"

struct reclaim {
    struct store_state *shared;
    struct reader *reader;
    uint8_t step; /* the current STEP_* of reclaim.c; 0 if idle */
    uint32_t slot;
    uint64_t id;
    uint64_t generation;   /* first manifest generation without the segment */
    bool durable;          /* the manifest of `generation` is durable */
    bool intact;           /* the file has the full size and no known damage */
    uint32_t cache_cursor; /* progress of removing the segment's blocks from the cache */
    uint64_t segments;     /* segments reclaimed since startup */
    struct op op;
    uint8_t spare_step; /* progress of unlinking the file `spare_id`; 0 if idle */
    uint64_t spare_id;
    struct op spare_op;
};

void reclaim_init(struct reclaim *reclaim, struct store_state *shared, struct reader *reader);
static inline bool reclaim_busy(const struct reclaim *reclaim)
{
    return reclaim->step != 0;
}
/* Starts reclaiming a sealed segment that has no live records. Returns 0, or -ENOMEM if the caller
 * must retry later. */
int reclaim_start(struct reclaim *reclaim, uint32_t slot);
/* Returns about how much disk space the files have that are being removed, or kept for reuse. */
uint64_t reclaim_pending_bytes(const struct reclaim *reclaim);
/* Reports that the manifest of `generation` is durable. */
void reclaim_manifest_durable(struct reclaim *reclaim, uint64_t generation);
/* Returns true if reclaim_step() has work that needs no further event. */
bool reclaim_can_continue(const struct reclaim *reclaim);
/* Continues a reclaim that is waiting for the manifest or for reads, and unlinks the file that was
 * kept for reuse if disk space is low or it can no longer be reused. */
void reclaim_step(struct reclaim *reclaim);
/* Unlinks the file of a reclaimed segment that nothing else uses. It does nothing if another such
 * file is being unlinked. */
void reclaim_remove_file(struct reclaim *reclaim, uint64_t id);
/* Handles a completed op. Returns true if that ends the work on a file (it was unlinked, was kept
 * for reuse, or could not be removed). The caller should then check the free disk space again. */
bool reclaim_completed(struct reclaim *reclaim, struct op *op);

#endif
