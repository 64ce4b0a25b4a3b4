/* repair_loss.c: reports two kinds of data loss, and gives up what is lost.
 *
 * In the first, fewer than R - Q + 1 replicas of a partition are undamaged, so an acknowledged
 * record may have existed only on the damaged ones. In the second, no replica has the newest value
 * of a record.
 *
 * The repair then fails with KHO_EOVERLAP or KHO_EDAMAGED, because only an admin can decide that
 * the missing data will not come back (accept_loss). With that option, repair_discard() discards
 * the lost versions, and repair_partition.c treats a replica as complete if it has everything that
 * any replica has.
 *
 * A key can then go back to an older version, which a feed would never deliver (R9). Before
 * anything is given up in a collection, the map must therefore record the loss in an epoch
 * after the damage (loss_epoch), which invalidates the collection's cursors. The first pass finds
 * the affected collections, and the second records and accepts their losses. Other cursors stay
 * valid.
 *
 * A rolled-back node serves nothing (R16), so it is *salvaged* first: a map readmits its data
 * directory, which makes it an ordinary damaged replica. Where a quorum of the others lacks one of
 * its keys, the repair writes a tombstone over that key (R8.7), so a purged deletion stays. */
#include "client/admin/repair/repair_loss.h"

/* Appends an entry to the losses, and returns it. Returns NULL if memory runs out. */
static struct kho_loss *loss_add(struct client *client, struct repair *repair)
{
    if (repair->loss_count == repair->loss_capacity) {
        uint32_t capacity = repair->loss_capacity == 0 ? 16 : repair->loss_capacity * 2;
        struct kho_loss *losses = client_grow(
            client, repair->losses, repair->loss_count * sizeof *losses, capacity * sizeof *losses);
        if (losses == NULL)
            return NULL;
        repair->losses = losses;
        repair->loss_capacity = capacity;
    }
    return &repair->losses[repair->loss_count++];
}

int repair_note_loss(struct client *client, struct repair_unit *unit, bool too_many_damaged)
{
    struct repair *repair = unit->repair;
    KHO_ASSERT(unit->lost >= unit->lost_before);
    uint32_t lost = unit->lost - unit->lost_before;
    if (!too_many_damaged && lost == 0)
        return 0;

    struct kho_loss *loss = loss_add(client, repair);
    if (loss == NULL)
        return -ENOMEM;

    KHO_ASSERT(version_compare(unit->lost_first, unit->lost_last) <= 0);
    struct map_collection collection;
    map_collection(&client->map, unit->collection, &collection);
    *loss = (struct kho_loss){.partition = unit->partition,
                              .replicas = unit->merge.replicas,
                              .replicas_damaged = replica_mask_count(unit->marked),
                              .records = unit->records - lost,
                              .records_lost = lost,
                              .lost_first = {unit->lost_first.counter, unit->lost_first.writer},
                              .lost_last = {unit->lost_last.counter, unit->lost_last.writer}};
    memcpy(loss->collection, collection.name, sizeof loss->collection);
    return 0;
}

bool repair_loss_is_recorded(const struct repair *repair, const struct map_collection *collection)
{
    return collection->loss_epoch > repair->marker_epoch || KHO_MUTATION(loss_not_recorded);
}

static bool collection_is_lossy(const struct repair *repair, uint32_t collection)
{
    for (uint32_t i = 0; i < repair->lossy_count; i++)
        if (repair->lossy_collections[i] == collection)
            return true;
    return false;
}

bool repair_accepts_loss(const struct repair_unit *unit)
{
    struct repair *repair = unit->repair;
    if (!repair->accept_loss || unit->loss_recorded)
        return repair->accept_loss;
    if (!collection_is_lossy(repair, unit->merge.collection) &&
        repair->lossy_count < KHO_MAP_COLLECTIONS_MAX)
        repair->lossy_collections[repair->lossy_count++] = unit->merge.collection;
    repair->loss_unrecorded = true;
    return false;
}

