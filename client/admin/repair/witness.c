/* witness.c: advances the nodes' witnesses (witness.h, R16). A round has two phases:
 *   STAMP    Every reachable shard durably stores the current epoch as its stamp.
 *   WITNESS  Commit a map with that epoch as the witness of each node whose shards all did so.
 *
 * Only the admin that began an epoch may stamp in it. Otherwise a second admin with a replayed map
 * could give a rolled-back shard the stamp that it has lost. Unless a purge has just raised the
 * epoch, a trial round therefore comes first. Its STAMP only shows which shards can still write,
 * and its map only raises the epoch.
 *
 * An advance happens before a purge, after a rebalance or a reported rollback, once per
 * KHO_WITNESS_INTERVAL_MS, and if the reachable nodes are not those of the latest round. The map
 * and the damage markers thus show what is due, so the schedule survives restarts and is shared by
 * all admins.
 *
 * A round that fails changes no witness, and does not fail the repair. The next repair tries again.
 * tests/model/rollback.c shows why each step is needed. */
#include "client/admin/repair/witness.h"

#include <internal/base/quantities.h>

/* The least time between two periodic advances by one repair. Two admins that reach different nodes
 * would otherwise keep restarting each other's passes. */
#define WITNESS_PAUSE_NS (600000 * MS_NS)

void witness_stop(struct client *client, struct repair *repair)
{
    for (uint32_t i = 0; repair->witness != NULL && i < repair->witness->request_count; i++)
        request_drop(client, &repair->witness->requests[i]);
    client_release(client, repair->witness);
    repair->witness = NULL;
}

static bool is_member(const struct map *map, uint32_t index)
{
    struct map_node node;
    map_node(map, index, &node);
    return node.state != MAP_NODE_OUT;
}

/* Returns true if a node has a marker like that of a reported rollback, which covers a whole shard,
 * and its witness would not reveal the loss of that marker. */
static bool rollback_is_unwitnessed(const struct client *client, const struct repair *repair)
{
    for (uint32_t i = 0; i < repair->node_count; i++)
        for (uint32_t k = 0; k < repair->nodes[i].marker_count; k++) {
            const struct wire_marker *marker = &repair->nodes[i].markers[k].reported;
            if (marker->kind == WIRE_MARKER_CORRUPTION &&
                marker->partitions >= repair->partitions / client->endpoints[i]->shards &&
                marker->epoch >= map_node_witness(&client->map, i))
                return true;
        }
    return false;
}

bool witness_is_due(const struct client *client, const struct repair *repair, struct kho_now now)
{
    const struct map *map = &client->map;
    KHO_ASSERT(repair->node_count == map->node_count);

    /* A round commits maps, so it needs the authority, and no competing map of this epoch. A
     * rolled-back authority refuses requests for records, but still handles maps. */
    int authority_status = map_in_etcd(map) ? 0 : repair->skip_reasons[map->authority];
    if (repair->map_conflict || (authority_status != 0 && authority_status != KHO_EROLLEDBACK))
        return false;

    /* A reported rollback does not wait for the schedule (R16.3). It gets one try per pass, because
     * a failed round would otherwise repeat for ever. */
    if (!repair->witness_tried && rollback_is_unwitnessed(client, repair) &&
        !KHO_MUTATION(rollback_unwitnessed))
        return true;

    /* A time far in the future comes from a wrong clock, and must not postpone the next round. */
    uint64_t latest = map_latest_witness(map);
    bool due = now.wall_ms >= map->witnessed_ms + KHO_WITNESS_INTERVAL_MS ||
               now.wall_ms + KHO_WITNESS_INTERVAL_MS < map->witnessed_ms;

    /* A node that has failed or returned since the latest round also makes an advance due
     * (R16.3). */
    for (uint32_t i = 0; i < map->node_count; i++) {
        bool reachable = repair->skip_reasons[i] == 0;
        due |= is_member(map, i) && reachable != (map_node_witness(map, i) == latest);
    }

    return due && now.mono_ns >= repair->next_witness_ns;
}

