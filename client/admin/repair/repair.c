/* repair.c: implements CLIENT_REPAIR, which makes replicas equal and clears damage markers (R2,
 * R5).
 *
 * Only this file changes the phase. Every completion arrives here, and is passed down to the part
 * that works in the phase. That part returns an outcome, on which repair_advance() acts.
 *
 * A replica is "proved complete" in a partition once the repair has shown that it has every
 * acknowledged record there (repair_partition.c). A repair runs in passes, each with these phases:
 *   PUSH      Push the current map to all nodes, including those with an older map or none.
 *   MARKERS   Query every reachable shard for its damage markers (repair_diff.c).
 *   DIGESTS   Query the same shards for their digests, and compare them.
 *   STAMP, WITNESS  If that is due, advance the witnesses and repeat the two queries (witness.c).
 *   RAISE     If a marker was set in the current epoch, or a node holds a conflicting map, commit
 *             an unchanged map with the next epoch and repeat the two queries. A marker can only
 *             be cleared in a later epoch than the one in which it was set. The same map
 *             records an accepted loss (repair_loss.c).
 *   WORK      Repair the partitions that differ or have a marker (repair_partition.c).
 *   BACKFILL  Load nearly empty replicas in bulk (repair_backfill.c).
 *   FENCE     Pass the promises on to the replicas that are proved complete (R8, repair_clear.c).
 *   CLEAR     Clear the markers of replicas that are proved complete (repair_clear.c).
 *   FINISH    If all rebalanced partitions are proved complete, and the next comparison finds the
 *             joining replicas intact, commit a map without the previous placement (R5).
 *
 * Each pass starts with a new comparison. The repair ends if that finds nothing to do, if the
 * previous pass changed nothing, or after three passes, not counting those with a backfill. With
 * accept_loss, it gets one more. The limit is needed because writes in flight can cause new
 * differences in every pass. A successful repair of all collections ends by confirming the shards
 * that have restarted (repair_confirm.c), and by purging old tombstones (purge.c).
 *
 * A newer map from another admin restarts the pass. The phases from WORK to CLEAR can take hours,
 * so they keep their progress if the change is unrelated (repair_placement_hash()). The pass is
 * then SUSPENDED while that admin distributes the map. RESUME pushes it to all nodes, and
 * continues.
 *
 * Unreachable nodes are skipped and counted. The call has no deadline, except that the
 * client's default deadline limits the wait for the first map. Cancelling it keeps the progress
 * made, and every single copy is safe (R6). internal/api/repair.h lists the results. If several
 * errors apply, repair_conclude() chooses one. */
#include "client/admin/repair/repair.h"

#include <internal/base/quantities.h>

#include "client/admin/repair/purge.h"
#include "client/admin/repair/purge_find.h"
#include "client/admin/repair/repair_backfill.h"
#include "client/admin/repair/repair_clear.h"
#include "client/admin/repair/repair_confirm.h"
#include "client/admin/repair/repair_diff.h"
#include "client/admin/repair/repair_loss.h"
#include "client/admin/repair/repair_partition.h"
#include "client/admin/repair/witness.h"
#include "client/lib/rpc/cause.h"

#define REPAIR_PASSES_MAX 3u
/* The maximum number of restarts because a node is busy storing a map. After that, busy nodes are
 * skipped. */
#define REPAIR_BUSY_RESTARTS_MAX 8
#define REPAIR_RESTARTS_MAX      64u
#define REPAIR_PROGRESS_NS       (500 * MS_NS)
#define REPAIR_PUSH_TIMEOUT_NS   (5000 * MS_NS)
#define REPAIR_UPDATE_TIMEOUT_NS (15000 * MS_NS)
#define REPAIR_PAUSE_NS          (50 * MS_NS)

/* For each phase, a bit mask of the phases that may follow it. Every phase may also end the repair
 * or restart the pass. */
#define TO(phase) (1u << REPAIR_##phase)
static const uint32_t repair_transitions[] = {
    [REPAIR_WAIT] = TO(PUSH),
    [REPAIR_PUSH] = TO(MARKERS),
    [REPAIR_MARKERS] = TO(DIGESTS),
    [REPAIR_DIGESTS] = TO(RAISE) | TO(WORK) | TO(FINISH) | TO(STAMP) | TO(CONFIRM),
    [REPAIR_STAMP] = TO(WITNESS) | TO(MARKERS),
    [REPAIR_WITNESS] = TO(STAMP) | TO(MARKERS) | TO(PURGE),
    [REPAIR_RAISE] = TO(MARKERS) | TO(WORK),
    [REPAIR_WORK] = TO(BACKFILL) | TO(FENCE) | TO(SUSPENDED),
    [REPAIR_BACKFILL] = TO(FENCE) | TO(SUSPENDED),
    [REPAIR_FENCE] = TO(CLEAR) | TO(SUSPENDED),
    [REPAIR_CLEAR] = TO(PUSH) | TO(SUSPENDED),
    [REPAIR_SUSPENDED] = TO(RESUME) | TO(SUSPENDED),
    [REPAIR_RESUME] = TO(WORK) | TO(BACKFILL) | TO(FENCE) | TO(SUSPENDED),
    [REPAIR_FINISH] = TO(PUSH),
    [REPAIR_CONFIRM] = TO(FIND),
    [REPAIR_FIND] = TO(SURVEY),
    [REPAIR_SURVEY] = TO(WATERMARK),
    [REPAIR_WATERMARK] = TO(STAMP),
    [REPAIR_PURGE] = 0,
};

