/* relay.c: owns the relay of maps to nodes that are behind (relay.h).
 *
 * The relay works in rounds until no connected node is behind. A round takes the newest map that
 * the client knows and that may be relayed, and pushes it to the nodes that have recently reported
 * an older epoch. Nodes that have not reported recently are probed for their epoch instead.
 *
 * A forced update (map_force.c) that was interrupted leaves a map on some nodes with no evidence
 * that it is committed. That map is not relayed as long as the nodes on the older map form a quorum
 * for every partition, and the client has not adopted it. Otherwise the client finishes the update
 * by the rule that its admin had to follow: the new authority gets the map only when it and the
 * holders together are a majority.
 *
 * A node may be busy, or unable to store the map. The pause after a push therefore doubles up to
 * RELAY_PAUSE_MAX_NS, and starts from the minimum when another map or node needs the relay. */
#include "client/lib/map/relay.h"

#include <internal/base/quantities.h>

#include "client/lib/base/quorum.h"
#include "client/lib/map/map_update.h"
#include "client/lib/rpc/epoch.h"

#define RELAY_DELAY_NS     (100 * MS_NS) /* delay of the first round; jitter can double it */
#define RELAY_ROUND_NS     (200 * MS_NS)
#define RELAY_PAUSE_MAX_NS (5000 * MS_NS)
#define RELAY_RECENT_NS    (500 * MS_NS) /* how long a reported epoch counts as recent */
/* A node that sends nothing for this long while a request is in flight counts as not serving. A
 * node that is merely busy sends heartbeats more often. */
#define RELAY_SILENT_NS (1200 * MS_NS)
#define RELAY_PUSH_NS   (3000 * MS_NS)
#define RELAY_DRAIN_NS  (200 * MS_NS) /* how long a closing client waits for responses */

struct relay {
    uint64_t round_ns; /* when the next round is due, or CLIENT_NEVER */
    uint64_t push_ns;  /* the same push is not repeated before this time */
    uint64_t pause_ns;
    uint64_t last_push_hash; /* identifies the map and the target nodes of the last push */
    uint32_t rounds;         /* rounds since the relay was scheduled */
    bool authority_allowed;  /* the map's authority may get the map in this round */
    bool draining;
    struct map_push push;
};

void relay_schedule(struct client *client, struct kho_now now)
{
    if (KHO_MUTATION(no_relay) || client->drained)
        return;
    if (client->relay == NULL) {
        client->relay = client_allocate_zeroed(client, sizeof *client->relay);
        if (client->relay == NULL)
            return;
        client->relay->round_ns = CLIENT_NEVER;
    }

    struct relay *relay = client->relay;
    if (relay->round_ns != CLIENT_NEVER)
        return;
    relay->rounds = 0;
    relay->last_push_hash = 0;
    relay->round_ns =
        now.mono_ns + RELAY_DELAY_NS + kho_random_below(&client->random, RELAY_DELAY_NS);
}

void relay_destroy(struct client *client)
{
    if (client->relay != NULL)
        map_push_stop(client, &client->relay->push);
    client_release(client, client->relay);
    client->relay = NULL;
}

uint64_t relay_deadline(const struct client *client)
{
    return client->relay != NULL && client->relay_enabled ? client->relay->round_ns : CLIENT_NEVER;
}

/* --- Evidence --------------------------------------------------------------------------------- */

/* Translates `node`, an index in the client's current map, to that node's index in `map`. Returns
 * -1 if `map` lacks the node or lists it as out. */
static int relay_node_index(const struct client *client, const struct map *map, uint32_t node)
{
    struct map_node member;
    int index = map_node_by_incarnation(map, &client->endpoints[node]->incarnation);
    if (index < 0)
        return -1;
    map_node(map, (uint32_t)index, &member);
    return member.state != MAP_NODE_OUT ? index : -1;
}

/* Returns true if the map is known to be committed. Sets *ret_one_short to whether one more node
 * with this map would be enough for a majority. */
