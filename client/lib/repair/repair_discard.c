/* repair_discard.c: discards versions whose value is lost and that were never acknowledged.
 *
 * Suppose that a put reaches only one replica, and its value is then corrupted there. That version
 * can be neither read nor copied. Gets of the key would fail, and the damage marker could never be
 * cleared.
 *
 * A version was never acknowledged if fewer than Q replicas have it. The repair compares the
 * replicas by listing their keys and versions, one batch (a page) at a time. This proves that fewer
 * than Q replicas ever had the version if all replicas responded, and at least R - Q + 1 of them
 * lack the version. None of those that lack it may be damaged or suspect, because such a replica
 * could have lost it. The version is then discarded if no replica has its value. All listings must
 * come from the epoch of this pass, which is later than the damage. During a rebalance, only
 * replicas of the previous placement count towards the R - Q + 1, because every acknowledgement has
 * needed a majority there. If the replica refuses the discard (store_discard.c), the record counts
 * as lost until a later pass.
 *
 * If an admin accepts data loss (accept_loss in kho/repair.h), versions that may have been
 * acknowledged are discarded too, provided that all replicas were listed and none has the value.
 *
 * After a discard, the replica has no version of the key, and answers "unknown" for it. The
 * reconciliation that follows copies any version that the other replicas have. The next pass raises
 * the epoch and clears the marker that the discard has set. */
#include "client/lib/repair/repair_discard.h"

#include "client/lib/repair/repair_loss.h"
#include "client/lib/repair/repair_partition.h"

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
    struct repair_discard *discard = request->owner;
    struct repair *repair = discard->unit->repair;
    (void)client;
    (void)now;
    for (uint32_t i = 0; i < header->count && i < request->count && len >= WIRE_STATUS_RESPONSE;
         i++) {
        struct wire_discard_request query;
        int32_t refused = (int32_t)kho_load32(body);
        if (refused != 0 && refused != -ENOENT)
            discard->unit->incomplete |= replica_bit((uint32_t)(discard - discard->unit->discards));
        wire_discard_request_decode(discard->body + (size_t)i * WIRE_DISCARD_REQUEST, &query);
        repair->result.records_discarded += kho_load32(body) == 0 && !query.accepted;
        repair->result.records_accepted += kho_load32(body) == 0 && query.accepted;
        body += WIRE_STATUS_RESPONSE;
        len -= WIRE_STATUS_RESPONSE;
    }
}

static void discard_ended(struct client *client, struct request *request, int status,
                          struct kho_now now)
{
    struct repair_discard *discard = request->owner;
    struct repair_unit *unit = discard->unit;
    struct repair *repair = unit->repair;
    KHO_ASSERT(unit->discards_waiting > 0);
    client_release(client, discard->body);
    discard->body = NULL;
    if (repair_handle_interruption(client, repair, status, now))
        return;
    if (status != 0)
        repair_exclude_node(repair, unit->merge.nodes[discard - unit->discards], status);
    if (--unit->discards_waiting == 0)
        repair_page_continue(client, unit, now);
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
        .deadline_ns = now.mono_ns + REPAIR_TIMEOUT_NS,
        .frame = discard_frame,
        .end = discard_ended,
        .owner = discard,
    };
    uint32_t shard = routing_shard(client, merge->nodes[k], unit->partition);
    int rc = request_send(client, &discard->request, merge->nodes[k], shard, now);
    unit->discards_waiting += rc == 0;
    return rc;
}

bool repair_discard(struct client *client, struct repair_unit *unit, struct kho_now now)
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
        if (discard_send(client, unit, k, now) != 0) {
            repair_end(client, unit->repair, -ENOMEM);
            return true;
        }
    return unit->discards_waiting > 0;
}