int repair_record_losses(struct client *client, struct map_update *update,
                         struct map_update_parts *parts)
{
    (void)client;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (collection_is_lossy(update->owner, parts->collections[i].id))
            parts->collections[i].loss_epoch = (uint32_t)parts->parts.epoch;
    return 0;
}

/* --- Discarding versions whose value is lost -------------------------------------------------- */

/* Suppose that a put reaches only one replica, and its value is then corrupted there. That version
 * can be neither read nor copied. Gets of the key would fail, and the damage marker could never be
 * cleared.
 *
 * A version was never acknowledged if fewer than Q replicas ever had it. The repair compares the
 * replicas by listing their keys and versions, one batch (a page) at a time. This proves that fewer
 * than Q replicas ever had the version if all replicas responded, and at least R - Q + 1 of them
 * lack the version. None of those that lack it may be damaged or suspect, because such a replica
 * could have lost it. The version is then discarded if no replica has its value. All listings must
 * come from the epochs of this pass, which are later than the damage. During a rebalance, only
 * replicas of the previous placement count towards the R - Q + 1, because every acknowledgement has
 * needed a majority there. If the replica refuses the discard (store_discard.c), the record counts
 * as lost until a later pass.
 *
 * If an admin accepts data loss (accept_loss in internal/api/repair.h), versions that may have been
 * acknowledged are discarded too, provided that all replicas were listed and none has the value.
 *
 * After a discard, the replica has no version of the key, and answers "unknown" for it. The
 * reconciliation that follows copies any version that the other replicas have. The next pass raises
 * the epoch and clears the marker that the discard has set. */

#define DISCARD_MAX KHO_FRAME_ENTRIES_MAX /* larger than the number of entries in a page */

void repair_discard_stop(struct client *client, struct repair_unit *unit)
{
    for (uint32_t k = 0; k < REPLICA_INDEXES_MAX; k++) {
        struct repair_discard *discard = &unit->discards[k];
        request_drop(client, &discard->request);
        client_release(client, discard->body);
        discard->body = NULL;
    }
    unit->discards_waiting = 0;
}

/* Returns true if the listing proves that the version was never acknowledged. So many replicas must
 * lack it that the others are no quorum. None of them may be damaged or suspect, because such a
 * replica could have lost it. */
static bool version_never_acknowledged(const struct repair_unit *unit,
                                       const struct merge_entry *entry)
{
    const struct merge *merge = &unit->merge;
    replica_mask_t lack = placements_all(merge->placements) & (replica_mask_t)~entry->have;
    uint32_t lacking_count = replica_mask_count(lack & merge->placements.previous);
    /* A replica that has not responded may have the version. */
    KHO_ASSERT(merge->responded == placements_all(merge->placements));
    return (lack & (merge->damaged | merge->suspects)) == 0 &&
           lacking_count >= placement_overlap(merge->placements.previous);
}

/* Returns true if no replica has the value, and the version was never acknowledged or its loss is
 * accepted. */
static bool discard_allowed(const struct repair_unit *unit, const struct merge_entry *entry)
{
    return entry->state == WIRE_VALUE_UNKNOWN &&
           unit->merge.responded == placements_all(unit->merge.placements) &&
           (version_never_acknowledged(unit, entry) || repair_accepts_loss(unit));
}

static void discard_frame(struct client *client, struct request *request,
                          const struct wire_header *header, const uint8_t *body, size_t len,
                          struct kho_now now)
{
    struct repair_discard *discard = KHO_CONTAINER_OF(request, struct repair_discard, request);
    struct repair *repair = discard->unit->repair;
    (void)client;
    (void)now;

    for (uint32_t i = 0; i < header->count && i < request->count && len >= WIRE_STATUS_RESPONSE;
         i++) {
        struct wire_discard_request query;
        int32_t refused = (int32_t)kho_load32(body);

        /* -ENOENT means that the replica has the value, another version or no entry by now, so
         * nothing is left to discard. After any other refusal, `incomplete` keeps its damage marker
         * set. */
        if (refused != 0 && refused != -ENOENT)
            discard->unit->incomplete |= replica_bit((uint32_t)(discard - discard->unit->discards));

        wire_discard_request_decode(discard->body + (size_t)i * WIRE_DISCARD_REQUEST, &query);
        repair->result.records_discarded += kho_load32(body) == 0 && !query.accepted;
        repair->result.records_accepted += kho_load32(body) == 0 && query.accepted;

        body += WIRE_STATUS_RESPONSE;
        len -= WIRE_STATUS_RESPONSE;
    }
}

