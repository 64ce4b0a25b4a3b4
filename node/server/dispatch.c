/* dispatch.c: splits a connection's bytes into frames, checks them and calls their handlers. It
 * also resumes paused connections and runs coroutines.
 *
 * Normally a frame is complete within the received bytes, has this node's cluster id and epoch, and
 * is handled without copying.
 *
 * A malformed frame is logged and closes the connection, after an error response if it has a
 * request id. A wrong cluster id or epoch gets an error response, which includes the current map if
 * the client is behind. So does a request that the client may not send (access.h), or that cannot
 * be audited (auditing.h). If a resource is short or a rate limit is exceeded, the frame is
 * buffered and reading from the socket pauses, unless it is shed (shedding.h). */
#include "node/server/dispatch.h"

#include "node/rpc/access.h"
#include "node/rpc/auditing.h"
#include "node/rpc/backpressure.h"
#include "node/rpc/conn_admission.h"
#include "node/rpc/coroutine.h"
#include "node/rpc/crowding.h"
#include "node/rpc/fair_queue.h"
#include "node/rpc/overload.h"
#include "node/rpc/request.h"
#include "node/rpc/request_fields.h"
#include "node/rpc/shedding.h"
#include "node/server/admin/handle_admin.h"
#include "node/server/admin/handle_audit.h"
#include "node/server/admin/handle_digest.h"
#include "node/server/admin/handle_lease.h"
#include "node/server/admin/handle_principals.h"
#include "node/server/admin/handle_purge.h"
#include "node/server/admin/health.h"
#include "node/server/data/handle_blocks.h"
#include "node/server/data/handle_changes.h"
#include "node/server/data/handle_erase.h"
#include "node/server/data/handle_group.h"
#include "node/server/data/handle_large.h"
#include "node/server/data/handle_list.h"
#include "node/server/data/handle_probe.h"
#include "node/server/data/handle_promise.h"
#include "node/server/data/handle_range.h"
#include "node/server/data/handle_read.h"
#include "node/server/data/handle_stream.h"
#include "node/server/data/handle_write.h"
#include "node/server/data/vouched.h"

/* --- Waiting ---------------------------------------------------------------------------------- */

void dispatch_resume(struct server *server)
{
    struct queue waiting, served, *link;
    bool store_full = false;
    queue_init(&waiting);
    queue_init(&served);

    /* A connection that must still wait joins server->paused again, so the loop works on a list of
     * its own. Those that wait for the store are counted afresh. */
    queue_append_all(&waiting, &server->paused);
    fair_queue_sort(&waiting, offsetof(struct conn, paused_link));
    server->store_waiters = 0;

    /* This flag exempts the retried frames from queuing behind the others that wait. */
    server->shared.resuming = true;

    while ((link = queue_pop(&waiting)) != NULL) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, paused_link);
        if (!backpressure_may_resume(server, conn, &store_full)) {
            queue_push(&server->paused, &conn->paused_link);
            server->store_waiters += conn->wait_reason == CONN_WAIT_STORE;

            /* The limit on signatures is per step, so only another step ends that wait. */
            server->more_work |= conn->wait_reason == CONN_WAIT_SIGNATURES;
            continue;
        }

        /* The pause was not the client's fault, so its stall timeout starts again. Its certificate
         * may have expired meanwhile. */
        bool awaited_limit = conn->wait_reason == CONN_WAIT_RATE;
        conn_end_wait(conn);
        conn->last_progress_ns = server->shared.now.mono_ns;
        access_close_expired(conn);

        /* Retry the buffered frames. If the store is full again, later user writes must not
         * overtake this connection. */
        dispatch_bytes(server, conn, NULL, 0);
        store_full = store_full || conn->wait_reason == CONN_WAIT_STORE;
        if (conn->phase == CONN_OPEN && awaited_limit)
            fair_queue_note_turn(conn);
        if (conn->phase == CONN_OPEN && conn->wait_reason == CONN_WAIT_NOTHING && !server->stopping)
            conn_want_receive(conn, true);

        /* If the connection has had its turn and now waits for the signature limit, its rate limit
         * or the disk, move it behind the connections that have had no turn. */
        if (conn->wait_reason == CONN_WAIT_SIGNATURES || conn->wait_reason == CONN_WAIT_RATE ||
            conn->wait_reason == CONN_WAIT_WRITES) {
            queue_remove(&conn->paused_link);
            queue_push(&served, &conn->paused_link);
            server->more_work |= conn->wait_reason == CONN_WAIT_SIGNATURES;
        }
    }

    while ((link = queue_pop(&served)) != NULL)
        fair_queue_pause(&server->paused, KHO_CONTAINER_OF(link, struct conn, paused_link));
    server->shared.resuming = false;
}

