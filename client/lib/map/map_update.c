/* map_update.c: owns one update of the cluster map, from the edit to its distribution. That
 * includes the retries of a failed commit, whether the map authority is a node or etcd.
 *
 * The edit derives the next map, with the next epoch, from the current one. In the COMMIT phase,
 * that proposal goes to the map authority, which accepts it only if it still holds the map from
 * which the proposal was derived (compare-and-swap). If etcd is the authority (map.h), each attempt
 * to commit is one exchange with etcd (etcd_cas.h). In the DISTRIBUTE phase, the map is current in
 * this client and is pushed to all nodes. The update is complete when a majority has this map or a
 * successor of it, and the other nodes have had a grace period.
 *
 * map_update_retry() handles a failed attempt for both kinds of authority. If two admins race, the
 * loser receives the winner's map with KHO_EEPOCHOLD and edits again. If the authority is
 * unreachable or its response is lost, the same proposal is tried again after a pause, at most
 * until the deadline. If the authority had already accepted it, the retry finds that proposal or a
 * newer map there.
 *
 * The rest of this comment applies only if the authority is a node. If that node has an older map
 * than ours, it is sent our map first.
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
#include "client/lib/map/map_update.h"

#include "client/lib/map/map_draft.h"
#include "client/lib/map/relay.h"

#define MAP_UPDATE_TRIES 16u
/* The most attempts if the node at the authority's address has an unexpected incarnation. */
#define MAP_UPDATE_INCARNATION_TRIES 5u
#define MAP_UPDATE_PAUSE_NS          (200 * CLIENT_MS_NS)
#define MAP_UPDATE_REQUEST_NS        (3000 * CLIENT_MS_NS)
/* The pause after KHO_EBUSY. A node stores one map at a time, which takes a few disk writes. */
#define MAP_UPDATE_BUSY_NS (20 * CLIENT_MS_NS)
/* How often to check whether enough nodes have connected for the map to be signed. */
#define MAP_UPDATE_CONNECT_NS (5 * CLIENT_MS_NS)
/* How long to wait for the remaining nodes once a majority has the map. */
#define MAP_UPDATE_GRACE_NS (500 * CLIENT_MS_NS)

/* For each phase, a bit mask of the phases that may follow it. */
static const uint8_t map_update_transitions[] = {
    [MAP_UPDATE_IDLE] = 1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_COMMIT | 1u << MAP_UPDATE_GATHER |
                        1u << MAP_UPDATE_DISTRIBUTE,
    [MAP_UPDATE_PAUSE] = 1u << MAP_UPDATE_COMMIT | 1u << MAP_UPDATE_GATHER |
                         1u << MAP_UPDATE_DISTRIBUTE | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_COMMIT] =
        1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_DISTRIBUTE | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_GATHER] = 1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_SPREAD | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_SPREAD] =
        1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_HAND_OVER | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_HAND_OVER] = 1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_COMMIT |
                             1u << MAP_UPDATE_DISTRIBUTE | 1u << MAP_UPDATE_IDLE,
    [MAP_UPDATE_DISTRIBUTE] =
        1u << MAP_UPDATE_PAUSE | 1u << MAP_UPDATE_IDLE | 1u << MAP_UPDATE_DISTRIBUTE,
};

static void map_update_set_phase(struct map_update *update, enum map_update_phase to)
{
    KHO_ASSERT((map_update_transitions[update->phase] & (1u << to)) != 0);
    update->phase = to;
}

static void map_update_wake_at(struct client *client, struct map_update *update, uint64_t mono_ns)
{
    update->wake_ns = kho_min(update->deadline_ns, mono_ns);
    update->wake(client, update);
}

static void map_update_nodes_free(struct client *client, struct map_update *update)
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

void map_update_stop(struct client *client, struct map_update *update)
{
    if (update->in_flight)
        request_drop(client, &update->request);
    update->in_flight = false;
    etcd_cas_stop(&update->cas);
    map_push_stop(client, &update->push);
    map_update_nodes_free(client, update);
    client_release(client, update->body);
    update->body = NULL;
    update->phase = MAP_UPDATE_IDLE;
    update->wake_ns = CLIENT_NEVER;
}

