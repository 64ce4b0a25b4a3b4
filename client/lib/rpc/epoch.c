/* epoch.c: saves the newer map, counts the nodes that serve each epoch, and chooses one (epoch.h).
 *
 * Every response carries its node's epoch, so ordinary traffic provides most of the information.
 * While a newer map is saved, nodes not known to have it occasionally get an empty PROBE. A refusal
 * shows that the node is ahead too, and further nodes are then probed at once. */
#include "client/lib/rpc/epoch.h"

#include <internal/base/quantities.h>

#include "client/lib/rpc/hooks.h"

/* The most nodes that are probed at a time. Each of them may respond with the whole map. */
#define EPOCH_PROBES_MAX 5u
#define EPOCH_WAIT_MIN   (2 * MS_NS)
#define EPOCH_WAIT_MAX   (1000 * MS_NS)

struct epoch_view epoch_view(const struct client *client, uint32_t node, struct kho_now now)
{
    KHO_ASSERT(node < client->endpoint_count);
    const struct endpoint *endpoint = client->endpoints[node];
    struct epoch_view view = {0};
    bool down = false;
    for (uint32_t i = 0; i < endpoint->shards; i++) {
        struct session *session = endpoint->sessions[i];
        if (session == NULL)
            continue;

        /* A parked session reconnects only when it has work, so no response is expected from it. */
        if (session->state == SESSION_UP)
            view.session = session;
        else if (session_unavailable(client, session, now))
            down = true;
        else
            view.connecting |= !session->parked;
        view.behind |= session->state == SESSION_UP &&
                       (session->epoch_refused_since_ns != 0 || session->hello_behind);
        if (session->epoch > view.epoch) {
            view.epoch = session->epoch;
            view.hash = session->map_hash;
        }
    }

    /* If one shard is unavailable, do not wait for the node's other shards to connect. */
    view.connecting &= !down;

    /* A node also refuses our epoch if it is ahead or has no map. Neither counts as behind. */
    view.behind &= view.epoch != 0 && view.epoch < client->map.epoch;
    return view;
}

/* Asks a few nodes for their epoch, starting at a random node. If `ahead` is set, it skips the
 * nodes known to have a newer epoch than ours. Otherwise it skips the nodes known to have reached
 * our epoch, and those known to be behind it. */
static void epoch_probe(struct client *client, bool ahead, struct kho_now now)
{
    uint32_t count = client->endpoint_count, queried = 0;
    uint32_t first = (uint32_t)kho_random_below(&client->random, count);
    for (uint32_t i = 0; i < count && queried < EPOCH_PROBES_MAX; i++) {
        struct epoch_view view = epoch_view(client, (first + i) % count, now);
        bool known =
            ahead ? view.epoch > client->map.epoch : view.behind || view.epoch >= client->map.epoch;
        if (view.session == NULL || known)
            continue;
        session_query_epoch(client, view.session, now);
        queried++;
    }
}

/* --- Adopting a newer map --------------------------------------------------------------------- */

/* Examines `count` nodes, starting at `first`. Returns how many are connected and hold the map with
 * this `epoch` and `hash`, or a later one. *ret_others counts those that hold another map or may
 * still connect. */
static uint32_t epoch_holders_of(const struct client *client, uint32_t first, uint32_t count,
                                 uint64_t epoch, uint64_t hash, uint32_t *ret_others,
                                 struct kho_now now)
{
    uint32_t holders = 0, others = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct epoch_view view = epoch_view(client, (first + i) % client->endpoint_count, now);
        if (view.session == NULL)
            others += view.connecting;
        else if (view.epoch > epoch || (view.epoch == epoch && view.hash == hash))
            holders++;
        else if (view.epoch != 0) /* a node without a map serves no requests */
            others++;
    }
    *ret_others = others;
    return holders;
}

static uint32_t epoch_holders(const struct client *client, uint64_t epoch, uint64_t hash,
                              uint32_t *ret_others, struct kho_now now)
{
    return epoch_holders_of(client, 0, client->endpoint_count, epoch, hash, ret_others, now);
}

/* Returns true if the client is refreshing its map to find an unknown collection, and most of the
 * queried nodes that are connected or connecting hold client->newer_map. */
static bool epoch_refresh_found_newer(const struct client *client, struct kho_now now)
{
    const struct newer_map *newer = &client->newer_map;
    uint32_t others;
    if (client->refreshes_pending == 0 || newer->reverted)
        return false;
    uint32_t queried = kho_min(ROUTING_REFRESH_NODES, client->endpoint_count);
    return epoch_holders_of(client, client->map.authority, queried, newer->epoch, newer->hash,
                            &others, now) > others;
}

/* Returns true if client->newer_map should become current: a call needs the newest map, or at least
 * half of the nodes that are connected or connecting hold it, or a map refresh has found it. */
static bool epoch_should_adopt(const struct client *client, struct kho_now now)
{
    const struct newer_map *newer = &client->newer_map;
    uint32_t others;
    uint32_t holders = epoch_holders(client, newer->epoch, newer->hash, &others, now);
    return client->newest_map_calls > 0 || (holders > 0 && holders >= others) ||
           epoch_refresh_found_newer(client, now);
}