static void repair_advance(struct client *client, struct repair *repair, int outcome,
                           struct kho_now now);
static void repair_start_pass(struct client *client, struct repair *repair, struct kho_now now);
static bool repair_finish_if_due(struct client *client, struct repair *repair, struct kho_now now);

static struct repair *repair_of(struct call *call)
{
    return KHO_CONTAINER_OF(call, struct repair, call);
}

static void repair_set_phase(struct repair *repair, enum repair_phase to)
{
    KHO_ASSERT(repair->phase != REPAIR_ENDED);
    KHO_ASSERT(((repair_transitions[repair->phase] | TO(WAIT) | TO(ENDED)) & (1u << to)) != 0);
    repair->phase = to;
}

/* --- Life cycle ------------------------------------------------------------------------------- */

static void repair_stop(struct client *client, struct repair *repair)
{
    map_push_stop(client, &repair->push);
    map_update_stop(client, &repair->change);
    repair_diff_stop(client, repair);
    repair_work_stop(client, repair);
    repair_backfill_stop(client, repair);
    repair_clear_stop(client, repair);
    witness_stop(client, repair);
    repair_confirm_stop(client, repair);
    purge_find_stop(client, repair);
    repair_purge_stop(client, repair);
    digest_set_stop(client, &repair->digest_set);
    repair->waiting = 0;
}

static void repair_end(struct client *client, struct repair *repair, int status)
{
    if (repair->phase == REPAIR_ENDED)
        return;
    repair_stop(client, repair);
    repair_set_phase(repair, REPAIR_ENDED);
    repair_update_totals(client, repair);
    repair->result.losses = repair->losses;
    repair->result.loss_count = repair->loss_count;
    repair->call.done.repair = repair->result;
    call_end(client, &repair->call, status);
}

/* Cancels everything in flight, and restarts the pass after a pause. After REPAIR_RESTARTS_MAX
 * restarts, it ends the repair with KHO_EEPOCHOLD instead. */
static void repair_restart(struct client *client, struct repair *repair, struct kho_now now)
{
    if (repair->phase == REPAIR_ENDED || repair->phase == REPAIR_WAIT)
        return;

    /* repair_diff_done() has already counted a pass that is in RAISE or a later phase of the enum,
     * or that is comparing again after RAISE. */
    if ((repair->phase >= REPAIR_RAISE || repair->epoch_raised) && repair->pass > 0)
        repair->pass--; /* only completed passes count towards the limit */
    repair->epoch_raised = false;
    repair->interrupted = true;

    if (++repair->restarts > REPAIR_RESTARTS_MAX) {
        repair_end(client, repair, KHO_EEPOCHOLD);
        return;
    }

    repair_stop(client, repair);
    repair_set_phase(repair, REPAIR_WAIT);
    call_timer_set(client, &repair->call, now.mono_ns + REPAIR_PAUSE_NS);
}

/* Starts a comparison under the current map. */
static void repair_compare(struct client *client, struct repair *repair, struct kho_now now)
{
    /* A proof that a partition has been moved holds only for the placement in which it was made. */
    if (repair->placement_hash != repair_placement_hash(client)) {
        repair->placement_hash = repair_placement_hash(client);
        memset(repair->moved, 0, (repair->partitions + 7) / 8);
    }

    repair_set_phase(repair, REPAIR_MARKERS);
    repair_advance(client, repair, repair_markers_query(client, repair, now), now);
}

static bool repair_is_updating_map(const struct repair *repair)
{
    return repair->phase == REPAIR_RAISE || repair->phase == REPAIR_FINISH ||
           repair->phase == REPAIR_WATERMARK || repair->phase == REPAIR_WITNESS;
}

static void repair_wake(struct client *client, struct map_update *change)
{
    struct repair *repair = change->owner;
    call_timer_set(client, &repair->call, kho_min(change->wake_ns, repair->progress_ns));
}

/* Enters a phase that updates the map. `end` is called even if the update cannot start. */
static void repair_update_map(struct client *client, struct repair *repair, enum repair_phase phase,
                              map_update_edit_fn edit, map_update_end_fn end, struct kho_now now)
{
    repair_set_phase(repair, phase);
    repair->change.edit = edit;
    repair->change.end = end;
    repair->change.wake = repair_wake;
    repair->change.owner = repair;
    repair->change.deadline_ns = now.mono_ns + REPAIR_UPDATE_TIMEOUT_NS;
    repair->change.lost_authority = -1;
    repair->change.await_all = phase == REPAIR_WATERMARK || phase == REPAIR_WITNESS;
    int rc = map_update_start(client, &repair->change, now);
    if (rc != 0)
        end(client, &repair->change, rc, now);
}