static void map_update_end(struct client *client, struct map_update *update, int status,
                           struct kho_now now)
{
    map_update_stop(client, update);
    update->end(client, update, status, now);
}

/* --- The next map ----------------------------------------------------------------------------- */

int map_update_check_authority(struct client *client, uint32_t node, struct kho_now now)
{
    const struct session *session = routing_session(client, node, 0, now);
    return session != NULL && session->state == SESSION_UP ? 0 : KHO_EUNAVAILABLE;
}

int map_update_raise_epoch(struct client *client, struct map_update *update,
                           struct map_update_parts *parts)
{
    (void)client;
    (void)update;
    (void)parts;
    return 0;
}

int map_update_preview(struct client *client, struct map_update *update, struct kho_now now)
{
    struct map_update_parts *parts;
    int rc = map_draft_create(client, update, &parts, now);
    map_draft_destroy(client, parts);
    return rc;
}

static bool map_update_needs_force(const struct client *client, const struct map_update *update);

/* Builds the proposal from the current map. */
static int map_update_propose(struct client *client, struct map_update *update, struct kho_now now)
{
    struct map_update_parts *parts;
    if (map_is_signed(&client->map) && !signing_is_admin(client))
        return KHO_EDENIED;
    int rc = map_draft_create(client, update, &parts, now);
    if (rc != 0)
        return rc;
    if (map_update_needs_force(client, update))
        parts->parts.term = (uint32_t)parts->parts.epoch;
    rc = map_draft_encode(client, update, parts, now);
    if (rc == 0) {
        /* The edit still had something to change, so no earlier proposal has taken effect. */
        update->proposed_epoch = client->map.epoch + 1;
        update->in_doubt = false;
        update->already_applied_epoch = 0;
    }
    map_draft_destroy(client, parts);
    return rc;
}

/* Makes a proposal that changes nothing but the epoch. */
static int map_update_propose_raise(struct client *client, struct map_update *update,
                                    struct kho_now now)
{
    map_update_edit_fn edit = update->edit;
    update->edit = map_update_raise_epoch;
    int rc = map_update_propose(client, update, now);
    update->edit = edit;
    return rc;
}

/* Returns true if the latest proposal is the current map. */
static bool map_update_is_current(const struct client *client, const struct map_update *update)
{
    return update->body != NULL && client->map.hash == update->hash &&
           client->map.epoch == update->proposed_epoch;
}

/* --- Distributing ----------------------------------------------------------------------------- */

static void map_update_retry(struct client *client, struct map_update *update, int cause,
                             struct kho_now now);
static int map_update_commit(struct client *client, struct map_update *update, struct kho_now now);

/* Returns true if a data directory without a map now responds at the node's address. Whatever map
 * the node held is gone. */
static bool map_update_node_reinitialised(struct client *client, uint32_t index, struct kho_now now)
{
    if (index >= client->endpoint_count)
        return false;
    const struct session *session = routing_session(client, index, 0, now);
    return session != NULL && session->hello_known && session->error == KHO_EINCARNATION &&
           kho_id_is_zero(&session->hello.cluster);
}

/* Returns true if `name` is in the comma-separated list `names`, which may be NULL. */
static bool name_list_contains(const char *names, const char *name)
{
    size_t len = strlen(name);
    for (const char *at = names; at != NULL; at = strchr(at, ',')) {
        at += *at == ',';
        if (strncmp(at, name, len) == 0 && (at[len] == ',' || at[len] == '\0'))
            return true;
    }
    return false;
}

/* Returns true if a node whose request ended with `status` is left out when a majority is counted.
 * That is the case if it was reinitialised, or if an admin has declared it permanently lost and it
 * is indeed unreachable or replaced by another node. */
static bool map_update_node_lost(struct client *client, const struct map_update *update,
                                 uint32_t index, int status, struct kho_now now)
{
    struct map_node node;
    if (status == 0 || index >= client->map.node_count)
        return false;
    if (map_update_node_reinitialised(client, index, now))
        return true;
    if (status != KHO_EUNAVAILABLE && status != KHO_EDEADLINE && status != KHO_EINCARNATION &&
        status != KHO_ECLUSTER)
        return false;
    map_node(&client->map, index, &node);
    return (int)index == update->lost_authority ||
           name_list_contains(update->lost_names, node.name);
}

