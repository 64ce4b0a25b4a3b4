/* copier.h: copies the live records of one segment, the *victim*. compaction.h decides which
 * segment that is, and pace.h how much is copied per step.
 *
 * The victim is read block by block. A record is copied if the index points to it, or if the index
 * has its version but has lost the value. Unreadable blocks are skipped. Small records are sorted
 * by partition (recluster.h), and packed into full blocks of one collection each. The blocks go to
 * a cold segment (cold.h). If there is no space or no memory for one, they go to the log.
 *
 *      copier_begin() -> reading -> draining the buffers -> flushing -> done
 *
 * Versions and digests do not change. Tombstones are copied like other records until they are
 * purged (R7). A copy can only move a record to a commit of the same or a higher epoch. That is
 * safe because everything in the index is valid in the current epoch (R5). Until a manifest without
 * the victim is durable, a restart may find two identical copies of a record. */
#ifndef KHO_NODE_STORE_MAINTENANCE_COPIER_H
#define KHO_NODE_STORE_MAINTENANCE_COPIER_H

#include "node/store/log/log.h"
#include "node/store/maintenance/cold.h"
#include "node/store/maintenance/recluster.h"
#include "node/store/read/block_iter.h"

enum {
    COPIER_OUTPUTS = 8,            /* output blocks that can be open at once, one per collection */
    COPIER_SLICE_BYTES = 128 << 10 /* the usual bytes to read, and to pack, per step */
};

enum copier_phase : uint8_t { COPIER_DONE, COPIER_READING, COPIER_DRAINING, COPIER_FLUSHING };

/* What to copy. */
struct copy_job {
    uint32_t victim;     /* its slot */
    uint32_t collection; /* the only one to copy, or KHO_ALL */
    bool is_pass;        /* of a separation, so that much of the victim need not be read */
    /* The disk is full, so the copies must take no more space than the originals. They keep their
     * order, in which they may compress better, and large commits save padding. */
    bool frugal;
};

/* How much one step may do. */
struct copy_limits {
    uint32_t slice_bytes;  /* to read, and to pack */
    uint32_t zstd_bytes;   /* to pack with zstd */
    uint32_t commit_bytes; /* the size of a commit in a cold segment */
    bool avoids_zstd;      /* LZ4 is used instead, unless disk space is low */
};

/* What one step has done. */
struct copy_work {
    uint64_t read_bytes;
    uint64_t packed_bytes; /* of sorted records */
    uint64_t source_bytes; /* an estimate of the bytes that were read to find those */
};

/* An output block that is being filled with copies. */
struct copier_output {
    uint32_t collection;
    uint32_t used, count;
    uint8_t *raw; /* BLOCK_RAW_MAX bytes */
    struct record_copy *copies;
};

struct copier {
    struct store_state *shared;
    struct log *log;
    struct cold cold;
    enum copier_phase phase;
    struct copy_job job;
    struct block_iter block_iter;
    uint32_t resume_offset; /* of the first uncopied record in the current block */
    bool victim_has_zstd;   /* a block that was read from the victim was compressed with zstd */
    bool recheck;  /* buffered copies are compared with the index again before they are written */
    bool draining; /* the recluster buffer must be drained before reading continues */
    uint64_t buffered_source_bytes; /* that were read to fill it, including dead records */
    uint64_t log_sequence;          /* of the log's last commit with copies of this victim */

    /* Why it cannot go on. */
    uint64_t retry_ns;           /* when to try again after a shortage or a failed read */
    bool awaits_cold;            /* cold_copy() has returned -EAGAIN */
    bool out_of_space;           /* no segment has space for copies */
    uint64_t no_memory_since_ns; /* when the current block first lacked memory, or 0 */

    /* The state of the current step. */
    struct copy_limits limits;
    uint32_t zstd_bytes;

    uint8_t *memory;           /* backs `outputs` and `scratch`; NULL unless it is allocated */
    uint8_t *scratch;          /* holds one decompressed block */
    struct zstd_encoder *zstd; /* created when it is needed, and freed with `memory` */
    struct copier_output outputs[COPIER_OUTPUTS];
    struct recluster recluster;

    uint64_t bytes_in, bytes_out; /* read and copied since startup */
};

/* `*cache` need not exist yet. */
void copier_init(struct copier *copier, struct store_state *shared, struct log *log,
                 struct cache *const *cache);
void copier_fini(struct copier *copier);

/* Returns the least memory with which it works, not counting large values. */
uint64_t copier_memory_min(void);
/* Allocates that, and also the buffers for cold segments and for sorting if memory allows.
 * Returns false if it cannot work. The copier must be done, as for the next function. */
bool copier_allocate(struct copier *copier);
void copier_release(struct copier *copier);
/* Returns the memory that those two buffers have now. */
uint64_t copier_optional_bytes(const struct copier *copier);
/* Returns true if no shortage of memory has left it with fewer or smaller buffers. */
bool copier_is_fully_allocated(const struct copier *copier);
/* Returns true if it can sort records into a cold segment, and give each collection its
 * compression. Copies that lack any of that would need the same work again. */
bool copier_can_recluster(struct copier *copier);

/* Starts a job. The copier must be allocated, and done with the last one. */
void copier_begin(struct copier *copier, struct copy_job job);
/* Returns true if it has records left to copy. */
static inline bool copier_copies(const struct copier *copier)
{
    return copier->phase == COPIER_READING || copier->phase == COPIER_DRAINING;
}
/* Returns when copier_copy() can next make progress, or UINT64_MAX if it needs a completion first.
 */
uint64_t copier_deadline(const struct copier *copier);
/* Copies one slice. Call it only if copier_copies(), and not before copier_deadline(). */
struct copy_work copier_copy(struct copier *copier, struct copy_limits limits, struct kho_now now);
/* Starts the writes that are due. Call it in every step, after any copier_copy(). The phase becomes
 * COPIER_DONE once the index points to all copies, and the next manifest may drop the victim. */
void copier_step(struct copier *copier, struct kho_now now);
void copier_completed(struct copier *copier, struct op *op);

/* Ends the job early. Buffered copies are discarded, and the others are flushed. No read may be in
 * flight. */
void copier_abandon(struct copier *copier);
/* Discards all copies that are not yet in a commit, and starts the victim again. Call it when a new
 * map has removed records from the index. Otherwise buffered copies of those records would be
 * committed under the new epoch, and the next start would bring them back (R5). */
void copier_restart(struct copier *copier);
/* Has the buffered copies checked against the index again, so that a record that is dead by now is
 * not copied into a later commit (R14). The job does not restart, so frequent calls cannot prevent
 * it from finishing. */
void copier_drop_dead_copies(struct copier *copier);
/* Returns how much of its victim a frugal job has yet to read, and otherwise 0. */
uint64_t copier_frugal_unread_bytes(const struct copier *copier);

#endif
