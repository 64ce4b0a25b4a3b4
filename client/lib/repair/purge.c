/* purge.c: removes old tombstones from all replicas (R7).
 *
 * The purge is the last part of a repair. It runs only if the replicas are equal, no damage marker
 * is set, and no rebalance is in progress. For the candidate partitions (purge_find.c), it has
 * these phases:
 *   SURVEY     Each replica reports the version counter up to which its tombstones are old
 *              enough and shadow no older version (purge_check.h on the node). The client records
 *              the lowest of these counters, and a summary of the tombstones up to it.
 *   WATERMARK  Commit a map whose purge watermark is the highest counter of all partitions. No
 *              node can then mistake a delayed write at or below it for a new one. A copy that
 *              was read earlier cannot be written afterwards, because its epoch is older.
 *   STAMP, WITNESS  Advance the witness of every node (witness.c). A node that later returns to a
 *              snapshot without these tombstones is then refused (R16).
 *   PURGE      If the replicas still have the same tombstones, tell each one to purge them.
 *
 * A purge covers all collections, so it keeps tombstones for the longest keep_deletes_s of any
 * collection, by the slowest clock of the replicas and this client. Feed cursors stay valid for
 * that long (R9).
 *
 * tests/model/watermarks.c shows that deleted records reappear if any of this is omitted.
 *
 * The purge may be interrupted at any point. Once one replica has purged a tombstone, the others
 * may do so at any time. A later repair recognises those others by their lower watermarks, and
 * tells them to catch up (unit_choose_counter()).
 *
 * If the replicas of a partition do not respond, or differ because of writes in flight, the
 * partition is left for a later repair. That is not an error. */
#include "client/lib/repair/purge.h"

#include "client/lib/repair/purge_find.h"
#include "client/lib/repair/repair_diff.h"
#include "client/lib/repair/repair_internal.h"
#include "client/lib/repair/witness.h"

#define PURGE_UNITS 8u /* maximum number of partitions processed at once */

enum purge_step { PURGE_WATERMARKS, PURGE_CATCH_UP, PURGE_COUNT, PURGE_SEND };

/* A summary of the tombstones that all replicas of a partition have. */
struct purge_summary {
    uint64_t counter; /* highest version counter to purge; 0 if there is nothing to purge */
    uint64_t count, sum_low, sum_high;
};

struct purge_replica {
    struct purge_unit *unit;
    struct request request;
    bool requested;
    uint8_t body[KHO_TOMBSTONES_ENTRIES_MAX * WIRE_TOMBSTONES_REQUEST];
    uint32_t count;
    struct wire_tombstones_response reported[KHO_TOMBSTONES_ENTRIES_MAX];
};

/* The state of one partition that is being processed. */
struct purge_unit {
    struct repair *repair;
    bool active, failed;
    uint8_t step;
    uint32_t partition;
    uint32_t collection;  /* map index of the next collection to count */
    uint32_t batch_count; /* number of entries in `collections`, the batch that is being counted */
    struct map_collection collections[KHO_TOMBSTONES_ENTRIES_MAX];
    uint32_t waiting;
    struct purge_summary summary;
    struct purge_replica per_replica[KHO_MAP_REPLICAS_MAX];
};

struct repair_purge {
    struct purge_summary *summaries; /* one per partition */
    uint32_t next_partition;
    uint64_t watermark;
    struct purge_unit units[PURGE_UNITS];
};

void repair_purge_stop(struct client *client, struct repair *repair)
{
    struct repair_purge *purge = repair->purge;
    if (purge == NULL)
        return;
    for (uint32_t i = 0; i < PURGE_UNITS; i++)
        for (uint32_t k = 0; k < KHO_MAP_REPLICAS_MAX; k++)
            if (purge->units[i].per_replica[k].requested)
                request_drop(client, &purge->units[i].per_replica[k].request);
    client_release(client, purge->summaries);
    client_release(client, purge);
    repair->purge = NULL;
}

