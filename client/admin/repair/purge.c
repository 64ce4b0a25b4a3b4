/* purge.c: removes old tombstones from all replicas (R7).
 *
 * The purge is the last part of a repair. It runs only if that repair has covered all collections
 * and succeeded, so all nodes were reached, no damage marker is left, and no rebalance is in
 * progress. For the candidate partitions (purge_find.c), it has these phases:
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
#include "client/admin/repair/purge.h"

#include "client/admin/repair/purge_find.h"
#include "client/admin/repair/repair_diff.h"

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

/* --- Requests --------------------------------------------------------------------------------- */

static void replica_frame(struct client *client, struct request *request,
                          const struct wire_header *header, const uint8_t *body, size_t len,
                          struct kho_now now)
{
    struct purge_replica *replica = KHO_CONTAINER_OF(request, struct purge_replica, request);

    /* The earlier of the two clocks decides, so that one fast clock cannot shorten keep_deletes_s
     * (R15.5). */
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
        .frame = replica_frame,
    };

    uint32_t shard = routing_shard(client, node, unit->partition);
    replica->requested =
        repair_send(client, unit->repair, &replica->request, node, shard, now) == 0;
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

/* Runs when all collections have been counted. The SURVEY phase stores the summary if it has any
 * tombstones. The PURGE phase sends the purge requests if the summary is unchanged. */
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
            unit->repair->purge_watermark =
                kho_max(unit->repair->purge_watermark, recorded->counter);
        }
        return;
    }

    /* The new watermark and the witnesses cover only the tombstones that the survey saw. If those
     * have changed, a later repair purges them. */
    if (!summaries_equal(recorded, &unit->summary))
        return;

    KHO_ASSERT(!unit->failed && recorded->count > 0);
    KHO_ASSERT(recorded->counter <= unit->repair->purge_watermark); /* R7 */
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

    /* After the watermarks, a catch-up or a batch, count the next batch of collections. An empty
     * batch means that all are counted. The unit is finished if no step has sent a request. */
    proceed &= unit->step != PURGE_SEND && unit->summary.counter > 0;
    if (proceed)
        unit_request_counts(client, unit, now);
    if (proceed && unit->batch_count == 0)
        unit_counted(client, unit, now);
    unit->active = unit->waiting > 0;
}

static void unit_start(struct client *client, struct purge_unit *unit, struct kho_now now)
{
    const struct repair_purge *purge = unit->repair->purge;
    KHO_ASSERT(!unit->active && unit->waiting == 0);

    unit->active = true;
    unit->failed = false;
    unit->collection = 0;
    unit->summary = (struct purge_summary){0};

    /* The PURGE phase counts again up to the survey's counter, so that the two summaries can be
     * compared. */
    if (unit->repair->phase == REPAIR_PURGE) {
        unit->summary.counter = purge->summaries[unit->partition].counter;
        unit_request_counts(client, unit, now);
        return;
    }

    /* The SURVEY phase first learns up to which counter all replicas can purge. */
    unit->step = PURGE_WATERMARKS;
    for (uint32_t k = 0; k < client->map.width; k++) {
        struct wire_tombstones_request query = {.collection = KHO_ALL,
                                                .partition = unit->partition};
        wire_tombstones_request_encode(&query, unit->per_replica[k].body);
        replica_send(client, unit, k, WIRE_TOMBSTONES, 1, now);
    }
}

/* --- All partitions --------------------------------------------------------------------------- */

int purge_watermark_edit(struct client *client, struct map_update *change,
                         struct map_update_parts *parts)
{
    const struct repair *repair = change->owner;
    KHO_ASSERT(repair->phase == REPAIR_WATERMARK && repair->purge_watermark > 0);
    if (client->map.epoch != repair->purge_epoch)
        return KHO_EEPOCHOLD; /* another admin may have raised keep_deletes_s */
    parts->parts.watermark = kho_max(parts->parts.watermark, repair->purge_watermark);
    parts->parts.configured_ms = client->map.configured_ms;
    return 0;
}

int purge_schedule(struct client *client, struct repair *repair, struct kho_now now)
{
    struct repair_purge *purge = repair->purge;
    KHO_ASSERT(repair->phase == REPAIR_SURVEY || repair->phase == REPAIR_PURGE);
    for (uint32_t i = 0; i < PURGE_UNITS; i++) {
        struct purge_unit *unit = &purge->units[i];
        while (!unit->active && repair->next_partition < repair->partitions) {
            unit->repair = repair;
            unit->partition = repair->next_partition++;
            if (repair->phase == REPAIR_SURVEY
                    ? !purge_find_is_candidate(client, repair, unit->partition)
                    : purge->summaries[unit->partition].counter == 0)
                continue;
            unit_start(client, unit, now);
            unit->active = unit->waiting > 0;
        }
    }
    return repair_await_requests(repair);
}

int purge_request_ended(struct client *client, struct request *request, int status,
                        struct kho_now now)
{
    struct purge_replica *replica = KHO_CONTAINER_OF(request, struct purge_replica, request);
    struct purge_unit *unit = replica->unit;
    KHO_ASSERT(replica->requested && unit->waiting > 0);
    replica->requested = false;
    unit->failed |= status != 0 || replica->count != request->count;
    if (--unit->waiting == 0)
        unit_advance(client, unit, now);
    return unit->active ? REPAIR_PENDING : purge_schedule(client, unit->repair, now);
}

int purge_start(struct client *client, struct repair *repair, struct kho_now now)
{
    KHO_ASSERT(repair->partitions > 0);
    /* A replica that is away, damaged or joining could bring a deleted record back (R7). */
    KHO_ASSERT(repair->all_collections && repair->result.nodes_unreached == 0);
    KHO_ASSERT(repair->damaged_partitions == 0 && client->map.partitions_rebalancing == 0);

    repair->purge_watermark = 0;
    repair->purge = client_allocate_zeroed(client, sizeof *repair->purge);
    if (repair->purge != NULL)
        repair->purge->summaries =
            client_allocate_zeroed(client, repair->partitions * sizeof *repair->purge->summaries);
    if (repair->purge == NULL || repair->purge->summaries == NULL)
        return -ENOMEM;

    return purge_find(client, repair, now);
}
