/* repair_loss.c: records two kinds of data loss for the result of a repair.
 *
 * In the first, fewer than R - Q + 1 replicas of a partition are undamaged, so an acknowledged
 * record may have existed only on the damaged ones. In the second, no replica has the newest value
 * of a record.
 *
 * The repair then fails with KHO_EOVERLAP or KHO_EDAMAGED, because only an admin can decide that
 * the missing data will not come back (accept_loss). With that option, repair_discard.c discards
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
#include "client/lib/repair/repair_loss.h"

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

bool repair_note_loss(struct client *client, struct repair_unit *unit, bool too_many_damaged)
{
    struct repair *repair = unit->repair;
    KHO_ASSERT(unit->lost >= unit->lost_before);
    uint32_t lost = unit->lost - unit->lost_before;
    if (!too_many_damaged && lost == 0)
        return true;
    struct kho_loss *loss = loss_add(client, repair);
    if (loss == NULL) {
        repair_end(client, repair, -ENOMEM);
        return false;
    }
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
    return true;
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

int repair_note_rollback_losses(struct client *client, struct repair *repair)
{
    int count = 0;
    for (uint32_t i = 0; i < client->map.collection_count; i++) {
        struct map_collection collection;
        map_collection(&client->map, i, &collection);
        for (uint32_t p = 0; p < repair->partitions; p++) {
            struct map_placement placement =
                map_previous_placement(&client->map, p, collection.replicas);
            uint32_t damaged = rollback_loss(repair, placement, p);
            if (damaged == 0)
                continue;
            struct kho_loss *loss = loss_add(client, repair);
            if (loss == NULL)
                return -ENOMEM;
            *loss = (struct kho_loss){
                .partition = p, .replicas = placement.count, .replicas_damaged = damaged};
            memcpy(loss->collection, collection.name, sizeof loss->collection);
            count++;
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