/* --- Frames ----------------------------------------------------------------------------------- */

static void reject_malformed(struct server *server, struct conn *conn, const uint8_t *bytes,
                             size_t len, int code)
{
    /* Any client can send such frames, so the warnings are limited per second. */
    uint64_t second = server->shared.now.mono_ns / 1000000000u;
    if (second != server->malformed_second) {
        server->malformed_second = second;
        server->malformed_logged = 0;
    }
    if (server->malformed_logged < SERVER_MALFORMED_LOGS_PER_SECOND) {
        server->malformed_logged++;
        env_log(server->env, EVENT_WARNING,
                "connection %d: closed after a malformed frame: %s (%s); %llu more malformed "
                "frames were not logged since the last warning of this kind",
                (int)conn->handle, kho_error_sentence(code), kho_error_name(code),
                (unsigned long long)server->malformed_unlogged);
        server->malformed_unlogged = 0;
    } else {
        server->malformed_unlogged++;
    }

    /* With a whole header, the error can name the request, whose id is at offset 16. The type, at
     * offset 4, may be the invalid part, and is then replaced so that the client can decode the
     * response. */
    if (len >= KHO_FRAME_HEADER) {
        uint8_t type = bytes[4] >= WIRE_PROBE && bytes[4] < WIRE_TYPE_END ? bytes[4] : WIRE_STATUS;
        request_send_status(conn, type, kho_load64(bytes + 16), code);
    } else {
        server->refused_count++;
    }
    conn_drain(conn);
}

/* Returns the flags that a request of this type may have. */
static uint8_t allowed_flags(uint8_t type)
{
    switch (type) {
    case WIRE_READ:
        return KHO_FRAME_ATTESTED;
    case WIRE_PREPARE:
        return KHO_FRAME_ATTESTED | KHO_FRAME_VOUCHED;
    case WIRE_WRITE:
        return KHO_FRAME_COPY | KHO_FRAME_ATTESTED | KHO_FRAME_VOUCHED;
    case WIRE_WRITE_BLOCKS:
        return KHO_FRAME_COPY | KHO_FRAME_VOUCHED;
    case WIRE_WRITE_LARGE:
        return KHO_FRAME_COPY | KHO_FRAME_ATTESTED | KHO_FRAME_VOUCHED | KHO_FRAME_MORE;
    case WIRE_DATA:
        return KHO_FRAME_MORE | KHO_FRAME_LAST_DATA;
    default:
        return 0;
    }
}

/* Checks the cluster id, the epoch and the map hash, in that order (R5). MAP and MAP_PUSH are
 * exempt, and STATUS needs only the right cluster id. DATA is checked at its last frame. */
static int check_epoch(const struct server *server, const struct wire_header *header)
{
    if (header->type == WIRE_MAP || header->type == WIRE_MAP_PUSH)
        return 0;
    const struct map *map = store_map(server->store);
    if (map == NULL) /* An admin checks the room of an empty node before it joins. */
        return header->type == WIRE_STATUS && header->count == 1 ? 0 : KHO_ENOMAP;

    if (!kho_id_equal(&header->cluster, &map->cluster))
        return KHO_ECLUSTER;
    if (header->type == WIRE_STATUS)
        return 0;
    if (header->epoch != map->epoch)
        return header->epoch < map->epoch ? KHO_EEPOCHOLD : KHO_EBEHIND;
    return header->map_hash == map->hash ? 0 : KHO_EMAP;
}

/* A rolled-back shard neither votes nor serves as a source (R16). It still exchanges maps, because
 * it may be the authority, and a map can salvage it. */
