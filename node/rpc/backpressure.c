/* backpressure.c: makes a connection wait if a resource that its next frame needs is short.
 *
 * The connection records what it waits for. The dispatcher keeps the frame, stops reading the
 * socket, and checks in each step whether the connection may resume. */
#include "node/rpc/backpressure.h"

#include "node/rpc/access.h"
#include "node/rpc/auditing.h"
#include "node/rpc/write_queue.h"

/* The store's capacity is how much it can accept for commits that are not yet durable. User writes
 * must leave this much of it free for repairs. */
enum { STORE_CAPACITY_RESERVE_BYTES = 256 << 10, STORE_CAPACITY_RESERVE_RECORDS = 256 };

enum frame_result backpressure_wait(struct conn *conn, enum conn_wait why)
{
    KHO_ASSERT(why != CONN_WAIT_NOTHING && conn->wait_reason != CONN_WAIT_RATE);
    conn->wait_reason = (uint8_t)why;
    if (why == CONN_WAIT_STORE)
        server_of(conn)->store_waiters++;
    if (why == CONN_WAIT_RATE)
        conn->account->waiters++;
    if (why == CONN_WAIT_WRITES)
        conn_tenant(conn)->write_waiters++;
    return FRAME_WAIT;
}

/* Returns true if the write need not wait. That includes a write to a failed store, which refuses
 * it at once. A user write must leave STORE_CAPACITY_RESERVE_* free, unless the store has no commit
 * in flight: capacity grows only when a commit completes, so waiting would not help. */
static bool store_accepts_now(const struct server *server, uint64_t bytes, uint32_t records,
                              bool is_repair)
{
    const struct store *store = server->store;
    if (store_failed(store) != 0)
        return true;
    bool idle = store_durable(store) == store_sequence_accepted(store);
    if (!is_repair && !idle) {
        bytes += STORE_CAPACITY_RESERVE_BYTES;
        records += STORE_CAPACITY_RESERVE_RECORDS;
    }
    return store_has_capacity(store, bytes, records);
}

bool backpressure_check_store(struct conn *conn, uint64_t bytes, uint32_t records, bool is_repair)
{
    struct server *server = server_of(conn);
    is_repair = is_repair && !access_restricted(conn);

    if (write_queue_is_full(conn)) {
        backpressure_wait(conn, CONN_WAIT_WRITES);
        return false;
    }

    /* A new user write must not overtake the ones that already wait for the store. */
    bool behind_others = !is_repair && !server->shared.resuming && server->store_waiters > 0;
    if (!behind_others && store_accepts_now(server, bytes, records, is_repair))
        return true;

    conn->wait_bytes = bytes;
    conn->wait_records = records;
    conn->wait_may_use_reserve = is_repair;
    store_capacity_awaited(server->store, server->shared.now);
    backpressure_wait(conn, CONN_WAIT_STORE);
    return false;
}

bool backpressure_check_signatures(struct conn *conn)
{
    if (server_of(conn)->signatures_left > 0)
        return true;
    backpressure_wait(conn, CONN_WAIT_SIGNATURES);
    return false;
}

static bool conn_over_limit(const struct conn *conn, uint32_t limit_divisor)
{
    return conn->requests_in_flight >= CONN_REQUESTS_MAX / limit_divisor ||
           conn->request_bytes >= CONN_BYTES_MAX / limit_divisor ||
           conn->unsent_bytes >= CONN_UNSENT_MAX / limit_divisor;
}

bool backpressure_may_resume(struct server *server, const struct conn *conn, bool *store_full)
{
    const struct buffer_budget *budget = &server->shared.budget;
    bool may_resume = true;
    switch ((enum conn_wait)conn->wait_reason) {
    case CONN_WAIT_NOTHING:
        break;
    case CONN_WAIT_OWN_LIMIT:
        /* Resuming only at half of the limits keeps the connection from pausing after every
         * frame. */
        may_resume = !conn_over_limit(conn, 2);
        break;
    case CONN_WAIT_STORE:
        may_resume = (conn->wait_may_use_reserve || !*store_full) &&
                     store_accepts_now(server, conn->wait_bytes, conn->wait_records,
                                       conn->wait_may_use_reserve);
        *store_full = *store_full || !may_resume;
        break;
    case CONN_WAIT_WRITES:
        may_resume = !write_queue_is_full(conn);
        break;
    case CONN_WAIT_BUDGET:
        may_resume = buffers_available(budget, conn->wait_bytes, conn->wait_may_use_reserve);
        break;
    case CONN_WAIT_LARGE:
        /* Large values have a limit of their own, so they may also use the budget's reserve. */
        may_resume = budget->large_used + conn->wait_bytes <= budget->large_max &&
                     buffers_available(budget, conn->wait_bytes, true);
        break;
    case CONN_WAIT_SIGNATURES:
        may_resume = server->signatures_left > 0;
        break;
    case CONN_WAIT_POOL:
        may_resume = !queue_empty(&server->free_requests) ||
                     server->requests_allocated < SERVER_REQUESTS_MAX;
        break;
    case CONN_WAIT_AUDIT:
        may_resume = auditing_may_resume(server, conn->wait_records);
        break;
    case CONN_WAIT_RATE:
        may_resume = !conn_throttled(conn);
        break;
    }
    return may_resume;
}

/* Returns the buffer memory that must be free before a request is handled. */
static uint64_t response_bytes_needed(const struct wire_header *header)
{
    uint64_t bytes = RESPONSE_BUFFER_SMALL;
    if (header->type == WIRE_PROBE)
        bytes += (uint64_t)header->count * WIRE_PROBE_RESPONSE;
    else if (header->type == WIRE_READ || header->type == WIRE_PREPARE || header->type == WIRE_LIST)
        bytes += header->length;
    return bytes;
}

/* Repairs, listings, streams and admin requests may use the eighth of the buffer budget that user
 * requests must leave free. In a secured cluster only admins may, because any client can set a
 * request's type and flags. */
static bool may_use_buffer_reserve(const struct conn *conn, const struct wire_header *header)
{
    /* The types up to WIRE_READ are PROBE, the writes and READ. */
    bool is_put_or_get = header->type <= WIRE_READ || header->type == WIRE_PREPARE;
    bool is_repair = (header->flags & KHO_FRAME_COPY) != 0;
    return (!is_put_or_get || is_repair) && !access_restricted(conn);
}

bool backpressure_check(struct server *server, struct conn *conn, const struct wire_header *header)
{
    if (conn_over_limit(conn, 1)) {
        backpressure_wait(conn, CONN_WAIT_OWN_LIMIT);
        return false;
    }

    /* The first MAP request is exempt from the rate limit. Without the map, a throttled service
     * could not tell whether it has reached its limit or the cluster is down. */
    bool first_map = header->type == WIRE_MAP && !conn->map_served;
    if (!first_map && conn_must_await_limit(conn)) {
        backpressure_wait(conn, CONN_WAIT_RATE);
        return false;
    }

    uint64_t bytes = response_bytes_needed(header);
    bool may_use_reserve = may_use_buffer_reserve(conn, header);
    if (!buffers_available(&server->shared.budget, bytes, may_use_reserve)) {
        conn->wait_bytes = bytes;
        conn->wait_may_use_reserve = may_use_reserve;
        backpressure_wait(conn, CONN_WAIT_BUDGET);
        return false;
    }
    return true;
}