static int epoch_adopt_saved(struct client *client, struct kho_now now)
{
    struct newer_map newer = client->newer_map;
    client->newer_map = (struct newer_map){0};
    int status = routing_map_install(client, newer.bytes, newer.len, now);
    if (status != -ENOMEM) {
        client_release(client, newer.bytes);
    } else {
        newer.probe_ns = now.mono_ns + EPOCH_WAIT_MIN;
        client->newer_map = newer;
    }
    return status;
}

/* Switches to client->newer_map if it is time to. Returns 1 if it did, 0 if not, or an error. */
static int epoch_maybe_adopt(struct client *client, struct kho_now now)
{
    bool adopt = client->newer_map.bytes != NULL && epoch_should_adopt(client, now);
    return adopt ? epoch_adopt_saved(client, now) : 0;
}

static void epoch_probe_soon(struct client *client, struct kho_now now)
{
    client->newer_map.wait_ns = EPOCH_WAIT_MIN;
    client->newer_map.probe_ns = now.mono_ns;
}

/* Saves a copy of `map` in client->newer_map. It keeps the map already saved if more nodes hold
 * that one, or if as many do and its epoch is not lower. Returns 0 or -ENOMEM. */
static int epoch_save_newer(struct client *client, const struct map *map, struct kho_now now)
{
    const struct newer_map *newer = &client->newer_map;
    if (newer->bytes != NULL) {
        uint32_t others;
        uint32_t saved_holders = epoch_holders(client, newer->epoch, newer->hash, &others, now);
        uint32_t offered_holders = epoch_holders(client, map->epoch, map->hash, &others, now);
        if (offered_holders < saved_holders ||
            (offered_holders == saved_holders && map->epoch <= newer->epoch))
            return 0;
    }

    uint8_t *copy = client_allocate(client, map->length);
    if (copy == NULL)
        return -ENOMEM;
    memcpy(copy, map->bytes, map->length);

    /* The hook schedules the relay, which brings the map to the nodes that lack it. */
    routing_clear_newer(client);
    client->newer_map = (struct newer_map){
        .bytes = copy, .len = map->length, .epoch = map->epoch, .hash = map->hash};
    epoch_probe_soon(client, now);
    client->hooks->epochs_differ(client, now);
    return 0;
}

int epoch_on_node_ahead(struct client *client, struct session *session, struct kho_now now)
{
    if (client->newer_map.bytes == NULL || client->newer_map.epoch < session->epoch) {
        session_fetch_map(client, session, now);
        return 0;
    }
    /* A node that refuses our epoch for the first time has just got the newer map. The other nodes
     * may have it too, so probe them soon. */
    if (session->epoch_refused_since_ns == 0)
        epoch_probe_soon(client, now);
    return epoch_maybe_adopt(client, now);
}

/* --- Returning to an older map ---------------------------------------------------------------- */

/* Checks whether the client should return to an older map. If the nodes that are behind may
 * outnumber the others, it returns the highest epoch among them, and *ret_from is a session that
 * reported that epoch. It returns 0 otherwise, if a call needs the newest map, or if that epoch is
 * below a witness.
 *
 * *ret_sure is true if the nodes that are behind outnumber all others, including those that have
 * not responded yet. A disconnected node that had reached our epoch counts among the others,
 * because a node's epoch never decreases. */
static uint64_t epoch_revert_target(const struct client *client, struct session **ret_from,
                                    bool *ret_sure, struct kho_now now)
{
    uint32_t behind = 0, others = 0, unknown = 0;
    uint64_t older = 0;
    for (uint32_t i = 0; i < client->endpoint_count; i++) {
        struct epoch_view view = epoch_view(client, i, now);
        if (view.behind) {
            behind++;
            if (view.epoch > older) {
                older = view.epoch;
                *ret_from = view.session;
            }
        } else if (view.epoch >= client->map.epoch) {
            others++;
        } else {
            unknown += view.connecting || (view.session != NULL && view.epoch != 0);
        }
    }

    *ret_sure = behind > others + unknown;

    /* A majority has reached the epoch of the latest witness. If most nodes are below it, one has
     * been rolled back, so the client must not follow them (R16.5). */
    if (older < map_latest_witness(&client->map))
        return 0;
    return behind + unknown > others && client->newest_map_calls == 0 ? older : 0;
}

void epoch_on_node_behind(struct client *client, struct kho_now now)
{
    struct session *from;
    bool sure;
    client->hooks->epochs_differ(client, now);
    if (epoch_revert_target(client, &from, &sure, now) == 0)
        return;
    if (sure)
        session_fetch_map(client, from, now);
    else
        epoch_probe(client, false, now);
}

/* Handles an older map that a node has sent. If most nodes are certainly behind our epoch, and this
 * is the newest of their maps, it becomes the current map again. Our present map is then saved as
 * the newer map. */
