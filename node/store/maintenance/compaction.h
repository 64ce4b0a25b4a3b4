/* compaction.h: frees the disk space of overwritten and deleted records.
 *
 * Compaction starts when the percentage of dead bytes in sealed segments reaches
 * options.compact_dead_percent, or when disk space is low. It reads the segment with the most dead
 * bytes, the victim (victim.h), block by block. A record is copied if the index points to it, or if
 * the index has its version but has lost the value. Copies are sorted by partition (recluster.h),
 * packed into full blocks of one collection each, and written with the normal commits (log_copy()).
 * When such a commit is applied, each index entry that still points to the old location is updated.
 * The victim is then reclaimed (reclaim.h).
 *
 *      idle -> copy -> flush buffered records -> wait until durable -> finish -> idle
 *
 * Reclustering: if there is no space to free and client load is low, segments of small records that
 * are still in write order are copied once. Listing, repair and rebalancing then get many records
 * of a partition from each block that they read. Loose segments (usage.h) are copied in the same
 * way, which packs records that were written one at a time, and applies each collection's
 * compression. If the current segment is loose and clients are idle, it is sealed early for that,
 * at most once per hour. A very loose segment counts as space to free.
 *
 * Separation (separation.h) is reclustering too, and comes first. It copies only one collection of
 * a victim at a time. With several collections, reclustering also waits for bulk loads to end.
 *
 * Recompacting: the segments that a recompaction covers (recompaction.h) are compacted oldest
 * first, however few dead bytes they have, and even if options.compact_rate is 0. They alternate
 * with the victims that free space. One whose copies may not fit on the disk is left for later.
 *
 * Versions and digests do not change. Tombstones are copied like other records until they are
 * purged (R7). A segment is compacted before others if it holds versions that are shadowed by
 * tombstones old enough to purge (purge_check.h). A copy can only move a record to a commit of the
 * same or a higher epoch. That is safe because everything in the index is valid in the current
 * epoch (R5).
 *
 * Recovery: until a manifest without the victim is durable, a restart finds two identical copies of
 * a record.
 *
 * Damage (R2): unreadable blocks are skipped. If the index still points into the victim after the
 * copies are durable, those values are lost, and exactly their partitions get a damage marker. The
 * victim is then reclaimed as usual, and the manifest that drops it also holds the marker. If no
 * marker can be created, the segment is kept.
 *
 * Memory: if there is no memory for a large value for one second, the victim is postponed for a
 * minute and other segments are compacted. Copies that were already committed remain valid.
 *
 * Throttling: compaction reads up to options.compact_rate bytes per second, one slice per step, and
 * pauses while commits are queued for writing, unless they always are. There are four exceptions:
 * - It is urgent if disk space is low or the dead percentage is far above the threshold. It then no
 *   longer yields to commits. It is also unthrottled if disk space is low or clients write at more
 *   than half of compact_rate, which would outrun it.
 * - It is slowed if clients are active and disk space is not low. It then runs just fast enough to
 *   free more than they write, but at no less than a sixteenth of compact_rate.
 * - Reclustering runs at options.recluster_rate on an idle shard and at a quarter of that under
 *   light load. It pauses above a few thousand reads and writes per second, but not if the load
 *   has lasted for an hour. It then speeds up with the clients' writes, if compact_rate suffices.
 * - Recompacting runs at a sixteenth of compact_rate while clients are active. If an erasure would
 *   then miss its deadline, all compaction speeds up, to at most four times compact_rate. */
#ifndef KHO_NODE_STORE_MAINTENANCE_COMPACTION_H
#define KHO_NODE_STORE_MAINTENANCE_COMPACTION_H

#include "node/store/log/log.h"
#include "node/store/maintenance/reclaim.h"
#include "node/store/maintenance/recluster.h"
#include "node/store/maintenance/separation.h"
#include "node/store/read/block_iter.h"

enum {
    COMPACT_OUTPUTS = 8,       /* output blocks that can be open at once, one per collection */
    COMPACT_SLICE = 128 << 10, /* bytes of the segment to read per step */
    SLOWED_SLICE = 16 << 10,   /* bytes per step while slowed for client latency: one block */
    COMPACT_COPIES_PER_BLOCK = BLOCK_RAW_MAX / (KHO_RECORD_HEADER + 1)
};

/* An output block that is being filled with copies. */
struct compaction_output {
    uint32_t collection;
    uint32_t used, count;
    uint8_t *raw; /* BLOCK_RAW_MAX bytes */
    struct log_copy *copies;
};

