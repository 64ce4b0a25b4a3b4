/* handle_audit.c: AUDIT, which takes an auditor's acknowledgement and returns blocks of the audit
 * log (R13).
 *
 * A coroutine first waits until the entries from before the request are readable, so that the
 * auditor misses no earlier access. It then waits until the log's single reader is free, and copies
 * consecutive blocks into the response. It ends the response instead of waiting for the client, so
 * that no auditor can keep another one from reading. For the same reason, an auditor may have only
 * one request in flight.
 *
 * If the disk fails, the response's `next` still counts the blocks that could not be written, so
 * that the auditor knows that its copy is incomplete. An unreadable block ends the response, which
 * has an error only if no block precedes the unreadable one. */
#include "node/server/admin/handle_audit.h"

#include "node/audit/audit_log.h"
#include "node/audit/audit_retention.h"

enum { AUDIT_RESPONSE_BYTES = 4 << 20 };

static void audit_release(struct request *request)
{
    struct server *server = server_of(request->conn);
    request->conn->account->collecting = false;
    if (server->auditing.reading == request) {
        server->auditing.reading = NULL;
        server->more_work = true; /* another AUDIT request may be waiting for the reader */
    }
}

enum frame_result handle_audit(struct conn *conn, const struct wire_header *header,
                               const uint8_t *body, uint32_t len)
{
    struct audit_log *log = server_of(conn)->auditing.log;
    if (header->count != 1 || len != WIRE_AUDIT_REQUEST)
        return FRAME_MALFORMED;

    /* An auditor may have only one request in flight, so that it cannot keep others from the log's
     * single reader. */
    bool running = log != NULL && log->phase == AUDIT_RUNNING;
    if (!running || conn->account->collecting) {
        request_send_status(conn, header->type, header->request,
                            running ? KHO_EBUSY : KHO_EUNSIGNED);
        return FRAME_DONE;
    }

    struct request *request = request_begin(conn, header);
    if (request == NULL)
        return backpressure_wait(conn, CONN_WAIT_POOL);

    /* The request has the first sequence that the auditor wants, and then its acknowledgement.
     * `mark` is the present end of the log, which the response waits for. */
    audit_log_acknowledge(log, conn->peer.name, kho_load64(body + 8));
    conn->account->collecting = true;
    request->release = audit_release;
    request->sequence = kho_load64(body);
    request->mark = log->buffer.next;
    coroutine_begin(request);
    return FRAME_DONE;
}

/* Appends a block to the response; an empty block only opens the frame. The response's header gets
 * `oldest` from request->after, and `next` from request->mark. Returns false if the connection is
 * closing. */
static bool audit_write(struct request *request, struct crypto_bytes block)
{
    struct conn *conn = request->conn;
    uint8_t *to = conn_frame_reserve(conn, request, WIRE_AUDIT, request->id, WIRE_AUDIT_HEADER,
                                     (uint32_t)block.len);
    if (to == NULL)
        return false;
    uint8_t *header = conn_frame_body(conn, request);
    kho_store64(header, request->after);
    kho_store64(header + 8, request->mark);
    if (block.len > 0) {
        memcpy(to, block.data, block.len);
        conn_frame_added(conn, (uint32_t)block.len, 1);
    }
    return true;
}

static enum coroutine_result audit_finish(struct request *request, int status)
{
    if (status < 0 && request->page_bytes == 0)
        request_respond(request, status);
    else if (audit_write(request, (struct crypto_bytes){0}))
        conn_frame_end(request->conn, 0, 0);
    request_end(request);
    return COROUTINE_DONE;
}

enum coroutine_result handle_audit_run(struct request *request)
{
    struct server *server = server_of(request->conn);
    struct audit_log *log = server->auditing.log;

    /* The request waits until the entries from before it are readable (R13.4), unless the disk
     * keeps failing. It also waits for the log's single reader. */
    if (server->auditing.reading != request &&
        (!audit_log_publish(log, request->mark) || server->auditing.reading != NULL))
        return coroutine_await_audit(request);
    server->auditing.reading = request;

    /* The response reports the range of blocks from `after` to `mark`, which includes any that a
     * failing disk has not stored (R13.4). The range is refreshed until the first block is sent,
     * because files may be freed meanwhile. A request for the sequence 0 asks only for that range,
     * and one for a freed block starts at the next stored one. */
    if (request->page_bytes == 0) {
        request->after = audit_log_oldest(log, request->sequence);
        request->mark = kho_max(request->mark, audit_log_next(log));
        if (request->sequence == 0)
            return audit_finish(request, 0);

        /* The highest sequence asks where the auditor's archive ends, so that a collector notices
         * if it has been started in another directory. */
        if (request->sequence == UINT64_MAX) {
            request->mark = UINT64_MAX;
            request->after =
                audit_retention_acknowledged(&log->state, request->conn->peer.name) + 1;
            return audit_finish(request, 0);
        }
        request->sequence = kho_max(request->sequence, request->after);
    }

    while (request->sequence < request->mark && request->page_bytes < AUDIT_RESPONSE_BYTES) {
        struct crypto_bytes block;

        /* A response that has a block ends instead of waiting for the client or for memory, because
         * it occupies the reader. */
        if (request->page_bytes > 0 && (request->conn->unsent_bytes >= CONN_UNSENT_MAX ||
                                        !coroutine_may_write(server, RESPONSE_BUFFER_LARGE)))
            break;
        if (!coroutine_may_write(server, RESPONSE_BUFFER_LARGE))
            return COROUTINE_STARVED;

        int status = audit_log_read(log, request->sequence, &block);
        if (status == -EAGAIN)
            return coroutine_await_audit(request);
        if (status != 1 || !audit_write(request, block))
            return audit_finish(request, status);
        request->page_bytes += (uint32_t)block.len;
        request->sequence++;
    }

    return audit_finish(request, 0);
}
