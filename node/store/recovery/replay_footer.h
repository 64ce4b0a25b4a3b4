/* replay_footer.h: rebuilds the pending footer during the replay (see replay.h). */
#ifndef KHO_NODE_STORE_RECOVERY_REPLAY_FOOTER_H
#define KHO_NODE_STORE_RECOVERY_REPLAY_FOOTER_H

#include "node/store/recovery/replay.h"

/* Returns the pending footer, after resetting it if it belongs to an earlier segment. */
struct footer_builder *replay_footer_pending(struct replay *replay);
/* Adds a commit to the pending footer if it is undamaged. A damaged commit discards the pending
 * entries instead, because a footer must list every record of its range. */
void replay_footer_add_commit(struct replay *replay, const struct commit_header *header,
                              bool undamaged);
/* Adds a record of the current commit, unless that commit is damaged. */
void replay_footer_add_record(struct replay *replay, uint32_t partition,
                              const struct index_entry *entry, uint32_t collection);
/* Discards the entries of the pending footer, because they do not match the log exactly. */
void replay_footer_abandon(struct replay *replay);
/* Adds a valid footer found on disk to the segment's list of footers. It already covers the entries
 * of the pending footer, so they are discarded. */
void replay_footer_register(struct replay *replay, const struct footer_header *header);
/* Stores the offset of the segment's last known footer, which the next start will read first. */
void replay_footer_store_position(const struct replay *replay, struct segment *s);

#endif