static bool relay_is_committed(const struct client *client, const struct map *map,
                               bool *ret_one_short, struct kho_now now)
{
    uint32_t holders = 0;
    bool authority_holds = false;
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        struct epoch_view view = epoch_view(client, i, now);
        bool holds = view.epoch == map->epoch && view.hash == map->hash;
        int index = holds ? relay_node_index(client, map, i) : -1;
        holders += index >= 0;
        authority_holds |= index == map->authority;
    }
    *ret_one_short = 2 * (holders + 1) > map->node_count;
    return map_is_marked_committed(map) || authority_holds || 2 * holders > map->node_count ||
           KHO_MUTATION(relay_uncommitted);
}

/* Returns true if the node responds and serves an epoch below `epoch`. */
static bool relay_serves_below(const struct client *client, uint32_t node, uint64_t epoch,
                               struct kho_now now)
{
    struct epoch_view view = epoch_view(client, node, now);
    const struct endpoint *endpoint = client->endpoints[node];
    for (uint32_t i = 0; i < endpoint->shards; i++) {
        const struct session *session = endpoint->sessions[i];
        if (session != NULL && session->inflight_count > 0 &&
            now.mono_ns >
                kho_max(session->waiting_since_ns, session->last_received_ns) + RELAY_SILENT_NS)
            return false;
    }
    return view.session != NULL && view.epoch != 0 && view.epoch < epoch;
}

/* Returns true if, for some partition, the responding nodes with an epoch below `epoch` are too few
 * for a quorum. Reads and writes then cannot continue under the older map. */
static bool relay_quorum_is_blocked(const struct client *client, uint64_t epoch, struct kho_now now)
{
    const struct map *map = &client->map;
    bool serves[KHO_MAP_NODES_MAX] = {false};
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        serves[i] = relay_serves_below(client, i, epoch, now);

    for (uint32_t partition = 0; partition < map->partitions; partition++) {
        uint16_t nodes[REPLICA_INDEXES_MAX];
        struct placements placements;
        replica_mask_t serving = 0;
        uint32_t count = placements_nodes(map, partition, map->replicas, nodes, &placements);
        for (uint32_t k = 0; k < count; k++)
            serving |= serves[nodes[k]] ? replica_bit(k) : 0;
        if (!placements_have_quorum(placements, serving))
            return true;
    }
    return false;
}

/* --- Rounds ----------------------------------------------------------------------------------- */

/* Returns a session to the node if it has an older map and may be sent `map`, else NULL. */
static struct session *relay_lagging(const struct client *client, const struct map *map,
                                     uint32_t node, struct kho_now now)
{
    struct epoch_view view = epoch_view(client, node, now);
    if (view.session == NULL || view.session->incarnation_mismatch || view.epoch >= map->epoch)
        return NULL;
    return relay_node_index(client, map, node) >= 0 ? view.session : NULL;
}

static bool relay_is_recent(const struct session *session, struct kho_now now)
{
    return now.mono_ns <= session->wall_received_ns + RELAY_RECENT_NS;
}

static bool relay_is_target(struct client *client, const struct map *map, uint32_t node,
                            struct kho_now now)
{
    const struct session *session = relay_lagging(client, map, node, now);
    return session != NULL && (relay_is_recent(session, now) || client->relay->draining) &&
           (client->relay->authority_allowed ||
            relay_node_index(client, map, node) != map->authority);
}

static void relay_pushed(struct client *client, struct map_push *push, struct kho_now now)
{
    struct relay *relay = push->owner;
    (void)client;
    /* More nodes now hold the map. If it is a forced map, its authority may now be allowed to get
     * it, so start the next round at once. */
    if (push->waiting == 0 && push->holders > 0)
        relay->round_ns = now.mono_ns;
}