/* Returns true if the current map is certainly a successor of the pushed map, and so contains the
 * change. While one authority commits all maps, each is derived from the one before (R5). It
 * returns false in these uncertain cases:
 *
 * - The authority has changed. A regular handover cannot be told from a forced one.
 * - Nodes hold two different maps of one epoch.
 * - The edit returned -EALREADY. The change was then made by an earlier update, and a newer map may
 *   have undone it. */
static bool map_update_has_successor(const struct client *client, const struct map_update *update)
{
    const struct map_push *push = &update->push;
    const struct map *next = &client->map;
    struct map ours;
    struct map_node authority, next_authority;
    if (next->epoch <= push->epoch || update->already_applied_epoch != 0 || map_push_conflict(push))
        return false;
    int rc =
        map_decode(push->body + WIRE_MAP_PUSH_HEADER, push->body_len - WIRE_MAP_PUSH_HEADER, &ours);
    KHO_ASSERT(rc == 0);
    map_node(&ours, ours.authority, &authority);
    map_node(next, next->authority, &next_authority);
    return ours.etcd_id == next->etcd_id && ours.etcd_since == next->etcd_since &&
           (map_in_etcd(&ours) ||
            kho_id_equal(&authority.incarnation, &next_authority.incarnation));
}

/* A newer map has replaced the pushed one and may lack the change, so the edit runs again to
 * check. */
static void map_update_recheck(struct client *client, struct map_update *update, struct kho_now now)
{
    update->in_doubt |= update->already_applied_epoch == 0;
    map_update_retry(client, update, 0, now);
}

static void map_update_distribute_responded(struct client *client, struct map_push *push,
                                            struct kho_now now)
{
    struct map_update *update = push->owner;
    bool has_successor = map_update_has_successor(client, update);
    bool newer = client->map.epoch > push->epoch || map_push_has_status(push, KHO_EEPOCHOLD);
    uint32_t holders = push->holders;
    for (uint32_t i = 0; has_successor && i < push->node_count; i++)
        holders += push->nodes[i].ended && push->nodes[i].status == KHO_EEPOCHOLD;
    uint32_t voters = push->target_count;
    bool has_lost_nodes = update->lost_authority >= 0 || update->lost_names != NULL;
    for (uint32_t i = 0; has_lost_nodes && i < push->node_count; i++)
        voters -= push->nodes[i].ended &&
                  map_update_node_lost(client, update, i, push->nodes[i].status, now);
    update->has_majority = 2 * holders > voters;
    if (update->has_majority && push->epoch == client->undistributed_epoch)
        client->undistributed_epoch = 0;
    update->busy =
        push->waiting == 0 && !update->has_majority && map_push_has_status(push, KHO_EBUSY);
    if (push->waiting == 0 && !update->has_majority && newer && !has_successor)
        map_update_recheck(client, update, now);
    else if (update->busy)
        map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_BUSY_NS);
    else if (push->waiting == 0)
        map_update_end(client, update, update->has_majority ? 0 : KHO_EUNAVAILABLE, now);
    else if (update->has_majority)
        map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_GRACE_NS);
}

/* Pushes the current map, which contains the committed change, to all nodes. */
static void map_update_distribute(struct client *client, struct map_update *update,
                                  struct kho_now now)
{
    map_update_set_phase(update, MAP_UPDATE_DISTRIBUTE);
    update->has_majority = update->busy = update->authority_unreachable = false;
    client->undistributed_epoch = client->map.epoch;
    update->push.deadline_ns = update->deadline_ns;
    update->push.callback = map_update_distribute_responded;
    /* With `committed`, the push does not withhold a forced map from its authority. That is also
     * needed if the admin has declared nodes lost, because the push would count those nodes when it
     * looks for a majority. */
    update->push.committed = map_update_is_current(client, update) || update->lost_names != NULL;
    update->push.owner = update;
    map_update_wake_at(client, update, update->deadline_ns);
    if (map_push_start(client, &update->push, &client->map, -1, -1, now) != 0)
        map_update_end(client, update, -ENOMEM, now);
}

