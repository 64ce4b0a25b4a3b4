/* repair_partition.c: makes the replicas of a partition equal, and proves that a damaged replica is
 * complete again.
 *
 * A work unit (struct repair_unit) repairs one partition, one collection at a time. If the
 * partition has a damage marker, it lists every collection that the digests do not prove to be
 * empty. Otherwise it lists those whose digests differ, or do not prove a rebalance to be complete.
 * It lists the reachable replicas page by page (list_merge.c), and copies every missing record or
 * value (reconcile.c).
 *
 * The proof (R2): an acknowledged write is on Q replicas, so any R - Q + 1 replicas include one
 * that has it. A damaged replica is thus complete, and its marker may be cleared, if two conditions
 * hold:
 * - After the copying, it has everything that the other listed replicas had.
 * - R - Q + 1 of those others reported no marker in the partition with their listing. Suspect
 *   replicas (R3) count only if all R replicas were listed, and damaged ones never count
 *   (tests/model/damage.c).
 *
 * All listings come from repair->proof_epoch, or from later epochs with the same placement, because
 * a node responds only in the epoch of the request. A write that is acknowledged after a listing is
 * acknowledged in such an epoch, which began after the damage.
 *
 * During a rebalance, the R - Q + 1 replicas must belong to the old placement. Earlier writes have
 * their majority only there, and writes during the rebalance have one there too. The proof requires
 * nothing of the new placement. If it did, a joining replica, which has no vote yet, and a damaged
 * one would wait for each other (tests/model/mapchange.c).
 *
 * During a rebalance, the unit also proves, for every collection, that the new placement can serve
 * alone. It uses either the listing (unit_prove_moved()) or the digests
 * (unit_digests_prove_moved()). Digests are sufficient if all reachable replicas reported the same
 * ones in repair->proof_epoch, and either none has a marker or none has records.
 *
 * A listed version that is not chosen is rewritten instead of copied, and a replica is complete
 * once it has that version or a higher one (R8). A replica counts as complete only after it has
 * also received the other replicas' promises (repair_clear.c).
 *
 * If an admin accepts data loss, the proof does not need the R - Q + 1 undamaged replicas
 * (repair_loss.c). Once all replicas have been listed, a replica counts as complete if it has
 * everything that any of them had. A collection with a single replica always needs the admin's
 * decision, even if that replica is only suspect or is empty, because no other replica can show
 * what was lost.
 *
 * If no reachable replica has the newest value of a record, the version is discarded if it was
 * never acknowledged (repair_loss.c). Otherwise the record counts as lost if all replicas
 * responded, and is left for a later repair if some did not. In both cases its replicas remain
 * incomplete, so their markers stay set. */
#include "client/admin/repair/repair_partition.h"

#include "client/admin/repair/repair_diff.h"
#include "client/admin/repair/repair_loss.h"
#include "client/admin/repair/repair_throttle.h"
#include "client/lib/reconcile/reconcile_copy.h"

/* Each listed page counts as this many bytes per replica towards the reservation. If many
 * partitions each lack a few records, the listings affect applications more than the copies do. */
enum { LISTING_COST_BYTES = 4096 };
enum { COMPARISON_COST_BYTES = 16 }; /* the same for each record of the page */

static int unit_next_page(struct client *client, struct repair_unit *unit, struct kho_now now);

/* Converts index `k` in merge.nodes to the bit of the same replica in unit->nodes. */
static replica_mask_t unit_replica_bit(const struct repair_unit *unit, uint32_t k)
{
    uint32_t replica = 0;
    while (unit->nodes[replica] != unit->merge.nodes[k])
        replica++;
    KHO_ASSERT(replica < unit->replica_count);
    return replica_bit(replica);
}

static void unit_cancel_page(struct client *client, struct repair_unit *unit)
{
    watermarks_stop(client, &unit->watermarks);
    merge_stop(client, &unit->merge);
    repair_discard_stop(client, unit);
    reconcile_stop(client, &unit->reconcile);
    client_release(client, unit->entries);
    unit->entries = NULL;
    throttle_cancel(&unit->step);
}

static void unit_stop(struct client *client, struct repair_unit *unit)
{
    unit_cancel_page(client, unit);
    if (unit->active)
        queue_remove(&unit->link);
    unit->active = false;
}

static void unit_count_copies(const struct repair_unit *unit)
{
    unit->repair->result.records_copied += unit->reconcile.copied;
    unit->repair->result.bytes_copied += unit->reconcile.copied_bytes;
}