/* --- Witnesses and the purge ------------------------------------------------------------------ */

static void repair_begin_stamp(struct client *client, struct repair *repair, bool own_epoch,
                               struct kho_now now)
{
    repair_set_phase(repair, REPAIR_STAMP);
    repair_advance(client, repair, witness_stamp(client, repair, own_epoch, now), now);
}

static void repair_begin_purge_phase(struct client *client, struct repair *repair,
                                     enum repair_phase phase, struct kho_now now)
{
    repair_set_phase(repair, phase);
    repair->next_partition = 0;
    repair_advance(client, repair, purge_schedule(client, repair, now), now);
}

static void repair_end_witness_round(struct client *client, struct repair *repair, bool committed,
                                     struct kho_now now)
{
    bool trial = repair->witness->trial;
    bool complete = committed && witness_is_complete(&client->map, repair->witness);
    witness_stop(client, repair);

    /* A trial round has only raised the epoch, so the real round follows (R16.1). A purge needs a
     * new witness of every node (R16.3). */
    if (committed && trial)
        repair_begin_stamp(client, repair, true, now);
    else if (repair->purge == NULL)
        repair_compare(client, repair, now);
    else if (complete)
        repair_begin_purge_phase(client, repair, REPAIR_PURGE, now);
    else
        repair_end(client, repair, 0); /* a later repair purges */
}

static void repair_witnessed(struct client *client, struct map_update *change, int status,
                             struct kho_now now)
{
    struct repair *repair = change->owner;
    if (status == -ENOMEM)
        repair_end(client, repair, status);
    else if (client->map.hash != (status == 0 ? change->hash : repair->witness->map_hash))
        repair_restart(client, repair, now); /* another admin has also changed the map */
    else
        repair_end_witness_round(client, repair, status == 0, now);
}

static void repair_watermark_raised(struct client *client, struct map_update *change, int status,
                                    struct kho_now now)
{
    struct repair *repair = change->owner;
    if (status == -ENOMEM || status == KHO_EEPOCHOLD)
        repair_advance(client, repair, status, now);
    else if (status != 0)
        repair_end(client, repair, 0); /* the repair has succeeded, and a later one purges */
    else if (client->map.partitions_rebalancing > 0 || client->map.epoch != repair->purge_epoch + 1)
        repair_restart(client, repair, now); /* another admin has also changed the map */
    else
        repair_begin_stamp(client, repair, true, now);
}

static void repair_survey_done(struct client *client, struct repair *repair, struct kho_now now)
{
    repair->purge_epoch = client->map.epoch;
    if (repair->purge_watermark == 0) {
        repair_end(client, repair, 0);
    } else if (KHO_MUTATION(purge_without_watermark)) {
        repair->phase = REPAIR_WITNESS;
        repair_begin_purge_phase(client, repair, REPAIR_PURGE, now);
    } else {
        repair_update_map(client, repair, REPAIR_WATERMARK, purge_watermark_edit,
                          repair_watermark_raised, now);
    }
}

/* --- Passes ----------------------------------------------------------------------------------- */

static void repair_salvaged(struct client *client, struct map_update *change, int status,
                            struct kho_now now)
{
    struct repair *repair = change->owner;
    repair->pass = repair->loss_count = 0;
    repair->next_witness_ns = 0;
    if (status == 0 || status == KHO_EEPOCHOLD)
        repair_restart(client, repair, now);
    else
        repair_end(client, repair, status);
}

/* Concludes a repair that has met a rolled-back node. Salvages that node if a partition needs it,
 * the admin accepts the loss, and no absent node could make that unnecessary. */
static void repair_conclude_rollback(struct client *client, struct repair *repair,
                                     struct kho_now now)
{
    int needed = repair_note_rollback_losses(client, repair);
    if (needed < 0) {
        repair_end(client, repair, needed);
    } else if (repair->result.nodes_unreached > 0) {
        repair_end(client, repair, KHO_EUNAVAILABLE);
    } else if (needed > 0 && repair->accept_loss) {
        repair_update_map(client, repair, REPAIR_RAISE, repair_salvage, repair_salvaged, now);
    } else {
        repair_end(client, repair, needed > 0 ? KHO_EOVERLAP : KHO_EROLLEDBACK);
    }
}

/* Determines the final status when no further pass is useful. Goes on to CONFIRM if that status is
 * 0 and the repair covers all collections. Otherwise ends the repair, unless a rolled-back node is
 * salvaged. */
static void repair_conclude(struct client *client, struct repair *repair, struct kho_now now)
{
    repair_update_totals(client, repair);
    for (uint32_t i = 0; i < repair->node_count; i++) {
        if (repair->skip_reasons[i] == KHO_EROLLEDBACK) {
            repair_conclude_rollback(client, repair, now);
            return;
        }
    }

    int status = repair_final_status(client, repair);
    if (status != 0 || !repair->all_collections) {
        repair_end(client, repair, status);
        return;
    }

    repair_set_phase(repair, REPAIR_CONFIRM);
    repair_advance(client, repair, repair_confirm(client, repair, now), now);
}