uint64_t purge_counter_limit(const struct repair *repair, const struct map *map, uint64_t wall_ms)
{
    uint64_t keep_ms = map_keep_deletes_ms(map);
    if (keep_ms == 0 || KHO_MUTATION(purge_ignores_keep_deletes))
        return repair->purge_max;
    return kho_min(version_purge_limit(wall_ms, keep_ms), repair->purge_max);
}

/* --- Requests --------------------------------------------------------------------------------- */

static void unit_advance(struct client *client, struct purge_unit *unit, struct kho_now now);

static void replica_frame(struct client *client, struct request *request,
                          const struct wire_header *header, const uint8_t *body, size_t len,
                          struct kho_now now)
{
    struct purge_replica *replica = request->owner;
    uint64_t limit = purge_counter_limit(replica->unit->repair, &client->map,
                                         kho_min(header->wall_ms, now.wall_ms));
    for (uint32_t i = 0; i < header->count; i++) {
        if (request->type == WIRE_PURGE && len >= WIRE_STATUS_RESPONSE) {
            replica->unit->failed |= kho_load32(body) != 0;
            body += WIRE_STATUS_RESPONSE;
            len -= WIRE_STATUS_RESPONSE;
            replica->count++;
        } else if (len >= WIRE_TOMBSTONES_RESPONSE && replica->count < request->count) {
            struct wire_tombstones_response *reported = &replica->reported[replica->count++];
            wire_tombstones_response_decode(body, reported);
            reported->purgeable = kho_min(reported->purgeable, limit);
            body += WIRE_TOMBSTONES_RESPONSE;
            len -= WIRE_TOMBSTONES_RESPONSE;
        }
    }
}

static void replica_ended(struct client *client, struct request *request, int status,
                          struct kho_now now)
{
    struct purge_replica *replica = request->owner;
    struct purge_unit *unit = replica->unit;
    KHO_ASSERT(replica->requested && unit->waiting > 0);
    replica->requested = false;
    unit->waiting--;
    if (repair_handle_interruption(client, unit->repair, status, now))
        return;
    unit->failed |= status != 0 || replica->count != request->count;
    if (unit->waiting == 0)
        unit_advance(client, unit, now);
}

/* Sends the request that has been encoded in the body of replica `k`. */
static void replica_send(struct client *client, struct purge_unit *unit, uint32_t k, uint8_t type,
                         uint32_t count, struct kho_now now)
{
    struct purge_replica *replica = &unit->per_replica[k];
    uint32_t node = map_replica(&client->map, unit->partition, k);
    KHO_ASSERT(unit->active && !replica->requested);
    replica->unit = unit;
    replica->count = 0;
    replica->request = (struct request){
        .type = type,
        .count = (uint16_t)count,
        .body = replica->body,
        .body_len = count * (type == WIRE_PURGE ? WIRE_PURGE_REQUEST : WIRE_TOMBSTONES_REQUEST),
        .deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS,
        .frame = replica_frame,
        .end = replica_ended,
        .owner = replica,
    };
    uint32_t shard = routing_shard(client, node, unit->partition);
    replica->requested = request_send(client, &replica->request, node, shard, now) == 0;
    unit->waiting += replica->requested;
    unit->failed |= !replica->requested;
}

static void unit_send_purge(struct client *client, struct purge_unit *unit, uint32_t k,
                            uint64_t counter, struct kho_now now)
{
    /* Before the watermark has risen, a replica only repeats what another one has purged. */
    KHO_ASSERT(unit->repair->phase == REPAIR_PURGE ? unit->step == PURGE_SEND
                                                   : unit->step == PURGE_CATCH_UP);
    struct wire_purge_request query = {.partition = unit->partition, .counter = counter};
    wire_purge_request_encode(&query, unit->per_replica[k].body);
    replica_send(client, unit, k, WIRE_PURGE, 1, now);
}