void repair_work_suspend(struct client *client, struct repair *repair)
{
    QUEUE_FOREACH (link, &repair->active_units) {
        struct repair_unit *unit = KHO_CONTAINER_OF(link, struct repair_unit, link);
        if (unit->reconcile.phase != RECONCILE_IDLE)
            unit_count_copies(unit);
        unit_cancel_page(client, unit);
        unit->merge.from = unit->page_from;
        unit->records = unit->records_before;
    }
}

void repair_work_stop(struct client *client, struct repair *repair)
{
    if (repair->units == NULL)
        return;
    for (uint32_t i = 0; i < REPAIR_UNITS; i++)
        unit_stop(client, &repair->units[i]);
    /* The array is not freed until the call is released, because a unit's callback may be on the
     * stack. */
}

/* --- Steps of the throttle -------------------------------------------------------------------- */

/* Begins a step on the reachable replicas of the collection. Returns false if it must wait. */
static bool unit_step_begin(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    struct throttle_step *step = &unit->step;
    step->shard_count = 0;
    for (uint32_t k = 0; k < unit->merge.replicas; k++) {
        uint32_t node = unit->merge.nodes[k];
        if (unit->repair->skip_reasons[node] == 0)
            step->shards[step->shard_count++] = repair_shard(
                client, unit->repair, node, routing_shard(client, node, unit->partition));
    }
    return repair_step_begin(client, unit->repair, step, now);
}

/* Ends the unit's step. repair_work_resume() then chooses the next one among all units. */
static void unit_step_end(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    /* The listing counts only towards the reservation. The limit applies to the bytes that were
     * copied. */
    if (unit->step.running)
        throttle_refund(&unit->repair->throttle, &unit->step);
    throttle_charge(&unit->repair->throttle, &unit->step,
                    unit->reconcile.copied_bytes - unit->charged_bytes, now.mono_ns);
    unit->charged_bytes = unit->reconcile.copied_bytes;
    throttle_end(&unit->step, now.mono_ns);
    repair_resume_at(client, unit->repair, now.mono_ns);
}

/* Divides a page into several steps if it has much to copy. */
static bool unit_should_pause(struct client *client, struct reconcile *reconcile,
                              struct kho_now now)
{
    struct repair_unit *unit = reconcile->owner;
    if (reconcile->copied_bytes - unit->charged_bytes >= THROTTLE_STEP_BYTES)
        unit_step_end(client, unit, now);
    return !unit->step.running;
}

/* --- The proof -------------------------------------------------------------------------------- */

/* Returns true if at least `needed` undamaged replicas of `placement` were listed completely.
 * `excluded` is a mask of replicas to leave out: the damaged replica whose proof is being checked,
 * which cannot vouch for itself, or 0. A suspect replica counts only if every replica of
 * `placement` outside `excluded` was listed and is undamaged. */
static bool unit_enough_listed(const struct repair_unit *unit, replica_mask_t placement,
                               replica_mask_t excluded, uint32_t needed)
{
    KHO_ASSERT(needed > 0 && needed <= replica_mask_count(placement));
    replica_mask_t eligible = placement & (replica_mask_t)~excluded;
    replica_mask_t others = eligible & unit->listed & (replica_mask_t)~unit->damaged;
    return replica_mask_count(others & (replica_mask_t)~unit->suspects) >= needed ||
           (replica_mask_count(others) >= needed && others == eligible);
}

/* Runs after the listing of a collection has ended or been skipped, and removes from unit->proved
 * each damaged replica that may still lack an acknowledged record (see the top of this file).
 * Records any possible loss. Returns 0 or -ENOMEM. */