static void map_update_committed(struct client *client, struct map_update *update,
                                 struct kho_now now)
{
    if (!map_update_is_current(client, update)) {
        int rc = routing_map_install(client, update->body + WIRE_MAP_PUSH_HEADER,
                                     update->body_len - WIRE_MAP_PUSH_HEADER, now);
        if (rc < 0) {
            map_update_end(client, update, rc, now);
            return;
        }
    }
    map_update_distribute(client, update, now);
}

/* --- Forcing a map without an authority ------------------------------------------------------- */

/* Returns true if no authority can commit the update, so that it must be forced. See the top of
 * this file. */
static bool map_update_needs_force(const struct client *client, const struct map_update *update)
{
    return !map_in_etcd(&client->map) &&
           ((update->lost_authority >= 0 && !update->sealing) || update->map_conflict);
}

/* Returns the decoded view of the proposed map. */
static struct map map_update_proposal(const struct map_update *update)
{
    KHO_ASSERT(update->body != NULL);
    struct map map;
    int rc = map_decode(update->body + WIRE_MAP_PUSH_HEADER,
                        update->body_len - WIRE_MAP_PUSH_HEADER, &map);
    KHO_ASSERT(rc == 0);
    return map;
}

/* Returns the index in the current map of the proposed map's authority. */
static int map_update_new_authority(const struct client *client, const struct map_update *update)
{
    struct map map = map_update_proposal(update);
    struct map_node node;
    map_node(&map, map.authority, &node);
    return map_node_by_name(&client->map, node.name);
}

/* Installs the committed forced map, and has its authority commit the next epoch. */
static void map_update_seal(struct client *client, struct map_update *update, struct kho_now now)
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

static void map_update_handed_over(struct client *client, struct request *request, int status,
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
        map_update_seal(client, update, now);
}

static void map_update_hand_over(struct client *client, struct map_update *update,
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
        .deadline_ns = kho_min(update->deadline_ns, now.mono_ns + MAP_UPDATE_REQUEST_NS),
        .end = map_update_handed_over,
        .owner = update,
    };
    int rc = request_send(client, &update->request,
                          (uint32_t)map_update_new_authority(client, update), 0, now);
    update->in_flight = rc == 0;
    if (rc != 0)
        map_update_end(client, update, rc, now);
}

/* After the last response of the SPREAD phase, moves on to HAND_OVER if the holders and the new
 * authority together are a majority, and retries otherwise. Lost nodes are not counted. A
 * reinitialised node is one of them, because it holds no map and accepts none until a map names its
 * new incarnation. */
static void map_update_spread_responded(struct client *client, struct map_push *push,
                                        struct kho_now now)
{
    struct map_update *update = push->owner;
    uint32_t voters = push->target_count + 1;
    if (push->waiting > 0)
        return;
    for (uint32_t i = 0; i < push->node_count; i++)
        voters -= push->nodes[i].sent &&
                  map_update_node_lost(client, update, i, push->nodes[i].status, now);
    if (2 * (push->holders + 1) > voters)
        map_update_hand_over(client, update, now);
    else
        map_update_retry(client, update, push->error, now);
}

static void map_update_spread(struct client *client, struct map_update *update, struct kho_now now)
{
    struct map map = map_update_proposal(update);
    int new_authority = map_update_new_authority(client, update);
    map_update_nodes_free(client, update);
    map_update_set_phase(update, MAP_UPDATE_SPREAD);
    if (new_authority < 0) {
        map_update_end(client, update, KHO_EMAP, now);
        return;
    }
    update->push.deadline_ns = kho_min(update->deadline_ns, now.mono_ns + MAP_UPDATE_REQUEST_NS);
    update->push.callback = map_update_spread_responded;
    update->push.owner = update;
    update->in_doubt = true;
    if (map_push_start(client, &update->push, &map, update->lost_authority, new_authority, now) !=
        0)
        map_update_end(client, update, -ENOMEM, now);
    else if (update->push.waiting == 0)
        /* The new authority is the only node left, so no response will arrive. */
        map_update_spread_responded(client, &update->push, now);
}

/* Finds the most widely held map that has our epoch but differs from ours. Returns one of its
 * holders, or NULL, and stores their number in *ret_holders. */