static void repair_report_progress(struct client *client, struct repair *repair, struct kho_now now)
{
    repair_update_totals(client, repair);
    repair->call.done.repair = repair->result;
    call_progress(client, &repair->call);
    repair->progress_ns = now.mono_ns + REPAIR_PROGRESS_NS;
}

/* Returns the number of discarded versions: those that were never acknowledged, plus those whose
 * loss an admin accepted. */
static uint64_t repair_discarded_count(const struct repair *repair)
{
    return repair->result.records_discarded + repair->result.records_accepted;
}

static void repair_watermarks_ended(struct client *client, struct watermarks *watermarks,
                                    int status, struct kho_now now)
{
    struct repair_unit *unit = watermarks->owner;
    int outcome = repair_is_interruption(status) ? status : repair_unit_list(client, unit, now);
    repair_advance(client, unit->repair, outcome, now);
}

static void repair_merge_ended(struct client *client, struct merge *merge, int status,
                               struct kho_now now)
{
    struct repair_unit *unit = merge->owner;
    repair_advance(client, unit->repair, repair_unit_listed(client, unit, status, now), now);
}

static void repair_reconcile_ended(struct client *client, struct reconcile *reconcile, int status,
                                   struct kho_now now)
{
    struct repair_unit *unit = reconcile->owner;
    repair_advance(client, unit->repair, repair_unit_reconciled(client, unit, status, now), now);
}

static void repair_begin_work(struct client *client, struct repair *repair, struct kho_now now)
{
    repair_set_phase(repair, REPAIR_WORK);
    if (repair->units == NULL)
        repair->units = client_allocate_zeroed(client, REPAIR_UNITS * sizeof *repair->units);
    if (repair->units == NULL) {
        repair_end(client, repair, -ENOMEM);
        return;
    }

    for (struct repair_unit *unit = repair->units; unit < repair->units + REPAIR_UNITS; unit++) {
        unit->repair = repair;
        unit->watermarks.owner = unit->merge.owner = unit->reconcile.owner = unit;
        unit->watermarks.end = repair_watermarks_ended;
        unit->merge.end = repair_merge_ended;
        unit->reconcile.end = repair_reconcile_ended;
    }

    /* No listing of this pass is from before `proof_epoch`, so only older markers may be cleared
     * (R2). The findings of the previous pass are reset, because this one repeats those that still
     * apply. */
    repair->proof_epoch = repair->resumed_epoch = client->map.epoch;
    repair->too_many_damaged = false;
    repair->loss_count = 0;
    repair->loss_unrecorded = false;
    repair->refusal = repair->work_error = 0;
    repair->next_partition = repair->next_copies = 0;
    repair->result.partitions = repair->result.partitions_done + repair->work_count;

    /* The next comparison uses these counts to tell whether this pass has changed anything. */
    repair->copied_before = repair->result.records_copied;
    repair->discarded_before = repair_discarded_count(repair);
    repair->cleared_before = repair->result.markers_cleared;

    if (repair->work_count > 0)
        repair_report_progress(client, repair, now);

    /* Plan the backfill first, because the work skips the partitions that it covers. */
    repair_backfill_plan(client, repair);
    repair_advance(client, repair, repair_work(client, repair, now), now);
}

static void repair_epoch_raised(struct client *client, struct map_update *change, int status,
                                struct kho_now now)
{
    struct repair *repair = change->owner;
    repair->update_error = status;

    /* A failed update may still have recorded the loss. If not, the next work finds it again. */
    if (status != 0)
        repair->loss_unrecorded = false;

    /* The pass's arrays are sized for the nodes and partitions of the map that it began with. After
     * a failed update, the work reuses the old comparison, so that also needs the same
     * placement. */
    if (status == -ENOMEM)
        repair_end(client, repair, status);
    else if (repair->node_count != client->map.node_count ||
             repair->partitions != client->map.partitions ||
             (status != 0 && repair_placement_hash(client) != repair->placement_hash))
        repair_restart(client, repair, now); /* another admin has also changed the map */
    else if (status != 0)
        /* The markers of the current epoch cannot be cleared, but records can still be copied. */
        repair_begin_work(client, repair, now);
    else {
        repair->epoch_raised = true;
        repair_compare(client, repair, now);
    }
}

static void repair_digests_ended(struct client *client, struct digest_set *digest_set, int status,
                                 struct kho_now now)
{
    struct repair *repair = digest_set->owner;
    repair_advance(client, repair, status != 0 ? status : repair_diff(client, repair, now), now);
}

static void repair_collect_digests(struct client *client, struct repair *repair, struct kho_now now)
{
    if (repair->first_compared_ns == 0)
        repair->first_compared_ns = now.mono_ns;
    repair->next_diff_ns = CLIENT_NEVER;
    repair->digest_set.collection = KHO_ALL;
    repair->digest_set.skip = repair->skip_reasons;
    repair->digest_set.deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS;
    repair->digest_set.end = repair_digests_ended;
    repair->digest_set.owner = repair;
    int rc = digest_set_start(client, &repair->digest_set, now);
    if (rc != 0 || repair->digest_set.waiting == 0) /* no response will arrive */
        repair_digests_ended(client, &repair->digest_set, rc, now);
}

