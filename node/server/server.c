/* serve.c: the life of the serving side: connections by handle, the order of a turn, the end.
 *
 * Happy path: a connection is accepted, its frames are carried out as they come (serve_frame.c), a
 * turn hands on what the store has finished, runs jobs, offers waiting connections their turn, and
 * sends. What may fail: a connection is not admitted (serve_admit.c), or there is no memory for a
 * request (its frame waits). */
#include "node/server/server.h"

#include "node/rpc/admission.h"
#include "node/rpc/job.h"
#include "node/rpc/request.h"
#include "node/server/admin/handle_admin.h"
#include "node/server/admin/health.h"
#include "node/server/data/handle_list.h"
#include "node/server/data/handle_read.h"
#include "node/server/data/handle_write.h"
#include "node/server/dispatch.h"

#include <proto/value_codec.h>

#include <errno.h>

/* While a connection waits for the store's room and nothing else happens, it is asked again. */
static const uint64_t SERVE_ROOM_POLL_NS = 5ull * 1000 * 1000;

/* How far a connection is read beyond its current frame while memory for large values is short. */
enum { SERVE_READ_AHEAD_BYTES = 4 << 10 };

enum { SERVE_ENTRIES_BYTES = KHO_FRAME_ENTRIES_MAX * sizeof(struct store_entry) };

/* --- Life ------------------------------------------------------------------------------------- */

int serve_init(struct serve *serve, const struct shard_options *options, struct shard_world *world)
{
    memset(serve, 0, sizeof *serve);
    serve->options = options;
    serve->world = world;
    struct queue *heads[] = {&serve->free_requests, &serve->chunks,   &serve->waiting,
                             &serve->paused,        &serve->work,     &serve->starved,
                             &serve->free_slots,    &serve->spreading};
    for (size_t i = 0; i < KHO_COUNT_OF(heads); i++)
        queue_init(heads[i]);
    queue_init(&serve->health.disk_ops);
    serve->spread = options->shard_count > 1 ? 0 : UINT64_MAX;
    conn_host_init(&serve->host, world, NULL);
    int status = share_init(&serve->host.share, world);
    if (status < 0)
        return status;
    serve->conns_bytes = sizeof *serve->conns * options->connections_max;
    serve->conns = world_allocate(world, serve->conns_bytes, 0);
    if (serve->conns == NULL)
        return -ENOMEM;
    memset(serve->conns, 0, serve->conns_bytes);
    serve->entries = world_allocate(world, SERVE_ENTRIES_BYTES, 0);
    serve->raw = world_allocate(world, KHO_FRAME_RAW_MAX, 0);
    serve->piece = world_allocate(world, KHO_PIECE_MAX, 0);
    if (serve->entries == NULL || serve->raw == NULL || serve->piece == NULL)
        return -ENOMEM;
    return serve_jobs_init(serve);
}

void serve_attach(struct serve *serve, struct store *store)
{
    serve->store = store;
    serve->host.store = store;
}

void serve_fini(struct serve *serve)
{
    if (serve->world == NULL)
        return;
    /* It is gone already, and with it what it kept for answers on their way. */
    serve->host.store = NULL;
    for (uint32_t i = 0; serve->conns != NULL && i < serve->options->connections_max; i++)
        conn_fini(&serve->conns[i]);
    serve_jobs_fini(serve);
    world_release(serve->world, serve->conns, serve->conns_bytes);
    world_release(serve->world, serve->entries, SERVE_ENTRIES_BYTES);
    world_release(serve->world, serve->raw, KHO_FRAME_RAW_MAX);
    world_release(serve->world, serve->piece, KHO_PIECE_MAX);
    request_pool_fini(serve);
    share_fini(&serve->host.share);
    serve->world = NULL;
}

/* --- Inputs ----------------------------------------------------------------------------------- */

static struct conn *serve_conn(struct serve *serve, int32_t handle)
{
    KHO_ASSERT(handle >= 0 && (uint32_t)handle < serve->options->connections_max);
    return &serve->conns[handle];
}