static int check_rollback(const struct server *server, const struct wire_header *header)
{
    uint8_t type = header->type;
    bool allowed =
        type == WIRE_MAP || type == WIRE_MAP_PUSH || type == WIRE_LEASE || type == WIRE_AUDIT;
    if (!allowed && store_rolled_back(server->store))
        return KHO_EROLLEDBACK;
    bool asks_for_erasures = type == WIRE_FLUSH && header->count == 1;
    return asks_for_erasures && store_erasures_undone(server->store) ? KHO_ENOTDELETED : 0;
}

/* Returns true if the frame is an application's put or get. Repairs and listings do not count: they
 * write with KHO_FRAME_COPY, and read by fingerprint instead of by key. */
static bool is_user_request(const struct wire_header *header, const uint8_t *body, uint32_t len)
{
    if (header->type == WIRE_READ)
        return len >= 6 && kho_load16(body + 4) != 0;
    return header->type >= WIRE_WRITE && header->type <= WIRE_WRITE_BLOCKS &&
           (header->flags & KHO_FRAME_COPY) == 0;
}

static enum frame_result call_handler(struct conn *conn, const struct wire_header *header,
                                      const uint8_t *body, uint32_t len)
{
    switch ((enum wire_type)header->type) {
    case WIRE_PROBE:
        return handle_probe(conn, header, body, len);
    case WIRE_PREPARE:
        return handle_prepare(conn, header, body, len);
    case WIRE_CLOCK:
        return handle_clock(conn, header, body, len);
    case WIRE_FENCE:
        return handle_fence(conn, header, body, len);
    case WIRE_WRITE:
        return handle_write(conn, header, body, len);
    case WIRE_WRITE_LARGE:
        return handle_large(conn, header, body, len);
    case WIRE_WRITE_BLOCKS:
        return handle_blocks(conn, header, body, len);
    case WIRE_DATA:
        return handle_data(conn, header, body, len);
    case WIRE_READ:
        return handle_read(conn, header, body, len);
    case WIRE_LIST:
        if (len < WIRE_LIST_REQUEST || body[LIST_AT_MODE] != KHO_LIST_GROUP)
            return handle_list(conn, header, body, len);
        return body[WIRE_LIST_AT_SORT] != KEY_SORT_NONE ? handle_range(conn, header, body, len)
                                                        : handle_group(conn, header, body, len);
    case WIRE_CHANGES:
        return handle_changes(conn, header, body, len);
    case WIRE_STREAM:
        return handle_stream(conn, header, body, len);
    case WIRE_DIGEST:
        return handle_digest(conn, header, body, len);
    case WIRE_DAMAGE_MARKERS:
        return handle_damage_markers(conn, header, body, len);
    case WIRE_MARKER_CLEAR:
        return handle_marker_clear(conn, header, body, len);
    case WIRE_DISCARD:
        return handle_discard(conn, header, body, len);
    case WIRE_LEASE:
        return handle_lease(conn, header, body, len);
    case WIRE_TOMBSTONES:
        return handle_tombstones(conn, header, body, len);
    case WIRE_PURGE:
        return handle_purge(conn, header, body, len);
    case WIRE_STATUS:
        return handle_status(conn, header, body, len);
    case WIRE_MAP:
        return handle_map(conn, header, body, len);
    case WIRE_MAP_PUSH:
        return handle_map_push(conn, header, body, len);
    case WIRE_FLUSH:
        return handle_flush(conn, header, body, len);
    case WIRE_STAMP:
        return handle_stamp(conn, header, body, len);
    case WIRE_ERASE:
        return handle_erase(conn, header, body, len);
    case WIRE_PRINCIPALS:
        return handle_principals(conn, header, body, len);
    case WIRE_AUDIT:
        return handle_audit(conn, header, body, len);
    case WIRE_NOTICE:
    case WIRE_TYPE_END:
        break;
    }
    return FRAME_MALFORMED;
}

