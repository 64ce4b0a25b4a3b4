/* map_force.c: the phases of a map update that no authority node can commit (see map_update.c).
 *
 * If the authority has lost its map because its data directory was reinitialised, no
 * compare-and-swap is possible. `lost_authority` then names that node, and the edit chooses a new
 * authority. The map is then forced: it is sent to the nodes before it is committed, and becomes
 * committed by reaching a majority of them. The phases are:
 *
 * - GATHER requests the maps of all other nodes.
 * - SPREAD pushes the proposal to all nodes except the new authority. It succeeds if the nodes that
 *   stored it (the holders) and the new authority together are a majority.
 * - HAND_OVER gives the map to the new authority, which can commit further maps only from then on.
 * - The new authority commits one more epoch, which is called sealing the forced map. Unlike the
 *   forced map, this next map is marked as committed (map.h). It also replaces any other map with
 *   the forced map's epoch that the old authority or another admin left behind.
 *
 * Two admins who force a map at the same time may each reach some nodes, and a node refuses a
 * second map of the same epoch. At most one of the maps reaches a majority, so at most one is
 * committed, and possibly neither. Reinitialised nodes are not counted, because they hold no map.
 * Nor are nodes that an admin declares lost (`lost_names`).
 *
 * The update also goes to GATHER if the authority holds a different map with our epoch (KHO_EMAP).
 * Either map may already be committed if its holders and the nodes that did not respond together
 * are a majority. The next action depends on which maps meet that condition:
 *
 * - Only the other map: the client adopts it.
 * - Only ours, or neither: the client spreads a map with a higher epoch.
 * - Both: the update waits for the nodes that did not respond. */
#include "client/lib/map/map_force.h"

#include "client/lib/map/map_update_internal.h"

void map_force_nodes_free(struct client *client, struct map_update *update)
{
    for (uint32_t i = 0; update->nodes != NULL && i < update->node_count; i++) {
        if (update->nodes[i].in_flight)
            request_drop(client, &update->nodes[i].request);
        client_release(client, update->nodes[i].bytes);
    }
    client_release(client, update->nodes);
    update->nodes = NULL;
    update->node_count = update->waiting = 0;
}

bool map_force_needed(const struct client *client, const struct map_update *update)
{
    return !map_in_etcd(&client->map) &&
           ((update->lost_authority >= 0 && !update->sealing) || update->map_conflict);
}

/* Returns the index in the current map of the proposed map's authority. */
static int map_force_new_authority(const struct client *client, const struct map_update *update)
{
    struct map map = map_update_proposal(update);
    struct map_node node;
    map_node(&map, map.authority, &node);
    return map_node_by_name(&client->map, node.name);
}

/* Installs the committed forced map, and asks its authority to commit one more epoch. */
static void map_force_seal(struct client *client, struct map_update *update, struct kho_now now)
{
    int rc = routing_map_install(client, update->body + WIRE_MAP_PUSH_HEADER,
                                 update->body_len - WIRE_MAP_PUSH_HEADER, now);
    if (rc >= 0 && !map_update_is_current(client, update)) {
        map_update_distribute(client, update, now); /* a newer map has arrived */
        return;
    }

    update->sealing = true;
    if (rc >= 0)
        rc = map_update_propose_raise(client, update, now);
    if (rc == 0)
        rc = map_update_commit(client, update, now);
    if (rc != 0)
        map_update_end(client, update, rc, now);
}

static void map_force_handed_over(struct client *client, struct request *request, int status,
                                  struct kho_now now)
{
    struct map_update *update = request->owner;
    update->in_flight = false;
    if (status != 0)
        map_update_retry(client, update, status, now);
    /* The update was forced because of two conflicting maps of one epoch. The new map is newer than
     * both, so it need not be sealed with a further epoch. */
    else if (update->map_conflict)
        map_update_committed(client, update, now);
    else
        map_force_seal(client, update, now);
}

static void map_force_hand_over(struct client *client, struct map_update *update,
                                struct kho_now now)
{
    map_update_set_phase(update, MAP_UPDATE_HAND_OVER);
    map_push_stop(client, &update->push);
    update->body[16] = 0; /* push it as a committed map, without compare-and-swap */

    update->request = (struct request){
        .type = WIRE_MAP_PUSH,
        .count = 1,
        .body = update->body,
        .body_len = update->body_len,
        .deadline_ns = now.mono_ns + REQUEST_TIMEOUT_NS,
        .stall_ns = REQUEST_TIMEOUT_NS,
        .end = map_force_handed_over,
        .owner = update,
    };

