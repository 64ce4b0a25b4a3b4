/* compaction.h: decides which segment is compacted next, and frees it afterwards.
 *
 * The live records of that segment, the *victim*, are copied (copier.h) at some pace (pace.h). Once
 * the copies are durable, the victim is reclaimed (reclaim.h). There are three purposes:
 *
 * - To free space. That starts when the percentage of dead bytes in sealed segments reaches
 *   options.compact_dead_percent, or when disk space is low. While space is plentiful, the victim
 *   must also be almost dead (victim.h). A segment comes first, and never waits, if it is damaged,
 *   or holds versions that are shadowed by tombstones old enough to purge (purge_check.h).
 * - To erase. The segments that a recompaction covers (recompaction.h) are compacted oldest first,
 *   however few dead bytes they have, and even if options.compact_rate is 0. They alternate with
 *   the victims that free space. One whose copies may not fit on the disk is left for later.
 * - To recluster, if there is no other work and client load is low. Segments of small records that
 *   are still in write order are copied once. Listing, repair and rebalancing then get many records
 *   of a partition from each block that they read. Loose segments (usage.h) are copied in the same
 *   way, which packs records that were written one at a time, and applies each collection's
 *   compression. If the log's current segment is loose and clients are idle, it is sealed early for
 *   that, at most once per hour. Separation (separation.h) is reclustering too, and comes first.
 *
 * Damage (R2): if the index still points into the victim after the copies are durable, those values
 * are lost, and exactly their partitions get a damage marker. The victim is then reclaimed as
 * usual, and the manifest that drops it also holds the marker. If no marker can be created, the
 * segment is kept.
 *
 * Memory: if there is no memory for a large value for one second, the victim is postponed for a
 * minute and other segments are compacted. Copies that were already committed remain valid. */
#ifndef KHO_NODE_STORE_MAINTENANCE_COMPACTION_H
#define KHO_NODE_STORE_MAINTENANCE_COMPACTION_H

#include "node/store/maintenance/copier.h"
#include "node/store/maintenance/pace.h"
#include "node/store/maintenance/reclaim.h"
#include "node/store/maintenance/separation.h"

struct compaction {
    struct store_state *shared;
    struct log *log;
    struct copier copier;
    struct pace pace;
    struct separation separation;
    struct reclaim reclaim;

    uint32_t victim;          /* slot of the segment being compacted, or MANIFEST_NO_SLOT */
    bool copies_all;          /* otherwise this is a pass of a separation, and others follow */
    bool output_separated;    /* the segments that receive the copies count as separated */
    double victim_dead_share; /* the part of the victim that was dead when it was chosen */

    uint64_t choose_ns;        /* when to choose the next victim */
    uint32_t newest_at_choice; /* slot of the newest segment when `victim` was last chosen */
    bool recompaction_next;    /* the next victim should be one that an erasure needs */
    uint64_t seal_ns;          /* earliest time to seal the log's current segment early */
    /* Since when compaction has lacked the disk space for a copy, or its buffers; otherwise 0. */
    uint64_t blocked_since_ns;
    bool no_memory_logged; /* a warning about a lack of memory has been logged */
    /* These set compact_rate or recluster_rate to 0 once the current victim is compacted. */
    bool disable_compaction, disable_reclustering;

    uint64_t started_count, segments; /* the victims begun, and freed, since startup */
    uint64_t dead_bytes_passed;       /* an estimate of the dead bytes read, which pace puts */
};

void compaction_init(struct compaction *compaction, struct store_state *shared, struct log *log,
                     struct reader *reader);
void compaction_fini(struct compaction *compaction);
/* Changes options.compact_rate and options.recluster_rate. A rate of 0 takes effect only once the
 * segment being compacted is finished, so that a half-copied segment does not keep memory. */
void compaction_set_rates(struct compaction *compaction, uint64_t compact_rate,
                          uint64_t recluster_rate);
/* Advances compaction. Call it at the end of a step, before log_start_writes(). */
void compaction_step(struct compaction *compaction, struct kho_now now);
/* Tells compaction that a check has found the disk low, so that it acts in this step. */
void compaction_hurry(struct compaction *compaction, struct kho_now now);
/* Returns false if compaction is turned off, or has been unable to proceed for a second per shard.
 */
bool compaction_can_free_space(const struct compaction *compaction, struct kho_now now);
/* Returns true if compaction is working on a victim, and urgently needs to free space. */
bool compaction_frees_space(const struct compaction *compaction);
/* Returns the time at which compaction next needs a step, or UINT64_MAX if it needs none. */
uint64_t compaction_deadline(const struct compaction *compaction);

#endif