/* Handles a WRITE or a WRITE_BLOCKS that begins with vouchers. Its handler sees only the rest. */
static enum frame_result serve_vouched_write(struct conn *conn, const struct wire_header *header,
                                             const uint8_t *body, uint32_t len)
{
    struct vouchers vouchers;
    const int used = vouchers_decode(body, len, &vouchers);
    if (used < 0)
        return FRAME_MALFORMED;
    const int status = vouched_begin(conn, &vouchers, header->count);
    if (status != 0) {
        request_send_status(conn, header->type, header->request, status);
        return FRAME_DONE;
    }

    struct wire_header plain = *header;
    plain.flags = 0;
    const enum frame_result result = call_handler(conn, &plain, body + used, len - (uint32_t)used);
    vouched_end(server_of(conn));
    return result;
}

/* Handles an attested or vouched request. Signatures are slow, so it may have to wait, and an
 * attested one must be small. */
static enum frame_result serve_signed(struct server *server, struct conn *conn,
                                      const struct wire_header *header, const uint8_t *body,
                                      uint32_t len)
{
    const bool is_attested = (header->flags & KHO_FRAME_ATTESTED) != 0;
    const bool has_vouchers =
        (header->flags & KHO_FRAME_VOUCHED) != 0 && header->type != WIRE_PREPARE;
    if (is_attested && header->count > ATTESTATIONS_PER_FRAME_MAX)
        return FRAME_MALFORMED;
    if (has_vouchers && (is_attested || (header->flags & KHO_FRAME_COPY) != 0))
        return FRAME_MALFORMED;
    if (store_map(server->store)->security.level == KHO_SECURITY_OFF ||
        server->options->crypto == NULL) {
        request_send_status(conn, header->type, header->request, KHO_EUNSIGNED);
        return FRAME_DONE;
    }
    if (!backpressure_check_signatures(conn))
        return FRAME_WAIT;
    return has_vouchers && header->type != WIRE_WRITE_LARGE
               ? serve_vouched_write(conn, header, body, len)
               : call_handler(conn, header, body, len);
}

/* Returns FRAME_DONE if the frame may be handled now. Otherwise it waits, or has been shed. */
static enum frame_result admit_frame(struct server *server, struct conn *conn,
                                     const struct wire_header *header, const uint8_t *body,
                                     uint32_t len)
{
    bool first_round = shedding_is_first_round(header, body, len);
    if (first_round)
        overload_note_first_round(conn);
    if (first_round && shedding_refuses(conn, header)) {
        request_send_status(conn, header->type, header->request, KHO_EBUSY);
        return FRAME_SHED;
    }

    if (backpressure_check(server, conn, header))
        return FRAME_DONE;
    if (first_round && conn->wait_reason == CONN_WAIT_RATE)
        shedding_note_queued(conn, header);
    return FRAME_WAIT;
}

static enum frame_result serve_frame(struct server *server, struct conn *conn,
                                     const struct wire_header *header, const uint8_t *frame)
{
    const uint8_t *body = frame + KHO_FRAME_HEADER;
    uint32_t len = header->length - KHO_FRAME_HEADER - wire_labels_len(header);
    int status = 0;

    /* A DATA frame continues a request that has passed these checks and has its memory. If that
     * request was refused, handle_data() ignores the frame. A stopping shard refuses all other
     * frames at once, without waiting for resources. */
    if (header->type != WIRE_DATA) {
        enum frame_result admission =
            server->stopping ? FRAME_DONE : admit_frame(server, conn, header, body, len);
        if (admission != FRAME_DONE)
            return admission;
        status = server->stopping ? KHO_ESTOPPING : check_epoch(server, header);
        if (status == 0)
            status = check_rollback(server, header);
    }

    /* A client with a newer map shows that this node lags, which the health check reports if it
     * lasts. */
    if (status == KHO_EBEHIND && access_permits(conn, KHO_ALL, ACCESS_REPORT))
        health_epoch_seen(server, header->epoch);

    /* Check access after the epoch, so that a client with an old map gets the new map first. */
    if (status == 0)
        status = access_check_request(conn, header, body, len);
    if (status == 0)
        status = auditing_frame_begin(conn, header, body, len);
    if (status == -EAGAIN)
        return backpressure_wait(conn, CONN_WAIT_AUDIT);
    if (status < 0) {
        request_send_status(conn, header->type, header->request, status);
        return FRAME_DONE;
    }

    /* A repair hurries only while the shard serves no puts or gets (KHO_FRAME_QUIET). An admin
     * that sends them loses the longer idle time before an eviction. */
    if (is_user_request(header, body, len)) {
        server->shared.last_user_request_ns = server->shared.now.mono_ns;
        conn->admin = false;
    }

    enum frame_result result = (header->flags & (KHO_FRAME_ATTESTED | KHO_FRAME_VOUCHED)) != 0
                                   ? serve_signed(server, conn, header, body, len)
                                   : call_handler(conn, header, body, len);
    if (result == FRAME_DONE)
        auditing_frame_end(conn, header);
    return result;
}