static void repair_diff_done(struct client *client, struct repair *repair, struct kho_now now)
{
    /* This comparison was repeated after RAISE, so the pass has already decided to work. */
    if (repair->epoch_raised) {
        repair->epoch_raised = false;
        repair_begin_work(client, repair, now);
        return;
    }

    if (repair_finish_if_due(client, repair, now))
        return;
    if (witness_is_due(client, repair, now)) {
        repair_begin_stamp(client, repair, false, now);
        return;
    }

    /* If the previous pass was complete and changed nothing, another one would not help. */
    bool changed = repair->pass == 0 || repair->interrupted || repair->rebalance_finished ||
                   repair->loss_unrecorded ||
                   repair->result.records_copied > repair->copied_before ||
                   repair_discarded_count(repair) > repair->discarded_before ||
                   repair->result.markers_cleared > repair->cleared_before;
    bool work = repair->work_count > 0 || repair->damaged_partitions > 0 || repair->map_conflict;

    /* With accept_loss, one extra pass is needed to find the losses and record them in the map. */
    uint32_t extra_passes = repair->backfill_count + repair->accept_loss;
    if (!work || !changed || repair->pass >= REPAIR_PASSES_MAX + extra_passes) {
        repair_conclude(client, repair, now);
        return;
    }

    repair->pass++;
    repair->interrupted = repair->rebalance_finished = false;

    /* A marker can be cleared only in a later epoch than its own (R2). A new map also replaces
     * conflicting ones, and records an accepted loss. */
    if (repair->map_conflict || repair->loss_unrecorded ||
        (repair->damaged_partitions > 0 && repair->marker_epoch >= client->map.epoch))
        repair_update_map(client, repair, REPAIR_RAISE, repair_record_losses, repair_epoch_raised,
                          now);
    else
        repair_begin_work(client, repair, now);
}

static void repair_fence_ended(struct client *client, struct fence *fence, int status,
                               struct kho_now now)
{
    repair_advance(client, fence->owner, status != 0 ? status : REPAIR_DONE, now);
}

static void repair_begin_fence(struct client *client, struct repair *repair, struct kho_now now)
{
    repair_set_phase(repair, REPAIR_FENCE);
    repair->fence = (struct fence){.targets = repair_fence_targets,
                                   .statuses = repair->skip_reasons,
                                   .timeout_ns = REPAIR_TIMEOUT_NS,
                                   .end = repair_fence_ended,
                                   .owner = repair};
    int rc = fence_start(client, &repair->fence, now);
    if (rc <= 0)
        repair_fence_ended(client, &repair->fence, rc, now);
}

static void repair_work_done(struct client *client, struct repair *repair, struct kho_now now)
{
    if (repair->backfill == NULL) {
        repair_begin_fence(client, repair, now);
        return;
    }
    repair_set_phase(repair, REPAIR_BACKFILL);
    repair_advance(client, repair, repair_backfill(client, repair, now), now);
}

/* --- Finishing a rebalance -------------------------------------------------------------------- */

/* Edits the map to finish the rebalance: removes the previous placement, and marks joining nodes as
 * up. */
static int repair_finish_edit(struct client *client, struct map_update *change,
                              struct map_update_parts *parts)
{
    struct repair *repair = change->owner;
    if (repair_placement_hash(client) != repair->placement_hash)
        /* Another admin has changed the placement, so the new replicas may lack records. */
        return KHO_EEPOCHOLD;
    /* The proofs of a repair of one collection say nothing about the others. */
    KHO_ASSERT(repair->phase == REPAIR_FINISH && repair->all_collections);
    parts->parts.previous = NULL;
    parts->parts.previous_count = parts->parts.previous_width = 0;
    /* The new replicas now stand alone, so their witnesses must cover what was copied to them. */
    parts->parts.witnessed_ms = repair->next_witness_ns = 0;
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        if (parts->nodes[i].state == MAP_NODE_JOINING)
            parts->nodes[i].state = MAP_NODE_UP;
    return 0;
}

static void repair_finish_ended(struct client *client, struct map_update *change, int status,
                                struct kho_now now)
{
    struct repair *repair = change->owner;
    repair->update_error = status;
    repair->rebalance_finished = status == 0;
    repair->result.rebalances_finished += status == 0;
    if (status == -ENOMEM)
        repair_end(client, repair, status);
    else if (status == KHO_EEPOCHOLD)
        repair_restart(client, repair, now);
    else
        repair_start_pass(client, repair, now);
}

/* Starts FINISH, at most once per pass, if all partitions are moved. Returns true if it did. */
static bool repair_finish_if_due(struct client *client, struct repair *repair, struct kho_now now)
{
    repair_update_totals(client, repair);
    bool due = repair->finish_due && client->map.partitions_rebalancing > 0 &&
               repair->result.partitions_rebalanced == client->map.partitions_rebalancing;
    repair->finish_due = false;
    if (due)
        repair_update_map(client, repair, REPAIR_FINISH, repair_finish_edit, repair_finish_ended,
                          now);
    return due;
}

