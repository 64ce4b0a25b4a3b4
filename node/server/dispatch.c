/* serve_frame.c: from bytes to dispatch: frames are taken from a connection, checked, carried out;
 * a connection whose frame has to wait is offered its turn when what it waits for may be there.
 *
 * Happy path: a frame lies whole in the received bytes, names our cluster and epoch, and is carried
 * out by its kind where it lies. What may fail: the bytes are no frame (an answer where the request
 * can be named, a log line, and the connection ends); cluster or epoch differ (a status, with our
 * map where the client is behind); there is no room (the frame is kept, and the socket isn't read).
 */
#include "node/server/dispatch.h"

#include "node/rpc/backpressure.h"
#include "node/rpc/job.h"
#include "node/rpc/request.h"
#include "node/server/admin/handle_admin.h"
#include "node/server/admin/handle_digest.h"
#include "node/server/admin/handle_lease.h"
#include "node/server/admin/handle_purge.h"
#include "node/server/admin/health.h"
#include "node/server/data/handle_blocks.h"
#include "node/server/data/handle_large.h"
#include "node/server/data/handle_list.h"
#include "node/server/data/handle_probe.h"
#include "node/server/data/handle_read.h"
#include "node/server/data/handle_stream.h"
#include "node/server/data/handle_write.h"

/* --- Waiting ---------------------------------------------------------------------------------- */

void serve_resume(struct serve *serve)
{
    struct queue waiting, *link;
    bool room_denied = false;
    queue_init(&waiting);
    queue_append_all(&waiting, &serve->paused);
    serve->room_waiters = 0;
    serve->resuming = true;
    while ((link = queue_pop(&waiting)) != NULL) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, paused);
        if (!serve_may_resume(serve, conn, &room_denied)) {
            queue_push(&serve->paused, &conn->paused);
            serve->room_waiters += conn->waiting == CONN_WAIT_ROOM;
            continue;
        }
        conn->waiting = CONN_WAIT_NOTHING;
        conn->progress_ns = serve->host.now.mono_ns;
        serve_consume(serve, conn, NULL, 0);
        room_denied = room_denied || conn->waiting == CONN_WAIT_ROOM;
        if (conn->phase == CONN_OPEN && conn->waiting == CONN_WAIT_NOTHING && !serve->stopping)
            conn_want_receive(conn, true);
    }
    serve->resuming = false;
}

/* --- Frames ----------------------------------------------------------------------------------- */

static void serve_malformed(struct serve *serve, struct conn *conn, const uint8_t *bytes,
                            size_t len, int code)
{
    uint64_t second = serve->host.now.mono_ns / 1000000000u;
    if (second != serve->malformed_second) {
        serve->malformed_second = second;
        serve->malformed_events = 0;
    }
    if (serve->malformed_events < SERVE_MALFORMED_EVENTS) {
        serve->malformed_events++;
        world_event(serve->world, EVENT_WARNING,
                    "connection %d: closed after a message that can't be read: %s (%s); %llu "
                    "others since the last such line",
                    (int)conn->handle, kho_error_sentence(code), kho_error_name(code),
                    (unsigned long long)serve->malformed_silent);
        serve->malformed_silent = 0;
    } else {
        serve->malformed_silent++;
    }
    if (len >= KHO_FRAME_HEAD) {
        uint8_t type = bytes[4] >= WIRE_PROBE && bytes[4] < WIRE_TYPE_END ? bytes[4] : WIRE_STATUS;
        serve_answer(conn, type, kho_load64(bytes + 16), code);
    } else {
        serve->refused++;
    }
    conn_drain(conn);
}

/* Flags that a request of the type may have. */
static uint8_t serve_flags(uint8_t type)
{
    switch (type) {
    case WIRE_WRITE:
    case WIRE_WRITE_BLOCKS:
        return KHO_FRAME_COPY;
    case WIRE_WRITE_LARGE:
        return KHO_FRAME_COPY | KHO_FRAME_MORE;
    case WIRE_DATA:
        return KHO_FRAME_MORE | KHO_FRAME_LAST_DATA;
    default:
        return 0;
    }
}

/* The checks of R5, in their order; MAP, MAP_PUSH and DATA (checked with the value's end) aside. */
static int serve_check(const struct serve *serve, const struct wire_head *head)
{
    if (head->type == WIRE_MAP || head->type == WIRE_MAP_PUSH)
        return 0;
    const struct map *map = store_map(serve->store);
    if (map == NULL)
        return KHO_ENOMAP;
    if (!kho_id_equal(&head->cluster, &map->cluster))
        return KHO_ECLUSTER;
    if (head->type == WIRE_STATUS)
        return 0;
    if (head->epoch != map->epoch)
        return head->epoch < map->epoch ? KHO_EEPOCHOLD : KHO_EBEHIND;
    return head->map_hash == map->hash ? 0 : KHO_EMAP;
}

