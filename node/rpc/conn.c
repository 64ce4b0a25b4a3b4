/* conn.c: the framing, response buffers, flow control and closing of one connection.
 *
 * Normally, bytes arrive as whole frames and are handled without copying. Responses are written
 * into the last buffer, sealed, and sent at the end of the step. The buffer is released when the
 * send completes.
 *
 * A partial frame is buffered until its rest arrives, and so are bytes that arrive while reading is
 * paused. A failed send or allocation closes the connection. The client must then reconnect, but
 * other clients are not affected. */
#include "node/rpc/conn.h"

#include <errno.h>

enum { CONN_PURPOSE_SEND = 1, CONN_PURPOSE_RECEIVE, CONN_PURPOSE_CLOSE };

/* The size of the input buffer is a multiple of this. */
enum { CONN_INPUT_STEP = 4 << 10 };
/* The input buffer may exceed the budget if the incoming large values are at least this many times
 * its size. */
enum { CONN_VALUE_PER_INPUT = 8 };

void conn_host_init(struct conn_host *host, struct shard_env *env, struct store *store)
{
    host->env = env;
    host->store = store;
    queue_init(&host->dirty);
    queue_init(&host->closed);
    queue_init(&host->in_use);
    host->open = 0;
    host->admitted = 0;
    host->sweep_at_ns = UINT64_MAX;
}

static void conn_mark_dirty(struct conn *conn)
{
    if (queue_empty(&conn->dirty))
        queue_push(&conn->host->dirty, &conn->dirty);
}

static void conn_mark_closed(struct conn *conn)
{
    if (queue_empty(&conn->closed))
        queue_push(&conn->host->closed, &conn->closed);
}

static void conn_push(struct conn *conn, struct op *op, uint8_t kind, uint8_t purpose)
{
    memset(op, 0, sizeof *op);
    queue_init(&op->link);
    op->kind = kind;
    op->owner = OP_OWNER_CONN;
    op->purpose = purpose;
    op->file = -1;
    op->conn = conn->handle;
    op->context = conn;
    conn->ops++;
    env_push_op(conn->host->env, op);
}

static void conn_receive_update(struct conn *conn)
{
    if (conn->receive_busy || conn->close_pushed || conn->receiving == conn->want_receiving)
        return;
    conn->receiving = conn->want_receiving;
    conn->receive_busy = true;
    conn_push(conn, &conn->receive_op, OP_RECEIVE, CONN_PURPOSE_RECEIVE);
    conn->receive_op.len = conn->receiving ? 1 : 0;
}

void conn_want_receive(struct conn *conn, bool want)
{
    conn->want_receiving = want;
    conn_receive_update(conn);
}

void conn_open(struct conn *conn, struct conn_host *host, int32_t handle, uint32_t client_flags,
               const struct wire_hello_node *hello)
{
    KHO_ASSERT(conn->phase == CONN_FREE);
    memset(conn, 0, sizeof *conn);
    conn->host = host;
    conn->handle = handle;
    conn->phase = CONN_OPEN;
    conn->opened_ns = conn->progress_ns = host->now.mono_ns;
    KHO_ASSERT(handle >= 0);
    conn->admitted = hello->status == 0;
    conn->notices = (client_flags & KHO_CLIENT_NOTICES) != 0;
    conn->admin = (client_flags & KHO_CLIENT_ADMIN) != 0;
    struct queue *queues[] = {&conn->dirty, &conn->closed, &conn->paused,     &conn->work,
                              &conn->out,   &conn->jobs,   &conn->assemblies, &conn->large_wait};
    for (size_t i = 0; i < KHO_COUNT_OF(queues); i++)
        queue_init(queues[i]);
    queue_push(&host->in_use, &conn->use);
    host->open++;
    host->admitted += conn->admitted;
    struct response_buffer *buffer = buffers_get(&host->budget, KHO_HELLO_NODE_SIZE, false);
    if (buffer == NULL) {
        conn_abort(conn);
        return;
    }
    wire_hello_node_encode(hello, buffer->data);
    buffer->len = KHO_HELLO_NODE_SIZE;
    conn->unsent = buffer->len;
    queue_push(&conn->out, &buffer->link);
    conn_mark_dirty(conn);
    if (hello->status != 0)
        conn_drain(conn);
    else
        conn_want_receive(conn, true);
}