static void repair_pushed(struct client *client, struct map_push *push, struct kho_now now)
{
    struct repair *repair = push->owner;
    if (push->waiting > 0)
        return;

    /* The push's results are indexed by the nodes of its map, so they are useless if those have
     * changed. */
    if (push->node_count != client->map.node_count) {
        repair_restart(client, repair, now);
        return;
    }

    for (uint32_t i = 0; i < push->node_count; i++) {
        struct map_node node;
        int status = push->nodes[i].status;
        /* -ENOMEM here comes from the node, which lacks memory or file handles. Unlike a lack of
         * memory in the client, it does not end the repair: the node is skipped. */
        if (status != -ENOMEM && repair_is_interruption(status)) {
            repair_advance(client, repair, status, now);
            return;
        }

        /* The node is storing another admin's map, its disk is stalled, or its limit on epochs has
         * yet to reach this map. After a few restarts, it is skipped like an unreachable node. */
        if (status == KHO_EBUSY && repair->busy_count++ < REPAIR_BUSY_RESTARTS_MAX) {
            repair_restart(client, repair, now);
            return;
        }

        map_node(&client->map, i, &node);

        /* A node that was skipped in the last pass and is back may lack records, so another pass is
         * needed. If none is left, `work_error` makes the remaining differences fail the repair. A
         * rolled-back node stores maps, so its success does not mean that it is back. */
        if (repair->skip_reasons[i] != 0 && repair->skip_reasons[i] != KHO_EROLLEDBACK &&
            status == 0) {
            repair->interrupted = true;
            repair->work_error = repair->skip_reasons[i];
        }

        repair->skip_reasons[i] = 0;
        if (status != 0 && node.state != MAP_NODE_OUT)
            repair_exclude_node(repair, i, status);
    }

    repair->map_conflict = map_push_conflict(push);
    map_push_stop(client, push);
    repair_compare(client, repair, now);
}

static void repair_push(struct client *client, struct repair *repair, map_push_fn pushed,
                        struct kho_now now)
{
    /* The pass skips a node that misses this timeout. */
    uint64_t timeout_ns = REPAIR_PUSH_TIMEOUT_NS;
    if (client->needs_all_nodes)
        timeout_ns = kho_max(timeout_ns, client->default_deadline_ms * MS_NS);

    repair->push.deadline_ns = now.mono_ns + timeout_ns;
    repair->push.callback = pushed;
    repair->push.owner = repair;
    if (map_push_start(client, &repair->push, &client->map, now) != 0)
        repair_end(client, repair, -ENOMEM);
}

static void repair_start_pass(struct client *client, struct repair *repair, struct kho_now now)
{
    int rc = repair_allocate_arrays(client, repair);
    if (rc != 0) {
        repair_end(client, repair, rc);
        return;
    }

    if (!repair->all_collections &&
        map_collection_by_name(&client->map, repair->collection_name) < 0) {
        repair_end(client, repair, KHO_ENOCOLLECTION);
        return;
    }

    repair_set_phase(repair, REPAIR_PUSH);
    repair->witness_tried = false;
    memset(repair->unfenced, 0, (repair->partitions + 7) / 8);
    repair_push(client, repair, repair_pushed, now);
}

/* --- New maps --------------------------------------------------------------------------------- */

static void repair_suspend(struct client *client, struct repair *repair, struct kho_now now)
{
    if (repair->phase < REPAIR_SUSPENDED) {
        repair->suspended_phase = repair->phase;
        repair->suspended_ns = now.mono_ns;
    }
    repair_set_phase(repair, REPAIR_SUSPENDED);
    map_push_stop(client, &repair->push);
    repair_work_suspend(client, repair);
    repair_backfill_suspend(client, repair);
    repair_clear_stop(client, repair);
    repair->waiting = 0;
    repair->interrupted = true; /* a cancelled request may have had an effect */
    call_timer_set(client, &repair->call, now.mono_ns + REPAIR_PAUSE_NS);
}

/* Suspends or restarts the pass. A repair of one collection restarts, because another collection
 * may have taken its name. So does one that accepts a loss, to give up only what the new map has
 * lost. */
static void repair_follow_map(struct client *client, struct repair *repair, struct kho_now now)
{
    if ((repair_transitions[repair->phase] & TO(SUSPENDED)) != 0 && repair->all_collections &&
        !repair->accept_loss && client->map.epoch > repair->resumed_epoch &&
        repair_placement_hash(client) == repair->placement_hash)
        repair_suspend(client, repair, now);
    else
        repair_restart(client, repair, now);
}

