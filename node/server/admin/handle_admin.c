/* serve_admin.c: what tools ask of a node: STATUS, MAP, MAP_PUSH, FLUSH, EPISODES, EPISODE_CLOSE,
 * FORGET.
 *
 * Happy path: numbers and map are answered at once; closed episodes are answered when the store has
 * persisted them, a pushed map when the node's other shards have, too. What may fail: a change of
 * the map is decided at its home node only, by compare-and-swap (R5); a map that isn't newer, isn't
 * valid or doesn't name this folder is refused; an episode is closed only under an epoch above the
 * one in which it opened (R2). */
#include "node/server/admin/handle_admin.h"

#include "node/rpc/access.h"
#include "node/rpc/request.h"
#include "node/server/admin/health.h"
#include "node/server/admin/map_limits.h"

#include <errno.h>

void serve_stats(const struct serve *serve, uint64_t *stats)
{
    const struct map *map = store_map(serve->store);
    const struct share *share = &serve->host.share;
    store_stats(serve->store, stats);
    /* Of the share, what is in use. */
    stats[STAT_memory_bytes] = serve->world->memory_bytes - share->max + share->used;
    stats[STAT_memory_max] = serve->world->memory_max;
    stats[STAT_connections] = serve->host.open;
    stats[STAT_durable] = store_durable(serve->store);
    stats[STAT_epoch] = map != NULL ? map->epoch : 0;
    stats[STAT_refused] = serve->refused;
    health_stats(serve, stats);
}

enum serve_verdict serve_status(struct conn *conn, const struct wire_head *head,
                                const uint8_t *body, uint32_t len)
{
    struct serve *serve = serve_of(conn);
    uint64_t stats[STAT_COUNT] = {0};
    if (len != 0 && len != WIRE_HEALTH_REPORT)
        return SERVE_MALFORMED;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN)) {
        serve_answer(conn, head->type, head->request, KHO_EDENIED);
        return SERVE_DONE;
    }
    health_epoch_seen(serve, head->epoch);
    if (len != 0) {
        struct wire_health_report report;
        wire_health_report_decode(body, &report);
        health_reported(serve, &report);
    }
    serve_stats(serve, stats);
    health_check(serve); /* so that the log already has what the response says */
    uint32_t bytes = STAT_COUNT * WIRE_STAT_VALUE;
    uint8_t *to = conn_frame(conn, NULL, head->type, head->request, 0, bytes);
    if (to == NULL)
        return SERVE_DONE;
    for (uint32_t i = 0; i < STAT_COUNT; i++)
        kho_store64(to + (size_t)i * WIRE_STAT_VALUE, stats[i]);
    conn_frame_added(conn, bytes, STAT_COUNT);
    conn_frame_end(conn, 0, 0);
    return SERVE_DONE;
}

/* --- The map ---------------------------------------------------------------------------------- */

enum serve_verdict serve_map(struct conn *conn, const struct wire_head *head, const uint8_t *body,
                             uint32_t len)
{
    const struct map *map = store_map(conn->host->store);
    (void)body;
    if (len != 0)
        return SERVE_MALFORMED;
    uint32_t bytes = map != NULL ? map->length : 0;
    uint8_t *to = conn_frame(conn, NULL, head->type, head->request, 0, bytes);
    if (to == NULL)
        return SERVE_DONE;
    if (map != NULL)
        memcpy(to, map->bytes, bytes);
    conn_frame_added(conn, bytes, map != NULL);
    conn_frame_end(conn, 0, 0);
    return SERVE_DONE;
}

/* Whether a decided change may take the place of what is in force: 0, or why not. The same map
 * again is a repeated request whose answer was lost. Where the map in force says that etcd decides,
 * no node does: a home that was told so late holds an older map than etcd's, and refuses by that.
 * One that was given the office and hasn't heard of it says that it is behind, or has no map: it is
 * brought it. */