static void conn_input_release(struct conn *conn)
{
    buffers_release(&conn->host->budget, conn->input, conn->input_size);
    conn->input = NULL;
    conn->input_from = conn->input_len = conn->input_size = 0;
}

static void conn_buffer_release(struct conn *conn, struct response_buffer *buffer)
{
    struct buffer_budget *budget = &conn->host->budget;
    if (buffer != NULL && buffer->kept != NULL) {
        KHO_ASSERT(budget->used >= buffer->rest_len);
        budget->used -= buffer->rest_len;
        if (conn->host->store != NULL)
            store_kept_end(conn->host->store, buffer->kept);
    }
    buffers_put(budget, buffer);
}

/* Releases all response buffers, except one whose send is in flight. */
static void conn_out_release(struct conn *conn)
{
    struct queue *link;
    memset(&conn->frame, 0, sizeof conn->frame);
    while ((link = queue_pop(&conn->out)) != NULL)
        conn_buffer_release(conn, KHO_CONTAINER_OF(link, struct response_buffer, link));
    conn->unsent = conn->send_busy && conn->sending != NULL ? conn->send_op.len : 0;
    if (!conn->send_busy) {
        conn_buffer_release(conn, conn->sending);
        conn->sending = NULL;
    }
}

void conn_drain(struct conn *conn)
{
    if (conn->phase != CONN_OPEN)
        return;
    conn_frame_close(conn);
    conn->phase = CONN_DRAINING;
    conn->progress_ns = conn->host->now.mono_ns;
    conn->waiting = CONN_WAIT_NOTHING;
    queue_remove(&conn->paused);
    conn_input_release(conn);
    conn_want_receive(conn, false);
    conn_arm_sweep(conn);
    conn_mark_closed(conn);
    conn_mark_dirty(conn);
}

void conn_abort(struct conn *conn)
{
    if (conn->phase != CONN_OPEN && conn->phase != CONN_DRAINING)
        return;
    conn->phase = CONN_CLOSING;
    conn->waiting = CONN_WAIT_NOTHING;
    queue_remove(&conn->paused);
    conn_input_release(conn);
    conn_out_release(conn);
    conn_want_receive(conn, false);
    conn_mark_closed(conn);
    conn_mark_dirty(conn);
}

/* A closing connection waits for its requests to end, because their responses could otherwise reach
 * the next client that uses this slot. It need not wait for its ops in flight, because OP_CLOSE
 * ends them. */
void conn_close_if_done(struct conn *conn)
{
    if (conn->phase == CONN_DRAINING && conn->frames == 0 && conn->unsent == 0 && !conn->send_busy)
        conn_abort(conn);
    if (conn->phase != CONN_CLOSING || conn->close_pushed || conn->frames > 0)
        return;
    conn->close_pushed = true;
    conn_push(conn, &conn->close_op, OP_CLOSE, CONN_PURPOSE_CLOSE);
}

void conn_request_began(struct conn *conn, uint32_t bytes)
{
    conn->frames++;
    conn->frame_bytes += bytes;
    conn_arm_sweep(conn);
}

void conn_request_ended(struct conn *conn, uint32_t bytes)
{
    KHO_ASSERT(conn->frames > 0 && conn->frame_bytes >= bytes);
    conn->frames--;
    conn->frame_bytes -= bytes;
    if (conn->frames == 0)
        conn_mark_dirty(conn);
}

static void conn_free(struct conn *conn)
{
    KHO_ASSERT(conn->frames == 0 && conn->sending == NULL);
    struct queue *links[] = {&conn->use, &conn->dirty, &conn->closed, &conn->paused, &conn->work};
    for (size_t i = 0; i < KHO_COUNT_OF(links); i++)
        queue_remove(links[i]);
    KHO_ASSERT(conn->host->open > 0 && conn->host->admitted >= (uint32_t)conn->admitted);
    conn->phase = CONN_FREE;
    conn->host->open--;
    conn->host->admitted -= conn->admitted;
}