/* Ends the phase RESUME. A node that has not taken the map fails its next request. */
static void repair_resumed(struct client *client, struct map_push *push, struct kho_now now)
{
    struct repair *repair = push->owner;
    if (push->waiting > 0)
        return;

    bool busy = map_push_has_status(push, KHO_EBUSY);
    map_push_stop(client, push);
    repair->resumed_epoch = client->map.epoch;

    /* The push can also end because a newer map has removed the last node that it waited for. The
     * pass's proofs do not hold under such a map. */
    if (repair_placement_hash(client) != repair->placement_hash) {
        repair_restart(client, repair, now);
    } else if (busy && now.mono_ns < repair->suspended_ns + REPAIR_PUSH_TIMEOUT_NS) {
        /* A node cannot take the map yet, so pause and push again instead of losing that node. */
        repair_suspend(client, repair, now);
    } else if (repair->suspended_phase == REPAIR_WORK) {
        repair_set_phase(repair, REPAIR_WORK);
        repair_advance(client, repair, repair_work_follow_map(client, repair, now), now);
    } else {
        repair_work_done(client, repair, now); /* a fence and a clearing can be repeated */
    }
}

/* --- Outcomes --------------------------------------------------------------------------------- */

/* Acts on an outcome of the current phase. */
static void repair_advance(struct client *client, struct repair *repair, int outcome,
                           struct kho_now now)
{
    if (outcome == KHO_EEPOCHOLD)
        repair_follow_map(client, repair, now);
    else if (outcome < 0)
        repair_end(client, repair, outcome);
    if (outcome != REPAIR_DONE)
        return;

    KHO_ASSERT(repair->waiting == 0);
    switch (repair->phase) {
    case REPAIR_MARKERS:
        repair_set_phase(repair, REPAIR_DIGESTS);
        repair_collect_digests(client, repair, now);
        break;
    case REPAIR_DIGESTS:
        repair_diff_done(client, repair, now);
        break;
    case REPAIR_STAMP:
        if (witness_may_commit(&client->map, repair))
            repair_update_map(client, repair, REPAIR_WITNESS, witness_edit, repair_witnessed, now);
        else
            repair_end_witness_round(client, repair, false, now);
        break;
    case REPAIR_WORK:
        repair_work_done(client, repair, now);
        break;
    case REPAIR_BACKFILL:
        repair_begin_fence(client, repair, now);
        break;
    case REPAIR_FENCE:
        repair_confirm_proofs(client, repair);
        repair_set_phase(repair, REPAIR_CLEAR);
        repair_advance(client, repair, repair_clear(client, repair, now), now);
        break;
    case REPAIR_CLEAR:
        /* Only a pass over all collections can prove that a rebalance is complete. */
        repair->finish_due = repair->all_collections;
        repair_start_pass(client, repair, now);
        break;
    case REPAIR_CONFIRM:
        repair_set_phase(repair, REPAIR_FIND);
        repair_advance(client, repair, purge_start(client, repair, now), now);
        break;
    case REPAIR_FIND:
        repair_begin_purge_phase(client, repair, REPAIR_SURVEY, now);
        break;
    case REPAIR_SURVEY:
        repair_survey_done(client, repair, now);
        break;
    default:
        KHO_ASSERT(repair->phase == REPAIR_PURGE);
        repair_end(client, repair, 0);
    }
}

/* Passes the end of a request to the part that has sent it. */
static void repair_request_ended(struct client *client, struct request *request, int status,
                                 struct kho_now now)
{
    struct repair *repair = request->owner;
    int outcome;
    KHO_ASSERT(repair->waiting > 0);
    repair->waiting--;

    /* A frame's callback cannot return an error, so it sets `out_of_memory`. STAMP judges its
     * errors itself, because a failed stamp must not end the repair (witness.c). */
    if (repair->out_of_memory)
        outcome = -ENOMEM;
    else if (repair->phase == REPAIR_STAMP)
        outcome = witness_stamp_ended(repair, request, status);
    else if (repair_is_interruption(status))
        outcome = status;
    else if (repair->phase == REPAIR_MARKERS)
        outcome = repair_markers_ended(repair, request, status);
    else if (repair->phase == REPAIR_WORK)
        outcome = repair_work_request_ended(client, request, status, now);
    else if (repair->phase == REPAIR_BACKFILL)
        outcome = repair_backfill_request_ended(client, request, status, now);
    else if (repair->phase == REPAIR_CLEAR)
        outcome = repair_clear_request_ended(client, request, status, now);
    else if (repair->phase == REPAIR_CONFIRM)
        outcome = repair_await_requests(repair);
    else if (repair->phase == REPAIR_FIND)
        outcome = purge_find_request_ended(client, request, status, now);
    else
        outcome = purge_request_ended(client, request, status, now);

    repair_advance(client, repair, outcome, now);
}

/* --- The call --------------------------------------------------------------------------------- */

