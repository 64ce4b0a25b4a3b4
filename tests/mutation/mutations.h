/* mutations.h: the list of mutations, which are deliberate bugs that each break one of kho's
 * guarantees. kho-mutations enables them one at a time, and checks that a test detects each.
 *
 * The compiler includes this header first in every file of the mutated cores. It replaces the empty
 * hooks of <internal/base/mutation.h>. */
#ifndef KHO_TESTS_MUTATION_MUTATIONS_H
#define KHO_TESTS_MUTATION_MUTATIONS_H

#include <stdbool.h>
#include <stdint.h>

/* X(name, description of the bug). */
#define KHO_MUTATIONS(X)                                                                           \
    X(ack_before_durable, "a write is acknowledged before its commit is durable")                  \
    X(commit_not_synced, "a commit is written without RWF_DSYNC")                                  \
    X(directory_not_synced, "a new manifest takes effect before its directory is synced")          \
    X(index_before_durable, "a record enters the index when its commit is submitted")              \
    X(applied_out_of_order, "a commit is applied before earlier commits are durable")              \
    X(failed_write_acked, "a commit is applied although its write failed")                         \
    X(failed_write_retried, "a shard retries a failed write and continues")                        \
    X(failed_sync_ignored, "a replaced file takes effect although its sync failed")                \
    X(start_without_sync, "recovery serves data from unsealed segments without syncing them")      \
    X(footer_trusted, "recovery trusts a footer whose commits may not be durable")                 \
    X(footer_buffer_reused, "a footer is encoded into a buffer that is still being written")       \
    X(corruption_ignored, "recovery skips corruption without setting a damage marker")             \
    X(corruption_truncated, "recovery treats corruption below the durable end as a torn tail")     \
    X(checkpoint_ignored, "recovery does not compare the end of the log with the checkpoint")      \
    X(checkpoint_only_at_stop, "a running shard does not update its checkpoint")                   \
    X(stop_without_checkpoint, "a clean stop does not record the durable sequence")                \
    X(damaged_metadata_votes,                                                                      \
      "a replica votes although recovery found a damaged header or footer")                        \
    X(torn_tail_accepted, "recovery treats a torn last commit as complete")                        \
    X(unsealed_after_cut, "the log continues in the segment whose tail recovery discarded")        \
    X(deletes_not_restored, "recovery skips tombstones")                                           \
    X(sequence_reused,                                                                             \
      "after a restart, sequences continue from the last complete commit instead of the last "     \
      "one seen")                                                                                  \
    X(damage_as_absent, "a record with a damaged value is reported as absent")                     \
    X(damage_without_marker, "records lose their values, but no damage marker is set")             \
    X(damaged_partition_votes, "a partition that may have lost versions votes with what remains")  \
    X(delete_absent, "a deleted key is reported as never written")                                 \
    X(emptied_shard_starts, "a shard that has lost all its files starts as a new one")             \
    X(late_write_not_awaited, "a node starts before the writes of its killed predecessor arrive")  \
    X(restart_unannounced, "a shard that has restarted does not say that it is unconfirmed")       \
    X(blank_copy_confirmed, "a copy from before the node's first start counts as a new node")      \
    X(read_trusts_unconfirmed, "a read with an unconfirmed vote does not hear the others")         \
    X(unconfirmed_overrules, "an unconfirmed replica helps to outvote a higher version")           \
    X(ballot_trusts_unconfirmed, "a ballot with an unconfirmed promise does not hear the others")  \
    X(refused_version_ignored, "such a ballot ignores a higher version in a refusal")              \
    X(list_trusts_unconfirmed, "a listing with an unconfirmed vote does not hear the others")      \
    X(probe_trusts_unconfirmed, "such a listing settles a key without the others")                 \
    X(feed_trusts_unconfirmed, "a feed with an unconfirmed vote does not hear the others")         \
    X(stopped_replica_awaited, "an unconfirmed quorum waits for a node that refuses connections")  \
    X(hung_replica_awaited, "an unconfirmed quorum waits for a stalled replica without end")       \
    X(confirmation_outlives_restart, "a shard accepts the confirmation of an earlier start")       \
    X(confirmation_ignores_reconnect, "a repair confirms a shard that has restarted meanwhile")    \
    X(collections_share_block, "records of different collections are compressed together")         \
    X(mixed_block_stored, "a client's block with several collections is stored as it is")          \
    X(rollback_forgotten, "a client forgets that it has accepted a shorter log")                   \
    X(rollback_hidden_by_writes, "new writes make up for those that a snapshot lacks")             \
    X(rollback_unwitnessed, "the witness does not advance after a reported rollback")              \
    X(proof_outlives_restart, "a resumed repair clears the marker of a restarted shard")           \
    X(rolled_back_serves, "a shard that is behind its witness votes and serves as a source")       \
    X(readmitted_without_marker, "a wiped node votes as soon as it is readmitted")                 \
    X(older_map_accepted, "a node accepts a map with an older epoch")                              \
    X(lower_replaces, "a lower version replaces a higher one")                                     \
    X(compact_repoints_blindly,                                                                    \
      "compaction repoints the index although the record was overwritten meanwhile")               \
    X(compact_drops_deletes, "compaction drops tombstones")                                        \
    X(compact_frees_early, "compaction frees a segment before its copies are durable")             \
    X(recycled_not_zeroed, "a segment file is reused with its old blocks still in it")             \
    X(padding_counted_live,                                                                        \
      "padding and the unused end of a segment count as live, so they are never reclaimed")        \
    X(dead_data_is_no_room, "puts are refused although compaction can free space for them")        \
    X(headroom_ignores_shards, "many shards start to compact as late as a single one")             \
    X(scraps_are_room, "puts wait for dead data that compaction will never free")                  \
    X(unused_end_compacted, "large values are copied for an end that their copies leave too")      \
    X(room_taken_as_exact, "a put is refused just before compaction frees a segment for it")       \
    X(blocked_compaction_is_room, "puts wait for a compaction that has no space for its copies")   \
    X(full_disk_defers_puts, "puts wait for a compaction that cannot free enough")                 \
    X(deletes_await_compaction, "deletes wait with the puts until compaction has freed space")     \
    X(compaction_starves_deletes, "compaction leaves deletes nothing of the last segment")         \
    X(deletes_starve_compaction, "deletes may fill the last segment, which compaction needs")      \
    X(full_disk_starves_deletes, "deletes get nothing of the last segment of a full disk")         \
    X(free_segment_ignored, "deletes stop at their quarter although compaction has a segment")     \
    X(deferred_put_pauses_session, "a put that must wait holds up its client's other calls")       \
    X(deletes_share_write_window, "deletes wait in the write window of the puts")                  \
    X(deletes_held_behind_puts, "held deletes queue behind puts whose write window is full")       \
    X(deletes_share_buffer, "waiting puts leave deletes no room in the client's buffer")           \
    X(all_deferred_puts_repeated, "a client sends all of its waiting puts after each pause")       \
    X(deferred_put_loses_turn, "a put that must wait again goes behind the later ones")            \
    X(puts_not_paced, "puts that outrun compaction stop until a whole segment is freed")           \
    X(repairs_outrun_compaction, "the copies of a repair do not wait for compaction")              \
    X(copies_stored_in_part, "a shard stores a part of a frame of copies, and defers the rest")    \
    X(copied_tombstones_wait, "the tombstones that a repair copies wait with its values")          \
    X(fullness_concealed, "a full replica lets the others go on storing puts")                     \
    X(full_replica_not_awaited, "a put is proposed before a full replica has responded")           \
    X(rewrites_are_puts, "a full disk, index or quota refuses the rewrite of a get")               \
    X(rewrite_claim_trusted, "a service gets the reserves by claiming a rewrite")                  \
    X(refused_rewrite_given_up, "a writer does not attest a rewrite that lacked room")             \
    X(full_index_refuses_repairs, "copies and rewrites get no reserve of the index")               \
    X(reports_are_puts, "a full cluster refuses the reports of its jobs")                          \
    X(reserve_ignores_log, "the reserve does not grow with the log")                               \
    X(scraps_stay, "a full disk keeps the dead data of scattered deletes")                         \
    X(deletes_ignore_scraps, "deletes fail although compaction is making space for them")          \
    X(hopeless_victim_copied, "copies that cannot free a segment take the deletes' space")         \
    X(copies_await_free_space, "a repair stops until half of the reserve is free again")           \
    X(erasure_awaits_space, "an erasure waits for as long as overwrites keep the disk low")        \
    X(outdated_space_trusted, "a put is refused if others took the space since the last check")    \
    X(compression_taken_for_even, "dead data is missed if the live records compress better")       \
    X(zeros_precede_large_commits, "zeros are written just ahead of large commits too")            \
    X(copies_mix_with_puts, "compaction writes its copies to the log although the disk has room")  \
    X(cold_not_synced, "a manifest covers copies in a cold segment that was not synced")           \
    X(cold_failure_ignored, "a failed write or sync of a cold segment counts as a success")        \
    X(cold_footer_taken_as_torn,                                                                   \
      "recovery takes a damaged footer of a cold segment for a torn one")                          \
    X(cold_summary_trusted, "an erasure may skip a cold segment that was open at a restart")       \
    X(boundary_below_cold_segments, "an erasure's boundary lies below the newest cold segments")   \
    X(boundary_below_reclaimed, "an erasure skips the file of a reclaimed cold segment")           \
    X(stream_has_later_copies, "a stream has copies of records that were written after it began")  \
    X(erasure_awaits_cold_segment, "a recompaction waits for an open cold segment to fill up")     \
    X(cold_awaits_zeros, "compaction waits until the log's next segment has its zeros")            \
    X(copies_await_cold_segment, "copies wait for a cold segment that the file system refuses")    \
    X(cold_segment_on_full_disk, "compaction creates cold segments on a disk without room")        \
    X(cold_segment_hoards_space, "a cold segment stays open although puts need its space")         \
    X(cached_record_stays, "a cached record does not follow its copy")                             \
    X(erased_record_follows_copy, "a cached value follows the copy of a later version of its key") \
    X(victim_age_ignored, "a young segment is compacted as early as an old one")                   \
    X(compression_given_up, "after a run of raw blocks, compression is never tried again")         \
    X(collections_share_run, "one collection's raw blocks keep another's from being compressed")   \
    X(commit_races_zeros, "a commit or a footer is written where zeros are in flight")             \
    X(reclaim_before_manifest,                                                                     \
      "a segment file is removed before the manifest that omits it is durable")                    \
    X(cache_serves_overwritten, "a cached record is served although its key has a newer version")  \
    X(cache_serves_other_key, "a cached record is served for another key with the same hash")      \
    X(record_outlives_segment, "a cached record stays in memory after its segment is reclaimed")   \
    X(cache_leaves_bytes, "a record that is removed from the cache leaves its bytes there")        \
    X(records_exceed_limit, "single records take memory beyond the limit of the cache")            \
    X(scan_evicts_hot_records, "records that are read once evict those that are read often")       \
    X(listing_evicts_records, "a listing that reads each block once evicts the hot records")       \
    X(hot_record_keeps_block, "one hot record keeps its whole block in the cache")                 \
    X(hot_record_earns_memory, "one hot record wins memory for records that are not hot")          \
    X(records_crowd_out_blocks, "single records replace blocks that are just as useful")           \
    X(loop_never_cached, "hot records are never cached if they are always read in one order")      \
    X(idle_records_stay, "single records keep their memory after the reads have changed")          \
    X(digest_not_updated, "an overwrite leaves the old version in the digest")                     \
    X(retry_acked_early,                                                                           \
      "a duplicate write is acknowledged while the original is still in flight")                   \
    X(wrong_shard, "clients send every request to the first shard, which serves it")               \
    X(write_quorum_one, "one acknowledgement is enough for a write")                               \
    X(read_quorum_one, "one vote is enough for a read")                                            \
    X(older_record_returned,                                                                       \
      "a read returns the first record received, although another replica has a newer version")    \
    X(version_from_slow_clock, "a version takes the slower of two replicas' clocks")               \
    X(version_from_client_clock, "a version takes its time from the client's clock")               \
    X(promise_quorum_one, "one promise is enough for a proposal")                                  \
    X(unknown_votes, "a replica that responds with unknown counts as a vote for absent")           \
    X(in_doubt_as_not_applied, "a write that may be stored is reported as not applied")            \
    X(token_gets_new_version, "a write that is retried with a token gets a new version")           \
    X(restart_gets_new_version, "a write that restarts in a new epoch gets a new version")         \
    X(deadline_missed, "a call ends a second after its deadline")                                  \
    X(run_ignores_condition, "a put with a condition joins a run")                                 \
    X(run_below_version, "a run's versions reach below the record that it replaces")               \
    X(run_spans_milliseconds, "a run's versions reach back into an earlier millisecond")           \
    X(run_leaver_has_no_doubt, "a put that leaves a proposed run is reported as not applied")      \
    X(run_heir_has_no_doubt, "a put that takes a proposed run over asks for no verdict")           \
    X(run_token_has_version, "a superseded put's token has its version instead of the ballot")     \
    X(run_forgets_put_in_doubt, "a proposal omits a put that has left its run in doubt")           \
    X(run_has_one_label, "the puts of a run are logged with the label of the last one")            \
    X(run_passes_flush, "a flush does not wait for the record that supersedes its put")            \
    X(runs_grow_unbounded, "the runs of an overloaded key grow until they miss their deadlines")   \
    X(order_swapped, "one client sends two puts of the same key concurrently")                     \
    X(read_chosen, "a get returns the highest version that it hears")                              \
    X(write_back_chosen, "a get writes back a version that is not chosen")                         \
    X(condition_chosen, "a condition fails against a version that is not chosen")                  \
    X(same_epoch, "a proposal is sent again in a new epoch")                                       \
    X(promises_of_one_epoch, "promises of two epochs count together")                              \
    X(both_placements, "promises of the old placement are enough")                                 \
    X(old_count_ignored, "while the replica count rises, a majority of the new count is enough")   \
    X(old_majority_suffices,                                                                       \
      "while the replica count rises, a majority of the old count is enough")                      \
    X(ballot_unique, "two proposals of one client can get the same ballot")                        \
    X(unprepared_in_rebalance, "an append skips its promises during a rebalance")                  \
    X(unprepared_despite_damage, "a replica that cannot vote stores an append without promises")   \
    X(verdict_above, "a write in doubt is judged by a version below its ballot")                   \
    X(verdict_parent, "a write in doubt that the record does not name is called not applied")      \
    X(verdict_watermark, "a write in doubt below the purge watermark is called not applied")       \
    X(no_relay, "clients do not relay a committed map to a node that is behind")                   \
    X(relay_uncommitted, "clients relay a map without evidence that it is committed")              \
    X(forced_map_abandoned, "clients do not finish a forced map change that blocks a quorum")      \
    X(map_unsigned_follows, "an unsigned map may follow a signed one")                             \
    X(map_unsigned_first, "a party with a certificate accepts an unsigned first map")              \
    X(map_signature_ignored, "a map with an invalid signature is accepted")                        \
    X(map_signer_any_role, "any certificate may sign a map")                                       \
    X(map_signer_revoked, "an admin that the held map revokes may sign a map")                     \
    X(map_signer_revokes_itself, "a map may revoke its own signer")                                \
    X(map_signer_expired, "a node accepts a backdated map from an expired admin")                  \
    X(map_signer_forgotten, "a client accepts a rival map from an admin that expired long ago")    \
    X(map_backdated, "an expired admin can backdate the next map")                                 \
    X(map_time_unbounded, "a node accepts a signed map with any time")                             \
    X(map_revocation_dropped, "a map may drop the revocation of a valid certificate")              \
    X(map_any_shard, "every shard accepts signed maps, although it may lack a revocation")         \
    X(map_base_unconfirmed, "an admin signs a successor of a backdated map from one node")         \
    X(map_own_clock, "an admin dates a map by its own clock and one node's")                       \
    X(epoch_claim_believed, "a node that claims a newer epoch without a map restarts calls")       \
    X(repair_raises_version, "a repair copies a record under a new version")                       \
    X(repair_takes_first, "a repair copies the first version reported instead of the highest")     \
    X(peer_plaintext, "a client with a certificate uses a connection without TLS")                 \
    X(peer_any_role, "a client accepts a certificate of any role from a node")                     \
    X(peer_any_name, "a client accepts the certificate of any node for an endpoint")               \
    X(peer_revoked, "a client accepts a node's revoked certificate")                               \
    X(peer_expired, "a client accepts a node's expired certificate")                               \
    X(peer_checked_once, "a client does not check its peers against a new map")                    \
    X(located_any_name, "a client relocates a node to a peer with another name")                   \
    X(refusal_per_shard, "a client whose certificate is refused keeps trying every shard")         \
    X(refusal_pause_fixed, "a client that needs a new certificate never lengthens its pause")      \
    X(refusal_always_final, "a client lengthens its pause although only a node's clock is wrong")  \
    X(session_not_renewed, "a client keeps connections that use old certificates")                 \
    X(receipt_map_unchecked, "a receipt is accepted with a map that no admin has signed")          \
    X(receipt_scheme, "a receipt may locate its keys differently from its map")                    \
    X(receipt_signature, "the signatures of a receipt's statements are not checked")               \
    X(receipt_node_key, "any key may sign the statements of a receipt")                            \
    X(receipt_other_shard, "a statement counts for any shard of its node")                         \
    X(receipt_subject, "a statement counts for any keys and any boundaries")                       \
    X(receipt_text_unbound, "the boundaries do not cover the groups and the time of a receipt")    \
    X(receipt_epoch, "a receipt is complete with the progress of different epochs")                \
    X(receipt_generation, "a boundary stays valid after its shard's generation has risen")         \
    X(receipt_segment, "a receipt is complete before the recompactions have ended")                \
    X(receipt_absent_shard, "a receipt is complete without the statements of some shard")          \
    X(receipt_lost_directory, "a receipt is complete although a data directory is lost")           \
    X(receipt_late_keys, "the keys of a group that only an absent node had are not erased")        \
    X(receipt_deletes_newer, "advancing a receipt deletes records from after the erasure")         \
    X(receipt_unsigned_deletes, "a receipt that no node has signed can make its checker delete")   \
    X(repair_skips_deletes, "a repair does not copy tombstones")                                   \
    X(feed_fences, "the feed sets no fence")                                                       \
    X(feed_waits, "a shard lists its changes although an earlier write is in flight")              \
    X(feed_unbounded, "a shard does not list the versions above the fence")                        \
    X(feed_settles, "the feed delivers the highest listed version although it is not chosen")      \
    X(feed_at_least, "the feed accepts a read below the highest listed version")                   \
    X(feed_both_placements, "the feed needs a quorum only in the old placement")                   \
    X(feed_expires, "the feed serves a cursor below the purge watermark")                          \
    X(feed_damaged_votes, "a partition with a damage marker lists its remaining changes")          \
    X(list_returns_unchosen, "a listing returns a version that too few replicas have")             \
    X(repair_copies_unchosen, "listings and repairs copy a version that is not chosen")            \
    X(repair_below_listed, "a replica counts as repaired below the highest version listed")        \
    X(backfill_copies_unchosen, "a backfill copies versions that only its source has")             \
    X(backfill_any_partition, "a backfill forwards records that its source does not hold")         \
    X(backfill_after_digests, "a backfill copies what its source stored after the digests")        \
    X(marker_cleared_without_fence, "a repair clears a marker without passing on the promises")    \
    X(moved_without_fence, "a repair finishes a rebalance without passing on the promises")        \
    X(loss_not_recorded, "a repair accepts a loss without recording that in the map")              \
    X(purge_ignores_keep_deletes, "tombstones are purged earlier than a collection allows")        \
    X(requests_unchecked, "a node does not check who may send a type of request")                  \
    X(first_entry_decides, "the rights on the first collection of a frame apply to all of it")     \
    X(grant_any_role, "a service's grants apply to every role with the same name")                 \
    X(purpose_ignored, "a grant applies to every purpose")                                         \
    X(state_ignored, "a service keeps its rights on a collection in the trash")                    \
    X(grant_never_ends, "a grant stays valid after its end")                                       \
    X(rights_outlive_map, "a connection keeps its rights after the map has changed")               \
    X(coroutine_outlives_grant, "a request that has begun continues after its grant has ended")    \
    X(read_by_fingerprint, "the right to read is enough to read by fingerprint")                   \
    X(erase_puts, "the right to erase is enough for a put")                                        \
    X(erase_sees_hash, "the right to erase reveals content hashes")                                \
    X(plaintext_served, "a secured node admits plaintext connections")                             \
    X(node_as_client, "a node admits a client with a node's certificate")                          \
    X(revoked_served, "a node admits a revoked certificate")                                       \
    X(expired_served, "a node serves an expired certificate")                                      \
    X(refused_stays_open, "a connection stays open although the new map refuses it")               \
    X(reserve_by_flag, "any client can claim the admins' connections with a flag")                 \
    X(connections_unfair, "a principal keeps all connections while others are refused")            \
    X(memory_unfair, "a principal keeps all buffer memory while others wait")                      \
    X(limit_ignored, "a node ignores the rate limits of the map")                                  \
    X(limit_refilled, "a new connection refills the token buckets of its service")                 \
    X(lost_not_listed, "a data directory leaves a signed map without being listed as lost")        \
    X(quota_ignored, "a node ignores the quotas of collections")                                   \
    X(tombstones_unbounded, "a collection with a quota may have any number of tombstones")         \
    X(data_unlimited, "a rate limit does not pause DATA frames that belong to no request")         \
    X(relays_unbounded, "a node checks any number of relayed maps in one step")                    \
    X(boundary_before_commits, "an erasure boundary ignores the commits in flight")                \
    X(boundary_before_copies, "compaction writes buffered copies of deleted records later")        \
    X(boundary_not_durable, "an erasure boundary is signed before it is durable")                  \
    X(boundary_without_tombstone, "a replica signs a boundary although it lacks a tombstone")      \
    X(boundary_ignores_copies, "a replica signs a boundary although the trash lacks a tombstone")  \
    X(ledger_open_to_all, "any right on a collection allows reading and writing its ledger")       \
    X(ledger_forgets, "an entry of a ledger can be deleted, or given an expiry time")              \
    X(ledger_version_unbounded, "a ledger accepts an entry with a version from the future")        \
    X(lead_escapes_group, "a group's key with a lead is deleted only where it was listed")         \
    X(lead_escapes_entry, "the ledger does not suppress a copy's record that has a lead")          \
    X(entry_above_tombstone, "the ledger suppresses a put into a copy after the erasure")          \
    X(late_copy_escapes_entry, "the ledger misses a lead in a copy that joins during an erasure")  \
    X(lead_raises_other_keys, "one key's lead makes the ledger suppress later puts of others")     \
    X(receipt_without_entry, "a receipt deletes late keys without an entry in the ledger")         \
    X(boundary_despite_damage, "a replica signs a boundary although it has a damage marker")       \
    X(generation_ignores_damage, "damage does not raise the erasure generation")                   \
    X(generation_ignores_gain, "a new partition does not raise the erasure generation")            \
    X(stored_before_generation, "an old version is stored before the generation is durable")       \
    X(stored_below_tombstone, "an old version is stored below a damaged tombstone")                \
    X(oldest_ignores_reclaimed, "a file counts as erased before its removal is durable")           \
    X(oldest_ignores_strays, "an erasure ignores files that the manifest does not list")           \
    X(erasure_skips_dead, "an erasure skips a segment without live records of its collection")     \
    X(erasure_skips_dropped, "an erasure skips the segments of a dropped collection")              \
    X(erasure_skips_recovered, "an erasure trusts the summary of a recovered segment")             \
    X(erasure_period_ignored, "every erasure starts a recompaction at once")                       \
    X(erase_now_by_anyone, "a service may start a recompaction at once")                           \
    X(group_lists_others, "the listing of a group includes keys of other groups")                  \
    X(group_lists_values, "the listing of a group includes values")                                \
    X(held_written, "a sealed legal hold accepts puts and deletes")                                \
    X(held_erased, "a node signs an erasure boundary for a sealed legal hold")                     \
    X(held_dropped, "a map can drop or unseal a legal hold")                                       \
    X(locked_replaced, "a replica vouches for a write over a locked record")                       \
    X(locked_unvouched, "a locked collection stores a service's write without vouchers")           \
    X(locked_backdated, "a replica vouches for a locked record that is dated back")                \
    X(locked_base_older, "an older record whose lock has ended unlocks a newer one")               \
    X(locked_ballot_unlocks, "a head or a chunk can get the ballot of an unlocked record")         \
    X(locked_dropped, "a map can drop a locked collection, or shorten its lock")                   \
    X(locked_unpinned, "a node commits a map that unpins its locked records")                      \
    X(voucher_unchecked, "a node does not check the signature of a voucher")                       \
    X(voucher_any_record, "a voucher is valid for any record of its key")                          \
    X(tag_ignored, "a node uses encrypted bytes whose tag does not match")                         \
    X(header_unauthenticated, "the tag of an encrypted block or footer does not cover its header") \
    X(commit_unauthenticated, "a node does not check the tag of a commit's header")                \
    X(plaintext_block_accepted, "an encrypted segment may contain an unencrypted block")           \
    X(footer_unencrypted, "the footers of an encrypted segment are not encrypted")                 \
    X(nonce_repeats, "a nonce consists only of the offset, which repeats after a crash")           \
    X(data_key_shared, "all segments are encrypted with the same data key")                        \
    X(manifest_unauthenticated, "the manifest's envelope does not cover the rest of the file")     \
    X(plaintext_accepted, "a node with a master key accepts unencrypted files")                    \
    X(stored_map_trusted, "a secured node does not authenticate its stored map")                   \
    X(stored_map_older, "a secured node starts from a map that it has replaced")                   \
    X(rotation_skipped, "the manifest stays encrypted with the old master key")                    \
    X(audit_probe_unlogged, "a PROBE is not written to the audit log")                             \
    X(audit_read_unlogged, "a READ that waits for the disk is not written to the audit log")       \
    X(audit_write_unlogged, "a write is not written to the audit log")                             \
    X(audit_range_unlogged, "a listing is not written to the audit log")                           \
    X(audit_map_unlogged, "a new map is not written to the audit log")                             \
    X(audit_fails_open, "a shard serves audited requests although its log is full")                \
    X(audit_window_ignored, "a shard serves audited requests while its log is stalled")            \
    X(audit_not_synced, "an audit block is written without RWF_DSYNC")                             \
    X(audit_gap_hidden, "the first audit block after a crash has no flag")                         \
    X(audit_tail_served, "an auditor gets blocks that the state file does not cover")              \
    X(audit_freed_early, "audit blocks are freed once one auditor has them")                       \
    X(audit_removal_frees, "removing an auditor frees the blocks that it lacks")                   \
    X(audit_ack_unbounded, "an auditor may acknowledge blocks that do not exist yet")              \
    X(audit_admin_reads, "an admin may read the audit log")                                        \
    X(audit_unfair, "one service may use up the audit log of all")                                 \
    X(audit_no_reserve, "services may use the part of the audit log that is for admins")           \
    X(audit_key_reused, "a restarted shard continues with the data key of its last audit file")    \
    X(footer_searched, "compaction and streams look for blocks inside footers")                    \
    X(copy_unbounded, "a node accepts a copy with any counter")                                    \
    X(limit_without_step, "a node refuses the successor of a version at the counter limit")        \
    X(epoch_unbounded, "a node accepts a map with any epoch")                                      \
    X(watermark_unbounded, "a node accepts a map with any purge watermark")                        \
    X(lease_unbounded, "a node grants a lease of any length")                                      \
    X(fresh_tombstone_purged,                                                                      \
      "a node purges every tombstone at or below the map's watermark on request")                  \
    X(write_below_promise, "a node accepts a first-hand write below the key's promise")            \
    X(promise_ignores_write_in_flight, "a node promises while a write of the key is in flight")    \
    X(restart_forgets_promises, "a restarted node ignores its promise mark")                       \
    X(promise_before_mark, "a node reports a promise before its promise mark is durable")          \
    X(copy_unattested, "a node stores a copy from a service without an attestation")               \
    X(attestation_signature, "a node does not check the signature of an attestation")              \
    X(attestation_key, "a node accepts an attestation by a key that is not in the map")            \
    X(attestation_replica, "a node accepts an attestation by a node that is not a replica")        \
    X(attestation_epoch, "an attestation stays valid in later epochs")                             \
    X(attestation_value, "an attestation does not cover the value of its record")                  \
    X(attestation_kind, "the attestation of a record counts as a promise")                         \
    X(attested_copy, "a node stores an attested copy")                                             \
    X(attested_large, "a node does not check the attestations of a large value")                   \
    X(rewrite_quorum, "one signed promise is enough for a rewrite")                                \
    X(rewrite_distinct, "the signed promise of one replica counts twice")                          \
    X(rewrite_suspects, "the signed promise of a suspect counts as a vote")                        \
    X(rewrite_both_placements, "signed promises of the new placement are enough")                  \
    X(rewrite_unattested, "a node signs a promise for a record that nobody has attested")          \
    X(rewrite_older, "a node signs a promise for a record below its own version")                  \
    X(rewrite_below_record, "a node signs a ballot that is not above the named record")            \
    X(ballot_promised_twice, "a node of a secured cluster promises one ballot twice")              \
    X(clone_signs, "a node signs with the key in another node's data directory")                   \
    X(reader_reserves, "a signed promise makes writers wait")                                      \
    X(reader_overtakes, "readers may overtake a writer again and again")                           \
    X(promises_shared, "the collections of a secured cluster share promises")                      \
    X(clock_not_adopted, "a shard ignores the logical clocks that a client relays")                \
    X(clock_unsigned, "a shard adopts logical clocks without checking their signature")            \
    X(clock_follows_lead, "the lead of a service's ballot raises the limit clock")                 \
    X(ballot_unbounded, "a service may use a ballot that is a day ahead")                          \
    X(hedge_ignores_lag, "reads are hedged although all replicas are slow")                        \
    X(no_late_hedge, "no read is hedged while all replicas are slow")                              \
    X(window_ignored, "a client keeps sending to a shard that lets its calls time out")            \
    X(window_only_after_loss, "a client lets a queue grow until its calls time out")               \
    X(listings_unlimited, "a client starts any number of listings during an overload")             \
    X(window_stays, "a congestion window does not grow again")                                     \
    X(oldest_first, "held calls start in order although they are about to time out")               \
    X(fresh_always_first, "new calls overtake a burst that would fit within its deadline")         \
    X(limit_queue_unbounded, "any number of requests may wait for a rate limit")                   \
    X(disk_queue_unbounded, "any number of requests may wait for the disk")                        \
    X(busy_cpu_unmarked, "a shard does not tell its clients that they crowd its CPU")              \
    X(tenants_take_no_turns, "a light service waits behind every connection of a crowd")           \
    X(write_queue_unbounded, "writes may queue for a slow disk until the store is full")           \
    X(puts_never_shed, "new puts join a long queue for the disk")                                  \
    X(bulk_writes_fill_queue, "writes that are not shed may queue for any time")                   \
    X(reads_fill_queue, "listings may queue any number of reads for a slow disk")                  \
    X(starved_unmarked, "a shard does not tell its clients that their listings crowd its disk")    \
    X(burst_hedged, "a burst of reads is hedged although it waits at every replica")               \
    X(busy_cpu_sheds, "a shard spends its short CPU time on refusals")                             \
    X(compaction_fills_queue, "compaction queues several MiB for a disk that is too slow")         \
    X(busy_key_hopeless, "a late write is held although others of its key wait for it")            \
    X(light_writer_waits, "a light service's puts are shed for the queue of another")              \
    X(window_ignores_loss, "a loss does not shrink a congestion window")                           \
    X(unused_window_grows, "a window grows beyond any load that has tested it")                    \
    X(window_never_cautious, "a window grows fast although the shard has refused a request")       \
    X(fence_is_no_loss, "a writer keeps a queue in which a feed refuses its ballots")              \
    X(ballots_never_lead, "each write that is too slow for a feed is sent twice")                  \
    X(pause_inflates_lead, "a pause of the client dates its writes seconds ahead")                 \
    X(lead_stays, "ballots stay ahead of the clock although writes are fast again")                \
    X(lead_ignores_lag, "a lagging replica refuses the writes beside a feed, which are rewritten") \
    X(cancellation_ignored, "a client learns nothing from calls that are cancelled late")          \
    X(late_write_takes_turn, "each write of a busy key starts just before its deadline")           \
    X(idle_writer_shed, "a worker is shed for the writes of the other workers")                    \
    X(batch_fills_limit_queue, "one worker's batch gets the others shed at a rate limit")          \
    X(late_key_contends, "the writers of an overloaded key spend its capacity on lost ballots")    \
    X(pause_ends_with_call, "each new write of a busy key competes for it at once")                \
    X(busy_key_leads, "the writers of a busy key overtake each other with their leads")            \
    X(turns_ignore_cost, "the workers with the largest frames get most of a rate limit")           \
    X(queued_ballot_given_up, "one refusal sends a write to the end of a long queue again")        \
    X(absent_writer_awaited, "a key stays idle for a writer that pauses for long")                 \
    X(refusals_take_limit, "the refused ballots of a busy key use up the rate limit")              \
    X(small_window_stays_small, "a writer whose window has shrunk never regains its share")        \
    X(disk_turns_ignore_bytes, "the writers with the largest frames get most of the disk")         \
    X(lone_writes_are_charged, "a writer with a long history waits behind all new ones")           \
    X(waiting_writers_keep_disk, "those who wait for the disk keep out those who were shed")       \
    X(shed_is_no_loss, "the clients in the queue of a rate limit starve the others")               \
    X(busy_turn_too_short, "the writers of a busy key leave its winner no time")                   \
    X(late_write_resumes, "a write that is too late after its pause still takes a turn")           \
    X(queue_passes_for_link, "a standing queue passes for the delay of the link")                  \
    X(latency_passes_for_queue, "the latency of a disk passes for a queue of writes")              \
    X(contention_is_loss, "a ballot that another writer overtakes shrinks the window")             \
    X(overload_blames_tools, "the bulk job of a tool is reported as an overload")                  \
    X(overload_reported_at_once, "a short surge is reported as a lasting overload")                \
    X(overload_blames_bystander, "every service is named as the cause of an overload")             \
    X(window_never_paced, "a client always has one request at a crowded shard")                    \
    X(paced_without_mark, "a client pauses after a stall, although no queue has caused it")        \
    X(listings_never_pause, "listings ignore the pauses for a crowded shard")                      \
    X(queued_connection_closed, "a client reconnects while its request stands in a long queue")    \
    X(large_call_overtaken, "newer calls overtake the rest of a large call that has begun")        \
    X(hopeless_calls_start, "held calls start although they have hardly any time left")            \
    X(gets_crowd_out_updates, "gets take the room of the conditional writes that follow them")     \
    X(warning_limits_nothing, "a client adds to a long queue of which it was warned")              \
    X(shedding_unlimited, "a service can make a node shed any number of requests")                 \
    X(frames_take_all_tokens, "new requests take all tokens from those that have begun")           \
    X(pages_not_shared, "a page under a rate limit ignores how many connections wait")             \
    X(purge_without_watermark, "old tombstones are purged without raising the purge watermark")

enum kho_mutation {
    MUTATION_none,
#define KHO_MUTATION_ENUM(name, sentence) MUTATION_##name,
    KHO_MUTATIONS(KHO_MUTATION_ENUM)
#undef KHO_MUTATION_ENUM
        MUTATION_COUNT
};

/* The mutation that is currently enabled. */
extern enum kho_mutation kho_mutation;
#define KHO_MUTATION(name)          (kho_mutation == MUTATION_##name)
#define KHO_MUTATION_RUN(name, ...) (KHO_MUTATION(name) && mutation_##name(__VA_ARGS__))

struct client;
struct commit;
struct key_op;
struct kho_now;
struct log;
struct store_changes;

/* The mutations that have code of their own, in node_bugs.c and client_bugs.c. Each returns true if
 * it has acted. */
bool mutation_index_before_durable(struct log *log, struct commit *commit);
bool mutation_feed_unbounded(struct store_changes *changes, uint64_t fence);
bool mutation_write_back_chosen(struct client *client, struct key_op *key_op, struct kho_now now);
bool mutation_same_epoch(struct client *client, struct key_op *key_op, struct kho_now now);
bool mutation_promises_of_one_epoch(struct client *client, struct key_op *key_op,
                                    struct kho_now now);

#endif