/* Returns the operations that a frame costs under a rate limit, without its attestations. */
static uint32_t frame_operations(const struct wire_header *header)
{
    if (header->type == WIRE_MAP_PUSH)
        return ACCOUNT_SIGNATURE_OPERATIONS;
    return header->count > 0 ? header->count : 1;
}

static enum frame_result dispatch_frame(struct server *server, struct conn *conn,
                                        const uint8_t *frame, int *ret_code)
{
    struct wire_header header;
    int status = wire_frame_decode(frame, &header);
    if (status == 0 && ((header.flags & ~allowed_flags(header.type)) != 0 || header.status != 0))
        status = KHO_EMALFORMED;
    if (status == 0)
        status = wire_labels_decode(frame, &header, &server->auditing.labels);
    if (status < 0) {
        *ret_code = status;
        return FRAME_MALFORMED;
    }

    /* A handler that finds the body malformed gives no code of its own. */
    *ret_code = KHO_EMALFORMED;
    struct metrics *metrics = &server->metrics;
    metrics_frame_begin(metrics, &header, conn->received_ns);
    enum frame_result result = serve_frame(server, conn, &header, frame);

    /* A frame that waits is dispatched again, so it is charged and counted only then. One that is
     * shed is free, because refusals could otherwise use up the whole rate limit. */
    if (result != FRAME_WAIT && result != FRAME_SHED)
        conn_charge(conn, frame_operations(&header), header.length);
    if (result == FRAME_MALFORMED)
        metrics_note_error(&metrics->frame, KHO_EMALFORMED);
    /* DATA frames are not counted, because they are part of a WRITE_LARGE request. */
    if (result != FRAME_WAIT && !metrics->frame_has_request && header.type != WIRE_DATA)
        metrics_count(metrics, &metrics->frame, server->shared.now.mono_ns);
    return result;
}

/* Handles the complete frames at the start of `bytes`, and returns the number of bytes consumed. It
 * stops at a partial frame, or if the connection must wait or closes. */
static size_t dispatch_frames(struct server *server, struct conn *conn, const uint8_t *bytes,
                              size_t len)
{
    size_t used = 0;
    while (used < len && conn->phase == CONN_OPEN) {
        /* `code` is the frame's length, 0 if more bytes are needed to tell, or an error. */
        int code = wire_frame_length(bytes + used, len - used);
        if (code == 0 || (code > 0 && (size_t)code > len - used))
            break;

        size_t frame_len = code > 0 ? (size_t)code : len - used;
        enum frame_result verdict = FRAME_MALFORMED;
        if (code > 0)
            verdict = dispatch_frame(server, conn, bytes + used, &code);

        if (verdict == FRAME_WAIT) {
            fair_queue_pause(&server->paused, conn);
            conn_want_receive(conn, false);
            break;
        }
        if (verdict == FRAME_MALFORMED) {
            reject_malformed(server, conn, bytes + used, len - used, code);
            break;
        }
        used += frame_len;
    }
    return used;
}

static void buffer_input(struct conn *conn, const uint8_t *bytes, size_t len)
{
    if (len == 0 || conn->phase != CONN_OPEN || conn_buffer_input(conn, bytes, len))
        return;
    if (conn->input_len + len <= CONN_INPUT_MAX &&
        admission_reclaim_memory(server_of(conn), conn->account) &&
        conn_buffer_input(conn, bytes, len))
        return;
    env_log(conn->shared->env, EVENT_WARNING,
            "connection %d: closed because there is no memory to buffer %zu bytes of an incomplete "
            "frame; raise --memory or reduce the number of clients",
            (int)conn->handle, len + conn->input_len);
    conn_abort(conn);
}

