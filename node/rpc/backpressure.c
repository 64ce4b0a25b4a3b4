/* backpressure.c: makes a connection wait if a resource that its next frame needs is short.
 *
 * The connection records what it waits for. The dispatcher keeps the frame, stops reading the
 * socket, and checks in each step whether the connection may resume. */
#include "node/rpc/backpressure.h"

/* The store capacity that user writes must leave free for repairs and write-backs. */
enum { STORE_CAPACITY_RESERVE_BYTES = 256 << 10, STORE_CAPACITY_RESERVE_RECORDS = 256 };

enum frame_result backpressure_wait(struct conn *conn, enum conn_wait why)
{
    KHO_ASSERT(why != CONN_WAIT_NOTHING);
    conn->waiting = (uint8_t)why;
    if (why == CONN_WAIT_STORE)
        server_of(conn)->store_waiters++;
    return FRAME_WAIT;
}

/* Returns true if the write need not wait. A user write must leave the reserve free, unless the
 * store has no commit in flight, in which case waiting would not help. */
static bool store_accepts_now(const struct server *server, uint64_t bytes, uint32_t records,
                              bool copy)
{
    const struct store *store = server->store;
    if (store_failed(store) != 0)
        return true;
    bool idle = store_durable(store) == store_sequence_accepted(store);
    if (!copy && !idle) {
        bytes += STORE_CAPACITY_RESERVE_BYTES;
        records += STORE_CAPACITY_RESERVE_RECORDS;
    }
    return store_has_capacity(store, bytes, records);
}

bool backpressure_check_store(struct conn *conn, uint64_t bytes, uint32_t records, bool copy)
{
    struct server *server = server_of(conn);
    bool behind_others = !copy && !server->resuming && server->store_waiters > 0;
    if (!behind_others && store_accepts_now(server, bytes, records, copy))
        return true;
    conn->wait_bytes = bytes;
    conn->wait_records = records;
    conn->wait_reserved = copy;
    store_capacity_awaited(server->store, server->host.now);
    backpressure_wait(conn, CONN_WAIT_STORE);
    return false;
}

static bool conn_over_limit(const struct conn *conn, uint32_t part)
{
    return conn->frames >= CONN_FRAMES_MAX / part || conn->frame_bytes >= CONN_BYTES_MAX / part ||
           conn->unsent >= CONN_UNSENT_MAX / part;
}

bool backpressure_may_resume(struct server *server, const struct conn *conn, bool *store_full)
{
    const struct buffer_budget *budget = &server->host.budget;
    bool may = true;
    switch ((enum conn_wait)conn->waiting) {
    case CONN_WAIT_NOTHING:
        break;
    case CONN_WAIT_OWN_LIMIT:
        may = !conn_over_limit(conn, 2);
        break;
    case CONN_WAIT_STORE:
        may = (conn->wait_reserved || !*store_full) &&
              store_accepts_now(server, conn->wait_bytes, conn->wait_records, conn->wait_reserved);
        *store_full = *store_full || !may;
        break;
    case CONN_WAIT_BUDGET:
        may = buffers_available(budget, conn->wait_bytes, conn->wait_reserved);
        break;
    case CONN_WAIT_LARGE:
        may = budget->large_used + conn->wait_bytes <= budget->large_max &&
              buffers_available(budget, conn->wait_bytes, true);
        break;
    case CONN_WAIT_POOL:
        may = !queue_empty(&server->free_requests) ||
              server->requests_allocated < SERVER_REQUESTS_MAX;
        break;
    }
    return may;
}

/* Write-backs, repairs and the request types after WIRE_READ (listings, streams and admin requests)
 * may use the reserved eighth of the buffer budget. The check includes the memory for the
 * response. */
bool backpressure_check(struct server *server, struct conn *conn, const struct wire_header *header)
{
    if (conn_over_limit(conn, 1)) {
        backpressure_wait(conn, CONN_WAIT_OWN_LIMIT);
        return false;
    }
    uint64_t bytes = RESPONSE_BUFFER_SMALL;
    if (header->type == WIRE_PROBE)
        bytes += (uint64_t)header->count * WIRE_PROBE_RESPONSE;
    else if (header->type == WIRE_READ)
        bytes += header->length;
    bool reserved = header->type > WIRE_READ || (header->flags & KHO_FRAME_COPY) != 0;
    if (!buffers_available(&server->host.budget, bytes, reserved)) {
        conn->wait_bytes = bytes;
        conn->wait_reserved = reserved;
        backpressure_wait(conn, CONN_WAIT_BUDGET);
        return false;
    }
    return true;
}