static int unit_prove_complete(struct client *client, struct repair_unit *unit)
{
    bool too_many_damaged = false;
    struct placements placements = unit->merge.placements;
    replica_mask_t all = placements_all(placements);
    uint32_t needed = placement_overlap(placements.previous);

    /* A replica counts as listed only at the end of its listing, and after all copies. */
    KHO_ASSERT(unit->listed == 0 || unit->merge.from.partition >= unit->merge.partition_to);
    KHO_ASSERT(unit->entries == NULL && unit->discards_waiting == 0);
    /* The replicas that vouch for a damaged one overlap with every quorum (R2). */
    KHO_ASSERT(needed + placement_quorum(placements.previous) >
               replica_mask_count(placements.previous));

    /* `marked`, `proved` and `loss_accepted` are indexed by the partition's replicas, and the other
     * masks by this collection's, which may be fewer. */
    for (uint32_t k = 0; k < unit->merge.replicas; k++) {
        replica_mask_t bit = replica_bit(k);
        if ((unit->marked & unit_replica_bit(unit, k)) == 0)
            continue;

        bool enough = unit_enough_listed(unit, placements.previous, bit, needed);
        bool complete = (unit->listed & bit) != 0 && (unit->incomplete & bit) == 0;
        if (enough && complete)
            continue;

        /* A loss cannot be ruled out if all replicas responded, but too many are damaged. */
        bool unprovable = !enough && unit->listed == all;
        if (unprovable && complete && repair_accepts_loss(unit)) {
            unit->loss_accepted |= unit_replica_bit(unit, k);
            continue;
        }

        unit->proved &= (replica_mask_t)~unit_replica_bit(unit, k);
        too_many_damaged |= unprovable;
    }

    unit->repair->too_many_damaged |= too_many_damaged;
    return repair_note_loss(client, unit, too_many_damaged);
}

/* Clears unit->moved unless the listing proves that the collection has been moved completely (R5).
 * Q old replicas must have been listed, and the following new replicas must have every record that
 * was listed:
 * - a majority of the new placement;
 * - every reachable new replica, because the old ones are released afterwards, except that one
 *   without room for copies counts as unreachable (R4);
 * - every joining replica, because finishing the rebalance would otherwise lose one copy. */
static void unit_prove_moved(struct repair_unit *unit)
{
    struct placements placements = unit->merge.placements;
    replica_mask_t complete = unit->listed & (replica_mask_t) ~(unit->damaged | unit->incomplete);
    if (!unit_enough_listed(unit, placements.previous, 0, placement_quorum(placements.previous)) ||
        !placement_has_quorum(placements.current, complete) ||
        (placements_joining(placements) & (replica_mask_t)~complete) != 0 ||
        (unit->listed & placements.current & (replica_mask_t) ~(complete | unit->exhausted)) != 0)
        unit->moved = false;
}

/* --- Copying ---------------------------------------------------------------------------------- */

static void unit_record_lost_version(struct repair_unit *unit, struct version version)
{
    bool first = unit->lost++ == unit->lost_before;
    if (first || version_compare(version, unit->lost_first) < 0)
        unit->lost_first = version;
    if (first || version_compare(version, unit->lost_last) > 0)
        unit->lost_last = version;
}

/* Returns the joining replicas whose only damage is that they have been readmitted. Such a
 * replica cannot vote until its marker is cleared, but the rewrite of a key may need its vote. The
 * marker is therefore cleared even if the replica lacks that key. This is safe, because every
 * quorum still includes a majority of the old placement. The partition then does not count as
 * moved. */
static replica_mask_t unit_new_directories(const struct repair_unit *unit)
{
    replica_mask_t found = placements_joining(unit->merge.placements) & unit->damaged;
    for (uint32_t k = 0; k < unit->merge.replicas; k++) {
        const struct repair_node *node = &unit->repair->nodes[unit->merge.nodes[k]];
        for (uint32_t i = 0; (found & replica_bit(k)) != 0 && i < node->marker_count; i++)
            if (node->markers[i].reported.kind != WIRE_MARKER_WIPED)
                found &= (replica_mask_t)~replica_bit(k);
    }
    return found;
}

/* Records which replicas still lack the key after its reconciliation. */
static void unit_note_result(struct repair_unit *unit, const struct reconcile_entry *entry)
{
    replica_mask_t lacking = unit->merge.responded & (replica_mask_t)~entry->have;
    if (entry->status == KHO_EUNKNOWN) {
        lacking &= (replica_mask_t)~unit_new_directories(unit);
        unit->moved = false;
        repair_bit_clear(unit->repair->moved, unit->partition);
    }
    if (entry->status != 0 || !version_is_zero(entry->version))
        unit->incomplete |= lacking;
    if (entry->status == KHO_EDAMAGED)
        unit_record_lost_version(unit, entry->version);
}

int repair_unit_reconciled(struct client *client, struct repair_unit *unit, int status,
                           struct kho_now now)
{
    const struct reconcile *reconcile = &unit->reconcile;
    struct repair *repair = unit->repair;
    unit_count_copies(unit);

    /* The number of keys per read adapts to the size of the records. If they are small, more
     * partitions can be repaired at once. */
    repair->small_records = reconcile->keys_per_read >= FETCH_MAX / 4;
    if (repair_is_interruption(status))
        return status;
    KHO_ASSERT(reconcile->entries == unit->entries &&
               reconcile->collection == unit->merge.collection);

    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        if ((reconcile->failed & replica_bit(k)) != 0)
            repair_exclude_node(repair, reconcile->nodes[k], reconcile->per_replica[k].status);