/* --- Committing the witnesses ----------------------------------------------------------------- */

int witness_edit(struct client *client, struct map_update *change, struct map_update_parts *parts)
{
    const struct repair *repair = change->owner;
    const struct witness *witness = repair->witness;
    if (client->map.hash != witness->map_hash)
        return KHO_EEPOCHOLD; /* a node may have another data directory by now */

    /* Routine maps such as this one keep the time of the latest other change (map.h). */
    parts->parts.configured_ms = client->map.configured_ms;
    if (witness->trial)
        return 0;
    for (uint32_t i = 0; i < parts->parts.node_count; i++)
        if (witness->stamped[i])
            parts->nodes[i].witness = client->map.epoch;
    parts->parts.witnessed_ms = change->now.wall_ms;
    return 0;
}

bool witness_is_complete(const struct map *map, const struct witness *witness)
{
    for (uint32_t i = 0; i < map->node_count; i++)
        if (is_member(map, i) && map_node_witness(map, i) != witness->epoch)
            return false;
    return true;
}

/* --- Stamping --------------------------------------------------------------------------------- */

/* A node that could not store its stamp may still serve reads, but cannot store the map either, and
 * would drop out. */
bool witness_may_commit(const struct map *map, const struct repair *repair)
{
    uint32_t stamped = 0, missing = 0, replicas = map->previous_width;
    bool drops_out = false;
    for (uint32_t i = 0; i < map->node_count; i++) {
        bool misses = !repair->witness->stamped[i] && is_member(map, i);
        stamped += repair->witness->stamped[i];
        missing += misses;
        drops_out |= misses && repair->skip_reasons[i] == 0;
    }

    /* The collection with the fewest replicas is the first to lose its quorum. */
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);
        replicas = (uint32_t)kho_min(replicas, collection.replicas);
    }

    /* A majority must have the stamp (R16.1). If the new map makes a serving node drop out, a
     * quorum must remain even if all missing nodes are replicas of one partition. */
    return stamped > missing && (!drops_out || missing <= replicas - quorum_of(replicas));
}

int witness_stamp_ended(struct repair *repair, const struct request *request, int status)
{
    repair->witness->stamped[request->user_data] &= status == 0;
    return status == KHO_EEPOCHOLD ? status : repair_await_requests(repair);
}

static int stamp_node(struct client *client, struct repair *repair, uint32_t node,
                      struct kho_now now)
{
    struct witness *witness = repair->witness;
    for (uint32_t shard = 0; shard < client->endpoints[node]->shards; shard++) {
        struct request *request = &witness->requests[witness->request_count++];
        *request = (struct request){
            .type = WIRE_STAMP, .count = witness->trial ? 0 : 1, .user_data = node};
        if (repair_send(client, repair, request, node, shard, now) != 0)
            return -ENOMEM;
    }
    return 0;
}

int witness_stamp(struct client *client, struct repair *repair, bool own_epoch, struct kho_now now)
{
    KHO_ASSERT(repair->witness == NULL);
    size_t shards = 0;
    for (uint32_t i = 0; i < client->map.node_count; i++)
        shards += client->endpoints[i]->shards;

    repair->witness_tried = true;
    repair->next_witness_ns = now.mono_ns + WITNESS_PAUSE_NS;

    struct witness *witness = repair->witness =
        client_allocate_zeroed(client, sizeof *witness + shards * sizeof(struct request));
    if (witness == NULL)
        return -ENOMEM;
    witness->trial = !own_epoch;
    witness->epoch = client->map.epoch;
    witness->map_hash = client->map.hash;

    /* A node counts as stamped until one of its shards fails (witness_stamp_ended()). */
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        witness->stamped[i] = repair->skip_reasons[i] == 0 && is_member(&client->map, i);
        if (witness->stamped[i] && stamp_node(client, repair, i, now) != 0)
            return -ENOMEM;
    }
    return repair_await_requests(repair);
}