/* --- One partition ---------------------------------------------------------------------------- */

/* Requests the tombstone counts of the next batch of collections. The SURVEY phase skips
 * collections that had no records in this partition, but the PURGE phase checks them too. */
static void unit_request_counts(struct client *client, struct purge_unit *unit, struct kho_now now)
{
    const struct repair *repair = unit->repair;
    uint8_t body[KHO_TOMBSTONES_ENTRIES_MAX * WIRE_TOMBSTONES_REQUEST];
    unit->step = PURGE_COUNT;
    unit->batch_count = 0;
    for (; unit->collection < client->map.collection_count &&
           unit->batch_count < KHO_TOMBSTONES_ENTRIES_MAX;
         unit->collection++) {
        struct map_collection *collection = &unit->collections[unit->batch_count];
        if (repair->phase == REPAIR_SURVEY &&
            repair_digests_empty(client, repair, unit->collection, unit->partition))
            continue;
        map_collection(&client->map, unit->collection, collection);
        struct wire_tombstones_request query = {.collection = collection->id,
                                                .partition = unit->partition,
                                                .counter = unit->summary.counter};
        wire_tombstones_request_encode(&query, body + (size_t)unit->batch_count++ *
                                                          WIRE_TOMBSTONES_REQUEST);
    }
    for (uint32_t k = 0; k < client->map.width && unit->batch_count > 0; k++) {
        memcpy(unit->per_replica[k].body, body,
               (size_t)unit->batch_count * WIRE_TOMBSTONES_REQUEST);
        replica_send(client, unit, k, WIRE_TOMBSTONES, unit->batch_count, now);
    }
}

/* Runs when each replica has reported how far it has purged (its watermark), and how far it could.
 * The lowest of the latter becomes the limit of this purge, if it is above all watermarks. A
 * replica with a lower watermark than another has missed an earlier purge, so it is told now to
 * purge up to the highest watermark. */
static void unit_choose_counter(struct client *client, struct purge_unit *unit, struct kho_now now)
{
    KHO_ASSERT(unit->waiting == 0);
    KHO_ASSERT(unit->repair->phase == REPAIR_SURVEY && !unit->failed);
    uint64_t watermark = 0, purgeable = UINT64_MAX;
    for (uint32_t k = 0; k < client->map.width; k++) {
        watermark = kho_max(watermark, unit->per_replica[k].reported[0].watermark);
        purgeable = kho_min(purgeable, unit->per_replica[k].reported[0].purgeable);
    }
    unit->step = PURGE_CATCH_UP;
    unit->summary.counter = purgeable > watermark ? purgeable : 0;
    for (uint32_t k = 0; k < client->map.width; k++)
        if (unit->per_replica[k].reported[0].watermark < watermark)
            unit_send_purge(client, unit, k, watermark, now);
}

/* Adds the counts of the current batch to the summary. Returns false if the replicas have different
 * tombstones, or if one of them can no longer purge up to the chosen counter. */
static bool unit_add_counts(struct purge_unit *unit)
{
    struct purge_summary *summary = &unit->summary;
    KHO_ASSERT(!unit->failed && summary->counter > 0);
    for (uint32_t i = 0; i < unit->batch_count; i++) {
        const struct wire_tombstones_response *first = &unit->per_replica[0].reported[i];
        for (uint32_t k = 0; k < unit->collections[i].replicas; k++) {
            const struct wire_tombstones_response *reported = &unit->per_replica[k].reported[i];
            bool same = reported->count == first->count && reported->sum_low == first->sum_low &&
                        reported->sum_high == first->sum_high;
            if (!same || reported->purgeable < summary->counter)
                return false;
        }
        summary->count += first->count;
        summary->sum_low += first->sum_low;
        summary->sum_high += first->sum_high;
    }
    return true;
}