        int refusal = reconcile->per_replica[k].refusal;
        if (refusal == KHO_ENOSPACE || refusal == KHO_EFULL)
            unit->exhausted |= replica_bit(k);
        if (repair->refusal == 0)
            repair->refusal = refusal;
    }
    if (reconcile->settle_error != 0)
        repair_note_error(repair, reconcile->settle_error);

    for (uint32_t i = 0; i < reconcile->count; i++)
        unit_note_result(unit, &unit->entries[i]);
    client_release(client, unit->entries);
    unit->entries = NULL;
    return unit_next_page(client, unit, now);
}

/* Returns true if all replicas responded to the listing, but too few of them can vote (R8). */
static bool unit_lacks_votes(const struct repair_unit *unit)
{
    const struct merge *merge = &unit->merge;
    replica_mask_t able =
        (merge->responded & (replica_mask_t)~merge->damaged) | unit_new_directories(unit);
    replica_mask_t trusted = (able & (replica_mask_t)~merge->suspects) | unit_new_directories(unit);
    return merge->responded == placements_all(merge->placements) &&
           !placements_voted(merge->placements, trusted, able);
}

/* Starts to copy those records of the listed page that some responding replica lacks, or goes on to
 * the next page. Returns the outcome of the phase. */
static int unit_reconcile(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    const struct merge *merge = &unit->merge;
    struct reconcile *reconcile = &unit->reconcile;
    uint32_t count = 0;
    KHO_ASSERT(unit->entries == NULL && unit->discards_waiting == 0);
    /* Records from a listing need the purge generations from before that listing (R7). */
    KHO_ASSERT(!unit->bulk || (unit->watermarks.collection == merge->collection &&
                               unit->watermarks.partition == unit->partition));

    for (uint32_t i = 0; i < merge->count; i++)
        count += merge->entries[i].have_value != merge->responded;
    if (count == 0)
        return unit_next_page(client, unit, now);

    unit->entries = client_allocate_zeroed(client, (size_t)count * sizeof *unit->entries);
    if (unit->entries == NULL)
        return -ENOMEM;

    count = 0;
    for (uint32_t i = 0; i < merge->count; i++) {
        const struct merge_entry *entry = &merge->entries[i];
        if (entry->have_value != merge->responded)
            unit->entries[count++] = (struct reconcile_entry){
                .position = entry->position,
                .version = entry->version,
                .state = entry->state,
                .have = entry->have_value,
                .record = entry->record,
                .record_len = entry->record_len,
            };
    }

    /* If too few replicas can vote, no key can be settled. With an accepted loss, the newest
     * version is then copied although it is not chosen. */
    reconcile->watermarks = unit->bulk ? &unit->watermarks.result : NULL;
    reconcile->loss_accepted = unit_lacks_votes(unit) && repair_accepts_loss(unit);
    reconcile->collection = merge->collection;
    reconcile->replicas = merge->replicas;
    reconcile->placements = merge->placements;
    memcpy(reconcile->nodes, merge->nodes, sizeof reconcile->nodes);
    reconcile->skip = placements_all(merge->placements) & (replica_mask_t)~merge->responded;
    reconcile->entries = unit->entries;
    reconcile->count = count;
    reconcile->timeout_ns = reconcile->stall_ns = REPAIR_TIMEOUT_NS;
    reconcile->should_pause = unit->repair->throttle.max_rate != 0 ? unit_should_pause : NULL;

    /* reconcile_start() resets `copied_bytes`, of which this is the part already charged. */
    unit->charged_bytes = 0;

    return reconcile_start(client, reconcile, now) != 0 ? -ENOMEM : REPAIR_PENDING;
}

/* --- Pages ------------------------------------------------------------------------------------ */

int repair_unit_listed(struct client *client, struct repair_unit *unit, int status,
                       struct kho_now now)
{
    struct merge *merge = &unit->merge;
    struct repair *repair = unit->repair;
    if (repair_is_interruption(status))
        return status;
    KHO_ASSERT(repair->phase == REPAIR_WORK && unit->active);

    for (uint32_t k = 0; k < merge->replicas; k++) {
        const struct merge_replica *replica = &merge->per_replica[k];
        if (!replica->requested || replica->status == 0)
            continue;
        if (repair_is_interruption(replica->status))
            return replica->status;
        repair_exclude_node(repair, merge->nodes[k], replica->status);
    }