static const struct map_update_node *map_update_rival(const struct map_update *update,
                                                      uint32_t *ret_holders)
{
    const struct map_update_node *rival = NULL;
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
            rival = &update->nodes[i];
        }
    }
    return rival;
}

/* Chooses the next action once GATHER has ended, by the rules at the top of this file. */
static void map_update_gathered(struct client *client, struct map_update *update,
                                struct kho_now now)
{
    uint32_t voters_total = 0, silent = 0, ours = 0, rival_holders;
    if (client->map.epoch != update->gathering.epoch ||
        client->map.hash != update->gathering.hash) {
        map_update_retry(client, update, 0, now); /* the current map has changed */
        return;
    }
    for (uint32_t i = 0; i < update->node_count; i++) {
        const struct map_update_node *node = &update->nodes[i];
        if (node->update == NULL || node->lost)
            continue;
        voters_total++;
        silent += !node->responded;
        ours +=
            node->responded && node->hash == client->map.hash && node->epoch == client->map.epoch;
    }
    const struct map_update_node *rival = map_update_rival(update, &rival_holders);
    bool rival_may_be_committed = rival != NULL && 2 * (rival_holders + silent) > voters_total;
    /* The nodes are split between our map and another of the same epoch, and neither can be
     * committed. Propose a successor of ours, which is newer than both. */
    if (!rival_may_be_committed && rival != NULL && 2 * (ours + silent) <= voters_total &&
        map_update_is_current(client, update)) {
        int rc = map_update_propose_raise(client, update, now);
        if (rc != 0) {
            map_update_end(client, update, rc, now);
            return;
        }
    }
    if (!rival_may_be_committed) {
        map_update_spread(client, update, now);
    } else if (2 * (ours + silent) > voters_total) {
        map_update_retry(client, update, KHO_EUNAVAILABLE, now);
    } else {
        int rc = routing_map_adopt(client, rival->bytes, rival->len, now);
        map_update_retry(client, update, rc < 0 ? rc : 0, now);
    }
}

static void map_update_map_frame(struct client *client, struct request *request,
                                 const struct wire_header *header, const uint8_t *body, size_t len,
                                 struct kho_now now)
{
    struct map_update_node *node = request->owner;
    struct map_update *update = node->update;
    struct map map;
    if (header->count == 0) {
        node->responded = true;
        return;
    }
    if (map_decode(body, len, &map) != 0 || !kho_id_equal(&map.cluster, &client->map.cluster) ||
        (map.epoch >= client->map.epoch && routing_map_verify(client, &map) != 0))
        return;
    node->responded = true;
    node->epoch = map.epoch;
    node->hash = map.hash;
    bool proposed = map.epoch == update->proposed_epoch && map.hash == update->hash;
    if (map.epoch > client->map.epoch && !proposed) {
        /* map_update_gathered() notices the new map. */
        (void)routing_map_install(client, body, len, now);
    } else if (map.epoch == client->map.epoch && map.hash != client->map.hash &&
               node->bytes == NULL) {
        node->bytes = client_allocate(client, len);
        node->len = (uint32_t)len;
        if (node->bytes != NULL)
            memcpy(node->bytes, body, len);
        node->responded = node->bytes != NULL;
    }
}

static void map_update_map_ended(struct client *client, struct request *request, int status,
                                 struct kho_now now)
{
    struct map_update_node *node = request->owner;
    struct map_update *update = node->update;
    node->in_flight = false;
    node->responded &= status == 0;
    node->lost =
        map_update_node_lost(client, update, (uint32_t)(node - update->nodes), status, now);
    if (--update->waiting == 0)
        map_update_gathered(client, update, now);
}

static int map_update_gather(struct client *client, struct map_update *update, struct kho_now now)
{
    const struct map *map = &client->map;
    map_update_nodes_free(client, update);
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
            .deadline_ns = kho_min(update->deadline_ns, now.mono_ns + MAP_UPDATE_REQUEST_NS),
            .frame = map_update_map_frame,
            .end = map_update_map_ended,
            .owner = to,
        };
        int rc = request_send(client, &to->request, i, 0, now);
        if (rc != 0)
            return rc;
        to->in_flight = true;
        update->waiting++;
    }
    if (update->waiting == 0)
        map_update_gathered(client, update, now);
    return 0;
}

/* --- Committing ------------------------------------------------------------------------------- */

