/* epoch.c: keeps the newer map, counts who serves which epoch, and decides (epoch.h).
 *
 * Each answer tells the epoch of its node, so that most is known from the requests of services
 * alone. While a newer map is kept, nodes that they don't ask at the moment get an empty PROBE now
 * and then: a refusal says that the node is ahead, too, and the next ones are asked at once. */
#include "client/rpc/epoch.h"

#include "client/rpc/hooks.h"

/* So many are asked at a time: each of them may answer with the whole map. */
#define EPOCH_ASKED    5u
#define EPOCH_WAIT_MIN (2 * CLIENT_MS_NS)
#define EPOCH_WAIT_MAX (1000 * CLIENT_MS_NS)

void epoch_forget(struct client *client)
{
    client_release(client, client->newer.bytes);
    client->newer = (struct newer_map){0};
}

struct epoch_view epoch_view(const struct client *client, uint32_t node, struct kho_now now)
{
    const struct remote *remote = client->remotes[node];
    struct epoch_view view = {0};
    for (uint32_t i = 0; i < remote->shards; i++) {
        struct session *session = remote->sessions[i];
        if (session == NULL)
            continue;
        if (session->state == SESSION_UP)
            view.session = session;
        else
            view.open |= !session->parked && !session_unavailable(client, session, now);
        view.behind |= session->state == SESSION_UP &&
                       (session->behind_since_ns != 0 || session->hello_behind);
        if (session->epoch > view.epoch) {
            view.epoch = session->epoch;
            view.hash = session->map_hash;
        }
    }
    view.behind &= view.epoch != 0 && view.epoch < client->map.epoch;
    return view;
}

/* Asks some nodes, from a random one on, for the epoch that they serve: those of which it isn't
 * known that they are ahead (`ahead`), or that they are behind or serve ours. */
static void epoch_ask(struct client *client, bool ahead, struct kho_now now)
{
    uint32_t count = client->remote_count, asked = 0;
    uint32_t first = (uint32_t)kho_random_below(&client->random, count);
    for (uint32_t i = 0; i < count && asked < EPOCH_ASKED; i++) {
        struct epoch_view view = epoch_view(client, (first + i) % count, now);
        bool known =
            ahead ? view.epoch > client->map.epoch : view.behind || view.epoch >= client->map.epoch;
        if (view.session == NULL || known)
            continue;
        session_ask_epoch(client, view.session, now);
        asked++;
    }
}

/* --- Forward ---------------------------------------------------------------------------------- */

/* Of `count` nodes from `first` on, those in reach that hold this map or a later one; the others,
 * and those that may answer yet. */
static uint32_t epoch_holders_of(const struct client *client, uint32_t first, uint32_t count,
                                 uint64_t epoch, uint64_t hash, uint32_t *ret_others,
                                 struct kho_now now)
{
    uint32_t holders = 0, others = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct epoch_view view = epoch_view(client, (first + i) % client->remote_count, now);
        if (view.session == NULL)
            others += view.open;
        else if (view.epoch > epoch || (view.epoch == epoch && view.hash == hash))
            holders++;
        else if (view.epoch != 0) /* one without a map serves nobody */
            others++;
    }
    *ret_others = others;
    return holders;
}

static uint32_t epoch_holders(const struct client *client, uint64_t epoch, uint64_t hash,
                              uint32_t *ret_others, struct kho_now now)
{
    return epoch_holders_of(client, 0, client->remote_count, epoch, hash, ret_others, now);
}

/* A call looks for a newer map, since ours lacks a collection: do most nodes that are asked have
 * the kept one? */
static bool epoch_refreshed(const struct client *client, struct kho_now now)
{
    const struct newer_map *newer = &client->newer;
    uint32_t others;
    if (client->refreshing == 0 || newer->left)
        return false;
    uint32_t asked = kho_min(ROUTE_REFRESH_NODES, client->remote_count);
    return epoch_holders_of(client, client->map.home, asked, newer->epoch, newer->hash, &others,
                            now) > others;
}

/* Is the kept map to be put in force? Where as many have it as not, the future wins. */
static bool epoch_ripe(const struct client *client, struct kho_now now)
{
    const struct newer_map *newer = &client->newer;
    uint32_t others;
    uint32_t holders = epoch_holders(client, newer->epoch, newer->hash, &others, now);
    return client->newest_wanted > 0 || (holders > 0 && holders >= others) ||
           epoch_refreshed(client, now);
}

static int epoch_adopt_kept(struct client *client, struct kho_now now)
{
    struct newer_map newer = client->newer;
    client->newer = (struct newer_map){0};
    int status = route_map_install(client, newer.bytes, newer.len, now);
    if (status >= 0) {
        client_release(client, newer.bytes);
    } else { /* memory is out */
        newer.ask_ns = now.mono_ns + EPOCH_WAIT_MIN;
        client->newer = newer;
    }
    return status;
}

static int epoch_follow(struct client *client, struct kho_now now)
{
    bool ripe = client->newer.bytes != NULL && epoch_ripe(client, now);
    return ripe ? epoch_adopt_kept(client, now) : 0;
}