    repair->result.records_compared += merge->count;
    throttle_charge(&repair->throttle, &unit->step, (uint64_t)merge->count * COMPARISON_COST_BYTES,
                    now.mono_ns);

    /* A replica can vouch for others only if it has listed every page, without damage (R2). */
    unit->records += merge->count;
    unit->listed &= merge->responded;
    unit->damaged |= merge->damaged;
    unit->suspects |= merge->suspects;
    merge->from = merge->next;
    if (merge->responded == 0)
        merge->from.partition = merge->partition_to; /* no replica is left, so end the listing */

    /* Discard first, so that the reconciliation can then copy an older version that another replica
     * has. */
    int outcome = repair_discard(client, unit, now);
    return outcome == REPAIR_DONE ? unit_reconcile(client, unit, now) : outcome;
}

int repair_work_request_ended(struct client *client, struct request *request, int status,
                              struct kho_now now)
{
    struct repair_unit *unit = repair_discard_ended(client, request, status);
    return unit != NULL ? unit_reconcile(client, unit, now) : REPAIR_PENDING;
}

int repair_unit_list(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    KHO_ASSERT(unit->merge.partition_to == unit->partition + 1);
    KHO_ASSERT((unit->listed & unit->merge.skip) == 0);
    unit->merge.deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS;
    return merge_start(client, &unit->merge, now) != 0 ? -ENOMEM : REPAIR_PENDING;
}

/* Queries the purge generations before a bulk listing, which is one that includes the records. The
 * generations must be known before the records are read (R7). */
static int unit_query_watermarks(struct client *client, struct repair_unit *unit,
                                 struct kho_now now)
{
    const struct merge *merge = &unit->merge;
    struct watermarks *watermarks = &unit->watermarks;
    watermarks->collection = merge->collection;
    watermarks->partition = unit->partition;
    watermarks->replicas = merge->replicas;
    memcpy(watermarks->nodes, merge->nodes, sizeof watermarks->nodes);
    watermarks->query = placements_all(merge->placements) & (replica_mask_t)~merge->skip;
    watermarks->deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS;
    return watermarks_start(client, watermarks, now) != 0 ? -ENOMEM : REPAIR_PENDING;
}

/* Returns true if a listing would be useless: no replica in `reachable` has records of the
 * collection, and these replicas are too few to prove that nothing was lost. For that proof,
 * R - Q + 1 replicas are needed, plus the damaged one unless the partition is being rebalanced.
 * Damage markers are ignored here, because only a listing shows which replicas are damaged. If all
 * replicas are reachable, the listing is still needed to report a loss. */
static bool unit_listing_is_useless(const struct client *client, const struct repair_unit *unit,
                                    replica_mask_t reachable)
{
    struct placements placements = unit->merge.placements;
    bool not_rebalancing = !unit->rebalancing && !placements_joint(placements);
    uint32_t needed = placement_overlap(placements.previous) + not_rebalancing;
    return reachable != placements_all(placements) &&
           replica_mask_count(reachable & placements.previous) < needed &&
           repair_digests_empty(client, unit->repair, unit->collection, unit->partition);
}

/* Requests the next page, or waits for the throttle. Returns the outcome of the collection. */
static int unit_page_request(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    struct merge *merge = &unit->merge;
    replica_mask_t all = placements_all(merge->placements);

    /* If the pass is suspended, the unit returns to this point. */
    unit->page_from = merge->from;
    unit->records_before = unit->records;

    merge->skip = 0;
    for (uint32_t k = 0; k < merge->replicas; k++)
        if (unit->repair->skip_reasons[merge->nodes[k]] != 0)
            merge->skip |= replica_bit(k);
    unit->listed &= (replica_mask_t)~merge->skip;
    replica_mask_t reachable = all & (replica_mask_t)~merge->skip;

    /* If only one of several replicas is reachable, listing it proves nothing. A collection that
     * has only one replica is still listed, to show which records remain. */
    bool alone = replica_mask_count(reachable) < 2 && reachable != all;
    bool skip_listing = alone || unit_listing_is_useless(client, unit, reachable);
    if (skip_listing)
        unit->listed = 0;

    if (skip_listing || merge->from.partition >= merge->partition_to) {
        if (unit_prove_complete(client, unit) != 0)
            return -ENOMEM;
        unit_prove_moved(unit);
        unit->collection++;
        return REPAIR_DONE;
    }

    /* The unit does not begin its own step. repair_work_resume() does, so that the most urgent unit
     * goes first. */
    if (!unit->step.running) {
        repair_resume_at(client, unit->repair, now.mono_ns);
        return REPAIR_PENDING;
    }

    throttle_charge(&unit->repair->throttle, &unit->step,
                    (uint64_t)replica_mask_count(reachable) * LISTING_COST_BYTES, now.mono_ns);
    return unit->bulk ? unit_query_watermarks(client, unit, now)
                      : repair_unit_list(client, unit, now);
}

