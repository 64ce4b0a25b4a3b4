/* sift.h: which tombstones cover nothing any more (R7): no segment of the shard holds an older
 * version of their keys, which would come back if the tombstone went and then rotted in the log.
 *
 * Only a look at every record can tell, and the scrub takes one anyway. A pass begins when all that
 * was taken before is durable, copies that a compaction holds included (they may have been
 * overwritten since it read them), and marks the segments that have records. Where the scrub meets
 * a record below the tombstone that the index has of its key, the segment *covers* something: if
 * that tombstone is old enough to be dropped, compaction rewrites the segment without the record.
 * The pass ends when each marked segment was looked at, or is gone for good, and none covers
 * anything: then all tombstones below the lowest that came since it began are clean (struct floor).
 *
 * All of it is of this run: after a start nothing is clean before a pass has ended. */
#ifndef KHO_NODE_SIFT_H
#define KHO_NODE_SIFT_H

#include "node/store/state/state.h"

enum sift_phase { SIFT_IDLE, SIFT_SETTLE, SIFT_LOOK };

struct sift {
    uint8_t phase;
    uint64_t sequence;  /* taken when the pass began */
    uint64_t rewriting; /* the compaction that was under way then */
};

/* Begins a pass, or ends it. `taken` and `durable` are the log's sequences. */
void sift_turn(struct sift *sift, struct depot *depot, uint64_t taken, uint64_t durable);
/* The scrub has a commit of the segment before it, its head decoded. */
void sift_commit(struct depot *depot, uint32_t slot, const uint8_t *bytes,
                 const struct commit_head *head, struct kho_now now);
/* The highest counter of tombstones that are old enough to be dropped: nothing that was stamped
 * before them is on its way any more. */
uint64_t sift_old(const struct depot *depot, struct kho_now now);

#endif