    int rc = request_send(client, &update->request,
                          (uint32_t)map_force_new_authority(client, update), 0, now);
    update->in_flight = rc == 0;
    if (rc != 0)
        map_update_end(client, update, rc, now);
}

/* Handles a node's response to a forced map. After the last one, hands the map to the new authority
 * if that node and those that stored the map are a majority, and retries otherwise. Lost nodes are
 * not counted. A reinitialised node counts as lost, because it has no map, and accepts none until a
 * map names its new incarnation. */
static void map_force_spread_responded(struct client *client, struct map_push *push,
                                       struct kho_now now)
{
    struct map_update *update = push->owner;

    /* The push has left out the new authority, so it is added to the voters and the holders. */
    uint32_t voters = push->target_count + 1;
    if (push->waiting > 0)
        return;
    if (client->map.hash != update->gathering.hash && !map_update_is_current(client, update)) {
        map_update_retry(client, update, 0, now); /* the nodes may have other indices by now */
        return;
    }

    for (uint32_t i = 0; i < push->node_count; i++)
        voters -= push->nodes[i].sent &&
                  map_update_node_lost(client, update, i, push->nodes[i].status, now);
    if (2 * (push->holders + 1) > voters)
        map_force_hand_over(client, update, now);
    else
        map_update_retry(client, update, push->error, now);
}

static void map_force_spread(struct client *client, struct map_update *update, struct kho_now now)
{
    struct map map = map_update_proposal(update);
    int new_authority = map_force_new_authority(client, update);
    map_force_nodes_free(client, update);
    map_update_set_phase(update, MAP_UPDATE_SPREAD);
    if (new_authority < 0) {
        map_update_end(client, update, KHO_EMAP, now);
        return;
    }

    update->push.deadline_ns = now.mono_ns + REQUEST_TIMEOUT_NS;
    update->push.callback = map_force_spread_responded;
    update->push.owner = update;

    /* From here on, nodes may hold the proposal even if the update fails. */
    update->in_doubt = true;
    const struct map_push_exceptions except = {.lost_authority = update->lost_authority,
                                               .new_authority = new_authority};
    if (map_push_start_except(client, &update->push, &map, except, now) != 0)
        map_update_end(client, update, -ENOMEM, now);
    else if (update->push.waiting == 0)
        /* The new authority is the only node left, so no response will arrive. */
        map_force_spread_responded(client, &update->push, now);
}

/* Among the maps that have our epoch but differ from ours, finds the one that most nodes hold.
 * Returns one of those nodes, or NULL, and stores their number in *ret_holders. */
static const struct map_update_node *map_force_competitor(const struct map_update *update,
                                                          uint32_t *ret_holders)
{
    const struct map_update_node *competitor = NULL;
    *ret_holders = 0;
    for (uint32_t i = 0; i < update->node_count; i++) {
        uint32_t holders = 0;
        if (update->nodes[i].bytes == NULL)
            continue;
        for (uint32_t k = 0; k < update->node_count; k++)
            holders +=
                update->nodes[k].bytes != NULL && update->nodes[k].hash == update->nodes[i].hash;
        if (holders > *ret_holders) {
            *ret_holders = holders;
            competitor = &update->nodes[i];
        }
    }
    return competitor;
}