#define PAGE_ENTRIES_MAX 2048u /* maximum entries per page, about 100 KiB per replica */
/* A listing includes records only if their mean size is at most this. Others are read later. */
#define BULK_MEAN_RECORD_BYTES_MAX 4096u
#define BULK_BYTES                 (1u << 20)

/* Chooses how the unit's collection is listed, from the record counts in the digests.
 *
 * If the replicas differ in a few records, they list only their indexes, and the missing records
 * are read by fingerprint. A replica may instead lack most records, because it is new, was
 * reinitialised or was down for long. Another replica then includes its small records in the
 * listing, and they are copied as they arrive. */
static void unit_choose_listing_mode(struct repair_unit *unit)
{
    static const struct wire_digest_entry empty_digest;
    const struct repair *repair = unit->repair;
    struct merge *merge = &unit->merge;
    const struct wire_digest_entry *fullest = &empty_digest;
    uint64_t min_records = UINT64_MAX;
    merge->limit = PAGE_ENTRIES_MAX;

    for (uint32_t i = 0; i < merge->replicas; i++) {
        /* Start at a different replica in each partition, to spread the load among equally complete
         * sources. */
        uint32_t k = (i + unit->partition) % merge->replicas;
        uint32_t node = merge->nodes[k];
        if (!repair_has_digests(repair, node))
            continue;

        const struct wire_digest_entry *entry =
            digest_set_find(&repair->digest_set, node, merge->collection, unit->partition);
        entry = entry != NULL ? entry : &empty_digest;
        min_records = kho_min(min_records, entry->count);
        if (entry->count > fullest->count) {
            fullest = entry;
            merge->source = (uint8_t)k;
        }
    }

    uint64_t mean = fullest->count > 0 ? fullest->bytes / fullest->count : 0;
    bool one_lacks_most =
        fullest->count > 0 && min_records < fullest->count / 2 + fullest->count % 2;
    unit->bulk = one_lacks_most && mean <= BULK_MEAN_RECORD_BYTES_MAX;
    merge->with_records = unit->bulk;
    if (!unit->bulk)
        return;

    /* A page now includes the records, so its size in bytes limits its number of entries. */
    uint64_t bytes = repair->throttle.max_rate != 0 ? THROTTLE_STEP_BYTES : BULK_BYTES;
    merge->limit = (uint32_t)kho_min(kho_max(bytes / kho_max(mean, 1), 16), PAGE_ENTRIES_MAX);
}

static void unit_collection_begin(struct client *client, struct repair_unit *unit)
{
    struct merge *merge = &unit->merge;
    struct map_collection collection;

    map_collection(&client->map, unit->collection, &collection);

    /* Data may be given up only once the map has recorded the loss (repair_loss.c). */
    unit->loss_recorded = repair_loss_is_recorded(unit->repair, &collection);
    merge->collection = collection.id;
    merge->replicas = (uint8_t)placements_nodes(&client->map, unit->partition, collection.replicas,
                                                merge->nodes, &merge->placements);

    /* Every replica counts as listed until it misses a page. */
    unit->listed = placements_all(merge->placements);
    unit->damaged = unit->suspects = unit->incomplete = unit->exhausted = 0;
    unit->lost_before = unit->lost;
    unit->lost_first = unit->lost_last = (struct version){0};
    unit->records = 0;

    unit_choose_listing_mode(unit);
    merge->from = (struct position){unit->partition, {0}};
    merge->partition_to = unit->partition + 1;
}

/* --- Partitions ------------------------------------------------------------------------------- */