struct compaction {
    struct store_state *shared;
    struct log *log;
    struct reclaim reclaim;
    struct block_iter block_iter;
    uint8_t phase;
    /* Disk space is short, so copies are written even while client commits are queued. */
    bool urgent;
    bool starved;              /* client commits have been queued for long, so the same applies */
    uint64_t accepted_ns;      /* when the log last had no commit queued */
    uint64_t accepted_durable; /* its durable sequence number at that time */
    /* Counts up per second in which clients are busy or write much, and otherwise down. */
    uint32_t loaded_s;
    bool out_of_space;      /* no segment has space for copies */
    bool reclustering;      /* the victim is recompacted to sort its records, not to free space */
    bool recompacting;      /* compaction runs only for a recompaction (recompaction.h), not to free
                               space */
    bool recompaction_next; /* the next victim should be one that a recompaction needs
                               (recompaction.h) */
    bool recheck; /* buffered copies are compared with the index again before they are written */
    bool clients_busy, clients_idle; /* client load in the last second: high, or near zero */
    bool draining; /* the recluster buffer must be drained before reading continues */
    /* The disk is full, so the copies must take no more space than the originals. They
     * keep their order, in which they may compress better, and large commits save padding. */
    bool frugal;
    bool victim_has_zstd;        /* a block read from the victim was compressed with zstd */
    uint32_t zstd_bytes;         /* raw bytes that this step has packed with zstd */
    uint32_t victim;             /* slot of the segment being compacted */
    uint32_t collection;         /* the collection to copy from the victim, or KHO_ALL */
    bool output_separated;       /* the segments that receive the copies count as separated */
    uint32_t resume_offset;      /* offset of the first uncopied record in the current block */
    uint64_t sequence;           /* sequence of the last commit that carries copies */
    uint64_t choose_ns;          /* when to choose the next victim */
    uint32_t newest_at_choice;   /* slot of the newest segment when `victim` was last chosen */
    uint64_t seal_ns;            /* earliest time to seal the current segment early */
    uint64_t writing_until_ns;   /* clients count as writing until this time */
    uint64_t separate_ns;        /* earliest time to start a separation */
    uint64_t bulk_since_ns;      /* when the current bulk load began */
    uint64_t bulk_until_ns;      /* clients count as loading in bulk until this time */
    uint64_t next_ns;            /* when the throttle allows the next read or copy */
    uint64_t no_memory_since_ns; /* when the current block first lacked memory, or 0 */
    /* Since when compaction has lacked the disk space for a copy, or its buffers; otherwise 0. */
    uint64_t blocked_since_ns;
    bool no_memory_logged; /* a warning about a lack of memory has been logged */
    /* The last load sample: its time, and three totals at that time: records read or written by
     * clients, records written, and bytes written. */
    uint64_t sampled_ns, sampled_records, sampled_writes, sampled_write_bytes;
    uint64_t write_rate; /* bytes per second written by clients, at the last sample */
    /* Segment bytes that were read to fill `recluster`, including dead records. */
    uint64_t buffered_source_bytes;
    /* These set compact_rate or recluster_rate to 0 once the current victim is compacted. */
    bool disable_compaction, disable_reclustering;
    struct recluster recluster;
    struct separation separation;
    uint8_t *memory;           /* backs `outputs` and `scratch`; NULL while there is no work */
    uint8_t *scratch;          /* holds one decompressed block */
    struct zstd_encoder *zstd; /* created when it is needed, and freed with `memory` */
    struct compaction_output outputs[COMPACT_OUTPUTS];
    uint64_t started_count;                 /* compactions begun since startup */
    uint64_t segments, bytes_in, bytes_out; /* segments done, bytes read, bytes copied */
    double victim_dead_share; /* the part of the victim that was dead when it was chosen */
    uint64_t
        dead_bytes_passed; /* estimated dead bytes among `bytes_in`, which pace puts (room.h) */
};

void compaction_init(struct compaction *compaction, struct store_state *shared, struct log *log,
                     struct reader *reader);
void compaction_fini(struct compaction *compaction);
/* Returns the memory that a running compaction needs, not counting large values. */
uint64_t compaction_memory(void);
/* Changes options.compact_rate and options.recluster_rate. A rate of 0 takes effect only once the
 * segment being compacted is finished, so that a half-copied segment does not keep memory. */
void compaction_set_rates(struct compaction *compaction, uint64_t compact_rate,
                          uint64_t recluster_rate);
/* Advances compaction. Call it at the end of a step, before log_start_writes() closes the filling
 * commit, so that the copies join that commit. */
void compaction_step(struct compaction *compaction, struct kho_now now);
/* Tells compaction that a check has found the disk low, so that it acts in this step. */
void compaction_hurry(struct compaction *compaction, struct kho_now now);
/* Returns false if compaction is turned off, or has been unable to proceed for a second per shard.
 */
bool compaction_can_free_space(const struct compaction *compaction, struct kho_now now);
/* Returns the slot of the segment that is being compacted, or MANIFEST_NO_SLOT. */
uint32_t compaction_victim(const struct compaction *compaction);
/* Returns how much of its victim a frugal compaction has yet to read, and otherwise 0. */
uint64_t compaction_frugal_unread_bytes(const struct compaction *compaction);
/* Returns true if compaction is working on a victim, and urgently needs to free space. */
bool compaction_frees_space(const struct compaction *compaction);
/* Returns the time at which compaction next needs a step, or UINT64_MAX if it needs none. */
uint64_t compaction_deadline(const struct compaction *compaction);
/* Discards all copies that are not yet in a commit, and starts the segment again. Call it when a
 * new map has removed records from the index. Otherwise buffered copies of those records would be
 * committed under the new epoch, and the next start would bring them back (R5). */
void compaction_restart(struct compaction *compaction);
/* Makes compaction check its buffered copies against the index again, so that a record that is dead
 * by now is not copied into a later commit (R14). Compaction does not restart, so frequent calls
 * cannot prevent it from finishing. */
void compaction_drop_dead_copies(struct compaction *compaction);
void compaction_completed(struct compaction *compaction, struct op *op);

#endif
