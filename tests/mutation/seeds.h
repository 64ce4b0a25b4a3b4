/* seeds.h: a seed that finds each planted bug, to be tried first. Made by
 * `kho-planted --table`; what it names wrongly only costs time. */
#ifndef KHO_PLANTED_SEEDS_H
#define KHO_PLANTED_SEEDS_H

#include <base/mutation.h>

#include <stdint.h>

static const struct known_seed {
    int bug;
    uint64_t seed;
} known_seeds[] = {
    {PLANTED_ack_before_durable, 4},
    {PLANTED_commit_not_synced, 2},
    {PLANTED_folder_not_synced, 3},
    {PLANTED_index_before_durable, 4},
    {PLANTED_lands_out_of_order, 1},
    {PLANTED_failed_write_acked, 2},
    {PLANTED_failed_write_retried, 8},
    {PLANTED_failed_sync_ignored, 17},
    {PLANTED_start_without_sync, 8},
    {PLANTED_footer_trusted, 27},
    {PLANTED_footer_buffer_reused, 1},
    {PLANTED_rot_forgotten, 69},
    {PLANTED_rot_truncated, 19},
    {PLANTED_checkpoint_ignored, 25},
    {PLANTED_checkpoint_only_at_stop, 8},
    {PLANTED_stop_without_checkpoint, 15},
    {PLANTED_damaged_metadata_votes, 4},
    {PLANTED_torn_tail_taken, 8},
    {PLANTED_unsealed_after_cut, 4},
    {PLANTED_deletes_not_restored, 10},
    {PLANTED_sequence_reused, 10},
    {PLANTED_damage_as_absent, 99},
    {PLANTED_damage_without_episode, 3},
    {PLANTED_hidden_partition_votes, 3},
    {PLANTED_delete_absent, 1},
    {PLANTED_readmitted_without_episode, 16},
    {PLANTED_older_map_taken, 1},
    {PLANTED_lower_replaces, 5},
    {PLANTED_compact_repoints_blindly, 80},
    {PLANTED_compact_drops_deletes, 4},
    {PLANTED_compact_frees_early, 1},
    {PLANTED_recycled_not_zeroed, 4},
    {PLANTED_padding_alive, 8},
    {PLANTED_retired_unlogged, 2},
    {PLANTED_digest_not_updated, 1},
    {PLANTED_retry_acked_early, 151},
    {PLANTED_wrong_shard, 3},
    {PLANTED_write_quorum_one, 5},
    {PLANTED_read_quorum_one, 2},
    {PLANTED_no_write_back, 47},
    {PLANTED_write_back_not_awaited, 120},
    {PLANTED_older_record_returned, 1},
    {PLANTED_stamp_below_highest, 1},
    {PLANTED_stamp_not_above, 1},
    {PLANTED_stamp_of_client_clock, 2},
    {PLANTED_stamp_quorum_one, 2},
    {PLANTED_unknown_votes, 3},
    {PLANTED_doubt_denied, 2},
    {PLANTED_token_stamped_anew, 5},
    {PLANTED_restart_stamped_anew, 3},
    {PLANTED_deadline_missed, 2},
    {PLANTED_order_swapped, 2},
    {PLANTED_no_relay, 2},
    {PLANTED_relay_uncommitted, 16},
    {PLANTED_forced_map_abandoned, 16},
    {PLANTED_repair_raises_version, 1},
    {PLANTED_repair_takes_first, 6},
    {PLANTED_repair_skips_deletes, 4},
    {PLANTED_copy_unbounded, 2},
    {PLANTED_limit_without_step, 3},
    {PLANTED_far_write_not_copied, 5},
    {PLANTED_epoch_unbounded, 2},
    {PLANTED_floor_unbounded, 2},
    {PLANTED_lease_unbounded, 2},
    {PLANTED_fresh_tombstone_purged, 2},
    {PLANTED_dropped_unraised, 6},
};

#endif