/* Does a service put or get records? Repairs copy, and name what they read by its tag. (So do
 * listings: they don't count.) */
static bool serve_is_service(const struct wire_head *head, const uint8_t *body, uint32_t len)
{
    if (head->type == WIRE_READ)
        return len >= 6 && kho_load16(body + 4) != 0;
    return head->type >= WIRE_WRITE && head->type <= WIRE_WRITE_BLOCKS &&
           (head->flags & KHO_FRAME_COPY) == 0;
}

static enum serve_verdict serve_dispatch(struct conn *conn, const struct wire_head *head,
                                         const uint8_t *body, uint32_t len)
{
    switch ((enum wire_type)head->type) {
    case WIRE_PROBE:
        return serve_probe(conn, head, body, len);
    case WIRE_WRITE:
        return serve_write(conn, head, body, len);
    case WIRE_WRITE_LARGE:
        return serve_large(conn, head, body, len);
    case WIRE_WRITE_BLOCKS:
        return serve_blocks(conn, head, body, len);
    case WIRE_DATA:
        return serve_data(conn, head, body, len);
    case WIRE_READ:
        return serve_read(conn, head, body, len);
    case WIRE_LIST:
        return serve_list(conn, head, body, len);
    case WIRE_PULL:
        return serve_pull(conn, head, body, len);
    case WIRE_DIGEST:
        return serve_digest(conn, head, body, len);
    case WIRE_EPISODES:
        return serve_episodes(conn, head, body, len);
    case WIRE_EPISODE_CLOSE:
        return serve_episode_close(conn, head, body, len);
    case WIRE_FORGET:
        return serve_forget(conn, head, body, len);
    case WIRE_LEASE:
        return serve_lease(conn, head, body, len);
    case WIRE_TOMBSTONES:
        return serve_tombstones(conn, head, body, len);
    case WIRE_DROP:
        return serve_drop(conn, head, body, len);
    case WIRE_STATUS:
        return serve_status(conn, head, body, len);
    case WIRE_MAP:
        return serve_map(conn, head, body, len);
    case WIRE_MAP_PUSH:
        return serve_map_push(conn, head, body, len);
    case WIRE_FLUSH:
        return serve_flush_request(conn, head, body, len);
    case WIRE_NOTICE:
    case WIRE_TYPE_END:
        break;
    }
    return SERVE_MALFORMED;
}

static enum serve_verdict serve_frame(struct serve *serve, struct conn *conn, const uint8_t *frame,
                                      int *ret_code)
{
    struct wire_head head;
    int status = wire_frame_decode(frame, &head);
    if (status == 0 && ((head.flags & ~serve_flags(head.type)) != 0 || head.status != 0))
        status = KHO_EMALFORMED;
    if (status < 0) {
        *ret_code = status;
        return SERVE_MALFORMED;
    }
    *ret_code = KHO_EMALFORMED;
    if (head.type != WIRE_DATA) {
        if (!serve->stopping && !serve_admits(serve, conn, &head))
            return SERVE_WAIT;
        status = serve->stopping ? KHO_ESTOPPING : serve_check(serve, &head);
        if (status == KHO_EBEHIND)
            health_epoch_seen(serve, head.epoch);
        if (status < 0) {
            serve_answer(conn, head.type, head.request, status);
            return SERVE_DONE;
        }
    }
    const uint8_t *body = frame + KHO_FRAME_HEAD;
    uint32_t len = head.length - KHO_FRAME_HEAD;
    if (serve_is_service(&head, body, len)) {
        serve->host.served_ns = serve->host.now.mono_ns;
        conn->admin = false;
    }
    return serve_dispatch(conn, &head, body, len);
}

/* Takes the whole frames at the front of the bytes. Returns the bytes consumed; stops where the
 * connection has to wait, ends, or a frame isn't whole. */