struct repair_unit *repair_discard_ended(struct client *client, struct request *request, int status)
{
    struct repair_discard *discard = KHO_CONTAINER_OF(request, struct repair_discard, request);
    struct repair_unit *unit = discard->unit;
    struct repair *repair = unit->repair;
    KHO_ASSERT(unit->discards_waiting > 0);
    client_release(client, discard->body);
    discard->body = NULL;
    if (status != 0)
        repair_exclude_node(repair, unit->merge.nodes[discard - unit->discards], status);
    return --unit->discards_waiting == 0 ? unit : NULL;
}

/* Sends the discard request to replica `k`, if it has versions to discard. Returns 0 or -ENOMEM. */
static int discard_send(struct client *client, struct repair_unit *unit, uint32_t k,
                        struct kho_now now)
{
    const struct merge *merge = &unit->merge;
    struct repair_discard *discard = &unit->discards[k];
    uint32_t count = 0;
    for (uint32_t i = 0; i < merge->count && count < DISCARD_MAX; i++)
        count +=
            (merge->entries[i].have >> k & 1) != 0 && discard_allowed(unit, &merge->entries[i]);
    if (count == 0)
        return 0;

    discard->unit = unit;
    discard->body = client_allocate(client, (size_t)count * WIRE_DISCARD_REQUEST);
    if (discard->body == NULL)
        return -ENOMEM;

    uint8_t *to = discard->body, *end = to + (size_t)count * WIRE_DISCARD_REQUEST;
    for (uint32_t i = 0; to < end; i++) {
        const struct merge_entry *entry = &merge->entries[i];
        if ((entry->have >> k & 1) == 0 || !discard_allowed(unit, entry))
            continue;

        /* A fingerprint has only the top byte of the hash's low half, so the shift puts it back. */
        struct wire_discard_request query = {
            .collection = merge->collection,
            .partition = entry->position.partition,
            .hash = {.low = (uint64_t)entry->position.fingerprint.low << 56,
                     .high = entry->position.fingerprint.high},
            .version = entry->version,
            .accepted = !version_never_acknowledged(unit, entry)};

        /* Only an admin gives up an acknowledged version, and the map records that first (R9.5). */
        KHO_ASSERT(!query.accepted || (unit->repair->accept_loss && unit->loss_recorded));
        KHO_ASSERT(query.accepted ||
                   !placement_has_quorum(merge->placements.previous, entry->have));

        wire_discard_request_encode(&query, to);
        to += WIRE_DISCARD_REQUEST;
    }

    discard->request = (struct request){
        .type = WIRE_DISCARD,
        .count = (uint16_t)count,
        .body = discard->body,
        .body_len = count * WIRE_DISCARD_REQUEST,
        .frame = discard_frame,
    };

    uint32_t shard = routing_shard(client, merge->nodes[k], unit->partition);
    int rc = repair_send(client, unit->repair, &discard->request, merge->nodes[k], shard, now);
    unit->discards_waiting += rc == 0;
    return rc;
}

int repair_discard(struct client *client, struct repair_unit *unit, struct kho_now now)
{
    KHO_ASSERT(unit->discards_waiting == 0);
    KHO_ASSERT(unit->repair->phase == REPAIR_WORK && unit->entries == NULL);

    /* Add to `incomplete` each replica that keeps a version without its value after the discards.
     * That version may be lower than the discarded one, and may now become the newest. The next
     * pass handles it, and needs the damage marker to remain set. */
    for (uint32_t i = 0; i < unit->merge.count; i++) {
        const struct merge_entry *entry = &unit->merge.entries[i];
        replica_mask_t discards = discard_allowed(unit, entry) ? entry->have : 0;
        if (entry->state == WIRE_VALUE_UNKNOWN)
            unit->incomplete |= entry->lost_value & (replica_mask_t)~discards;
    }

    for (uint32_t k = 0; k < unit->merge.replicas; k++)
        if (discard_send(client, unit, k, now) != 0)
            return -ENOMEM;
    return unit->discards_waiting > 0 ? REPAIR_PENDING : REPAIR_DONE;
}

