/* purge_check.h: finds the tombstones that no longer shadow an older version of their key in any
 * segment of the shard. Only those may be purged (R7). A purged tombstone is gone from the index,
 * so nothing protects or repairs its bytes in the log. If those bytes were lost while an older
 * version remained in the log, a restart would bring that version back.
 *
 * The check has to examine every record, so it runs as part of the scrub. A pass starts once all
 * earlier writes are durable. It also waits for a running compaction to end, because the records
 * that compaction has buffered may have been overwritten since it read them. The pass then marks
 * every segment that holds records as unchecked.
 *
 * If the scrub finds a record that is shadowed by a tombstone old enough to purge, it flags the
 * segment, and compaction recompacts the segment without that record. The pass ends when every
 * marked segment has been checked or durably removed, and none is flagged.
 *
 * A pass does not cover the tombstones that arrived during it, or those that shadow a record but
 * are too recent to purge. All tombstones with a counter below the lowest of these can be purged
 * when the pass ends.
 *
 * A restart abandons the pass, but loses no work. Recovery gives every record of the log to the
 * index, which thereby learns exactly which tombstones still shadow one. The scrub continues with
 * the segment that it has checked least recently. With or without restarts, a tombstone thus
 * becomes purgeable within two periods of the scrub after it is old enough. */
#ifndef KHO_NODE_STORE_MAINTENANCE_PURGE_CHECK_H
#define KHO_NODE_STORE_MAINTENANCE_PURGE_CHECK_H

#include "node/store/state/state.h"

enum purge_check_phase { PURGE_CHECK_IDLE, PURGE_CHECK_WAITING, PURGE_CHECK_SCANNING };

struct purge_check {
    uint8_t phase;
    uint64_t sequence;           /* the log's last assigned sequence when the pass began */
    uint64_t running_compaction; /* serial of the compaction running when the pass began, or 0 */
    bool overdue;      /* the index has a tombstone that should have been purged long ago */
    uint64_t watch_ns; /* when purge_check_watch() next looks for one */
};

/* Sets how far each partition is purgeable, from an index that recovery has just built. If a part
 * of the log was unreadable, nothing is purgeable until a pass has ended. */
void purge_check_recover(struct store_state *shared);
/* Updates `overdue`, which allows for the longest keep_deletes_s and three periods of the scrub. It
 * is cheap, and may be called in every step. */
void purge_check_watch(struct purge_check *purge_check, struct store_state *shared,
                       struct kho_now now);

/* Starts or ends a pass if its conditions are met. The last two arguments are the log's highest
 * assigned sequence and its highest durable sequence. */
void purge_check_step(struct purge_check *purge_check, struct store_state *shared,
                      uint64_t assigned_sequence, uint64_t durable_sequence);
/* Returns true if the index has tombstones. If it has none, purge_check_block() can be skipped,
 * because a pass does not cover the tombstones that arrive during it. */
bool purge_check_has_tombstones(const struct store_state *shared);
/* Looks for older versions of deleted keys in a verified block of the segment in `slot`. */
void purge_check_block(struct store_state *shared, uint32_t slot, const struct block_header *header,
                       const uint8_t *body, struct kho_now now);
/* Returns the highest version counter at which tombstones are old enough to purge. No write with an
 * earlier version can still be in flight, because its deadline has passed. */
uint64_t purge_check_cutoff(const struct store_state *shared, struct kho_now now);

#endif