static void map_update_commit_responded(struct client *client, struct request *request, int status,
                                        struct kho_now now)
{
    struct map_update *update = request->owner;
    update->in_flight = false;
    if (status == 0 || map_update_is_current(client, update))
        map_update_committed(client, update, now);
    else
        map_update_retry(client, update, status, now);
}

static void map_update_catch_up_responded(struct client *client, struct map_push *push,
                                          struct kho_now now)
{
    struct map_update *update = push->owner;
    /* Only the authority's result matters. Another node may well fail, for example if it is the
     * node that the update removes. */
    if (push->waiting == 0)
        map_update_retry(client, update,
                         client->map.authority < push->node_count
                             ? push->nodes[client->map.authority].status
                             : 0,
                         now);
}

/* Pushes our map because the authority holds an older one. The commit is then tried again. */
static void map_update_catch_up_authority(struct client *client, struct map_update *update,
                                          struct kho_now now)
{
    update->push.deadline_ns = kho_min(update->deadline_ns, now.mono_ns + MAP_UPDATE_REQUEST_NS);
    update->push.callback = map_update_catch_up_responded;
    update->push.committed = false;
    update->push.owner = update;
    if (map_push_start(client, &update->push, &client->map, -1, -1, now) != 0)
        map_update_end(client, update, -ENOMEM, now);
}

static void map_update_cas_ended(struct client *client, struct etcd_cas *cas, int status,
                                 struct kho_now now)
{
    struct map_update *update = cas->owner;
    if (status == 0 || map_update_is_current(client, update))
        map_update_committed(client, update, now);
    else
        map_update_retry(client, update, status, now);
}

static int map_update_commit_in_etcd(struct client *client, struct map_update *update)
{
    update->cas = (struct etcd_cas){.goal = ETCD_CAS_COMMIT,
                                    .overwrite_etcd = update->overwrite_etcd,
                                    .next = update->body + WIRE_MAP_PUSH_HEADER,
                                    .next_len = update->body_len - WIRE_MAP_PUSH_HEADER,
                                    .end = map_update_cas_ended,
                                    .owner = update};
    return etcd_cas_start(client, &update->cas);
}

/* Sends the proposal to the authority. It uses the ad hoc connection if the peer there has the
 * authority's incarnation, and the address in the map otherwise. */
static int map_update_send_to_authority(struct client *client, struct map_update *update,
                                        struct kho_now now)
{
    struct session *adhoc_session = update->adhoc != NULL ? update->adhoc->sessions[0] : NULL;
    struct map_node authority;
    map_node(&client->map, client->map.authority, &authority);
    if (adhoc_session == NULL ||
        !kho_id_equal(&adhoc_session->hello.incarnation, &authority.incarnation))
        return request_send(client, &update->request, client->map.authority, 0, now);
    request_send_on(client, &update->request, adhoc_session, now);
    return 0;
}

static int map_update_commit(struct client *client, struct map_update *update, struct kho_now now)
{
    map_update_set_phase(update, MAP_UPDATE_COMMIT);
    if (map_in_etcd(&client->map))
        return map_update_commit_in_etcd(client, update);
    update->request = (struct request){
        .type = WIRE_MAP_PUSH,
        .count = 1,
        .body = update->body,
        .body_len = update->body_len,
        .deadline_ns = kho_min(update->deadline_ns, now.mono_ns + MAP_UPDATE_REQUEST_NS),
        .end = map_update_commit_responded,
        .owner = update,
    };
    int rc = map_update_send_to_authority(client, update, now);
    update->in_flight = rc == 0;
    return rc;
}

