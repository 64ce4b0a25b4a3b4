/* prealloc.h: creates segment files before the log needs them.
 *
 * The steps are: open segment-N.new, allocate its full size, write zeros (one PREALLOC_CHUNK at a
 * time), write the header, sync, rename, and sync the directory. The segment is then listed in the
 * manifest. When the manifest is durable, the log receives the segment.
 *
 * If the file of a reclaimed segment was kept (reclaim.h), it is renamed to segment-N.new and
 * treated like a new file, with a new data key. The part that is not overwritten with zeros is
 * *cleared*: fallocate() makes it read as zeros. That is done in small steps from the end of the
 * file, because clearing a whole segment can stall the disk for several hundred milliseconds. A
 * crash at any step leaves a file that the manifest lists as reclaimed, a temporary file, or a
 * complete but unlisted file. Startup removes all three kinds.
 *
 * A shard's first segment has a random size. Replicas receive the same writes, so they would
 * otherwise prepare, seal and compact their segments at the same moments, and be slow together.
 *
 * A node that has not joined a cluster prepares its first segment except for the header, which
 * contains the cluster id. Its first writes then do not wait for the zeros.
 *
 * The log throttles zero-filling (prealloc_throttle()), because it delays concurrent commits. Zeros
 * are written at full speed while the log is idle, and otherwise at the rate at which small commits
 * fill the current segment. Large commits do not count, because zero-filling would cost them more
 * time than it saves. If the log needs the segment early, or is idle after large commits, the rest
 * stays allocated but unwritten. It still reads as zeros, so torn writes can still be distinguished
 * from corruption. A synced write there takes about twice as long because of file system
 * journaling, which is better than waiting.
 *
 * Small commits in such a part get their zeros just in time (zero_ahead.h). A cold segment (cold.h)
 * is always left unwritten, because nobody waits for its commits. */
#ifndef KHO_NODE_STORE_LOG_PREALLOC_H
#define KHO_NODE_STORE_LOG_PREALLOC_H

#include "node/store/state/state.h"

enum { PREALLOC_CHUNK = 256 << 10 };

/* How far the preparation of a file should be by now. */
struct prealloc_pace {
    uint64_t zeroed_bytes;  /* overwritten with zeros, from the start of the file */
    uint64_t cleared_bytes; /* cleared, from the end of a reused file */
    bool at_once;           /* the segment is needed now, so no more zeros are written */
    bool unzeroed;          /* the same, but only until the next pace is set */
};

struct prealloc {
    struct store_state *shared;
    uint8_t step; /* the current STEP_* of prealloc.c; 0 if idle */
    uint64_t id;
    bool cold;                  /* the file becomes a cold segment */
    uint64_t recycled_id;       /* id of the reclaimed segment whose file is reused, or 0 */
    uint64_t recycled_segments; /* number of files reused since startup */
    uint32_t slot;              /* the slot reserved for the new segment in the segment table */
    int32_t file;
    uint64_t size;         /* of the current file */
    uint64_t stale_end;    /* the bytes from `zeroed` to this offset may hold old records */
    uint64_t zeroed;       /* bytes zeroed in the current file */
    uint64_t zeroed_bytes; /* bytes zeroed in all files since startup */
    int error;
    struct prealloc_pace pace;
    uint64_t hurried_ns; /* when prealloc_hurry() was first called for this file, or 0 */
    bool waiting;        /* paused until prealloc_throttle() is called */
    bool stopping;
    bool open_error_logged; /* a failure to open the file was logged */
    uint64_t retry_ns;      /* earliest time to retry after a failure to open the file */
    bool awaiting_manifest; /* the segment is listed, but the manifest is not durable yet */
    uint64_t generation;    /* the first manifest generation that lists the segment */
    uint8_t *buffer;        /* PREALLOC_CHUNK zero bytes, allocated while needed */
    struct op op;
};

void prealloc_init(struct prealloc *prealloc, struct store_state *shared);
void prealloc_fini(struct prealloc *prealloc);
static inline bool prealloc_busy(const struct prealloc *prealloc)
{
    return prealloc->step != 0;
}
/* Starts creating a segment for the log, or a cold one. If there is no memory, it does nothing, and
 * the caller tries again later. */
void prealloc_start(struct prealloc *prealloc, bool cold);
/* Handles a completed op. Returns true if the file is complete and synced; *ret_segment then
 * describes it. */
bool prealloc_completed(struct prealloc *prealloc, struct op *op, struct kho_now now,
                        struct segment *ret_segment);
/* Allows the work up to `pace`. Once `at_once` has been set, it holds for the rest of the file. */
void prealloc_throttle(struct prealloc *prealloc, struct prealloc_pace pace, struct kho_now now);
/* Returns how many bytes should be ready by now, for a segment that the log needs soon although it
 * writes little. The result starts at 0 with the first call, and grows by about 4 MB/s. */
uint64_t prealloc_hurry(struct prealloc *prealloc, struct kho_now now);
/* Abandons the segment in progress. The next start removes its temporary file. */
void prealloc_stop(struct prealloc *prealloc);

#endif