static void conn_send(struct conn *conn, const uint8_t *data, uint32_t len)
{
    KHO_ASSERT(!conn->send_busy);
    conn->send_busy = true;
    conn_push(conn, &conn->send_op, OP_SEND, CONN_PURPOSE_SEND);
    conn->send_op.data = (uint8_t *)data;
    conn->send_op.len = len;
    conn_arm_sweep(conn);
}

static void conn_sent(struct conn *conn, int32_t result)
{
    struct response_buffer *buffer = conn->sending;
    KHO_ASSERT(conn->send_busy);
    if (result < 0)
        conn_abort(conn);
    if (buffer == NULL) { /* a NOTICE was sent, which does not count as progress by the client */
        conn->send_busy = false;
        conn_mark_dirty(conn);
        return;
    }
    KHO_ASSERT(conn->unsent >= conn->send_op.len);
    conn->unsent -= conn->send_op.len;
    conn->send_busy = false;
    conn->progress_ns = conn->host->now.mono_ns;
    bool rest =
        conn->phase != CONN_CLOSING && buffer->rest != NULL && conn->send_op.data != buffer->rest;
    if (!rest) {
        conn_buffer_release(conn, buffer);
        conn->sending = NULL;
    }
    conn_mark_dirty(conn);
}

void conn_completed(struct conn *conn, struct op *op)
{
    KHO_ASSERT(conn->ops > 0);
    conn->ops--;
    if (op->purpose == CONN_PURPOSE_SEND) {
        conn_sent(conn, op->result);
    } else if (op->purpose == CONN_PURPOSE_RECEIVE) {
        KHO_ASSERT(conn->receive_busy);
        conn->receive_busy = false;
        if (op->result < 0)
            conn_abort(conn);
        conn_receive_update(conn);
    } else {
        KHO_ASSERT(op->purpose == CONN_PURPOSE_CLOSE);
        conn->phase = CONN_CLOSING;
    }
    /* The driver completes OP_CLOSE last, but the core does not rely on that. */
    if (conn->close_pushed && conn->ops == 0)
        conn_free(conn);
}

void conn_flush(struct conn *conn)
{
    conn_frame_close(conn);
    bool can_send = conn->phase == CONN_OPEN || conn->phase == CONN_DRAINING;
    if (can_send && !conn->send_busy && conn->sending != NULL) {
        conn_send(conn, conn->sending->rest, conn->sending->rest_len);
    } else if (can_send && !conn->send_busy && !queue_empty(&conn->out)) {
        struct queue *link = queue_pop(&conn->out);
        conn->sending = KHO_CONTAINER_OF(link, struct response_buffer, link);
        conn_send(conn, conn->sending->data, conn->sending->len);
    }
    conn_close_if_done(conn);
}

void conn_fini(struct conn *conn)
{
    if (conn->phase == CONN_FREE)
        return;
    conn_input_release(conn);
    conn->send_busy = false;
    conn_out_release(conn);
    conn->phase = CONN_FREE;
}

/* --- Buffered input --------------------------------------------------------------------------- */

/* Returns the size that the input buffer needs in order to append `len` bytes. The frame's header
 * gives the size of the whole frame, but the buffer is at most twice as large as what has arrived,
 * so that a header alone cannot claim much memory. The buffer holds more than one frame only while
 * reading is paused. */
static uint32_t conn_input_wanted(const struct conn *conn, const uint8_t *bytes, size_t len)
{
    uint32_t total = conn->input_len + (uint32_t)len;
    const uint8_t *first = conn->input_len > 0 ? conn_input(conn) : bytes;
    int frame = wire_frame_length(first, conn->input_len > 0 ? conn->input_len : len);
    uint32_t wanted = total;
    if (frame > 0 && (uint32_t)frame > total)
        wanted = (uint32_t)kho_min((uint32_t)frame, (uint64_t)total * 2);
    return (uint32_t)kho_round_up(wanted, CONN_INPUT_STEP);
}

