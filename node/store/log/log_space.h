/* log_space.h: decides whether records fit into the current commit and the preallocated segments,
 * and when the next segment is needed. */
#ifndef KHO_NODE_LOG_SPACE_H
#define KHO_NODE_LOG_SPACE_H

#include "node/store/log/log.h"

/* 0 if `records` records of `bytes` bytes could be taken now; -EAGAIN: later; KHO_ENOSPACE. */
int log_room(const struct log *log, uint64_t bytes, uint32_t records);
/* Another segment should be made now. */
bool log_wants_segment(const struct log *log);
/* How many of the next segment's `size` bytes should be zeros by now, or LOG_SEGMENT_AT_ONCE: it
 * is needed as it is. */
uint64_t log_zeros_wanted(const struct log *log, uint64_t size, struct kho_now now);
#define LOG_SEGMENT_AT_ONCE UINT64_MAX
/* From then on, monotonic ns, the disk is free for more than the log if no commit comes. Between
 * two commits of a few hundred a second the log is idle, too, for a moment. */
uint64_t log_calm_from(const struct log *log);

/* What is about to be placed in a segment. */
struct load {
    uint64_t bytes;   /* of commits */
    uint64_t records; /* in them */
    uint32_t commits;
};

/* What a commit that waits for its place needs at most. */
struct load log_load(const struct log *log, const struct commit *commit);
/* Whether it fits behind what the current segment has, footers included; or into the next one. */
bool log_fits_current(const struct log *log, const struct load *load);
bool log_fits_spare(const struct log *log, const struct load *load);
/* True if all that waits, and so much more, has its place in made segments. */
bool log_place_for(const struct log *log, uint64_t bytes, uint32_t records, bool copies);
/* The same as a code: 0; -EAGAIN; KHO_ENOSPACE. `copies`: what is kept for compaction counts, too.
 */
int log_place_check(const struct log *log, uint64_t bytes, uint32_t records, bool copies);
/* True if the gathering commit doesn't take so many records in so many blocks more, beside the raw
 * block. */
bool log_gather_full(const struct log *log, uint32_t records, uint32_t blocks);
/* Counts a commit that has got its place, for the pace of compaction and of zeros. */
void log_weigh(struct log *log, const struct commit *commit);

#endif