static int epoch_maybe_revert(struct client *client, const struct map *map, struct kho_now now)
{
    struct session *from;
    bool sure;
    if (epoch_revert_target(client, &from, &sure, now) != map->epoch || !sure ||
        routing_map_verify(client, map) != 0)
        return 0;
    (void)epoch_save_newer(client, &client->map,
                           now); /* if this fails, a node will send the map again */
    client->newer_map.reverted = client->newer_map.epoch == client->map.epoch;
    return routing_map_adopt(client, map->bytes, map->length, now);
}

/* Returns true if `map` is committed and omits a node of the current map. */
static bool epoch_map_removes_node(const struct client *client, const struct map *map)
{
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        if (map_node_by_incarnation(map, &client->endpoints[i]->incarnation) < 0)
            return map_is_marked_committed(map);
    return false;
}

/* --- Checking for an outdated map ------------------------------------------------------------- */

/* Returns true if a node has been asked for its epoch or its map, and can be expected to respond.
 */
static bool epoch_response_expected(const struct client *client)
{
    QUEUE_FOREACH (link, &client->sessions) {
        const struct session *session = KHO_CONTAINER_OF(link, struct session, link);
        bool asked = session->epoch_probe.session != NULL || session->map_request.session != NULL;
        if (asked && !session->failing && !session_unusable(session))
            return true;
    }
    return false;
}

bool epoch_check(struct client *client, uint64_t deadline_ns, struct kho_now now)
{
    if (client->check_until_ns == 0 && now.mono_ns >= client->next_check_ns) {
        client->check_until_ns = now.mono_ns + ROUTING_REFRESH_NS;
        epoch_probe(client, true, now);
        if (!epoch_response_expected(client)) /* no node is connected */
            (void)routing_refresh(client, now);
    }
    client->check_until_ns = kho_min(client->check_until_ns, now.mono_ns / 2 + deadline_ns / 2);
    return client->check_until_ns != 0;
}

bool epoch_check_end(struct client *client, struct kho_now now)
{
    if (client->check_until_ns == 0 ||
        (now.mono_ns < client->check_until_ns && epoch_response_expected(client)))
        return false;
    client->check_until_ns = 0;
    client->next_check_ns = now.mono_ns + ROUTING_REFRESH_NS;
    return true;
}

/* --- Events ----------------------------------------------------------------------------------- */

int epoch_on_map(struct client *client, struct session *session, const uint8_t *bytes, size_t len,
                 struct kho_now now)
{
    struct map map;

    /* The client normally follows most nodes, because the others would refuse its requests. In the
     * cases excluded here, routing_map_install() takes or rejects the map at once. */
    bool subject_to_majority = client_has_map(client) && !session->endpoint->seed &&
                               client->newest_map_calls == 0 && map_decode(bytes, len, &map) == 0 &&
                               map.epoch != client->map.epoch &&
                               kho_id_equal(&map.cluster, &client->map.cluster);
    if (!subject_to_majority)
        return routing_map_install(client, bytes, len, now);
    if (map.epoch < client->map.epoch)
        return epoch_maybe_revert(client, &map, now);

    int status = routing_map_verify(client, &map);
    /* `newer_map` may revoke this map's signer. That is no error: the node is merely behind. */
    if (status == KHO_EUNSIGNED && map.epoch < client->newer_map.epoch)
        return 0;

    if (status == 0)
        status = epoch_save_newer(client, &map, now);
    if (status < 0)
        return status;

    /* In three cases, the client must not wait for more nodes to get the newer map. Calls would
     * fail if our map lists another incarnation of the sender, or lists nodes that a committed map
     * has removed, because they never get that map. Calls could also read from a rolled-back node
     * if a witness shows that a majority has left our epoch (R16.5). The map is then adopted at
     * once, unless the client has already gone back from it. */
    bool urgent =
        client->newer_map.hash == map.hash &&
        (epoch_map_removes_node(client, &map) || map_latest_witness(&map) > client->map.epoch);
    if ((session->incarnation_mismatch || urgent) && !client->newer_map.reverted)
        return epoch_adopt_saved(client, now);

    /* A node that has not refused our epoch before has just got the map, so others may have too. */
    if (session->epoch_refused_since_ns == 0)
        epoch_probe_soon(client, now);
    return epoch_maybe_adopt(client, now);
}

void epoch_tick(struct client *client, struct kho_now now)
{
    if (client->newer_map.bytes == NULL || epoch_maybe_adopt(client, now) != 0 ||
        now.mono_ns < client->newer_map.probe_ns)
        return;
    epoch_probe(client, true, now);
    client->newer_map.probe_ns = now.mono_ns + client->newer_map.wait_ns;
    client->newer_map.wait_ns = kho_min(2 * client->newer_map.wait_ns, EPOCH_WAIT_MAX);
}

uint64_t epoch_deadline(const struct client *client)
{
    return kho_min(client->newer_map.bytes != NULL ? client->newer_map.probe_ns : CLIENT_NEVER,
                   client->check_until_ns != 0 ? client->check_until_ns : CLIENT_NEVER);
}