bool conn_buffer_input(struct conn *conn, const uint8_t *bytes, size_t len)
{
    if (len == 0)
        return true;
    if (conn->input_len + len > CONN_INPUT_MAX)
        return false;
    if (conn->input_from + conn->input_len + len > conn->input_size) {
        uint32_t wanted = conn_input_wanted(conn, bytes, len);
        /* A large value must be able to complete even if other connections exhaust the budget. */
        bool admitted = conn->value_bytes >= (uint64_t)CONN_VALUE_PER_INPUT * wanted;
        uint8_t *larger = admitted ? buffers_allocate_admitted(&conn->host->budget, wanted)
                                   : buffers_allocate(&conn->host->budget, wanted);
        if (larger == NULL)
            return false;
        uint32_t kept = conn->input_len;
        if (kept > 0)
            memcpy(larger, conn_input(conn), kept);
        conn_input_release(conn);
        conn->input = larger;
        conn->input_size = wanted;
        conn->input_len = kept;
    }
    memcpy(conn->input + conn->input_from + conn->input_len, bytes, len);
    conn->input_len += (uint32_t)len;
    conn_arm_sweep(conn);
    return true;
}

void conn_input_consume(struct conn *conn, size_t len)
{
    KHO_ASSERT(len <= conn->input_len);
    conn->input_from += (uint32_t)len;
    conn->input_len -= (uint32_t)len;
    if (conn->input_len == 0)
        conn_input_release(conn);
}

/* --- Responses -------------------------------------------------------------------------------- */

static void conn_frame_seal(struct conn *conn, uint8_t flags, int32_t status)
{
    struct conn_host *host = conn->host;
    struct response_buffer *buffer = conn->frame.buffer;
    KHO_ASSERT(buffer != NULL && conn->frame.at + conn->frame.len <= buffer->size);
    uint8_t *frame = buffer->data + conn->frame.at;
    const struct map *map = store_map(host->store);
    struct wire_header header = {
        .length = conn->frame.len + buffer->rest_len,
        .type = conn->frame.type,
        .flags = conn->frame.flags | flags,
        .count = conn->frame.count,
        .request = conn->frame.request,
        .epoch = map != NULL ? map->epoch : 0,
        .map_hash = map != NULL ? map->hash : 0,
        .wall_ms = host->now.wall_ms,
        .durable = store_durable(host->store),
        .status = status,
    };
    if (store_suspect(host->store))
        header.flags |= KHO_FRAME_SUSPECT;
    if (host->now.mono_ns - host->served_ns >= KHO_QUIET_NS)
        header.flags |= KHO_FRAME_QUIET;
    wire_frame_seal_apart(frame, &header, true,
                          buffer->rest != NULL ? buffer->rest : frame + KHO_FRAME_HEADER);
    buffer->len = conn->frame.at + conn->frame.len;
    if (conn->unsent == 0)
        conn->progress_ns = host->now.mono_ns;
    conn->unsent += header.length;
    memset(&conn->frame, 0, sizeof conn->frame);
    conn_mark_dirty(conn);
}

void conn_frame_close(struct conn *conn)
{
    if (conn->frame.buffer != NULL)
        conn_frame_seal(conn, KHO_FRAME_MORE, 0);
}

void conn_frame_end(struct conn *conn, uint8_t flags, int32_t status)
{
    if (conn->frame.buffer != NULL)
        conn_frame_seal(conn, flags, status);
}

static struct response_buffer *conn_buffer(struct conn *conn, uint32_t bytes)
{
    if (!queue_empty(&conn->out)) {
        struct response_buffer *last =
            KHO_CONTAINER_OF(conn->out.prev, struct response_buffer, link);
        if (last->rest == NULL && last->size - last->len >= bytes)
            return last;
    }
    struct response_buffer *fresh =
        buffers_get(&conn->host->budget, bytes, !queue_empty(&conn->out));
    if (fresh != NULL)
        queue_push(&conn->out, &fresh->link);
    return fresh;
}