static void unit_done(struct client *client, struct repair_unit *unit)
{
    struct repair *repair = unit->repair;
    /* A marker covers all collections, so its proof must do so too. */
    KHO_ASSERT(unit->active && unit->collection >= client->map.collection_count);
    KHO_ASSERT(((unit->proved | unit->loss_accepted) & ~unit->marked) == 0);
    KHO_ASSERT(unit->loss_accepted == 0 || repair->accept_loss);

    for (uint32_t k = 0; k < unit->replica_count; k++) {
        struct repair_node *node = &repair->nodes[unit->nodes[k]];
        if ((unit->proved & replica_bit(k)) != 0)
            repair_bit_set(node->proved, unit->partition);
        if ((unit->loss_accepted & replica_bit(k)) != 0)
            repair_bit_set(node->loss_accepted, unit->partition);
    }

    /* The partition counts as moved only once its new replicas also have the promises (R8.9). */
    if (unit->rebalancing && unit->moved)
        repair_bit_set(KHO_MUTATION(moved_without_fence) ? repair->moved : repair->unfenced,
                       unit->partition);

    repair->lost[unit->partition] = unit->lost;
    repair->result.partitions_done++;
    unit_stop(client, unit);
}

/* Returns true if the digests prove that the collection is empty in this partition: no reachable
 * replica has records, and every quorum includes a reachable, undamaged replica. The damaged
 * replicas then lack nothing. Digests that are equal but not empty would not prove that, because a
 * digest also counts versions whose value is lost. */
static bool unit_proved_empty(const struct client *client, const struct repair_unit *unit,
                              uint32_t collection)
{
    const struct repair *repair = unit->repair;
    struct map_collection c;
    struct placements placements;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    replica_mask_t undamaged = 0;
    if (!repair_digests_empty(client, repair, collection, unit->partition))
        return false;

    map_collection(&client->map, collection, &c);
    uint32_t replica_count =
        placements_nodes(&client->map, unit->partition, c.replicas, nodes, &placements);
    for (uint32_t k = 0; k < replica_count; k++)
        if (repair_has_digests(repair, nodes[k]) &&
            !repair_bit(repair->nodes[nodes[k]].damaged, unit->partition))
            undamaged |= replica_bit(k);

    /* R - Q + 1 replicas of the old placement overlap with the quorum of every acknowledged
     * write. */
    return replica_mask_count(undamaged & placements.previous) >=
           placement_overlap(placements.previous);
}

/* Returns true if the digests prove that the partition's new placement has all records of the
 * collection. */
static bool unit_digests_prove_moved(const struct client *client, const struct repair_unit *unit,
                                     uint32_t collection)
{
    const struct repair *repair = unit->repair;

    /* Digests from an earlier epoch may lack later writes, so they prove nothing. */
    if (repair->digest_epoch != repair->proof_epoch)
        return false;

    struct map_collection c;
    struct placements placements;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    replica_mask_t reported = 0;
    map_collection(&client->map, collection, &c);
    uint32_t replica_count =
        placements_nodes(&client->map, unit->partition, c.replicas, nodes, &placements);
    for (uint32_t k = 0; k < replica_count; k++)
        if (repair_has_digests(repair, nodes[k]))
            reported |= replica_bit(k);

    /* Equal digests of a quorum in both placements cover every acknowledged record. Each joining
     * replica must be among them, or finishing the rebalance could lose a copy. */
    return placements_have_quorum(placements, reported) &&
           (placements_joining(placements) & (replica_mask_t)~reported) == 0 &&
           !repair_digests_differ(client, repair, collection, unit->partition);
}

/* Returns true if the current collection must be listed. */
static bool unit_must_list(const struct client *client, const struct repair_unit *unit)
{
    const struct repair *repair = unit->repair;
    if (unit->marked != 0 && !unit_proved_empty(client, unit, unit->collection))
        return true;
    if (unit->rebalancing)
        return !unit_digests_prove_moved(client, unit, unit->collection);
    bool wanted =
        repair->all_collections ||
        (int)unit->collection == map_collection_by_name(&client->map, repair->collection_name);
    return wanted && repair_digests_differ(client, repair, unit->collection, unit->partition);
}

/* Starts the next collection that needs work, if any. Returns the outcome of the partition. */
static int unit_next_collection(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    while (unit->collection < client->map.collection_count) {
        if (!unit_must_list(client, unit)) {
            unit->collection++;
            continue;
        }

        unit_collection_begin(client, unit);
        int outcome = unit_page_request(client, unit, now);
        if (outcome != REPAIR_DONE)
            return outcome;
    }

    unit_done(client, unit);
    return REPAIR_DONE;
}