static void epoch_ask_soon(struct client *client, struct kho_now now)
{
    client->newer.wait_ns = EPOCH_WAIT_MIN;
    client->newer.ask_ns = now.mono_ns;
}

/* Keeps a newer map, unless as many nodes hold the one that is kept. 0, or -ENOMEM. */
static int epoch_keep(struct client *client, const struct map *map, struct kho_now now)
{
    const struct newer_map *newer = &client->newer;
    if (newer->bytes != NULL) {
        uint32_t others;
        uint32_t kept = epoch_holders(client, newer->epoch, newer->hash, &others, now);
        uint32_t brought = epoch_holders(client, map->epoch, map->hash, &others, now);
        if (brought < kept || (brought == kept && map->epoch <= newer->epoch))
            return 0;
    }
    uint8_t *copy = client_allocate(client, map->length);
    if (copy == NULL)
        return -ENOMEM;
    memcpy(copy, map->bytes, map->length);
    epoch_forget(client);
    client->newer = (struct newer_map){
        .bytes = copy, .len = map->length, .epoch = map->epoch, .hash = map->hash};
    epoch_ask_soon(client, now);
    client->hooks->epochs_differ(client, now);
    return 0;
}

int epoch_ahead_heard(struct client *client, struct session *session, struct kho_now now)
{
    if (client->newer.bytes == NULL || client->newer.epoch < session->epoch) {
        session_fetch_map(client, session, now);
        return 0;
    }
    if (session->behind_since_ns == 0) /* it wasn't yet, a moment ago */
        epoch_ask_soon(client, now);
    return epoch_follow(client, now);
}

/* --- Back ------------------------------------------------------------------------------------- */

/* The newest epoch below ours, if more nodes may be behind than not (`ret_from`: on this connection
 * it was heard); or 0. Those away count as what they were, since no node goes back. `ret_sure`:
 * more are, whatever those say that weren't heard yet. */
static uint64_t epoch_older(const struct client *client, struct session **ret_from, bool *ret_sure,
                            struct kho_now now)
{
    uint32_t behind = 0, others = 0, unheard = 0;
    uint64_t older = 0;
    for (uint32_t i = 0; i < client->remote_count; i++) {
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
            unheard += view.open || (view.session != NULL && view.epoch != 0);
        }
    }
    *ret_sure = behind > others + unheard;
    return behind + unheard > others && client->newest_wanted == 0 ? older : 0;
}

void epoch_behind_heard(struct client *client, struct kho_now now)
{
    struct session *from;
    bool sure;
    client->hooks->epochs_differ(client, now);
    if (epoch_older(client, &from, &sure, now) == 0)
        return;
    if (sure)
        session_fetch_map(client, from, now);
    else
        epoch_ask(client, false, now);
}

/* A node that is behind brought its map. */
static int epoch_return(struct client *client, const struct map *map, struct kho_now now)
{
    struct session *from;
    bool sure;
    if (epoch_older(client, &from, &sure, now) != map->epoch || !sure)
        return 0;
    (void)epoch_keep(client, &client->map, now); /* or some node will bring it again */
    client->newer.left = client->newer.epoch == client->map.epoch;
    return route_map_adopt(client, map->bytes, map->length, now);
}

/* --- Both ------------------------------------------------------------------------------------- */

int epoch_map_heard(struct client *client, struct session *session, const uint8_t *bytes,
                    size_t len, struct kho_now now)
{
    struct map map;
    bool chosen = client_has_map(client) && !session->remote->seed && client->newest_wanted == 0 &&
                  map_decode(bytes, len, &map) == 0 && map.epoch != client->map.epoch &&
                  kho_id_equal(&map.cluster, &client->map.cluster);
    if (!chosen)
        return route_map_install(client, bytes, len, now);
    if (map.epoch < client->map.epoch)
        return epoch_return(client, &map, now);
    int status = epoch_keep(client, &map, now);
    if (status < 0)
        return status;
    /* The current map rejects a node with another incarnation, so calls would fail while the client
     * waits for more holders. It adopts the newer map instead, unless it has already left it. */
    if (session->foreign && !client->newer.left)
        return epoch_adopt_kept(client, now);
    if (session->behind_since_ns == 0)
        epoch_ask_soon(client, now);
    return epoch_follow(client, now);
}

void epoch_tick(struct client *client, struct kho_now now)
{
    if (client->newer.bytes == NULL || epoch_follow(client, now) != 0 ||
        now.mono_ns < client->newer.ask_ns)
        return;
    epoch_ask(client, true, now);
    client->newer.ask_ns = now.mono_ns + client->newer.wait_ns;
    client->newer.wait_ns = kho_min(2 * client->newer.wait_ns, EPOCH_WAIT_MAX);
}

uint64_t epoch_deadline(const struct client *client)
{
    return client->newer.bytes != NULL ? client->newer.ask_ns : CLIENT_NEVER;
}
