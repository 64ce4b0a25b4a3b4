/* log_space.h: decides whether records fit into the current commit and the preallocated segments,
 * and when the next segment is needed. */
#ifndef KHO_NODE_STORE_LOG_LOG_SPACE_H
#define KHO_NODE_STORE_LOG_LOG_SPACE_H

#include "node/store/log/log.h"
#include "node/store/log/prealloc.h"

/* Returns 0 if `records` records with a total of `bytes` bytes can be appended now, -EAGAIN if they
 * must wait, or KHO_ENOSPACE if the disk is full. */
int log_check_capacity(const struct log *log, uint64_t bytes, uint32_t records);
/* Returns true if another segment should be preallocated now. */
bool log_wants_segment(const struct log *log);
/* Returns how far the preparation of the next segment, which has `size` bytes, should be by now. */
struct prealloc_pace log_prealloc_pace(const struct log *log, uint64_t size, struct kho_now now);
/* Returns the monotonic time at which the log will have been idle for options.write_idle_ms, or
 * UINT64_MAX if it is busy. From then on, background work may use the disk. The delay is needed
 * because even a log with hundreds of commits per second is briefly idle between them. */
uint64_t log_idle_from_ns(const struct log *log);

/* The space that some commits will need in a segment. */
struct space_demand {
    uint64_t bytes;   /* total size of the commits */
    uint64_t records; /* total number of their records */
    uint32_t commits;
};

/* Returns an upper bound on the segment space that a commit needs, before its write starts. */
struct space_demand log_commit_demand(const struct log *log, const struct commit *commit);
/* These two functions return true if the commits described by `demand`, and their footers, fit into
 * the rest of the current segment, or into the next segment. */
bool log_fits_current(const struct log *log, const struct space_demand *demand);
bool log_fits_next(const struct log *log, const struct space_demand *demand);
/* Returns true if all waiting commits, plus `bytes` and `records` more, fit into preallocated
 * segments. If `use_reserve` is true, the segment that is reserved for compaction on a full disk
 * may be used. */
bool log_has_space(const struct log *log, uint64_t bytes, uint32_t records, bool use_reserve);
/* Like log_has_space(), but returns 0, -EAGAIN or KHO_ENOSPACE. */
int log_check_space(const struct log *log, uint64_t bytes, uint32_t records, bool use_reserve);
/* Returns true if no next segment could be created, so that the rest of the current one is kept for
 * deletes and compaction. Nothing is kept on a disk without a reserve. */
bool log_has_only_last_segment(const struct log *log);
/* Returns true if the free space suffices for a segment, but only compaction may create it. If more
 * is free and a segment has failed nevertheless, compaction cannot count on one. */
bool log_segment_is_kept_for_compaction(const struct store_state *shared);
/* Returns true if deletes can expect compaction to make space for them. */
bool log_shortage_will_pass(const struct store_state *shared);
/* Returns the bytes of the current and the next segment that no started write uses. */
uint64_t log_unwritten_bytes(const struct log *log);
/* Returns the size of the next commit that wastes the least space. A large commit saves padding,
 * but one that does not fit leaves the rest of the current segment unused. */
uint64_t log_frugal_commit_bytes(const struct log *log);
/* Returns the bytes at the end of the last segment that compaction must leave to deletes. */
uint64_t log_bytes_kept_for_deletes(const struct log *log);
/* Returns true if the filling commit cannot accept `records` more records in `blocks` more blocks,
 * in addition to the open block. */
bool log_filling_full(const struct log *log, uint32_t records, uint32_t blocks);
/* Adds a commit whose offset and length are known to the statistics that throttle compaction and
 * zero-filling. */
void log_account_commit(struct log *log, const struct commit *commit);

#endif
