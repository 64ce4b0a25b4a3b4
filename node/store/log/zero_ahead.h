/* zero_ahead.h: writes zeros just ahead of the log, if small commits go to a part of a segment that
 * was not filled with zeros in advance (prealloc.h).
 *
 * A synced write to an unwritten part of a file waits for the file system's journal. Zeros spare
 * small commits that wait, but double the bytes written. So a segment that follows large commits,
 * or was needed in a hurry, stays unwritten, and gets zeros only if small commits come:
 *
 *      | large commits ... | small commits | zeros | zeros in flight | unwritten ...
 *                                          ^ the log's position
 *
 * The file reads as zeros there anyway, so recovery sees no difference (R3). But a write of zeros
 * must never race with a commit or a footer. It therefore starts above the log's position, and the
 * log writes nothing at or above its start until it has completed (zero_ahead_limit()). */
#ifndef KHO_NODE_STORE_LOG_ZERO_AHEAD_H
#define KHO_NODE_STORE_LOG_ZERO_AHEAD_H

#include "node/store/state/state.h"

enum { ZERO_AHEAD_CHUNK = 256 << 10 };

struct zero_ahead {
    struct store_state *shared;
    uint64_t commit_bytes; /* a moving average of the sizes of the last few commits */
    uint64_t zeroed_bytes; /* since startup */
    uint32_t segment;      /* slot of the segment that is being written to */
    struct op op;          /* `data` is NULL unless a write is in flight */
};

void zero_ahead_init(struct zero_ahead *ahead, struct store_state *shared);
void zero_ahead_fini(struct zero_ahead *ahead);
/* Takes note of a commit of `bytes` bytes that has records. */
void zero_ahead_note_commit(struct zero_ahead *ahead, uint32_t bytes);
/* Starts a write of zeros if one is due. The log has reached `position` in the segment in `slot`.
 * `idle` means that it is writing nothing. Without memory, nothing happens. */
void zero_ahead_step(struct zero_ahead *ahead, uint32_t slot, uint64_t position, bool idle);
/* Handles the completed write. A failure makes the shard read-only (R4). */
void zero_ahead_completed(struct zero_ahead *ahead, struct op *op);
/* Returns the offset at which zeros are being written, or UINT64_MAX if none are. */
uint64_t zero_ahead_limit(const struct zero_ahead *ahead);

#endif