static void relay_push(struct client *client, const struct map *map, struct kho_now now)
{
    struct relay *relay = client->relay;

    /* The hash of the map and its targets tells a repeated push, which must back off, from a new
     * one. */
    uint64_t targets = map->hash;
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        if (relay_is_target(client, map, i, now))
            targets = targets * 1031 + i + 1;

    /* If the value is still the map's hash, no node is a target. */
    if (targets == map->hash || (targets == relay->last_push_hash && now.mono_ns < relay->push_ns))
        return;

    relay->pause_ns = targets == relay->last_push_hash
                          ? kho_min(2 * relay->pause_ns, RELAY_PAUSE_MAX_NS)
                          : RELAY_ROUND_NS;
    relay->last_push_hash = targets;
    relay->push_ns = now.mono_ns + relay->pause_ns;

    relay->push.deadline_ns = now.mono_ns + (relay->draining ? RELAY_DRAIN_NS : RELAY_PUSH_NS);
    relay->push.callback = relay_pushed;
    relay->push.relay_to = relay_is_target;
    relay->push.owner = relay;
    (void)map_push_start(client, &relay->push, map, now);
}

enum relay_outcome { RELAY_NOT_NEEDED, RELAY_NOT_ALLOWED, RELAY_WORKING };

static enum relay_outcome relay_map(struct client *client, const struct map *map,
                                    struct kho_now now)
{
    struct relay *relay = client->relay;
    bool lagging = false, one_short;
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        struct session *session = relay_lagging(client, map, i, now);
        lagging |= session != NULL;

        /* The node may have caught up since its last report, so ask before sending it a map. */
        if (session != NULL && !relay_is_recent(session, now))
            session_query_epoch(client, session, now);
    }
    if (!lagging)
        return RELAY_NOT_NEEDED;

    bool committed = relay_is_committed(client, map, &one_short, now);
    if (!committed) {
        /* The map is not known to be committed. Whether to relay it anyway depends on the epochs of
         * all nodes, so connect to them, and wait two rounds before deciding. */
        for (uint32_t i = 0; i < client->endpoint_count && !relay->draining; i++)
            (void)routing_session(client, i, 0, now);

        /* A map that the client has adopted (switched to, normally because at least half of the
         * nodes hold it) is always relayed, since the client will not return to the older one.
         * While an admin call needs the newest map, the client also switches to maps that fewer
         * nodes hold. The current map then does not count as adopted. */
        bool adopted = map == &client->map && client->newest_map_calls == 0;
        if (relay->rounds < 2 || KHO_MUTATION(forced_map_abandoned) ||
            (!adopted && !relay_quorum_is_blocked(client, map->epoch, now)))
            return RELAY_NOT_ALLOWED;
    }

    /* An authority commits successors as soon as it has a map, so it gets an uncommitted one only
     * if it completes the majority (R5). */
    relay->authority_allowed = committed || one_short;
    relay_push(client, map, now);
    return RELAY_WORKING;
}

static void relay_round(struct client *client, struct kho_now now)
{
    struct relay *relay = client->relay;
    enum relay_outcome outcome = RELAY_NOT_NEEDED;
    struct map newer;
    bool has_newer = client->newer_map.bytes != NULL &&
                     map_decode(client->newer_map.bytes, client->newer_map.len, &newer) == 0;
    if (has_newer)
        outcome = relay_map(client, &newer, now);
    if (outcome != RELAY_WORKING && client_has_map(client))
        outcome = relay_map(client, &client->map, now);

    bool finished = outcome == RELAY_NOT_NEEDED && !has_newer;
    relay->rounds++;
    relay->round_ns = finished ? CLIENT_NEVER : now.mono_ns + RELAY_ROUND_NS;
    if (finished)
        map_push_stop(client, &relay->push);
}

void relay_tick(struct client *client, struct kho_now now)
{
    if (now.mono_ns >= relay_deadline(client))
        relay_round(client, now);
}

bool relay_drain(struct client *client, struct kho_now now)
{
    struct relay *relay = client->relay;
    if (relay_deadline(client) == CLIENT_NEVER)
        return true;
    if (relay->draining)
        return relay->push.waiting == 0 || now.mono_ns >= relay->push.deadline_ns;
    relay->draining = true;
    relay->last_push_hash = 0;
    map_push_stop(client, &relay->push);
    relay_round(client, now);
    relay->round_ns = now.mono_ns; /* the next step sends the requests */
    return relay->push.waiting == 0;
}