static size_t serve_frames(struct serve *serve, struct conn *conn, const uint8_t *bytes, size_t len)
{
    size_t used = 0;
    while (used < len && conn->phase == CONN_OPEN) {
        int code = wire_frame_length(bytes + used, len - used);
        if (code == 0 || (code > 0 && (size_t)code > len - used))
            break;
        size_t frame_len = code > 0 ? (size_t)code : len - used;
        enum serve_verdict verdict = SERVE_MALFORMED;
        if (code > 0)
            verdict = serve_frame(serve, conn, bytes + used, &code);
        if (verdict == SERVE_WAIT) {
            queue_push(&serve->paused, &conn->paused);
            conn_want_receive(conn, false);
            break;
        }
        if (verdict == SERVE_MALFORMED) {
            serve_malformed(serve, conn, bytes + used, len - used, code);
            break;
        }
        used += frame_len;
    }
    return used;
}

static void serve_hold(struct conn *conn, const uint8_t *bytes, size_t len)
{
    if (len == 0 || conn->phase != CONN_OPEN || conn_hold(conn, bytes, len))
        return;
    world_event(conn->host->world, EVENT_WARNING,
                "connection %d: closed, there is no memory for %zu bytes of a message that isn't "
                "whole yet; raise the node's memory or lower the number of clients",
                (int)conn->handle, len + conn->input_len);
    conn_abort(conn);
}

/* A held partial frame is made whole first; the rest is taken where it lies. */
void serve_consume(struct serve *serve, struct conn *conn, const uint8_t *bytes, size_t len)
{
    while (conn->input_len > 0 && conn->phase == CONN_OPEN && conn->waiting == CONN_WAIT_NOTHING) {
        int frame = wire_frame_length(conn_held(conn), conn->input_len);
        size_t wanted = frame > 0 ? (size_t)frame : KHO_FRAME_HEAD;
        if (frame >= 0 && wanted > conn->input_len) {
            size_t more = kho_min(wanted - conn->input_len, len);
            if (more == 0)
                return;
            serve_hold(conn, bytes, more);
            bytes += more;
            len -= more;
            continue;
        }
        size_t used = serve_frames(serve, conn, conn_held(conn), conn->input_len);
        if (conn->phase != CONN_OPEN)
            return;
        conn_held_consume(conn, used);
    }
    size_t used = 0;
    if (len > 0 && conn->phase == CONN_OPEN && conn->waiting == CONN_WAIT_NOTHING)
        used = serve_frames(serve, conn, bytes, len);
    if (len > used)
        serve_hold(conn, bytes + used, len - used);
}

/* --- Jobs ------------------------------------------------------------------------------------- */

static enum job_result job_step(struct request *request)
{
    if (serve_epoch(serve_of(request->conn)) != request->epoch) {
        job_stop(request, KHO_EEPOCHOLD);
        return JOB_DONE;
    }
    if (request->type == WIRE_READ)
        return serve_read_step(request);
    if (request->type == WIRE_LIST)
        return serve_list_step(request);
    if (request->type == WIRE_PULL)
        return serve_pull_step(request);
    return serve_digest_step(request);
}

/* One round over the connection's jobs: each goes as far as it can. */
static enum job_result conn_work(struct conn *conn)
{
    struct queue round, *link;
    enum job_result result = serve_read_pump(conn) ? JOB_DONE : JOB_STARVED;
    queue_init(&round);
    queue_append_all(&round, &conn->jobs);
    while (result != JOB_UNITS && (link = queue_pop(&round)) != NULL) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);
        queue_push(&conn->jobs, link);
        enum job_result one = job_step(request);
        if (one == JOB_STARVED || one == JOB_UNITS)
            result = one;
    }
    /* Those that had no turn come first in the next round. */
    queue_append_all(&round, &conn->jobs);
    queue_append_all(&conn->jobs, &round);
    return result;
}

void serve_work(struct serve *serve)
{
    struct queue *link;
    serve->slot_ended = false;
    /* Who waited comes first: whoever holds slots is at hand whenever one is free. */
    if (serve->slots_free > 0 || serve_may_write(serve, SHARE_BUFFER_LARGE)) {
        queue_append_all(&serve->starved, &serve->work);
        queue_append_all(&serve->work, &serve->starved);
    }
    /* A connection that is starved or made ready meanwhile comes again in the next turn. */
    struct queue round;
    queue_init(&round);
    queue_append_all(&round, &serve->work);
    while (serve->units > 0 && (link = queue_pop(&round)) != NULL) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, work);
        conn->starved = false;
        enum job_result result = conn_work(conn);
        if (result == JOB_STARVED) {
            queue_remove(&conn->work);
            queue_push(&serve->starved, &conn->work);
            conn->starved = true;
        } else if (result == JOB_UNITS) {
            serve_ready(conn);
        }
    }
    if (!queue_empty(&round)) {
        queue_append_all(&round, &serve->work);
        queue_append_all(&serve->work, &round);
    }
}
