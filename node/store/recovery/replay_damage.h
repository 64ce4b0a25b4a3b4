/* replay_damage.h: records the damage that the replay finds (see replay.h). Offsets are in the
 * current segment. The functions that return an int return 0 or -ENOMEM. */
#ifndef KHO_NODE_STORE_RECOVERY_REPLAY_DAMAGE_H
#define KHO_NODE_STORE_RECOVERY_REPLAY_DAMAGE_H

#include "node/store/recovery/replay.h"

/* Records that durable records may be lost, and sets a damage marker on all partitions of the
 * shard. */
int replay_damage_record_loss(struct replay *replay, uint64_t segment, uint64_t offset,
                              uint64_t length, const char *item_name);
/* Records corruption and sets a damage marker on the whole shard, unless the manifest already lists
 * the entire range as damaged. A partial overlap is not enough, because the damage may have grown.
 * (replay_damage_record_block() compares only the block's header, because a block is lost as a
 * whole.) `item_name` names the damaged item in the log message. */
int replay_damage_record_range(struct replay *replay, uint64_t offset, uint64_t length,
                               const char *item_name);
/* Records a corrupt block, and discards the entries of the pending footer. */
int replay_damage_record_block(struct replay *replay, uint64_t offset, uint64_t length);
/* Handles damage to bytes that hold no record. The disk has changed durable bytes, so the shard
 * becomes suspect, unless the damage is already known. The range is recorded with a length of one
 * byte, so that no block counts as damaged. */
void replay_damage_record_metadata(struct replay *replay, uint64_t offset, const char *item_name);
/* Handles an invalid footer after the last accepted commit. That is damage only if the checkpoint
 * says that the footer's write had completed. Otherwise a crash interrupted the write, and the
 * manifest notes this as a damaged range of length 0. Without that note, a start after the next
 * checkpoint would take the footer for damage. */
void replay_damage_check_footer(struct replay *replay, uint64_t offset);
/* Like replay_damage_check_footer(), but also keeps the next footer from covering the invalid
 * bytes. */
void replay_damage_skip_footer(struct replay *replay, uint64_t offset);
/* Removes a range that was read intact from the recorded damage. Known damage is not reported
 * twice, so new corruption there would otherwise go unreported. */
void replay_damage_clear(struct replay *replay, uint64_t offset, uint64_t length);

#endif