static int map_decide(const struct serve *serve, uint64_t expected_epoch, uint64_t expected_hash,
                      const struct map *next)
{
    const struct map *map = store_map(serve->store);
    const struct shard_options *options = serve->options;
    if (map != NULL && !kho_id_equal(&map->cluster, &next->cluster))
        return KHO_ECLUSTER;
    const struct map *decider = map != NULL ? map : next;
    if (map_node_by_incarnation(decider, &options->incarnation) != (int)decider->home)
        return map_node_by_incarnation(next, &options->incarnation) < 0 ? KHO_EINCARNATION
                                                                        : KHO_ENOTHOME;
    uint64_t epoch = map != NULL ? map->epoch : 0, hash = map != NULL ? map->hash : 0;
    if (map != NULL && next->epoch == epoch && next->hash == hash)
        return 0;
    bool expected = expected_epoch == epoch && expected_hash == hash;
    if (map == NULL && expected_epoch > 0)
        return KHO_ENOMAP;
    if (map != NULL && expected_epoch > epoch)
        return KHO_EBEHIND;
    if (!expected || next->epoch != epoch + 1)
        return KHO_EEPOCHOLD;
    return map != NULL && map_in_etcd(map) ? KHO_EETCD : 0;
}

/* Returns KHO_ENOTHOME if a relayed map comes from an authority that was replaced by force before
 * this node's map was made, else 0. Such a map would reinstate that authority (R5). */
static int map_check_relayed(const struct serve *serve, const struct map *next)
{
    const struct map *map = store_map(serve->store);
    bool replaced = map != NULL && next->epoch > map->epoch && kho_max(next->term, 1u) < map->term;
    return replaced ? KHO_ENOTHOME : 0;
}

/* Returns as map_limits_check(), and logs why a map is refused. */
static int map_admit(struct serve *serve, const struct map *next, enum map_standing standing)
{
    const char *reason = NULL;
    int status =
        map_limits_check(store_map(serve->store), next, standing, serve->host.now.wall_ms, &reason);
    if (status == KHO_EMAPLIMIT)
        world_event(serve->world, EVENT_WARNING,
                    "refused a cluster map of epoch %llu: %s; check this node's clock and the "
                    "program that sent the map",
                    (unsigned long long)next->epoch, reason);
    return status;
}

static int map_push(struct conn *conn, const uint8_t *body, uint32_t len, struct request *request,
                    bool *ret_done)
{
    struct serve *serve = serve_of(conn);
    const uint8_t *bytes = body + WIRE_MAP_PUSH_HEAD;
    size_t length = len - WIRE_MAP_PUSH_HEAD;
    struct map next;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN))
        return KHO_EDENIED;
    int status = map_decode(bytes, length, &next);
    if (status < 0)
        return status;
    if (body[16] == 1)
        status = map_decide(serve, kho_load64(body), kho_load64(body + 8), &next);
    else if (body[16] == KHO_PUSH_RELAY)
        status = map_check_relayed(serve, &next);
    if (status == 0)
        status = map_admit(serve, &next, (enum map_standing)body[16]);
    if (status < 0)
        return status;
    return store_map_set(serve->store, bytes, length, request, 0, serve->host.now, ret_done);
}

/* The answer says that the node holds the map: all its shards, as far as they are waited for. */
static void map_push_end(struct request *request, int status)
{
    struct serve *serve = serve_of(request->conn);
    if (status == 0 && serve_epoch(serve) > serve->spread) {
        queue_push(&serve->spreading, &request->link);
        return;
    }
    request_answer(request, status);
    request_end(request);
}

void serve_map_spread(struct serve *serve, uint64_t epoch)
{
    serve->spread = kho_max(serve->spread, epoch);
    while (!queue_empty(&serve->spreading) && serve_epoch(serve) <= epoch)
        map_push_end(KHO_CONTAINER_OF(serve->spreading.next, struct request, link), 0);
}