static bool summaries_equal(const struct purge_summary *a, const struct purge_summary *b)
{
    return a->counter == b->counter && a->count == b->count && a->sum_low == b->sum_low &&
           a->sum_high == b->sum_high;
}

/* Runs when all collections have been counted. The SURVEY phase stores the summary. The PURGE phase
 * sends the purge requests if the summary is unchanged. */
static void unit_counted(struct client *client, struct purge_unit *unit, struct kho_now now)
{
    struct repair_purge *purge = unit->repair->purge;
    struct purge_summary *recorded = &purge->summaries[unit->partition];
    KHO_ASSERT(unit->step == PURGE_COUNT && unit->waiting == 0);
    /* A purge removes the tombstones of all collections, so all must have been compared. */
    KHO_ASSERT(unit->collection >= client->map.collection_count);
    if (unit->repair->phase == REPAIR_SURVEY) {
        if (unit->summary.count > 0) {
            *recorded = unit->summary;
            purge->watermark = kho_max(purge->watermark, recorded->counter);
        }
        return;
    }
    if (!summaries_equal(recorded, &unit->summary))
        return;
    KHO_ASSERT(!unit->failed && recorded->count > 0);
    KHO_ASSERT(recorded->counter <= purge->watermark); /* R7 */
    unit->step = PURGE_SEND;
    for (uint32_t k = 0; k < client->map.width; k++)
        unit_send_purge(client, unit, k, recorded->counter, now);
}

/* Advances the partition to its next step, after all its requests have ended. */
static void unit_advance(struct client *client, struct purge_unit *unit, struct kho_now now)
{
    KHO_ASSERT(unit->waiting == 0);
    bool proceed = !unit->failed;
    if (proceed && unit->step == PURGE_WATERMARKS)
        unit_choose_counter(client, unit, now);
    else if (proceed && unit->step == PURGE_COUNT)
        proceed = unit_add_counts(unit);
    else if (proceed && unit->step == PURGE_SEND)
        unit->repair->result.tombstones_purged += unit->summary.count;
    if (unit->waiting > 0)
        return;
    proceed &= unit->step != PURGE_SEND && unit->summary.counter > 0;
    if (proceed)
        unit_request_counts(client, unit, now);
    if (proceed && unit->batch_count == 0)
        unit_counted(client, unit, now);
    if (unit->waiting > 0)
        return;
    unit->active = false;
    repair_purge_schedule(client, unit->repair, now);
}

static void unit_start(struct client *client, struct purge_unit *unit, struct kho_now now)
{
    const struct repair_purge *purge = unit->repair->purge;
    KHO_ASSERT(!unit->active && unit->waiting == 0);
    unit->active = true;
    unit->failed = false;
    unit->collection = 0;
    unit->summary = (struct purge_summary){0};
    if (unit->repair->phase == REPAIR_PURGE) {
        unit->summary.counter = purge->summaries[unit->partition].counter;
        unit_request_counts(client, unit, now);
        return;
    }
    unit->step = PURGE_WATERMARKS;
    for (uint32_t k = 0; k < client->map.width; k++) {
        struct wire_tombstones_request query = {.collection = KHO_ALL,
                                                .partition = unit->partition};
        wire_tombstones_request_encode(&query, unit->per_replica[k].body);
        replica_send(client, unit, k, WIRE_TOMBSTONES, 1, now);
    }
}

/* --- All partitions --------------------------------------------------------------------------- */

static int watermark_edit(struct client *client, struct map_update *change,
                          struct map_update_parts *parts)
{
    const struct repair *repair = change->owner;
    KHO_ASSERT(repair->phase == REPAIR_WATERMARK && repair->purge->watermark > 0);
    if (client->map.epoch != repair->purge_epoch)
        return KHO_EEPOCHOLD; /* another admin may have raised keep_deletes_s */
    parts->parts.watermark = kho_max(parts->parts.watermark, repair->purge->watermark);
    parts->parts.configured_ms = client->map.configured_ms;
    return 0;
}

