/* log.h: the append-only log of one shard, with group commit and in-order durability.
 *
 * A record is appended to the commit that is currently filling. A commit gets its sequence when it
 * is opened, and its segment and offset when its write starts. Several commits can be in flight,
 * and their writes may complete in any order. They are applied strictly in order: applying a commit
 * enters its records into the index and advances `durable` (R1).
 *
 *      free -> filling -> ready (waits for its turn or for a segment) -> in flight -> applied
 *
 * Between commits, and at the end of each segment, the log writes a footer (footer.h) for the
 * records that store_state.pending_footer has collected. A segment is sealed once its footers are
 * written and its last commit is applied.
 *
 * A failed or short write makes the shard read-only (R4). Neither that commit nor any later one is
 * applied. */
#ifndef KHO_NODE_STORE_LOG_LOG_H
#define KHO_NODE_STORE_LOG_LOG_H

#include "node/store/log/commit.h"
#include "node/store/log/commit_latency.h"
#include "node/store/log/zero_ahead.h"
#include "node/store/state/state.h"

enum {
    LOG_COMMIT_TARGET = 1 << 20, /* a commit of this size accepts no more records */
    LOG_COMMIT_BUFFER = 3 << 19, /* size of each commit's permanent buffer */
    LOG_SLOTS_MAX = 18, /* the largest options.commits_max, plus one filling and one ready commit */
    LOG_BUCKETS = 1 << 13
};

/* The footer that is being written. Only one is written at a time, so the presence of a later
 * footer proves that the earlier one was written completely. */
struct log_footer {
    uint8_t *buffer;
    uint32_t bytes; /* size of the buffer */
    bool in_flight;
    uint32_t segment;        /* slot of the segment that the footer is written to */
    uint64_t after_sequence; /* sequence of the commit that it follows */
    struct op op;
};

struct log {
    struct store_state *shared;
    struct index *index; /* NULL until there is a map */
    struct commit *commits;
    uint32_t slots, in_flight_max;
    struct queue free, ready, in_flight; /* of commit.link; `in_flight` is in sequence order */
    uint32_t in_flight_count;
    struct commit *filling;
    uint8_t *raw; /* the open block: records that are not yet packed */
    uint32_t raw_used, raw_records, raw_collection;
    struct packer packer;
    struct pending_link *buckets; /* the heads of LOG_BUCKETS hash chains */
    uint64_t sequence;            /* the highest sequence assigned to a commit */
    uint64_t durable;
    uint64_t applied_end; /* end offset of the last applied commit, in `applied_segment` */
    uint32_t applied_segment;
    /* The sequence of the last empty commit. No new one is needed while this equals `durable`. */
    uint64_t empty_sequence;
    struct kho_id predecessor;
    uint32_t current, next;  /* segment slots, or LOG_NO_SEGMENT */
    uint32_t unsealed_count; /* of the segments that it has left */
    uint64_t position;       /* write offset in the current segment */
    struct log_footer footer;
    struct zero_ahead zero_ahead;
    uint32_t commit_bytes_mean; /* moving average of the commit size, excluding copies */
    /* Bytes of the current segment that were written while `commit_bytes_mean` was at least
     * LARGE_COMMIT_BYTES, or the bandwidth was short. They do not count when zero-filling is paced
     * (log_prealloc_pace()). */
    uint64_t unzeroed_bytes;
    bool bandwidth_is_short; /* set by store_set_bandwidth_short() */
    uint64_t idle_since_ns;
    uint64_t first_segment_wait_ns; /* when a write began to wait for the first segment, or 0 */
    uint64_t apply_retry_ns;        /* when to retry applying after a lack of memory, or 0 */
    uint64_t commits_applied, bytes_applied, records_applied, footer_bytes_written;
    /* Totals without compaction's copies. The bytes are counted as they are stored in commits. */
    uint64_t records_accepted, bytes_accepted;
    /* The live data of the segment that compaction must copy before it can free one. room_step()
     * sets it. It is zero if there is none, and may be while a new segment can be created. */
    uint64_t victim_live_bytes, victim_live_records;
    /* What compaction has yet to read, if that estimate may be far too low, and otherwise 0. */
    uint64_t victim_unread_bytes;
    struct commit_latency latency;
};
#define LOG_NO_SEGMENT UINT32_MAX

int log_init(struct log *log, struct store_state *shared);
void log_fini(struct log *log);
/* log_areas() lists the buffers that commits and footers are written from, at most LOG_AREAS_MAX,
 * and returns their number. */
enum { LOG_AREAS_MAX = LOG_SLOTS_MAX + 1 };
uint32_t log_areas(const struct log *log, struct io_area *ret_areas);

/* Appends a record, and sets *ret_sequence to the sequence of its commit. `reserved` means that
 * memory for its index entry is reserved. Returns the same codes as log_check_capacity(), or
 * KHO_EFULL if there is no memory for a large record and no commit in flight would free any. */
int log_append(struct log *log, uint32_t partition, struct key_fingerprint fingerprint,
               const struct record *record, bool reserved, struct kho_now now,
               uint64_t *ret_sequence);
/* Appends a compressed block; see store_write_block(). entries[i].new_key means that memory for an
 * index entry is reserved. Returns 0, -EAGAIN, KHO_ENOSPACE, or -EINVAL if the block has records
 * of several collections, which must be appended one by one (block.h). */
int log_append_block(struct log *log, const struct store_entry *entries,
                     const struct received_block *block, struct kho_now now,
                     uint64_t *ret_sequence);
/* Returns the bytes of copies in the commits that are not durable yet. */
uint64_t log_pending_copy_bytes(const struct log *log);
/* Appends a block of compaction's copies, for which there is no cold segment (cold.h). Copies have
 * the highest priority for disk space (R4): if no further segment can be created, the last one is
 * reserved for them. Returns the same codes as log_check_capacity(), or KHO_EFULL if there is
 * currently no memory for a large record. */
int log_copy(struct log *log, const struct copy_block *block, struct kho_now now,
             uint64_t *ret_sequence);
/* Closes the filling commit, so that later records go into a new one, for example when the epoch
 * changes. */
void log_close_commit(struct log *log);
/* Starts writing as many ready commits as options.commits_max allows. If `include_filling` is true
 * and another write may still start after that, the filling commit is closed and written too. */
void log_start_writes(struct log *log, bool include_filling, struct kho_now now);
/* Writes zeros ahead of the log if they are due (zero_ahead.h). Call it after the step's
 * log_start_writes(). */
void log_zero_ahead(struct log *log);
/* Returns true if no commit is filling, ready or in flight, and no footer is in flight. Commits
 * that a read-only shard has abandoned do not count. */
bool log_idle(const struct log *log);
/* Returns true if the log must move to the next segment, so that compaction can process the current
 * one: for an erasure (recompaction.h), or to pack its records more tightly. */
static inline bool log_recompaction_waits(const struct log *log)
{
    const struct manifest *manifest = &log->shared->manifest;
    if (log->current == LOG_NO_SEGMENT)
        return false;
    const struct segment *current = manifest_segment(manifest, log->current);
    return manifest_must_recompact(manifest, current) || current->seal_early;
}
/* Returns true if the log is idle and needs an empty commit: either records were written since the
 * last one, or the log should move on to the next segment so that the current one can be
 * compacted. */
bool log_wants_empty_commit(const struct log *log);
/* Writes an empty commit, if there is space for one. */
void log_write_empty_commit(struct log *log, struct kho_now now);
/* Gives the log a preallocated segment as its next one, or as its current one if it has none. */
void log_add_segment(struct log *log, uint32_t slot);

#endif