void serve_hello(const struct serve *serve, struct wire_hello_node *ret_hello)
{
    const struct shard_options *options = serve->options;
    const struct store *store = serve->store;
    const struct map *map = store_map(store);
    struct wire_hello_node hello = {
        .protocol = KHO_PROTOCOL,
        .shard_count = options->shard_count,
        .incarnation = options->incarnation,
        .boot = options->boot,
        .durable = store_durable(store),
        .wall_ms = serve->host.now.wall_ms,
        .features = KHO_FEATURES,
    };
    if (map != NULL) {
        hello.cluster = map->cluster;
        hello.epoch = map->epoch;
        hello.map_hash = map->hash;
    }
    if (store_suspect(store))
        hello.flags |= KHO_HELLO_SUSPECT;
    if (store_failed(store) != 0)
        hello.flags |= KHO_HELLO_READONLY;
    if (store_suspect(store) || store_episodes(store, NULL, 0) > 0)
        hello.flags |= KHO_HELLO_EPISODE;
    *ret_hello = hello;
}

void serve_accepted(struct serve *serve, int32_t handle, const struct wire_hello_client *hello,
                    int refusal)
{
    struct wire_hello_node answer;
    struct conn *conn = serve_conn(serve, handle);
    serve_hello(serve, &answer);
    answer.status = refusal;
    if (answer.status == 0 && hello->shard != serve->options->shard)
        answer.status = KHO_ESHARD;
    if (answer.status == 0 && !kho_id_is_zero(&hello->cluster) &&
        !kho_id_is_zero(&answer.cluster) && !kho_id_equal(&hello->cluster, &answer.cluster))
        answer.status = KHO_ECLUSTER;
    if (answer.status == 0)
        answer.status = serve_admit(serve, (hello->flags & KHO_CLIENT_ADMIN) != 0);
    if (answer.status == KHO_ECONNLIMIT)
        health_client_refused(&serve->health, serve->host.now);
    if (answer.status != 0)
        serve->refused++;
    else
        health_epoch_seen(serve, hello->epoch);
    conn_open(conn, &serve->host, handle, hello->flags, &answer);
}

size_t serve_receive_max(struct serve *serve, int32_t handle)
{
    const struct share *share = &serve->host.share;
    if (share->large_used + KHO_VALUE_MAX + KHO_FRAME_MAX <= share->large_max)
        return KHO_FRAME_MAX;
    /* The next large value may have to wait. Its data must then stay in the socket, or those who
     * wait would fill the share that they are waiting for. */
    const struct conn *conn = serve_conn(serve, handle);
    int frame = conn->input_len > 0 ? wire_frame_length(conn_held(conn), conn->input_len) : 0;
    size_t rest = frame > (int)conn->input_len ? (size_t)frame - conn->input_len : 0;
    return kho_min(rest + SERVE_READ_AHEAD_BYTES, KHO_FRAME_MAX);
}

void serve_received(struct serve *serve, int32_t handle, const uint8_t *bytes, size_t len)
{
    struct conn *conn = serve_conn(serve, handle);
    if (conn->phase != CONN_OPEN)
        return;
    conn_received(conn, len);
    serve_consume(serve, conn, bytes, len);
}

void serve_disconnected(struct serve *serve, int32_t handle)
{
    struct conn *conn = serve_conn(serve, handle);
    /* An end in order may come behind requests whose answers nobody waits for any more. */
    if (conn->phase != CONN_FREE)
        conn_abort(conn);
}

void serve_completed(struct op *op)
{
    struct conn *conn = op->context;
    conn_completed(conn, op);
    if (conn->phase == CONN_OPEN || conn->phase == CONN_DRAINING)
        serve_ready(conn);
}

/* --- The turn --------------------------------------------------------------------------------- */

/* What a closed connection can't finish. */
static void serve_gone(struct serve *serve)
{
    struct queue *link;
    while ((link = queue_pop(&serve->host.gone)) != NULL) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, gone);
        while (!queue_empty(&conn->assemblies))
            request_end(KHO_CONTAINER_OF(conn->assemblies.next, struct request, link));
        if (conn->phase != CONN_CLOSING)
            continue;
        serve_read_drop(conn);
        while (!queue_empty(&conn->jobs))
            job_stop(KHO_CONTAINER_OF(conn->jobs.next, struct request, link), KHO_ECLOSED);
    }
}

