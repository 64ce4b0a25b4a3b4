/* scenarios.h: the mutations that a scenario detects, in less time than a search through the
 * seeds would take. CMakeLists.txt builds each program that is named here a second time, with the
 * mutated cores. */
#ifndef KHO_TESTS_MUTATION_SCENARIOS_H
#define KHO_TESTS_MUTATION_SCENARIOS_H

#include <base/mutation.h>

static const struct known_scenario {
    int bug;
    const char *program; /* a file in tests/scenario, without its directory and ".c" */
} known_scenarios[] = {
    {MUTATION_retry_acked_early, "quorum_test"},
    {MUTATION_write_below_promise, "promise_test"},
    {MUTATION_promise_ignores_write_in_flight, "promise_test"},
    {MUTATION_restart_forgets_promises, "promise_test"},
    {MUTATION_promise_before_mark, "promise_test"},
    {MUTATION_read_chosen, "ballot_test"},
    {MUTATION_write_back_chosen, "ballot_test"},
    {MUTATION_condition_chosen, "ballot_test"},
    {MUTATION_same_epoch, "ballot_test"},
    {MUTATION_promises_of_one_epoch, "ballot_test"},
    {MUTATION_both_placements, "ballot_test"},
    {MUTATION_ballot_unique, "ballot_test"},
    {MUTATION_verdict_above, "ballot_test"},
    {MUTATION_verdict_parent, "ballot_test"},
    {MUTATION_verdict_watermark, "ballot_test"},
    {MUTATION_map_unsigned_follows, "signed_map_test"},
    {MUTATION_map_unsigned_first, "signed_map_test"},
    {MUTATION_map_signature_ignored, "signed_map_test"},
    {MUTATION_map_signer_any_role, "signed_map_test"},
    {MUTATION_map_signer_revoked, "signed_map_test"},
    {MUTATION_map_signer_revokes_itself, "signed_map_test"},
    {MUTATION_map_signer_expired, "signed_map_test"},
    {MUTATION_map_signer_forgotten, "signed_map_test"},
    {MUTATION_map_time_decreases, "signed_map_test"},
    {MUTATION_map_time_unbounded, "signed_map_test"},
    {MUTATION_map_level_decreases, "signed_map_test"},
    {MUTATION_map_revocation_dropped, "signed_map_test"},
    {MUTATION_map_any_shard, "signed_map_test"},
    {MUTATION_map_base_unconfirmed, "signed_map_test"},
    {MUTATION_map_own_clock, "signed_map_test"},
    {MUTATION_epoch_claim_believed, "signed_map_test"},
    {MUTATION_list_returns_unchosen, "cas_repair_test"},
    {MUTATION_repair_copies_unchosen, "cas_repair_test"},
    {MUTATION_repair_below_listed, "cas_repair_test"},
    {MUTATION_backfill_copies_unchosen, "cas_repair_test"},
    {MUTATION_backfill_after_digests, "cas_repair_test"},
    {MUTATION_marker_cleared_without_fence, "cas_repair_test"},
    {MUTATION_moved_without_fence, "cas_repair_test"},
    {MUTATION_loss_not_recorded, "cas_repair_test"},
    {MUTATION_purge_ignores_keep_deletes, "cas_repair_test"},
    {MUTATION_feed_fences, "feed_test"},
    {MUTATION_feed_waits, "feed_test"},
    {MUTATION_feed_unbounded, "feed_test"},
    {MUTATION_feed_settles, "feed_test"},
    {MUTATION_feed_at_least, "feed_test"},
    {MUTATION_feed_both_placements, "feed_test"},
    {MUTATION_feed_expires, "feed_test"},
    {MUTATION_feed_damaged_votes, "feed_test"},
};

#endif
