/* reconcile_settle.c: handles the keys whose newest version is not chosen (R8).
 *
 * A version is chosen if Q replicas of the old placement have it. Any other version may have been
 * overruled by a later ballot, and a copy could revive it. Damaged and suspect replicas count,
 * because a replica that has a version has accepted it.
 *
 * Usually such a version is a write in flight. A repair is then satisfied if every replica has
 * reached the version that it listed. Otherwise the record's header is read to learn the key, and
 * the key is settled (settle.h). That asks the replicas again, and rewrites the record only if they
 * still disagree, so a repair does not compete with writers. A listing returns the chosen record,
 * and a repair copies it to the replicas that lack it.
 *
 * A listing uses the same steps for a version that is chosen only in the old placement.
 *
 * A key fails if too few replicas can vote, or if settling it fails. If the map changes while keys
 * are being settled, the reconciliation ends with KHO_EEPOCHOLD. */
#include "client/lib/reconcile/reconcile_settle.h"

#include "client/lib/reconcile/reconcile_internal.h"

/* --- Deciding --------------------------------------------------------------------------------- */

/* The replicas that have responded, grouped by how their version compares with a given version. */
struct holders {
    replica_mask_t same, newer;
    replica_mask_t purged;     /* replicas that lack the key, and may have purged that version */
    replica_mask_t lost_value; /* replicas that reported a version, but have lost its value */
};

static struct holders holders_of(const struct reconcile *reconcile,
                                 const struct reconcile_slot *slot, struct version version)
{
    struct holders holders = {0};
    for (uint32_t k = 0; k < reconcile->replicas; k++) {
        const struct wire_probe_response *reported = &slot->reported[k];
        if (reconcile_reported_version(slot, k)) {
            int order = version_compare(reported->version, version);
            holders.same |= order == 0 ? replica_bit(k) : 0;
            holders.newer |= order > 0 ? replica_bit(k) : 0;
            holders.lost_value |= reported->state == WIRE_VALUE_UNKNOWN ? replica_bit(k) : 0;
        } else if ((slot->probed & replica_bit(k)) != 0 && reported->state == WIRE_ABSENT &&
                   version.counter <= reported->watermark) {
            holders.purged |= replica_bit(k);
        }
    }
    return holders;
}

/* Returns the replicas that have the version or a newer one, with its value. */
static replica_mask_t holders_reached(struct holders holders)
{
    return (holders.same | holders.newer) & (replica_mask_t)~holders.lost_value;
}

bool reconcile_cas_decide(struct client *client, struct reconcile *reconcile,
                          struct reconcile_slot *slot, int votes_status)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    bool repairing = !reconcile->by_quorum;

    /* A repair requires the listed version. If no replica listed its value, that version may have
     * been discarded since, so the newest probed version is required instead. */
    if (repairing)
        slot->at_least = slot->listed != 0 ? slot->listed_version : entry->version;
    struct holders newest = holders_of(reconcile, slot, entry->version);
    struct holders listed = holders_of(reconcile, slot, slot->at_least);

    if (version_is_zero(entry->version)) {
        /* No replica has a record, so the key's bytes are unknown, and it cannot be settled. It is
         * absent if no version is required, or if a quorum may have purged that version (R7). */
        bool absent =
            version_is_zero(slot->at_least) || reconcile_is_chosen(reconcile, listed.purged);
        entry->have = 0;
        reconcile_finish(client, reconcile, slot, absent ? 0 : KHO_EUNAVAILABLE);
        return true;
    }

    /* A replica that has purged a tombstone counts like one that still has it (R7). */
    replica_mask_t purged = entry->state == WIRE_TOMBSTONE ? newest.purged : 0;
    if (version_compare(entry->version, slot->at_least) >= 0 &&
        reconcile_is_chosen(reconcile, newest.same | purged))
        return false;

    /* The newest version is not chosen or is too old, so it gets no targets. Its sources only
     * supply the key for settling. */
    entry->have = holders_reached(listed);
    if (repairing && KHO_MUTATION(repair_below_listed))
        entry->have = reconcile_active(reconcile);
    slot->sources = holders_reached(newest);
    slot->targets = 0;

    /* The newest version is usually a write in flight. A repair leaves it to its writer if every
     * replica has reached the required version. Without sources, reconcile_sources_exhausted()
     * probes again or gives the error, because it can tell a lost value from an absent replica. */
    if (repairing && (reconcile_active(reconcile) & (replica_mask_t)~entry->have) == 0)
        reconcile_finish(client, reconcile, slot, 0);
    else if (votes_status != 0 && slot->sources != 0)
        reconcile_finish(client, reconcile, slot, votes_status);
    else
        slot->must_settle = true;
    return true;
}