static void serve_store_done(struct serve *serve)
{
    struct store_done done;
    while (store_next_done(serve->store, &done)) {
        if (done.kind == STORE_DONE_PULL) {
            serve_ready(((const struct request *)done.owner)->conn);
            continue;
        }
        if (done.kind != STORE_DONE_READ) {
            serve_admin_done(&done);
            continue;
        }
        struct read_slot *slot = done.read->owner;
        if (slot->request->type == WIRE_LIST)
            serve_list_done(slot);
        else
            serve_read_done(slot);
    }
}

void serve_turn(struct serve *serve)
{
    serve->units = SERVE_WORK_UNITS;
    serve->more_work = false;
    serve_gone(serve);
    serve_store_done(serve);
    serve_write_progress(serve);
    serve_resume(serve);
    serve_work(serve);
    /* What the store could do without the disk. */
    serve_store_done(serve);
    bool starved_may_go_on = serve->slot_ended && !queue_empty(&serve->starved);
    if (!queue_empty(&serve->work) || starved_may_go_on)
        serve->more_work = true;
}

void serve_flush(struct serve *serve)
{
    struct queue dirty, *link;
    serve_gone(serve);
    queue_init(&dirty);
    queue_append_all(&dirty, &serve->host.dirty);
    while ((link = queue_pop(&dirty)) != NULL)
        conn_flush(KHO_CONTAINER_OF(link, struct conn, dirty));
    serve_gone(serve);
}

/* Reverses the order in which connections wait for the memory of a large value. Senders often stall
 * together, for example behind a failed switch, and the node notices a stall only after it has
 * given the sender the memory. After one stall, the newest sender is the most likely to be alive.
 */
static void serve_reverse_large_waiters(struct serve *serve)
{
    struct queue reversed;
    queue_init(&reversed);
    QUEUE_FOREACH_SAFE (link, &serve->paused) {
        if (KHO_CONTAINER_OF(link, struct conn, paused)->waiting != CONN_WAIT_LARGE)
            continue;
        queue_remove(link);
        queue_push_front(&reversed, link);
    }
    queue_append_all(&serve->paused, &reversed);
}

void serve_tick(struct serve *serve)
{
    if (serve->host.now.mono_ns < serve->host.sweep_at_ns)
        return;
    bool owed = false, large_wanted = false, sender_stalled = false;
    QUEUE_FOREACH (link, &serve->paused)
        large_wanted |= KHO_CONTAINER_OF(link, struct conn, paused)->waiting == CONN_WAIT_LARGE;
    QUEUE_FOREACH (link, &serve->host.in_use) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, use);
        bool sending_value = conn->phase == CONN_OPEN && !queue_empty(&conn->assemblies);
        owed |= conn_sweep(conn, large_wanted);
        sender_stalled |= sending_value && conn->phase == CONN_CLOSING;
    }
    if (sender_stalled)
        serve_reverse_large_waiters(serve);
    owed |= serve_restore_reserve(serve);
    serve->host.sweep_at_ns = owed ? serve->host.now.mono_ns + CONN_SWEEP_NS : UINT64_MAX;
}

uint64_t serve_deadline(const struct serve *serve)
{
    uint64_t deadline = serve->host.sweep_at_ns;
    if (serve->more_work)
        return serve->host.now.mono_ns;
    if (serve->room_waiters > 0)
        deadline = kho_min(deadline, serve->host.now.mono_ns + SERVE_ROOM_POLL_NS);
    return deadline;
}

/* --- The end ---------------------------------------------------------------------------------- */

void serve_stop(struct serve *serve)
{
    serve->stopping = true;
    for (uint32_t i = 0; i < serve->options->connections_max; i++) {
        struct conn *conn = &serve->conns[i];
        if (conn->phase != CONN_OPEN)
            continue;
        /* What is held is answered: the client then knows that it wasn't done. */
        queue_remove(&conn->paused);
        conn->waiting = CONN_WAIT_NOTHING;
        serve_consume(serve, conn, NULL, 0);
        conn_drain(conn);
    }
    serve->room_waiters = 0;
    serve_map_spread(serve, UINT64_MAX);
}

bool serve_stopped(struct serve *serve)
{
    return serve->requests == 0 && serve->host.open == 0;
}

void serve_abort(struct serve *serve)
{
    for (uint32_t i = 0; i < serve->options->connections_max; i++)
        conn_abort(&serve->conns[i]);
}