uint8_t *conn_frame(struct conn *conn, const void *owner, uint8_t type, uint64_t request,
                    uint32_t header_bytes, uint32_t bytes)
{
    if (conn->phase != CONN_OPEN && conn->phase != CONN_DRAINING)
        return NULL;
    KHO_ASSERT(KHO_FRAME_HEADER + header_bytes + bytes <= KHO_FRAME_MAX);
    struct response_buffer *buffer = conn->frame.buffer;
    uint8_t flags = 0;
    if (buffer != NULL && owner != NULL && conn->frame.owner == owner) {
        if (buffer->size - conn->frame.at - conn->frame.len >= bytes &&
            conn->frame.count < KHO_FRAME_ENTRIES_MAX)
            return buffer->data + conn->frame.at + conn->frame.len;
        flags = conn->frame.flags;
    }
    conn_frame_close(conn);
    buffer = conn_buffer(conn, KHO_FRAME_HEADER + header_bytes + bytes);
    if (buffer == NULL) {
        conn_abort(conn);
        return NULL;
    }
    conn->frame.owner = owner;
    conn->frame.buffer = buffer;
    conn->frame.request = request;
    conn->frame.at = buffer->len;
    conn->frame.len = KHO_FRAME_HEADER + header_bytes;
    conn->frame.type = type;
    conn->frame.flags = flags;
    memset(buffer->data + buffer->len + KHO_FRAME_HEADER, 0, header_bytes);
    conn_mark_dirty(conn);
    return buffer->data + conn->frame.at + conn->frame.len;
}

void conn_frame_added(struct conn *conn, uint32_t bytes, uint32_t entries)
{
    KHO_ASSERT(conn->frame.buffer != NULL);
    KHO_ASSERT(conn->frame.at + conn->frame.len + bytes <= conn->frame.buffer->size);
    conn->frame.len += bytes;
    conn->frame.count = (uint16_t)(conn->frame.count + entries);
}

void conn_frame_zero_copy(struct conn *conn, uint8_t type, uint64_t request, uint8_t flags,
                          const uint8_t *body, uint32_t len, void *kept)
{
    if (conn_frame(conn, NULL, type, request, 0, 0) == NULL) {
        store_kept_end(conn->host->store, kept);
        return;
    }
    struct response_buffer *buffer = conn->frame.buffer;
    buffer->rest = body;
    buffer->rest_len = len;
    buffer->kept = kept;
    /* The store owns this memory, but it is charged to the budget like any other unsent
     * response. */
    conn->host->budget.used += len;
    conn_frame_end(conn, flags, 0);
}

void conn_frame_flags(struct conn *conn, uint8_t flags)
{
    if (conn->frame.buffer != NULL)
        conn->frame.flags |= flags;
}

uint8_t *conn_frame_body(struct conn *conn, const void *owner)
{
    if (conn->frame.buffer == NULL || conn->frame.owner != owner)
        return NULL;
    return conn->frame.buffer->data + conn->frame.at + KHO_FRAME_HEADER;
}

/* --- Notices ---------------------------------------------------------------------------------- */

/* Sends a NOTICE unless other bytes are waiting to be sent. It has its own buffer, because it is
 * needed most when the budget is exhausted. */
static void conn_notify(struct conn *conn, int32_t status)
{
    if (!conn->notices || conn->send_busy || conn->unsent > 0)
        return;
    struct wire_header header = {.length = KHO_FRAME_HEADER, .type = WIRE_NOTICE, .status = status};
    wire_frame_seal(conn->notice, &header, true);
    conn_send(conn, conn->notice, sizeof conn->notice);
}

bool conn_idle(const struct conn *conn)
{
    return conn->phase == CONN_OPEN && conn->frames == 0 && conn->unsent == 0 &&
           conn->input_len == 0 && !conn->send_busy && conn->frame.buffer == NULL;
}

void conn_evict(struct conn *conn)
{
    KHO_ASSERT(conn_idle(conn) && conn->admitted);
    conn->admitted = false;
    conn->host->admitted--;
    conn_notify(conn, KHO_ECONNLIMIT);
    conn_drain(conn);
}

/* --- Stalled clients -------------------------------------------------------------------------- */

void conn_arm_sweep(struct conn *conn)
{
    struct conn_host *host = conn->host;
    if (host->sweep_at_ns == UINT64_MAX)
        host->sweep_at_ns = host->now.mono_ns + CONN_SWEEP_NS;
}