static void repair_timer(struct client *client, struct call *call, struct kho_now now)
{
    struct repair *repair = repair_of(call);

    /* Each step may change the phase, so the next one tests it again. */
    if (repair_is_updating_map(repair))
        map_update_tick(client, &repair->change, now);
    if (repair->phase == REPAIR_WAIT && denial_certain(client, CLIENT_REPAIR))
        repair_end(client, repair, KHO_EDENIED);
    else if (repair->phase == REPAIR_WAIT && client_has_map(client))
        repair_start_pass(client, repair, now);
    else if (repair->phase == REPAIR_WAIT && now.mono_ns >= repair->map_deadline_ns)
        repair_end(client, repair, client->map_error != 0 ? client->map_error : KHO_EUNAVAILABLE);

    if (repair->phase == REPAIR_SUSPENDED) {
        repair_set_phase(repair, REPAIR_RESUME);
        repair_push(client, repair, repair_resumed, now);
    }
    if (repair->phase == REPAIR_DIGESTS && now.mono_ns >= repair->next_diff_ns)
        repair_collect_digests(client, repair, now);

    /* Work that must still wait for the throttle sets this time again. */
    repair->resume_ns = CLIENT_NEVER;
    if (repair->phase == REPAIR_WORK)
        repair_advance(client, repair, repair_work_resume(client, repair, now), now);
    if (repair->phase == REPAIR_BACKFILL)
        repair_advance(client, repair, repair_backfill(client, repair, now), now);
    if (repair->phase == REPAIR_ENDED)
        return;

    if (now.mono_ns >= repair->progress_ns && client_has_map(client))
        repair_report_progress(client, repair, now);

    /* Without a map, `progress_ns` stays in the past, so the pause prevents a busy loop. */
    uint64_t next = kho_max(repair->progress_ns, now.mono_ns + REPAIR_PAUSE_NS);
    if (repair_is_updating_map(repair))
        next = kho_min(next, repair->change.wake_ns);
    next = kho_min(next, kho_min(repair->resume_ns, repair->next_diff_ns));
    call_timer_set(client, call, kho_min(next, now.mono_ns + REPAIR_PROGRESS_NS));
}

static void repair_cancel(struct client *client, struct call *call, struct kho_now now)
{
    (void)now;
    repair_end(client, repair_of(call), KHO_ECANCELED);
}

static void repair_map_changed(struct client *client, struct call *call, struct kho_now now)
{
    struct repair *repair = repair_of(call);
    if (repair->phase == REPAIR_WAIT)
        call_timer_set(client, call, now.mono_ns);
    else if (!repair_is_updating_map(repair)) /* otherwise the map is most likely our own */
        repair_follow_map(client, repair, now);
}

static void repair_release(struct client *client, struct call *call)
{
    struct repair *repair = repair_of(call);
    repair_stop(client, repair);
    repair_free_arrays(client, repair);
    client_release(client, repair->units);
    client_release(client, repair->losses);
    client_release(client, repair);
}

static const struct call_kind repair_kind = {
    .timer = repair_timer,
    .cancel = repair_cancel,
    .map_changed = repair_map_changed,
    .release = repair_release,
};

int client_repair(struct client *client, const struct kho_repair_options *options, void *context,
                  struct kho_now now, kho_call_id *ret_call)
{
    const char *collection = options != NULL ? options->collection : NULL;
    uint64_t max_rate = options != NULL ? options->bytes_per_second : 0;
    if (collection != NULL && !key_name_valid(collection, strlen(collection)))
        return KHO_ECOLLECTIONNAME;

    struct repair *repair = client_allocate_zeroed(client, sizeof *repair);
    if (repair == NULL)
        return -ENOMEM;

    repair->phase = REPAIR_WAIT;
    repair->request_end = repair_request_ended;
    repair->all_collections = collection == NULL;
    repair->accept_loss = options != NULL && options->accept_loss != 0;

    /* Tombstones from this time on must stay, so a purge ends just below its first counter. */
    uint64_t kept_ms = options != NULL ? options->keep_deletes_since_ms : 0;
    repair->purge_max = kept_ms != 0 ? version_counter_at(kept_ms) - 1 : KHO_COUNTER_MAX;

    /* In the options, a rate of 0 selects the default. In the throttle, it means no limit. */
    if (max_rate != KHO_RATE_UNLIMITED)
        repair->throttle.max_rate = max_rate != 0 ? max_rate : KHO_RATE_DEFAULT;
    queue_init(&repair->active_units);
    repair->change.wake_ns = repair->next_diff_ns = CLIENT_NEVER;
    repair->settle_ns = options != NULL ? options->settle_ms * MS_NS : 0;
    repair->progress_ns = now.mono_ns + REPAIR_PROGRESS_NS;
    repair->map_deadline_ns = now.mono_ns + client->default_deadline_ms * MS_NS;
    if (collection != NULL)
        memcpy(repair->collection_name, collection, strlen(collection));

    int rc = call_begin(client, &repair->call, &repair_kind, CLIENT_REPAIR, 0, context, now);
    if (rc != 0) {
        client_release(client, repair);
        return rc;
    }

    if (ret_call != NULL)
        *ret_call = repair->call.done.call;

    /* A repair can take hours, so only the wait for the first map has a deadline. */
    repair->call.deadline_ns = CLIENT_NEVER;
    call_timer_set(client, &repair->call,
                   client_has_map(client) ? now.mono_ns : now.mono_ns + REPAIR_PROGRESS_NS);
    return 0;
}