static void purge_witnessed(struct client *client, struct repair *repair, bool complete,
                            struct kho_now now)
{
    if (!complete) {
        repair_end(client, repair, 0); /* a later repair purges */
        return;
    }
    repair_set_phase(repair, REPAIR_PURGE);
    repair->purge->next_partition = 0;
    repair_purge_schedule(client, repair, now);
}

static void watermark_raised(struct client *client, struct map_update *change, int status,
                             struct kho_now now)
{
    struct repair *repair = change->owner;
    if (status == -ENOMEM || status == KHO_EEPOCHOLD) {
        (void)repair_handle_interruption(client, repair, status, now);
    } else if (status != 0) {
        /* The purge is skipped. The replicas are equal, so the repair has still succeeded. */
        repair_end(client, repair, 0);
    } else if (repair->partitions != client->map.partitions ||
               client->map.partitions_rebalancing > 0 ||
               client->map.epoch != repair->purge_epoch + 1) {
        repair_restart(client, repair, now); /* another admin has also changed the map */
    } else {
        witness_advance(client, repair, true, purge_witnessed, now);
    }
}

/* Starts the next phase, or ends the repair, after all partitions of a phase have been
 * processed. */
static void purge_phase_done(struct client *client, struct repair *repair, struct kho_now now)
{
    if (KHO_MUTATION(purge_without_watermark) && repair->phase == REPAIR_SURVEY &&
        repair->purge->watermark > 0) {
        repair->phase = REPAIR_WITNESS;
        purge_witnessed(client, repair, true, now);
        return;
    }
    if (repair->phase == REPAIR_PURGE || repair->purge->watermark == 0) {
        repair_end(client, repair, 0);
        return;
    }
    repair->purge_epoch = client->map.epoch;
    repair_set_phase(repair, REPAIR_WATERMARK);
    repair_update_map(client, repair, watermark_edit, watermark_raised, now);
}

/* Starts work on the next partitions, up to PURGE_UNITS at a time. */
void repair_purge_schedule(struct client *client, struct repair *repair, struct kho_now now)
{
    struct repair_purge *purge = repair->purge;
    bool busy = false;
    KHO_ASSERT(repair->phase == REPAIR_SURVEY || repair->phase == REPAIR_PURGE);
    for (uint32_t i = 0; i < PURGE_UNITS; i++) {
        struct purge_unit *unit = &purge->units[i];
        while (!unit->active && purge->next_partition < repair->partitions) {
            unit->repair = repair;
            unit->partition = purge->next_partition++;
            if (repair->phase == REPAIR_SURVEY
                    ? !purge_find_is_candidate(client, repair, unit->partition)
                    : purge->summaries[unit->partition].counter == 0)
                continue;
            unit_start(client, unit, now);
            unit->active = unit->waiting > 0;
        }
        busy |= unit->active;
    }
    if (!busy)
        purge_phase_done(client, repair, now);
}

void repair_purge(struct client *client, struct repair *repair, struct kho_now now)
{
    KHO_ASSERT(repair->partitions > 0);
    /* A replica that is away, damaged or joining could bring a deleted record back (R7). */
    KHO_ASSERT(repair->all_collections && repair->result.nodes_unreached == 0);
    KHO_ASSERT(repair->damaged_partitions == 0 && client->map.partitions_rebalancing == 0);
    repair_set_phase(repair, REPAIR_SURVEY);
    repair->purge = client_allocate_zeroed(client, sizeof *repair->purge);
    if (repair->purge != NULL)
        repair->purge->summaries =
            client_allocate_zeroed(client, repair->partitions * sizeof *repair->purge->summaries);
    if (repair->purge == NULL || repair->purge->summaries == NULL)
        repair_end(client, repair, -ENOMEM);
    else
        purge_find(client, repair, now);
}