void conn_received(struct conn *conn, size_t len)
{
    conn->received += len;
    queue_remove(&conn->use);
    queue_push(&conn->host->in_use, &conn->use);
    /* A client that does not read its responses cannot extend its timeout by sending more
     * requests. */
    if (conn->unsent == 0)
        conn->progress_ns = conn->host->now.mono_ns;
}

/* Returns true if the client sends its large value too slowly while other connections wait for the
 * memory. */
static bool conn_sends_too_slowly(struct conn *conn, bool large_wanted)
{
    uint64_t now_ns = conn->host->now.mono_ns;
    if (!large_wanted || queue_empty(&conn->assemblies) || conn->waiting != CONN_WAIT_NOTHING) {
        conn->rate_start_ns = 0;
        return false;
    }
    uint64_t least = conn->value_bytes / CONN_MIN_PROGRESS_DIVISOR;
    if (conn->rate_start_ns == 0 || conn->received - conn->rate_start_bytes >= least) {
        conn->rate_start_ns = now_ns;
        conn->rate_start_bytes = conn->received;
    }
    return now_ns - conn->rate_start_ns > CONN_STALL_LOW_MEMORY_NS;
}

/* Returns a text for the log that says why the connection may be stalled, or NULL if the client is
 * not at fault. */
static const char *conn_stall_reason(const struct conn *conn)
{
    bool partial = conn->input_len > 0 || !queue_empty(&conn->assemblies);
    if (conn->unsent > 0 || (conn->phase == CONN_DRAINING && conn->send_busy))
        return "it had unread responses";
    if (conn->waiting == CONN_WAIT_NOTHING && partial)
        return "its frame or value was incomplete";
    /* Waiting for the budget counts as a stall too, because the connection's own incomplete value
     * may be what exhausts the budget. */
    if (conn->waiting == CONN_WAIT_BUDGET)
        return "there was no memory for its next frame";
    return NULL;
}

/* Closes the connection if its client has stalled. */
static void conn_close_stalled(struct conn *conn, bool large_wanted)
{
    /* Memory is low if the budget cannot hold one more user frame of the largest size. Stalled
     * connections then block the others. */
    bool low_memory = !buffers_available(&conn->host->budget, RESPONSE_BUFFER_LARGE, false);
    /* Memory is also low if a large value must wait although no other large value is using
     * memory. */
    low_memory = low_memory || (large_wanted && conn->host->budget.large_used == 0);
    const char *reason = conn_stall_reason(conn);
    uint64_t timeout_ns = low_memory || (large_wanted && !queue_empty(&conn->assemblies))
                              ? CONN_STALL_LOW_MEMORY_NS
                              : CONN_STALL_NS;
    /* This connection waits for the node, but its buffered input uses memory that others need. */
    if (reason == NULL && low_memory && conn->waiting == CONN_WAIT_LARGE)
        reason = "there was no memory for its large value";
    if (conn_sends_too_slowly(conn, large_wanted)) {
        env_log(conn->host->env, EVENT_WARNING,
                "connection %d: closed because less than 1/%u of its large value arrived in %u s "
                "while other clients waited for the memory",
                (int)conn->handle, CONN_MIN_PROGRESS_DIVISOR,
                (unsigned)(CONN_STALL_LOW_MEMORY_NS / 1000000000u));
        conn_abort(conn);
        return;
    }
    if (reason == NULL || conn->host->now.mono_ns - conn->progress_ns <= timeout_ns)
        return;
    env_log(conn->host->env, EVENT_WARNING,
            "connection %d: closed because its client made no progress for %u s while %s",
            (int)conn->handle, (unsigned)(timeout_ns / 1000000000u), reason);
    conn_abort(conn);
}

bool conn_sweep(struct conn *conn, bool large_wanted)
{
    if (conn->phase == CONN_CLOSING)
        return false;
    conn_close_stalled(conn, large_wanted);
    if (conn->phase == CONN_CLOSING || conn_idle(conn))
        return false;
    if (conn->frames > 0 || conn->input_len > 0)
        conn_notify(conn, 0);
    return true;
}