/* A buffered partial frame is completed first. The remaining bytes are handled without copying. */
void dispatch_bytes(struct server *server, struct conn *conn, const uint8_t *bytes, size_t len)
{
    /* Request latency counts from this time, so it stays unchanged while a frame waits. */
    if (len > 0 && conn->wait_reason == CONN_WAIT_NOTHING)
        conn->received_ns = server->shared.now.mono_ns;

    while (conn->input_len > 0 && conn->phase == CONN_OPEN &&
           conn->wait_reason == CONN_WAIT_NOTHING) {
        /* Copy only what the buffered frame lacks: first its header, which gives its length, and
         * then the rest. An invalid length is left to dispatch_frames(), which rejects it. */
        int frame = wire_frame_length(conn_input(conn), conn->input_len);
        size_t wanted = frame > 0 ? (size_t)frame : KHO_FRAME_HEADER;
        if (frame >= 0 && wanted > conn->input_len) {
            size_t more = kho_min(wanted - conn->input_len, len);
            if (more == 0)
                return;
            buffer_input(conn, bytes, more);
            bytes += more;
            len -= more;
            continue;
        }

        /* A frame may close the connection, which frees its input. */
        size_t used = dispatch_frames(server, conn, conn_input(conn), conn->input_len);
        if (conn->phase != CONN_OPEN)
            return;
        conn_input_consume(conn, used);
    }

    size_t used = 0;
    if (len > 0 && conn->phase == CONN_OPEN && conn->wait_reason == CONN_WAIT_NOTHING)
        used = dispatch_frames(server, conn, bytes, len);
    if (len > used)
        buffer_input(conn, bytes + used, len - used);
}

/* --- Coroutines ------------------------------------------------------------------------------- */

static bool coroutine_allowed(const struct request *request)
{
    if (request->type == WIRE_READ) /* a READ checks the right to each record as it delivers it */
        return true;
    if (request->type == WIRE_LIST && request->query.mode == KHO_LIST_GROUP)
        return access_still_allowed(request->conn, request->query.collection, ACCESS_GROUP);
    return access_coroutine_may_continue(request->conn, request->type, request->query.collection);
}

static enum coroutine_result call_coroutine(struct request *request)
{
    switch (request->type) {
    case WIRE_READ:
        return handle_read_run(request);
    case WIRE_LIST:
        if (request->range != NULL)
            return handle_range_run(request);
        return request->query.mode == KHO_LIST_GROUP ? handle_group_run(request)
                                                     : handle_list_run(request);
    case WIRE_CHANGES:
        return handle_changes_run(request);
    case WIRE_STREAM:
        return handle_stream_run(request);
    case WIRE_AUDIT:
        return handle_audit_run(request);
    default:
        return handle_digest_run(request);
    }
}

static enum coroutine_result coroutine_run(struct request *request)
{
    /* A response counts only in the epoch of its request (R5). */
    if (server_epoch(server_of(request->conn)) != request->epoch) {
        coroutine_stop(request, KHO_EEPOCHOLD);
        return COROUTINE_DONE;
    }

    /* A starved coroutine runs in every step. If hundreds of them repeated their lookups each time,
     * they would use up all work units, and keep the CPU busy for nothing. */
    request->has_turn = false;
    if (request->awaits_slot && request->slots_held == 0 && !slot_await(request))
        return COROUTINE_STARVED;

    /* A coroutine pauses for a rate limit only while it holds nothing that other clients need,
     * which is a read slot or a place in the queue of streams. */
    if (request->slots_held == 0 && request->type != WIRE_STREAM && conn_throttled(request->conn)) {
        shedding_note_disk_wait(request, false);
        return COROUTINE_STARVED;
    }