enum serve_verdict serve_map_push(struct conn *conn, const struct wire_head *head,
                                  const uint8_t *body, uint32_t len)
{
    static const uint8_t reserved[7];
    bool done = false;
    if (len < WIRE_MAP_PUSH_HEAD || body[16] > KHO_PUSH_RELAY ||
        memcmp(body + 17, reserved, 7) != 0)
        return SERVE_MALFORMED;
    struct request *request = request_begin(conn, head);
    if (request == NULL)
        return serve_wait(conn, CONN_WAIT_POOL);
    int status = map_push(conn, body, len, request, &done);
    if (status < 0 || done)
        map_push_end(request, status);
    return SERVE_DONE;
}

/* --- Flush ------------------------------------------------------------------------------------ */

enum serve_verdict serve_flush_request(struct conn *conn, const struct wire_head *head,
                                       const uint8_t *body, uint32_t len)
{
    struct serve *serve = serve_of(conn);
    (void)body;
    if (len != 0)
        return SERVE_MALFORMED;
    struct request *request = request_begin(conn, head);
    if (request == NULL)
        return serve_wait(conn, CONN_WAIT_POOL);
    request->sequence = store_sequence_taken(serve->store);
    serve_await(serve, request);
    return SERVE_DONE;
}

/* --- Episodes --------------------------------------------------------------------------------- */

enum serve_verdict serve_episodes(struct conn *conn, const struct wire_head *head,
                                  const uint8_t *body, uint32_t len)
{
    struct serve *serve = serve_of(conn);
    (void)body;
    if (len != 0)
        return SERVE_MALFORMED;
    uint32_t count = store_episodes(serve->store, NULL, 0);
    if (count > KHO_FRAME_ENTRIES_MAX)
        count = KHO_FRAME_ENTRIES_MAX;
    struct wire_episode *episodes = malloc(sizeof *episodes * (count > 0 ? count : 1));
    if (episodes == NULL) {
        serve_answer(conn, head->type, head->request, -ENOMEM);
        return SERVE_DONE;
    }
    store_episodes(serve->store, episodes, count);
    uint32_t bytes = count * WIRE_EPISODE_ENTRY;
    uint8_t *to = conn_frame(conn, NULL, head->type, head->request, 0, bytes);
    if (to != NULL) {
        for (uint32_t i = 0; i < count; i++)
            wire_episode_encode(&episodes[i], to + (size_t)i * WIRE_EPISODE_ENTRY);
        conn_frame_added(conn, bytes, count);
        conn_frame_end(conn, 0, 0);
    }
    free(episodes);
    return SERVE_DONE;
}

static bool episode_close_check(const uint8_t *body, uint32_t len, uint32_t count)
{
    if (len != count * WIRE_EPISODE_CLOSE_ASK)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (kho_load32(body + (size_t)i * WIRE_EPISODE_CLOSE_ASK + 12) > 1)
            return false;
    return true;
}

/* What an admin goes on without is told once a request: an episode may cover all partitions. */
static void episode_close_tell(const struct serve *serve, const struct request *request,
                               const uint8_t *body)
{
    uint32_t accepted = 0, first = 0;
    for (uint32_t i = 0; i < request->count; i++) {
        const uint8_t *at = body + (size_t)i * WIRE_EPISODE_CLOSE_ASK;
        if (kho_load32(at + 12) == 0 || request->statuses[i] != 0)
            continue;
        first = accepted++ == 0 ? kho_load32(at + 8) : first;
    }
    if (accepted > 0)
        world_event(
            serve->world, EVENT_WARNING,
            "episode %llu is closed in %u partitions, the first is %u, though other replicas "
            "were damaged, too: an admin accepted that acknowledged records may be lost",
            (unsigned long long)kho_load64(body), accepted, first);
}