/* Chooses the next action once GATHER has ended, by the rules at the top of this file. */
static void map_force_gathered(struct client *client, struct map_update *update, struct kho_now now)
{
    uint32_t voters_total = 0, silent = 0, ours = 0, competitor_holders;
    if (client->map.epoch != update->gathering.epoch ||
        client->map.hash != update->gathering.hash) {
        map_update_retry(client, update, 0, now); /* the current map has changed */
        return;
    }

    /* A node without `update` was not asked, because it is the lost authority or is out. */
    for (uint32_t i = 0; i < update->node_count; i++) {
        const struct map_update_node *node = &update->nodes[i];
        if (node->update == NULL || node->lost)
            continue;
        voters_total++;
        silent += !node->responded;
        ours +=
            node->responded && node->hash == client->map.hash && node->epoch == client->map.epoch;
    }

    /* A node that has not responded may hold either map, so it counts for both. */
    const struct map_update_node *competitor = map_force_competitor(update, &competitor_holders);
    bool competitor_may_be_committed =
        competitor != NULL && 2 * (competitor_holders + silent) > voters_total;
    bool ours_may_be_committed = 2 * (ours + silent) > voters_total;

    /* The nodes are split between our map and another of the same epoch, and neither map can reach
     * a majority. If our map is the proposal itself, propose a successor, which is newer than both.
     * Otherwise the proposal is already such a successor. */
    if (competitor != NULL && !competitor_may_be_committed && !ours_may_be_committed &&
        map_update_is_current(client, update)) {
        int rc = map_update_propose_raise(client, update, now);
        if (rc != 0) {
            map_update_end(client, update, rc, now);
            return;
        }
    }

    if (!competitor_may_be_committed) {
        map_force_spread(client, update, now);
    } else if (ours_may_be_committed) {
        map_update_retry(client, update, KHO_EUNAVAILABLE, now);
    } else {
        int rc = routing_map_adopt(client, competitor->bytes, competitor->len, now);
        map_update_retry(client, update, rc < 0 ? rc : 0, now);
    }
}

static void map_force_map_frame(struct client *client, struct request *request,
                                const struct wire_header *header, const uint8_t *body, size_t len,
                                struct kho_now now)
{
    struct map_update_node *node = request->owner;
    struct map_update *update = node->update;
    struct map map;

    /* A node without a map has responded, but holds neither ours nor a competitor. */
    if (header->count == 0) {
        node->responded = true;
        return;
    }

    /* A node with an invalid map counts as silent. An older map is never adopted, so its signature
     * does not matter. */
    if (map_decode(body, len, &map) != 0 || !kho_id_equal(&map.cluster, &client->map.cluster) ||
        (map.epoch >= client->map.epoch && routing_map_verify(client, &map) != 0))
        return;
    node->responded = true;
    node->epoch = map.epoch;
    node->hash = map.hash;

    /* Our own proposal is not installed, because it may not be committed. A competitor with our
     * epoch is saved, because the client may have to adopt it. */
    bool proposed = map.epoch == update->proposed_epoch && map.hash == update->hash;
    if (map.epoch > client->map.epoch && !proposed) {
        /* map_force_gathered() notices the new map. */
        (void)routing_map_install(client, body, len, now);
    } else if (map.epoch == client->map.epoch && map.hash != client->map.hash &&
               node->bytes == NULL) {
        node->bytes = client_allocate(client, len);
        node->len = (uint32_t)len;
        if (node->bytes != NULL)
            memcpy(node->bytes, body, len);

        /* If the competitor cannot be saved, its node counts as silent, and so for both maps. */
        node->responded = node->bytes != NULL;
    }
}

static void map_force_map_ended(struct client *client, struct request *request, int status,
                                struct kho_now now)
{
    struct map_update_node *node = request->owner;
    struct map_update *update = node->update;
    node->in_flight = false;
    node->responded &= status == 0;
    node->lost =
        map_update_node_lost(client, update, (uint32_t)(node - update->nodes), status, now);
    if (--update->waiting == 0)
        map_force_gathered(client, update, now);
}

int map_force_gather(struct client *client, struct map_update *update, struct kho_now now)
{
    const struct map *map = &client->map;
    map_force_nodes_free(client, update);
    map_update_set_phase(update, MAP_UPDATE_GATHER);

    update->nodes = client_allocate_zeroed(client, map->node_count * sizeof *update->nodes);
    if (update->nodes == NULL)
        return -ENOMEM;
    update->node_count = map->node_count;
    update->gathering.epoch = map->epoch;
    update->gathering.hash = map->hash;

    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        struct map_update_node *to = &update->nodes[i];
        map_node(map, i, &node);
        if ((int)i == update->lost_authority || node.state == MAP_NODE_OUT)
            continue;

        to->update = update;
        to->request = (struct request){
            .type = WIRE_MAP,
            .deadline_ns = now.mono_ns + REQUEST_TIMEOUT_NS,
            .stall_ns = REQUEST_TIMEOUT_NS,
            .frame = map_force_map_frame,
            .end = map_force_map_ended,
            .owner = to,
        };
        int rc = request_send(client, &to->request, i, 0, now);
        if (rc != 0)
            return rc;
        to->in_flight = true;
        update->waiting++;
    }

    /* If there was no node to ask, no response will end the phase. */
    if (update->waiting == 0)
        map_force_gathered(client, update, now);
    return 0;
}