/* --- Rolled-back nodes ------------------------------------------------------------------------ */

/* Returns how many replicas of the placement are rolled back or damaged, if one is rolled back and
 * the intact ones are too few to have every acknowledged record (R2). Otherwise returns 0. */
static uint32_t rollback_loss(const struct repair *repair, struct map_placement placement,
                              uint32_t partition)
{
    uint32_t rolled_back = 0, damaged = 0;
    for (uint32_t k = 0; k < placement.count; k++) {
        uint32_t node = map_placement_node(placement, k);
        if (repair->skip_reasons[node] == KHO_EROLLEDBACK)
            rolled_back++;
        else
            damaged += repair_bit(repair->nodes[node].damaged, partition);
    }
    bool lossy = rolled_back > 0 && rolled_back + damaged >= quorum_of(placement.count);
    return lossy ? rolled_back + damaged : 0;
}

/* Returns the most records that any serving replica has of a collection in a partition. */
static uint64_t records_served(const struct repair *repair, struct map_placement placement,
                               uint32_t collection_id, uint32_t partition)
{
    uint64_t records = 0;
    for (uint32_t k = 0; k < placement.count; k++) {
        uint32_t node = map_placement_node(placement, k);
        if (!repair_has_digests(repair, node))
            continue;

        const struct wire_digest_entry *digest =
            digest_set_find(&repair->digest_set, node, collection_id, partition);
        if (digest != NULL)
            records = kho_max(records, digest->count);
    }
    return records;
}

/* Returns true if one of the first `count` losses is that of the collection in the partition. */
static bool loss_is_noted(const struct repair *repair, uint32_t count, const char *collection,
                          uint32_t partition)
{
    for (uint32_t i = 0; i < count; i++)
        if (repair->losses[i].partition == partition &&
            strcmp(repair->losses[i].collection, collection) == 0)
            return true;
    return false;
}

int repair_note_rollback_losses(struct client *client, struct repair *repair)
{
    const uint32_t listed_count = repair->loss_count;
    int count = 0;
    for (uint32_t i = 0; i < client->map.collection_count; i++) {
        struct map_collection collection;
        map_collection(&client->map, i, &collection);
        for (uint32_t p = 0; p < repair->partitions; p++) {
            /* During a rebalance, only the previous placement has every acknowledged record. */
            struct map_placement placement =
                map_previous_placement(&client->map, p, collection.replicas);
            uint32_t damaged = rollback_loss(repair, placement, p);
            if (damaged == 0)
                continue;

            /* A loss that a listing has already noted keeps its entry, whose counts are more
             * exact. */
            count++;
            if (loss_is_noted(repair, listed_count, collection.name, p))
                continue;

            struct kho_loss *loss = loss_add(client, repair);
            if (loss == NULL)
                return -ENOMEM;
            *loss =
                (struct kho_loss){.partition = p,
                                  .replicas = placement.count,
                                  .replicas_damaged = damaged,
                                  .records = records_served(repair, placement, collection.id, p)};
            memcpy(loss->collection, collection.name, sizeof loss->collection);
        }
    }
    return count;
}

int repair_salvage(struct client *client, struct map_update *update, struct map_update_parts *parts)
{
    const struct repair *repair = update->owner;
    KHO_ASSERT(repair->accept_loss);
    if (client->map.epoch != repair->digest_epoch || client->map.node_count != repair->node_count)
        return KHO_EEPOCHOLD;
    for (uint32_t i = 0; i < repair->node_count; i++)
        if (repair->skip_reasons[i] == KHO_EROLLEDBACK)
            parts->nodes[i].readmitted = parts->parts.epoch;
    return 0;
}