static void episode_close_settle(struct request *request)
{
    if (request->left > 0)
        return;
    serve_answer_statuses(request->conn, request->type, request->id, request->count,
                          request->statuses);
    request_end(request);
}

enum serve_verdict serve_episode_close(struct conn *conn, const struct wire_head *head,
                                       const uint8_t *body, uint32_t len)
{
    struct serve *serve = serve_of(conn);
    if (!episode_close_check(body, len, head->count))
        return SERVE_MALFORMED;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN)) {
        serve_answer(conn, head->type, head->request, KHO_EDENIED);
        return SERVE_DONE;
    }
    struct request *request = request_begin(conn, head);
    if (request == NULL)
        return serve_wait(conn, CONN_WAIT_POOL);
    size_t bytes = sizeof *request->statuses * head->count;
    request->statuses = share_allocate_admitted(&serve->host.share, bytes);
    if (request->statuses == NULL) {
        request_answer(request, -ENOMEM);
        request_end(request);
        return SERVE_DONE;
    }
    for (uint32_t i = 0; i < head->count; i++) {
        const uint8_t *at = body + (size_t)i * WIRE_EPISODE_CLOSE_ASK;
        request->statuses[i] =
            store_episode_close(serve->store, kho_load64(at), kho_load32(at + 8), request, i);
        request->left += request->statuses[i] == 0;
    }
    episode_close_tell(serve, request, body);
    episode_close_settle(request);
    return SERVE_DONE;
}

static bool forget_check(const uint8_t *body, uint32_t len, uint32_t count)
{
    struct wire_forget_ask ask;
    if (len != count * WIRE_FORGET_ASK)
        return false;
    for (uint32_t i = 0; i < count; i++)
        if (!wire_forget_ask_decode(body + (size_t)i * WIRE_FORGET_ASK, &ask))
            return false;
    return true;
}

enum serve_verdict serve_forget(struct conn *conn, const struct wire_head *head,
                                const uint8_t *body, uint32_t len)
{
    struct serve *serve = serve_of(conn);
    if (!forget_check(body, len, head->count))
        return SERVE_MALFORMED;
    if (!serve_allowed(conn, KHO_ALL, SERVE_VERB_ADMIN)) {
        serve_answer(conn, head->type, head->request, KHO_EDENIED);
        return SERVE_DONE;
    }
    uint32_t bytes = (uint32_t)head->count * WIRE_STATUS_ANSWER;
    uint8_t *to = conn_frame(conn, NULL, head->type, head->request, 0, bytes);
    if (to == NULL)
        return SERVE_DONE;
    uint32_t accepted = 0;
    for (uint32_t i = 0; i < head->count; i++) {
        struct wire_forget_ask ask;
        wire_forget_ask_decode(body + (size_t)i * WIRE_FORGET_ASK, &ask);
        int status = store_forget(serve->store, ask.collection, ask.partition, ask.hash,
                                  ask.version, serve->host.now);
        accepted += ask.accepted && status == 0;
        kho_store32(to + (size_t)i * WIRE_STATUS_ANSWER, (uint32_t)status);
        kho_store32(to + (size_t)i * WIRE_STATUS_ANSWER + 4, 0);
    }
    conn_frame_added(conn, bytes, head->count);
    conn_frame_end(conn, 0, 0);
    if (accepted > 0)
        world_event(
            serve->world, EVENT_WARNING,
            "%u versions of records that may have been acknowledged are lost: no replica has "
            "their value, and an admin accepted it",
            accepted);
    return SERVE_DONE;
}

void serve_admin_done(const struct store_done *done)
{
    struct request *request = done->owner;
    if (request == NULL)
        return; /* a map that another shard of the node brought: it asks again if need be */
    if (done->kind == STORE_DONE_MAP) {
        map_push_end(request, done->status);
        return;
    }
    KHO_ASSERT(done->context < request->count && request->left > 0);
    request->statuses[done->context] = done->status;
    request->left--;
    episode_close_settle(request);
}