/* Handles a failed attempt: schedules another one, or ends the update. */
static void map_update_retry(struct client *client, struct map_update *update, int cause,
                             struct kho_now now)
{
    bool pause = false;
    update->cause = cause;
    update->authority_unreachable = cause == KHO_EUNAVAILABLE && update->phase == MAP_UPDATE_COMMIT;
    /* With the errors listed here, the authority has definitely refused the proposal: it holds
     * another map or none, is busy storing one, or is not the authority. Any other failure leaves
     * the outcome unknown. */
    update->in_doubt |= cause != 0 && cause != KHO_EEPOCHOLD && cause != KHO_EBUSY &&
                        cause != KHO_EBEHIND && cause != KHO_ENOMAP && cause != KHO_ENOTAUTHORITY;
    switch (cause) {
    case 0:
    case KHO_EEPOCHOLD:
        break; /* a newer map is current, so the edit runs again */
    case KHO_EBEHIND:
    case KHO_ENOMAP:
    case KHO_ENOTAUTHORITY:
        if (cause == KHO_ENOMAP && update->phase == MAP_UPDATE_COMMIT &&
            !relay_may_send_first_map(client, &client->map, now)) {
            /* The authority has no map, so it has lost its files. Our map may not be the last one
             * that it committed, so do not push it yet. Connect to all nodes to learn their
             * epochs. */
            for (uint32_t i = 0; i < client->endpoint_count; i++)
                (void)routing_session(client, i, 0, now);
            update->authority_unreachable = true;
        } else if (update->phase == MAP_UPDATE_COMMIT && update->push.nodes == NULL) {
            map_update_catch_up_authority(client, update, now);
            return;
        }
        pause = true;
        break;
    case KHO_EETCDUNREACHABLE: /* retry until the deadline */
        update->tries = 0;
        pause = true;
        break;
    case KHO_EUNAVAILABLE:
    case KHO_EDEADLINE:
    case KHO_EBUSY:
    case KHO_ESTOPPING:
        pause = true;
        break;
    case KHO_EINCARNATION:
        /* Another incarnation responds at the authority's address. The authority may have left the
         * cluster, and our map may come from an outdated node. Request a newer map from other
         * nodes. */
        if (update->phase == MAP_UPDATE_COMMIT && update->tries < MAP_UPDATE_INCARNATION_TRIES) {
            (void)routing_refresh(client, now);
            pause = true;
            break;
        }
        map_update_end(client, update, cause, now);
        return;
    case KHO_EMAP:
        /* The authority, or the node that was to become it, holds another map of this epoch. */
        if (!update->discards_records &&
            (update->phase == MAP_UPDATE_COMMIT || map_update_needs_force(client, update))) {
            update->map_conflict = true;
            pause = true;
            break;
        }
        map_update_end(client, update, cause, now);
        return;
    default:
        map_update_end(client, update, cause, now);
        return;
    }
    if (++update->tries > MAP_UPDATE_TRIES) {
        /* An update that only loses races against other admins is exempt from MAP_UPDATE_TRIES, and
         * continues until the deadline. */
        if (cause != 0 && cause != KHO_EEPOCHOLD) {
            map_update_end(client, update,
                           update->authority_unreachable ? KHO_EAUTHORITYUNREACHABLE : cause, now);
            return;
        }
        pause = true;
    }
    map_push_stop(client, &update->push);
    map_update_nodes_free(client, update);
    map_update_set_phase(update, MAP_UPDATE_PAUSE);
    uint64_t wait_ns = pause ? MAP_UPDATE_PAUSE_NS : CLIENT_MS_NS;
    /* Add jitter, so that two admins who force maps do not collide again. */
    if (map_update_needs_force(client, update))
        wait_ns += kho_random_below(&client->random, MAP_UPDATE_PAUSE_NS);
    map_update_wake_at(client, update, now.mono_ns + wait_ns);
}

/* Returns 0 if a new proposal can be made now, or an error of signing_prepare(). */
static int map_update_prepare(struct client *client, const struct map_update *update,
                              struct kho_now now)
{
    if (!map_is_signed(&client->map) || !signing_is_admin(client))
        return 0;
    uint32_t lost = 0;
    for (uint32_t i = 0; i < client->map.node_count; i++) {
        struct map_node node;
        map_node(&client->map, i, &node);
        lost += name_list_contains(update->lost_names, node.name);
    }
    /* `lost_names` omits the authority, which is lost too if that list is not empty. */
    return signing_prepare(client, lost + (lost > 0), update->unconfirmed, update->started_ns, now);
}

/* Starts an attempt, with a new or a repeated proposal. If it returns an error, the attempt has not
 * started. */