static void unit_start(struct client *client, struct repair_unit *unit, uint32_t partition)
{
    struct repair *repair = unit->repair;
    KHO_ASSERT(!unit->active && partition < repair->partitions);

    unit->active = true;
    queue_push(&repair->active_units, &unit->link);

    /* The throttle treats work that restores redundancy as more urgent than a planned move. */
    unit->step.restores = repair_restores(client, repair, partition);

    /* The unit is reused, and the copies of its last partition must not be charged again. */
    unit->charged_bytes = unit->reconcile.copied_bytes;
    unit->partition = partition;
    unit->collection = 0;
    unit->lost = 0;
    unit->marked = 0;

    struct placements placements;
    unit->replica_count =
        placements_nodes(&client->map, partition, client->map.width, unit->nodes, &placements);
    for (uint32_t k = 0; k < unit->replica_count; k++)
        if (repair_bit(repair->nodes[unit->nodes[k]].damaged, partition))
            unit->marked |= replica_bit(k);

    /* The proofs start as true, and each collection can only refute them. */
    unit->proved = unit->marked;
    unit->loss_accepted = 0;
    unit->rebalancing = repair_is_rebalancing(client, repair, partition);
    unit->moved = true;
}

bool repair_next_partition(struct repair *repair, uint32_t *ret_partition)
{
    uint32_t max_copies = repair->backfill != NULL ? repair->backfill_copies : REPLICA_INDEXES_MAX;
    for (; repair->next_copies <= max_copies; repair->next_copies++, repair->next_partition = 0)
        while (repair->next_partition < repair->partitions) {
            uint32_t partition = repair->next_partition++;
            if (!repair_bit(repair->needs_work, partition) ||
                repair_bit(repair->backfilling, partition) ||
                repair->copies[partition] != repair->next_copies)
                continue;
            *ret_partition = partition;
            return true;
        }
    return false;
}

int repair_work(struct client *client, struct repair *repair, struct kho_now now)
{
    uint32_t units = repair->small_records ? REPAIR_UNITS : REPAIR_UNITS_LARGE, partition;
    KHO_ASSERT(repair->phase == REPAIR_WORK);
    for (struct repair_unit *unit = repair->units; unit < repair->units + units; unit++)
        while (!unit->active && repair_next_partition(repair, &partition)) {
            unit_start(client, unit, partition);
            int outcome = unit_next_collection(client, unit, now);
            if (outcome < 0)
                return outcome;
        }
    return queue_empty(&repair->active_units) ? REPAIR_DONE : REPAIR_PENDING;
}

int repair_work_follow_map(struct client *client, struct repair *repair, struct kho_now now)
{
    QUEUE_FOREACH_SAFE (link, &repair->active_units) {
        struct repair_unit *unit = KHO_CONTAINER_OF(link, struct repair_unit, link);
        /* The collections are sorted by id. The unit's own may have moved, or may be gone. */
        struct map_collection found = {0};
        for (unit->collection = 0; unit->collection < client->map.collection_count;
             unit->collection++) {
            map_collection(&client->map, unit->collection, &found);
            if (found.id >= unit->merge.collection)
                break;
        }
        if (found.id != unit->merge.collection && unit_next_collection(client, unit, now) < 0)
            return -ENOMEM;
    }

    repair_resume_at(client, repair, now.mono_ns);
    return repair_work(client, repair, now);
}

/* Goes on to the next page, collection or partition. Returns the outcome of the phase. */
static int unit_continue(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    int outcome = unit_page_request(client, unit, now);
    if (outcome == REPAIR_DONE)
        outcome = unit_next_collection(client, unit, now);
    return outcome == REPAIR_DONE ? repair_work(client, unit->repair, now) : outcome;
}

static int unit_next_page(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    unit_step_end(client, unit, now);
    return unit_continue(client, unit, now);
}

/* Begins a step for the oldest unit that waits and may continue. Returns that unit, or NULL. */
static struct repair_unit *repair_admit_unit(struct client *client, struct repair *repair,
                                             struct kho_now now)
{
    QUEUE_FOREACH (link, &repair->active_units) {
        struct repair_unit *unit = KHO_CONTAINER_OF(link, struct repair_unit, link);
        if (!unit->step.running && unit_step_begin(client, unit, now))
            return unit;
    }
    return NULL;
}

int repair_work_resume(struct client *client, struct repair *repair, struct kho_now now)
{
    int outcome = REPAIR_PENDING;
    struct repair_unit *unit;
    while (outcome == REPAIR_PENDING && (unit = repair_admit_unit(client, repair, now)) != NULL) {
        if (unit->reconcile.paused)
            reconcile_resume(client, &unit->reconcile, now.mono_ns + REPAIR_TIMEOUT_NS, now);
        else
            outcome = unit_continue(client, unit, now);
    }
    return outcome;
}
