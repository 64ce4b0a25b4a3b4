/* purge_check.h: finds the tombstones that no longer shadow an older version of their key in any
 * segment of the shard. Only those may be purged (R7). Otherwise the older version would reappear
 * if the purged tombstone's copy in the log were later corrupted.
 *
 * The check has to examine every record, so it runs as part of the scrub. A pass starts once all
 * earlier writes are durable. That includes copies buffered by a running compaction, which may have
 * been overwritten since they were read. The pass marks every segment that holds records.
 *
 * If the scrub finds a record that is shadowed by a tombstone old enough to purge, it flags the
 * segment, and compaction rewrites the segment without that record. The pass ends when every marked
 * segment has been checked or durably removed, and none is flagged. All tombstones with a counter
 * below the lowest one that arrived during the pass can then be purged.
 *
 * This state is not persistent. After a restart, nothing can be purged until a pass has ended. */
#ifndef KHO_NODE_STORE_MAINTENANCE_PURGE_CHECK_H
#define KHO_NODE_STORE_MAINTENANCE_PURGE_CHECK_H

#include "node/store/state/state.h"

enum purge_check_phase { PURGE_CHECK_IDLE, PURGE_CHECK_WAITING, PURGE_CHECK_SCANNING };

struct purge_check {
    uint8_t phase;
    uint64_t sequence;  /* the log's last assigned sequence when the pass began */
    uint64_t rewriting; /* number of the compaction that was running then, or 0 */
};

/* Starts or ends a pass if its conditions are met. `taken` is the log's last assigned sequence, and
 * `durable` its last durable one. */
void purge_check_step(struct purge_check *purge_check, struct store_state *shared, uint64_t taken,
                      uint64_t durable);
/* Checks the records of a commit that the scrub has read from the segment in `slot`. */
void purge_check_commit(struct store_state *shared, uint32_t slot, const uint8_t *bytes,
                        const struct commit_header *header, struct kho_now now);
/* Returns the highest version counter at which tombstones are old enough to purge. No write with an
 * earlier version can still be in flight. */
uint64_t purge_check_cutoff(const struct store_state *shared, struct kho_now now);

#endif