static int map_update_try(struct client *client, struct map_update *update, struct kho_now now)
{
    if (map_update_is_current(client, update) && !map_update_needs_force(client, update)) {
        map_update_distribute(client, update, now);
        return 0;
    }
    /* The forced proposal has become our current map because the client received it from some node.
     * That does not prove that it is committed, so count its holders again. */
    if (map_update_is_current(client, update))
        return map_update_gather(client, update, now);
    /* If the proposal was derived from the map that is still current, the same bytes are sent
     * again, so that an authority that has already accepted them recognises them. */
    bool same = update->body != NULL && kho_load64(update->body) == client->map.epoch &&
                kho_load64(update->body + 8) == client->map.hash;
    /* Rebuild the proposal if the update has changed between regular and forced. A regular proposal
     * carries the committed mark (map.h) in advance, because only the authority sees it before the
     * commit. It must therefore never be sent to the other nodes as a forced map. */
    if (same) {
        struct map proposal = map_update_proposal(update);
        same = map_is_forced(&proposal) == map_update_needs_force(client, update);
    }
    update->sealing &= same;
    int rc = same ? 0 : map_update_prepare(client, update, now);
    if (rc == 0 && !same)
        rc = map_update_propose(client, update, now);
    if (rc == -EAGAIN) {
        if (update->phase != MAP_UPDATE_PAUSE)
            map_update_set_phase(update, MAP_UPDATE_PAUSE);
        update->cause = KHO_EUNAVAILABLE;
        map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_CONNECT_NS);
        return 0;
    }
    if (rc == -EALREADY) {
        update->already_applied_epoch = client->map.epoch;
        map_update_distribute(client, update, now);
        return 0;
    }
    if (rc != 0)
        return rc;
    map_update_wake_at(client, update, update->deadline_ns);
    return map_update_needs_force(client, update) ? map_update_gather(client, update, now)
                                                  : map_update_commit(client, update, now);
}

int map_update_start(struct client *client, struct map_update *update, struct kho_now now)
{
    KHO_ASSERT(update->phase == MAP_UPDATE_IDLE && client_has_map(client));
    update->tries = 0;
    update->started_ns = now.mono_ns;
    update->already_applied_epoch = 0;
    update->in_doubt = update->map_conflict = update->authority_unreachable = update->sealing =
        false;
    update->proposed_epoch = 0;
    update->cause = 0;
    update->wake_ns = CLIENT_NEVER;
    int rc = map_update_try(client, update, now);
    if (rc != 0)
        map_update_stop(client, update);
    return rc;
}

void map_update_tick(struct client *client, struct map_update *update, struct kho_now now)
{
    if (update->phase == MAP_UPDATE_IDLE || now.mono_ns < update->wake_ns)
        return;
    if (update->phase == MAP_UPDATE_DISTRIBUTE && update->has_majority) {
        map_update_end(client, update, 0, now);
    } else if (now.mono_ns >= update->deadline_ns) {
        bool unavailable =
            update->phase == MAP_UPDATE_DISTRIBUTE || update->cause == KHO_EUNAVAILABLE;
        bool etcd_unreachable =
            update->phase != MAP_UPDATE_DISTRIBUTE && update->cause == KHO_EETCDUNREACHABLE;
        map_update_end(client, update,
                       etcd_unreachable                ? KHO_EETCDUNREACHABLE
                       : update->authority_unreachable ? KHO_EAUTHORITYUNREACHABLE
                       : unavailable                   ? KHO_EUNAVAILABLE
                                                       : KHO_EDEADLINE,
                       now);
    } else if (update->phase == MAP_UPDATE_DISTRIBUTE && update->busy) {
        if (client->map.epoch > update->push.epoch && !map_update_has_successor(client, update))
            map_update_recheck(client, update, now);
        else
            map_update_distribute(client, update, now);
    } else if (update->phase == MAP_UPDATE_PAUSE) {
        int rc = map_update_try(client, update, now);
        if (rc == KHO_EUNAVAILABLE &&
            /* A node that the edit needs is not connected yet. */
            update->phase == MAP_UPDATE_PAUSE) {
            update->cause = rc;
            map_update_wake_at(client, update, now.mono_ns + MAP_UPDATE_PAUSE_NS);
        } else if (rc != 0) {
            map_update_end(client, update, rc, now);
        }
    } else {
        map_update_wake_at(client, update, update->deadline_ns);
    }
}
