/* backpressure.c: makes a connection wait if a resource that its next frame needs is short.
 *
 * The connection records what it waits for. The dispatcher keeps the frame, stops reading the
 * socket, and checks in each step whether the connection may resume. */
#include "node/rpc/backpressure.h"

/* What user writes leave to copies and to deletes when room is scarce. */
enum { SERVE_ROOM_RESERVE_BYTES = 256 << 10, SERVE_ROOM_RESERVE_RECORDS = 256 };

enum serve_verdict serve_wait(struct conn *conn, enum conn_wait why)
{
    conn->waiting = (uint8_t)why;
    if (why == CONN_WAIT_ROOM)
        serve_of(conn)->room_waiters++;
    return SERVE_WAIT;
}

/* User writes leave the reserve free, unless the store has nothing under way: then waiting would
 * not give them more. */
static bool serve_room_now(const struct serve *serve, uint64_t bytes, uint32_t records, bool copy)
{
    const struct store *store = serve->store;
    if (store_failed(store) != 0)
        return true;
    bool idle = store_durable(store) == store_sequence_taken(store);
    if (!copy && !idle) {
        bytes += SERVE_ROOM_RESERVE_BYTES;
        records += SERVE_ROOM_RESERVE_RECORDS;
    }
    return store_room(store, bytes, records);
}

bool serve_room(struct conn *conn, uint64_t bytes, uint32_t records, bool copy)
{
    struct serve *serve = serve_of(conn);
    bool behind_others = !copy && !serve->resuming && serve->room_waiters > 0;
    if (!behind_others && serve_room_now(serve, bytes, records, copy))
        return true;
    conn->wait_bytes = bytes;
    conn->wait_records = records;
    conn->copy_waits = copy;
    store_room_awaited(serve->store, serve->host.now);
    serve_wait(conn, CONN_WAIT_ROOM);
    return false;
}

static bool conn_over(const struct conn *conn, uint32_t part)
{
    return conn->frames >= CONN_FRAMES_MAX / part || conn->frame_bytes >= CONN_BYTES_MAX / part ||
           conn->unsent >= CONN_UNSENT_MAX / part;
}

bool serve_may_resume(struct serve *serve, const struct conn *conn, bool *room_denied)
{
    const struct share *share = &serve->host.share;
    bool may = true;
    switch ((enum conn_wait)conn->waiting) {
    case CONN_WAIT_NOTHING:
        break;
    case CONN_WAIT_ITSELF:
        may = !conn_over(conn, 2);
        break;
    case CONN_WAIT_ROOM:
        may = (conn->copy_waits || !*room_denied) &&
              serve_room_now(serve, conn->wait_bytes, conn->wait_records, conn->copy_waits);
        *room_denied = *room_denied || !may;
        break;
    case CONN_WAIT_SHARE:
        may = share_has(share, conn->wait_bytes, conn->copy_waits);
        break;
    case CONN_WAIT_LARGE:
        may = share->large_used + conn->wait_bytes <= share->large_max &&
              share_has(share, conn->wait_bytes, true);
        break;
    case CONN_WAIT_POOL:
        may = !queue_empty(&serve->free_requests) || serve->requests_made < SERVE_REQUESTS_MAX;
        break;
    }
    return may;
}

/* Copies and an admin's requests use the reserve; what they need for the answer is there then. */
bool serve_admits(struct serve *serve, struct conn *conn, const struct wire_head *head)
{
    if (conn_over(conn, 1)) {
        serve_wait(conn, CONN_WAIT_ITSELF);
        return false;
    }
    uint64_t bytes = SHARE_BUFFER_SMALL;
    if (head->type == WIRE_PROBE)
        bytes += (uint64_t)head->count * WIRE_PROBE_ANSWER;
    else if (head->type == WIRE_READ)
        bytes += head->length;
    bool reserved = head->type > WIRE_READ || (head->flags & KHO_FRAME_COPY) != 0;
    if (!share_has(&serve->host.share, bytes, reserved)) {
        conn->wait_bytes = bytes;
        conn->copy_waits = reserved;
        serve_wait(conn, CONN_WAIT_SHARE);
        return false;
    }
    return true;
}
