/* victim.h: chooses the segment that compaction copies next (compaction.h), and adds up the bytes
 * that wait for compaction. These functions change nothing. */
#ifndef KHO_NODE_STORE_MAINTENANCE_VICTIM_H
#define KHO_NODE_STORE_MAINTENANCE_VICTIM_H

#include "node/store/state/state.h"

/* Returns the dead bytes and the total size of the sealed segments. */
void victim_dead_bytes(const struct store_state *shared, uint64_t *ret_dead, uint64_t *ret_total);
/* Returns the disk space that victim_choose_for_space() would have compaction free on a low disk.
 * That leaves out the segments with so few dead bytes that copying the rest is not worth it. It
 * includes the unused ends of open cold segments, which are sealed if their space is needed. */
uint64_t victim_reclaimable_bytes(const struct store_state *shared, struct kho_now now);
/* Returns true if a segment can be reclaimed without reading it. A readable segment with recorded
 * damage is read first, because the affected blocks may be intact after all. */
bool victim_certainly_empty(const struct store_state *shared, const struct segment *s);
/* Returns true if disk space is low, or if it is not plentiful (see below) and the dead percentage
 * is far above the threshold. */
bool victim_is_urgent(const struct store_state *shared, struct kho_now now);
/* Returns a sealed segment without live records, or MANIFEST_NO_SLOT. Freeing it needs no disk
 * space for copies. One that need not be read is preferred. */
uint32_t victim_choose_empty(const struct store_state *shared, struct kho_now now);
/* Returns the next segment to compact for space, or MANIFEST_NO_SLOT. Empty segments come first,
 * then those that must be compacted, then the best one with dead bytes, then one that repacking
 * would shrink a lot, and last that of victim_choose_for_scraps().
 *
 * The best one has the highest dead / live * sqrt(age). A young segment still loses records by
 * itself, whereas the dead bytes of an old one would stay for long (Rosenblum and Ousterhout, SOSP
 * 1991). On a disk without the room for cold segments, it is the one with the most dead bytes.
 *
 * With options.compacts_late, space is *plentiful* while half of the disk is free, and the segments
 * take few of the shard's open files. Only a segment that is 90 % dead can then be the best one. */
uint32_t victim_choose_for_space(const struct store_state *shared, struct kho_now now);
/* Returns the segment with the most dead records if the disk's room is used up, or
 * MANIFEST_NO_SLOT. Such *scraps* may be as little as a hundredth of it. Freeing them is too slow
 * for a put to wait for, so they are not reclaimable bytes, but it lets deletes go on whichever
 * records they hit. */
uint32_t victim_choose_for_scraps(const struct store_state *shared, struct kho_now now);
/* Returns false if the disk certainly lacks the space for a segment's copies. They would then only
 * fill the last segment, which deletes need. */
bool victim_may_fit(const struct store_state *shared, const struct segment *s);
/* Returns the oldest segment that a recompaction covers and that can be compacted now, or
 * MANIFEST_NO_SLOT. If the disk has no space to spare for copies, only empty segments qualify. */
uint32_t victim_choose_for_recompaction(const struct store_state *shared, struct kho_now now);
/* Returns true if a segment holds small records that are mostly still in write order. */
bool victim_is_unclustered(const struct segment *s);
/* Returns the bytes of small live records that compaction has not yet sorted by partition. */
uint64_t victim_unclustered_bytes(const struct store_state *shared);
/* Returns the oldest segment whose records should be sorted or repacked, or MANIFEST_NO_SLOT. */
uint32_t victim_choose_for_reclustering(const struct store_state *shared, struct kho_now now);
/* Returns true if packing the records of a segment again is worth the effort (usage.h). */
bool victim_is_loose(const struct segment *s);
/* Returns the live bytes in the segments that are worth repacking, including open ones. */
uint64_t victim_loose_bytes(const struct store_state *shared);

#endif