/* --- Settling --------------------------------------------------------------------------------- */

bool reconcile_cas_buffer_key(struct client *client, struct reconcile *reconcile,
                              struct reconcile_slot *slot, const struct record *record)
{
    slot->key = client_allocate(client, record->key_len);
    if (slot->key == NULL)
        return false;
    memcpy(slot->key, record->key, record->key_len);
    slot->key_len = record->key_len;
    /* The quorum read fetches the value, so the whole record counts towards the memory limit. */
    slot->len = (uint32_t)record_size(record);
    reconcile->buffered_bytes += slot->len;
    reconcile->read_bytes += slot->len;
    return true;
}

void reconcile_cas_stop(struct client *client, struct reconcile *reconcile)
{
    settle_stop(client, &reconcile->settle);
    client_release(client, reconcile->settle.keys);
    reconcile->settle.keys = NULL;
}

/* Handles the result of one key's quorum read. Finishes the key, or buffers the record if a repair
 * must copy it. Returns false if memory runs out. */
static bool settled_key_use(struct client *client, struct reconcile *reconcile,
                            struct reconcile_slot *slot, const struct settle_key *settled,
                            struct kho_now now)
{
    struct reconcile_entry *entry = reconcile_entry_of(reconcile, slot);
    const struct record *record = &settled->record;
    reconcile_release_record(client, reconcile, slot);
    slot->must_settle = false;

    if (settled->status != 0) {
        if (reconcile->settle_error == 0)
            reconcile->settle_error = settled->status;
        reconcile_finish(client, reconcile, slot, settled->status);
        return settled->status != -ENOMEM;
    }

    entry->version = record->version;
    if (version_is_zero(record->version)) {
        entry->state = WIRE_ABSENT;
        reconcile_finish(client, reconcile, slot, 0);
        return true;
    }

    struct holders holders = holders_of(reconcile, slot, record->version);
    entry->state = record_is_tombstone(record) ? WIRE_TOMBSTONE : WIRE_PRESENT;
    entry->have = holders_reached(holders);

    /* The settled version is chosen, so a repair may now copy it (R8.8). A target must have been
     * probed, because the copy carries its purge generation (R7). */
    slot->targets =
        reconcile->by_quorum ? 0 : slot->probed & (replica_mask_t) ~(entry->have | holders.newer);
    if (record_is_tombstone(record))
        reconcile_skip_purged(reconcile, slot);
    return reconcile_use_record(client, reconcile, slot, record, now);
}

static void settle_ended(struct client *client, struct settle *settle, struct kho_now now)
{
    struct reconcile *reconcile = settle->owner;
    const struct settle_key *settled = settle->keys;

    /* Settling continues across a change of the map, but the probes count only in their own epoch
     * (R5). */
    int status = client->map.epoch == reconcile->settle_epoch ? 0 : KHO_EEPOCHOLD;
    for (uint32_t i = 0; i < reconcile->window_size && status == 0; i++)
        if (reconcile->slots[i].key != NULL &&
            !settled_key_use(client, reconcile, &reconcile->slots[i], settled++, now))
            status = -ENOMEM;
    reconcile_cas_stop(client, reconcile);

    if (status != 0)
        reconcile_end(client, reconcile, status, now);
    else
        reconcile_write(client, reconcile, now);
}

bool reconcile_cas_settle(struct client *client, struct reconcile *reconcile, struct kho_now now)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < reconcile->window_size; i++)
        count += reconcile->slots[i].key != NULL;
    if (count == 0)
        return false;

    reconcile_set_phase(reconcile, RECONCILE_SETTLE);
    reconcile_renew_deadline(reconcile, now);
    struct settle_key *keys = client_allocate(client, (size_t)count * sizeof *keys);
    reconcile->settle_epoch = client->map.epoch;
    reconcile->settle = (struct settle){.collection = reconcile->collection,
                                        .keys = keys,
                                        .count = count,
                                        .deadline_ns = reconcile->deadline_ns,
                                        .end = settle_ended,
                                        .label = reconcile->label,
                                        .owner = reconcile};

    for (uint32_t i = 0, at = 0; i < reconcile->window_size && keys != NULL; i++) {
        const struct reconcile_slot *slot = &reconcile->slots[i];
        if (slot->key != NULL)
            keys[at++] = (struct settle_key){
                .key = slot->key, .key_len = slot->key_len, .at_least = slot->at_least};
    }

    if (keys == NULL || settle_start(client, &reconcile->settle, now) != 0)
        reconcile_end(client, reconcile, -ENOMEM, now);
    return true;
}
