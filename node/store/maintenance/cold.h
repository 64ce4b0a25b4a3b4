/* cold.h: writes compaction's copies to segments of their own, the *cold* segments.
 *
 * A record that has survived one compaction will probably survive the next. Among new puts, which
 * mostly die soon, it would be copied again and again. In a cold segment, it stays where it is.
 *
 * A cold segment has the format of any other (segment.h), but is no part of the log. Its commits
 * form a chain of their own, which starts with the sequence 1. No client waits for them, so they
 * are large, and need neither zeros nor a sync of their own. The index points to a copy once it is
 * written. After each victim, a *flush* writes a footer, syncs the file once, and advances the
 * segment's `end`:
 *
 *      | commits | footer | commits | footer | commits ... | filling commit |
 *                                            ^ end         ^ position
 *
 * The victim keeps its records until a manifest drops it, and that manifest also has the new `end`.
 * Recovery treats the segment as sealed there, and never reads further (R3). The rest may hold
 * bytes of any collection, so an erasure does not skip such a segment (R14.4).
 *
 * An open segment takes disk space that neither deletes nor puts can use. A disk with little room
 * therefore gets no new cold segments (state_disk_roomy()), and its copies go to the log (R4).
 *
 * One write or sync is in flight at a time. If it fails, the shard becomes read-only (R4). */
#ifndef KHO_NODE_STORE_MAINTENANCE_COLD_H
#define KHO_NODE_STORE_MAINTENANCE_COLD_H

#include "node/store/log/commit.h"
#include "node/store/read/block_cache.h"

enum { COLD_COMMIT_BYTES_MAX = 1 << 20 };

enum cold_activity : uint8_t { COLD_IDLE, COLD_WRITES_COMMIT, COLD_WRITES_FOOTER, COLD_SYNCS };

struct cold {
    struct store_state *shared;
    struct cache *const *cache;
    uint32_t current, next; /* slots of the open segments, or MANIFEST_NO_SLOT */
    bool segment_ordered;   /* a segment is being created; the store sets this */
    /* The bytes that compaction expects to copy soon, or 0. Its owner sets this and the next. */
    uint64_t expected_bytes;
    uint32_t commit_bytes; /* a commit of this size is written; at most COLD_COMMIT_BYTES_MAX */
    bool commit_is_full;   /* the filling commit takes no more blocks */
    bool flushing, sealing;

    /* The state of the current segment. */
    uint64_t position, sequence; /* where its next write starts, and its last commit */
    struct kho_id chain;         /* the checksum of that commit */
    struct footer_ref footers[FOOTERS_MAX];
    uint32_t footer_count;

    /* These exist from cold_allocate() to cold_release(). */
    struct commit commits[2];
    struct commit *filling; /* one of them, or NULL; the other's buffer serves the write */
    struct footer_builder pending_footer;

    struct packer packer;
    enum cold_activity activity;
    struct op op;
    uint64_t commits_written, commit_bytes_written, footer_bytes_written; /* since startup */
};

/* `*cache` need not exist yet. The single records in it follow their copies. */
void cold_init(struct cold *cold, struct store_state *shared, struct cache *const *cache);
/* Returns about how much memory cold_allocate() takes. */
uint64_t cold_memory(void);
/* Allocates the buffers for copying. Returns 0 or -ENOMEM. */
int cold_allocate(struct cold *cold);
/* Frees them, if there are any. Copies that are not flushed are lost, so the shard must be stopping
 * if there are some. An open segment stays open. */
void cold_release(struct cold *cold);
static inline bool cold_is_allocated(const struct cold *cold)
{
    return cold->filling != NULL;
}

/* Adds a block of copies. The buffers must be allocated. Returns 0 or:
 * - -EAGAIN if a write must complete first, or a segment must be created;
 * - KHO_ENOSPACE if no cold segment can take the block, so that it must go to the log;
 * - KHO_EFULL if there is no memory for a large record. */
int cold_copy(struct cold *cold, const struct copy_block *block, struct kho_now now);
/* Returns true if all copies are durable, and the next manifest will cover them. Otherwise it sees
 * to that, and the caller asks again in a later step. */
bool cold_flush(struct cold *cold, struct kho_now now);
/* Starts the next write or sync, and seals a segment that is full or must be compacted. Call it in
 * every step. */
void cold_step(struct cold *cold, struct kho_now now);
void cold_completed(struct cold *cold, struct op *op);
/* Keeps the copies of a collection and partition that are not written yet from entering the index.
 * Either may be KHO_ALL. */
void cold_discard(struct cold *cold, uint32_t collection, uint32_t partition);
/* Returns true if only a completion or a new segment can let cold_copy() succeed again. */
bool cold_is_busy(const struct cold *cold);

/* Returns the segment that takes the next copies, or NULL. */
struct segment *cold_current(const struct cold *cold);
/* Seals that segment, if there is one. All copies must be flushed. */
void cold_seal(struct cold *cold);
/* Seals the open segments whose space is needed more than they are, so that compaction can free it.
 * Call it when compaction has no work. */
void cold_rest(struct cold *cold);
/* Seals all open segments, unless they have copies that are not flushed. */
void cold_seal_all(struct cold *cold);
/* Returns the bytes that the open segments can still take. */
uint64_t cold_unwritten_bytes(const struct cold *cold);
/* Returns true if a cold segment should be created now, and the disk has the space for it. */
bool cold_wants_segment(const struct cold *cold);
/* Takes a new cold segment, which a durable manifest lists. */
void cold_add_segment(struct cold *cold, uint32_t slot);

#endif