    /* The grant may have ended since the previous run (R12.3), and each run needs room in the audit
     * log (R13.2). */
    int status = coroutine_allowed(request) ? auditing_coroutine_begin(request) : KHO_EDENIED;
    if (status == -EAGAIN)
        return coroutine_await_audit(request);
    if (status != 0) {
        coroutine_stop(request, status);
        return COROUTINE_DONE;
    }

    /* A finished request may already be back in the pool, and request_end() logs its range. */
    enum coroutine_result result = call_coroutine(request);
    if (result != COROUTINE_DONE)
        auditing_coroutine_end(request);
    if (result == COROUTINE_BLOCKED)
        shedding_note_disk_wait(request, request->reads_in_flight > 0);
    return result;
}

/* Continues the connection's large value, and runs each of its coroutines once, until one yields.
 * Returns COROUTINE_YIELD in that case, COROUTINE_STARVED if one lacks a resource, and otherwise
 * COROUTINE_DONE, even if some are blocked. */
static enum coroutine_result conn_run_coroutines(struct conn *conn)
{
    struct queue round, served, *link;
    enum coroutine_result result =
        handle_read_send_large(conn) ? COROUTINE_DONE : COROUTINE_STARVED;

    queue_init(&round);
    queue_init(&served);
    queue_append_all(&round, &conn->coroutines);
    while (result != COROUTINE_YIELD && (link = queue_pop(&round)) != NULL) {
        struct request *request = KHO_CONTAINER_OF(link, struct request, link);

        /* The request is queued again before it runs, because it unlinks itself if it ends. */
        queue_push(&conn->coroutines, link);
        enum coroutine_result outcome = coroutine_run(request);
        if (outcome == COROUTINE_STARVED || outcome == COROUTINE_YIELD)
            result = outcome;
    }

    /* Those that have read come last, or a long listing would take every turn at the disk. */
    QUEUE_FOREACH_SAFE (ran, &conn->coroutines) {
        if (KHO_CONTAINER_OF(ran, struct request, link)->has_turn) {
            queue_remove(ran);
            queue_push(&served, ran);
        }
    }

    /* The coroutines that did not run come first next time. */
    queue_append_all(&round, &conn->coroutines);
    queue_append_all(&round, &served);
    queue_append_all(&conn->coroutines, &round);
    return result;
}

void dispatch_coroutines(struct server *server)
{
    struct queue *link;

    /* If a slot is freed from here on, server_step() asks for another step for the starved
     * connections. */
    server->slot_freed = false;

    /* Starved connections wait for a read slot, memory, the audit log or a rate limit. They go
     * first, because otherwise the connections that hold slots would take every slot that becomes
     * free. */
    if (server->free_slot_count > 0 || coroutine_may_write(server, RESPONSE_BUFFER_LARGE)) {
        queue_append_all(&server->starved, &server->runnable);
        queue_append_all(&server->runnable, &server->starved);
    }

    /* Each connection runs at most once per step, even if this loop schedules it again. */
    struct queue round;
    uint32_t starved_count = 0;
    queue_init(&round);
    queue_append_all(&round, &server->runnable);
    fair_queue_sort(&round, offsetof(struct conn, work_link));
    while (server->work_units_left > 0 && (link = queue_pop(&round)) != NULL) {
        struct conn *conn = KHO_CONTAINER_OF(link, struct conn, work_link);
        conn->starved = conn->awaits_audit = conn->awaits_disk = false;
        enum coroutine_result result = conn_run_coroutines(conn);
        if (result == COROUTINE_STARVED) {
            /* The run may have made the connection runnable again, which uses the same link. */
            queue_remove(&conn->work_link);
            queue_push(&server->starved, &conn->work_link);
            conn->starved = true;
            crowding_note_starved(conn, starved_count++);
        } else if (result == COROUTINE_YIELD) {
            coroutine_schedule(conn);
        }
    }

    /* The connections for which no work units were left come first in the next step. */
    if (!queue_empty(&round)) {
        uint32_t ahead = 0;
        QUEUE_FOREACH (left, &round)
            crowding_note_starved(KHO_CONTAINER_OF(left, struct conn, work_link), ahead++);

        queue_append_all(&round, &server->runnable);
        queue_append_all(&server->runnable, &round);
    }
}
