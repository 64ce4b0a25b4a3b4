/* server.c: see server.h. libmicrohttpd parses HTTP, and calls on_request() once for the headers,
 * once for each piece of the body, and once at its end. A write becomes visible only after that
 * last call has verified the body.
 *
 * If a request fails earlier, its memory is freed at once, and only the response is kept. Most
 * clients do not read a response while they send, and a socket that is closed with unread bytes is
 * reset. So the server discards a bounded rest of the body before it responds. A connection is
 * closed after any request that was not admitted, so peers.c bounds the time that strangers get. */
#include "client/tools/s3/server.h"

#include <inttypes.h>
#include <malloc.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <strings.h>
#include <unistd.h>

#include <gnutls/gnutls.h>

#include <internal/base/clock.h>
#include <internal/base/hash.h>
#include <internal/program/logger.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/s3/protocol/cors.h"

enum {
    SEND_BLOCK_BYTES = 64 << 10,
    SEND_BLOCK_SHARE = 16, /* a download that has reserved much may have a block of this fraction */
    UNSENT_BYTES_MAX = 4 * SEND_BLOCK_BYTES, /* what the kernel buffers for a connection */
    STACK_BYTES = 512 << 10,
    DISCARD_BYTES_MAX = 64 << 20,
    KEEP_ALIVE_MS = 3000,
    TRIM_IDLE_TICKS = 15, /* fresh pages are slow, so a short pause must not free them */
    DRAIN_MS = 10000,
    DRAIN_POLL_US = 20000,
    LOG_INTERVAL_MS = 10000
};

enum phase {
    PHASE_HEADERS,
    PHASE_BODY,
    PHASE_DISCARDING, /* the response waits for the end of the body */
    PHASE_RESPONDING
};

struct session {
    struct s3_server *server;
    struct MHD_Connection *http;
    struct peer peer;
    struct s3_signer signer;
    struct s3_request request;
    /* The state of the current request, which end_request() resets. */
    struct exchange {
        enum phase phase;
        char *target;
        uint64_t started_ns, discarded_bytes;
        bool is_admitted;
        struct MHD_Response *response;
        unsigned status;
        char id[sizeof "0123456789ABCDEF"];
        struct xml error; /* the response's body; it is empty unless the request has failed */
        const char *lent; /* the unsent bytes of the latest piece of a streamed body */
        size_t lent_len;
    } exchange;
};

static struct session *session_of(struct MHD_Connection *http)
{
    return MHD_get_connection_info(http, MHD_CONNECTION_INFO_SOCKET_CONTEXT)->socket_context;
}

/* Ends a period in which the session's thread was not waiting for the client. */
static void stop_working(struct session *session)
{
    session->peer.holds_memory = session->request.reserved > S3_UNCHARGED_BYTES;
    session->peer.is_working = false;
}

/* --- Responses -------------------------------------------------------------------------------- */

/* Gives libmicrohttpd the next bytes of a body. The operation lends them, one piece at a time. */
static ssize_t send_cb(void *arg, uint64_t offset, char *to, size_t max)
{
    struct session *session = arg;
    struct exchange *exchange = &session->exchange;
    struct s3_request *request = &session->request;
    (void)offset;
    if (exchange->lent_len == 0) {
        const void *bytes = NULL;

        /* The wait for the cluster must not count against the client as a slow transfer. */
        session->peer.is_working = true;
        bool good = request->response.next(request, &bytes, &exchange->lent_len);
        stop_working(session);
        if (!good || exchange->lent_len == 0)
            return MHD_CONTENT_READER_END_WITH_ERROR;
        exchange->lent = bytes;
    }

    size_t len = kho_min(max, exchange->lent_len);
    memcpy(to, exchange->lent, len);
    exchange->lent += len;
    exchange->lent_len -= len;
    return (ssize_t)len;
}

/* Sends the body of a download. A revocation ends it before its declared length. */
static ssize_t download_cb(void *arg, uint64_t offset, char *to, size_t max)
{
    const struct session *session = arg;
    return s3_is_authorized(&session->request, time(NULL))
               ? send_cb(arg, offset, to, max)
               : (ssize_t)MHD_CONTENT_READER_END_WITH_ERROR;
}

/* Logs the responses with the status 403, 500 or 503, at most once per interval and error. The path
 * is left out, because a key can be personal data. */
static void log_error(struct session *session)
{
    const struct s3_request *request = &session->request;
    const struct s3_response *response = &request->response;
    _Atomic uint64_t *quiet_until_ms = &session->server->quiet_until_ms[response->error];
    char host[NI_MAXHOST] = "";
    bool is_fault = response->status == MHD_HTTP_INTERNAL_SERVER_ERROR;
    bool is_refusal =
        response->status == MHD_HTTP_FORBIDDEN || response->status == MHD_HTTP_SERVICE_UNAVAILABLE;
    if (!(is_fault || is_refusal) || clock_ms() < *quiet_until_ms)
        return;

    *quiet_until_ms = clock_ms() + LOG_INTERVAL_MS;
    getnameinfo(
        MHD_get_connection_info(session->http, MHD_CONNECTION_INFO_CLIENT_ADDRESS)->client_addr,
        sizeof(struct sockaddr_in6), host, sizeof host, NULL, 0, NI_NUMERICHOST);
    logger_event(is_fault ? LEVEL_ERROR : LEVEL_WARNING, "request_failed", 0, NULL,
                 "request %s from %s (access key %s) failed with %s%s%s", session->exchange.id,
                 host, request->access_key != NULL ? request->access_key : "not verified",
                 s3_errors[response->error].code, is_fault ? ": " : "",
                 is_fault ? response->message : "");
}

static bool client_has_left(const struct session *session)
{
    struct pollfd watched = {.fd = session->peer.fd, .events = POLLRDHUP};
    return poll(&watched, 1, 0) > 0;
}

/* Counts a request that has got its result. If that is an error, it also writes the document. */
static void note_result(struct session *session)
{
    struct exchange *exchange = &session->exchange;
    struct s3_request *request = &session->request;
    s3_metrics_count(&session->server->metrics, request,
                     (clock_ns() - exchange->started_ns) / 1000);

    struct overload *overload = &session->server->api.overload;
    if (exchange->is_admitted && overload_is_present(overload) && client_has_left(session))
        overload_note_loss(overload, request->caller);

    if (request->response.error == S3_OK)
        return;
    log_error(session);
    s3_add_header(request, "Content-Type", "application/xml");
    xml_begin(&exchange->error, "Error");
    xml_text(&exchange->error, "Code", s3_errors[request->response.error].code);
    xml_text(&exchange->error, "Message", request->response.message);
    xml_text(&exchange->error, "RequestId", exchange->id);
    xml_end(&exchange->error);
}

/* Continues the operation until it has a result, or until the client needs a sign of life. */
static void operate(struct s3_request *request)
{
    uint64_t end_ms = clock_ms() + KEEP_ALIVE_MS;
    while (request->response.status == 0 && clock_ms() < end_ms)
        api_finish(request);
}

/* Sends the body of a long operation, whose status 200 has been sent already. As in S3, spaces keep
 * the client waiting for the result or the error. XML allows no declaration after them. */
static ssize_t send_late_cb(void *arg, uint64_t offset, char *to, size_t max)
{
    struct session *session = arg;
    struct exchange *exchange = &session->exchange;
    const struct s3_response *response = &session->request.response;

    /* An earlier call has finished the operation, so only the rest of its document remains. */
    if (response->status != 0)
        return exchange->lent_len > 0 ? send_cb(arg, offset, to, max)
                                      : (ssize_t)MHD_CONTENT_READER_END_OF_STREAM;

    session->peer.is_working = true;
    operate(&session->request);
    stop_working(session);

    if (response->status != 0) {
        note_result(session);
        bool failed = response->error != S3_OK;
        exchange->lent =
            (failed ? exchange->error.text : response->document) + strlen(XML_DECLARATION);
        exchange->lent_len =
            (failed ? exchange->error.len : response->len) - strlen(XML_DECLARATION);
    }

    *to = ' ';
    return 1;
}

static struct MHD_Response *create_body(struct session *session)
{
    struct s3_request *request = &session->request;
    const struct s3_response *response = &request->response;
    const struct xml *error = &session->exchange.error;

    /* A long operation has no result yet, and continues while its body is sent. */
    if (response->status == 0)
        return MHD_create_response_from_callback(MHD_SIZE_UNKNOWN, 1, send_late_cb, session, NULL);

    note_result(session);
    if (response->error != S3_OK)
        return MHD_create_response_from_buffer(error->len, error->text, MHD_RESPMEM_PERSISTENT);

    /* The body of a large download goes through download_cb() even if it is in memory, so that a
     * revocation can end it. */
    bool is_download = session->exchange.is_admitted && request->method == S3_GET &&
                       response->len > UNSENT_BYTES_MAX;
    if (response->len == 0 || (response->bytes != NULL && !is_download))
        return MHD_create_response_from_buffer(response->len, (void *)response->bytes,
                                               MHD_RESPMEM_PERSISTENT);

    session->exchange.lent = response->bytes;
    session->exchange.lent_len = response->bytes != NULL ? response->len : 0;

    /* libmicrohttpd allocates a buffer of this size, even for a response to HEAD. */
    size_t block = request->reserved / SEND_BLOCK_SHARE >= UNSENT_BYTES_MAX ? UNSENT_BYTES_MAX
                                                                            : SEND_BLOCK_BYTES;
    block = request->method == S3_HEAD ? 1 : kho_min(response->len, block);
    return MHD_create_response_from_callback(response->len, block, download_cb, session, NULL);
}

/* Turns the request's response into libmicrohttpd's. That of an error borrows nothing from it. */
static void prepare_response(struct session *session)
{
    struct s3_server *server = session->server;
    struct exchange *exchange = &session->exchange;
    struct s3_request *request = &session->request;
    snprintf(exchange->id, sizeof exchange->id, "%016" PRIX64, server->next_request_id++);
    exchange->status = request->response.status != 0 ? request->response.status : MHD_HTTP_OK;
    exchange->response = abort_if_null(create_body(session));
    MHD_add_response_header(exchange->response, "x-amz-request-id", exchange->id);

    /* A client that was not admitted must not keep a connection. If a request has both
     * Transfer-Encoding and Content-Length, a proxy may disagree with the gateway on where the next
     * request begins, so none may follow. */
    if (!exchange->is_admitted || server->is_stopping ||
        (s3_header(request, "transfer-encoding") != NULL &&
         s3_header(request, "content-length") != NULL))
        MHD_add_response_header(exchange->response, "Connection", "close");
    cors_add_headers(request, server->api.cors_origins);
    /* libmicrohttpd refuses an empty value, but clients strip the space. */
    for (const struct s3_response_header *at = request->response.headers; at != NULL; at = at->next)
        MHD_add_response_header(exchange->response, at->name, *at->value != '\0' ? at->value : " ");

    /* The rest of a failed request's body may take long, and must not keep its memory reserved. */
    if (request->response.error != S3_OK)
        s3_request_fini(request);
    exchange->phase = PHASE_DISCARDING;
}

static enum MHD_Result queue_response(struct session *session)
{
    session->exchange.phase = PHASE_RESPONDING;
    return MHD_queue_response(session->http, session->exchange.status, session->exchange.response);
}

/* Sends an error in the middle of a body, where libmicrohttpd cannot. The connection is about to be
 * closed and nothing else has been sent, so one attempt is enough. */
static void send_last_error(struct session *session)
{
    const struct xml xml = session->exchange.error;
    unsigned status = session->exchange.status;
    const char *origin =
        MHD_get_response_header(session->exchange.response, "Access-Control-Allow-Origin");
    char *text =
        ops_format("HTTP/1.1 %u %s\r\nConnection: close\r\nContent-Type: application/xml%s%s"
                   "\r\nContent-Length: %zu\r\n\r\n%.*s",
                   status, MHD_get_reason_phrase_for(status),
                   origin != NULL ? "\r\nAccess-Control-Allow-Origin: " : "",
                   origin != NULL ? origin : "", xml.len, (int)xml.len, xml.text);
    const union MHD_ConnectionInfo *tls =
        MHD_get_connection_info(session->http, MHD_CONNECTION_INFO_GNUTLS_SESSION);
    if (tls != NULL)
        (void)gnutls_record_send(tls->tls_session, text, strlen(text));
    else
        (void)send(session->peer.fd, text, strlen(text), MSG_NOSIGNAL | MSG_DONTWAIT);
    free(text);
}

/* --- Requests --------------------------------------------------------------------------------- */

/* Responds to a request for the health check or the metrics, or returns false. Those requests are
 * unsigned, and every request for a bucket is signed, so they hide no bucket and no key. */
static bool serve_page(struct s3_server *server, struct s3_request *request, const char *target)
{
    bool is_health = strcmp(target, "/-/health") == 0, is_healthy = server->is_healthy;

    /* Only S3_GET precedes S3_HEAD in the enum. */
    if (request->method > S3_HEAD || s3_header(request, "authorization") != NULL ||
        (!is_health && strcmp(target, "/-/metrics") != 0))
        return false;

    size_t len;
    FILE *out = abort_if_null(open_memstream(&request->response.document, &len));
    if (is_health) {
        fputs(is_healthy ? "healthy\n" : "the gateway cannot reach the cluster\n", out);
    } else {
        s3_metrics_write(out, &server->metrics, &server->peers, &server->budget, is_healthy);
        s3_metrics_write_tables(out, key_tables_stats(server->api.tables));
    }
    fclose(out);

    s3_add_header(request, "Content-Type", "text/plain; version=0.0.4; charset=utf-8");
    return s3_respond_bytes(request,
                            is_health && !is_healthy ? MHD_HTTP_SERVICE_UNAVAILABLE : MHD_HTTP_OK,
                            abort_if_null(request->response.document), len);
}

static enum MHD_Result header_cb(void *request, enum MHD_ValueKind kind, const char *name,
                                 const char *value)
{
    (void)kind;
    return s3_request_add_header(request, name, value, false) ? MHD_YES : MHD_NO;
}

/* Refuses a body whose end a proxy in front of the gateway could find at another place. */
static bool check_framing(struct s3_request *request)
{
    const char *encoding = s3_header(request, "transfer-encoding");
    const char *length = s3_header(request, "content-length");
    uint64_t len;
    if (encoding != NULL && strcasecmp(encoding, "chunked") != 0)
        return s3_fail_with(request, S3_NOT_IMPLEMENTED, "Transfer-Encoding must be chunked.");
    return length == NULL || s3_parse_number(length, &len) ||
           s3_fail_with(request, S3_INVALID_ARGUMENT, "Content-Length must be one number.");
}

/* Parses, authenticates and admits a request whose headers have arrived. A step that ends the
 * request has set its response. */
static void begin_request(struct session *session, const char *method)
{
    struct s3_server *server = session->server;
    struct s3_request *request = &session->request;
    const char *target = session->exchange.target;

    /* The headers are copied, and only this many bytes are planned for that. */
    if (MHD_get_connection_info(session->http, MHD_CONNECTION_INFO_REQUEST_HEADER_SIZE)
            ->header_size > S3_HEAD_BYTES_MAX) {
        s3_fail(request, S3_REQUEST_HEADER_SECTION_TOO_LARGE);
        return;
    }

    MHD_get_connection_values(session->http, MHD_HEADER_KIND, header_cb, request);
    if (request->response.error != S3_OK || !check_framing(request) ||
        !s3_request_parse(request, method, target, server->domain) ||
        serve_page(server, request, target))
        return;

    /* A browser does not sign its preflight request. */
    if (request->method == S3_OPTIONS)
        cors_respond(request, server->api.cors_origins);
    if (request->method == S3_OPTIONS || !s3_authenticate(request, &session->signer, time(NULL)))
        return;

    /* Connections and memory are shared out per caller. Access keys with the same hash count as
     * one. */
    request->caller = XXH3_64bits(request->access_key, strlen(request->access_key)) % S3_CALLERS;
    if (!peers_activate(&server->peers, &session->peer, request->caller)) {
        s3_fail(request, S3_SLOW_DOWN);
        return;
    }
    session->exchange.is_admitted = true;
    request->budget = &server->budget;

    if (kho_blocking_set_actor(request->actor) != 0)
        s3_fail_with(
            request, S3_INVALID_ARGUMENT,
            "x-amz-kho-actor must have at most %zu bytes of UTF-8, and no control characters.",
            KHO_ACTOR_MAX - strlen(request->access_key) - strlen(": "));
    else if (s3_body_begin(request, &session->signer))
        api_begin(&server->api, request);
}

/* Returns true if the client is sending a body that is worth discarding, or has none. */
static bool can_discard(struct MHD_Connection *http)
{
    const char *encoding = MHD_lookup_connection_value(http, MHD_HEADER_KIND, "Transfer-Encoding");
    const char *length = MHD_lookup_connection_value(http, MHD_HEADER_KIND, "Content-Length");
    uint64_t len = 0;
    if (MHD_lookup_connection_value(http, MHD_HEADER_KIND, "Expect") != NULL)
        return false;
    if (encoding != NULL)
        return strcasecmp(encoding, "chunked") == 0;
    return (length == NULL || s3_parse_number(length, &len)) && len <= DISCARD_BYTES_MAX;
}

static enum MHD_Result take_headers(struct session *session, const char *method)
{
    struct exchange *exchange = &session->exchange;
    exchange->started_ns = clock_ns();
    exchange->phase = PHASE_BODY;
    begin_request(session, method);
    free(exchange->target);
    exchange->target = NULL;
    if (session->request.response.status == 0)
        return MHD_YES;
    prepare_response(session);
    return can_discard(session->http) ? MHD_YES : queue_response(session);
}

static bool feed_body(struct s3_request *request, const char *bytes, size_t len)
{
    return s3_is_authorized(request, time(NULL))
               ? s3_body_feed(request, bytes, len)
               : s3_fail_with(request, S3_ACCESS_DENIED, S3_AUTHORITY_ENDED);
}

static enum MHD_Result take_body(struct session *session, const char *bytes, size_t len)
{
    struct exchange *exchange = &session->exchange;
    if (exchange->phase == PHASE_BODY && !feed_body(&session->request, bytes, len))
        prepare_response(session);
    if (exchange->phase == PHASE_DISCARDING)
        exchange->discarded_bytes += len;
    return exchange->discarded_bytes <= DISCARD_BYTES_MAX ? MHD_YES : MHD_NO;
}

static enum MHD_Result take_end(struct session *session)
{
    if (session->exchange.phase == PHASE_BODY) {
        if (s3_body_end(&session->request))
            operate(&session->request);
        prepare_response(session);
    }
    return queue_response(session);
}

/* --- The callbacks of libmicrohttpd ----------------------------------------------------------- */

/* Begins a request. libmicrohttpd is about to decode the target in place, which loses details. */
static void *on_target(void *arg, const char *target, struct MHD_Connection *http)
{
    struct session *session = session_of(http);
    (void)arg;

    /* begin_request() refuses a target that is truncated here. */
    session->exchange.target =
        abort_if_null(strndup(target != NULL ? target : "", S3_HEAD_BYTES_MAX));
    return session;
}

static enum MHD_Result on_request(void *arg, struct MHD_Connection *http, const char *path,
                                  const char *method, const char *version, const char *bytes,
                                  size_t *len, void **state)
{
    struct session *session = *state;
    enum MHD_Result result;
    (void)arg, (void)http, (void)path, (void)version;
    session->peer.is_working = true;
    if (session->exchange.phase == PHASE_HEADERS)
        result = take_headers(session, method);
    else if (*len > 0)
        result = take_body(session, bytes, *len);
    else
        result = take_end(session);
    *len = 0;
    stop_working(session);
    return result;
}

static void end_request(struct session *session)
{
    s3_request_fini(&session->request);
    if (session->exchange.is_admitted)
        peers_deactivate(&session->server->peers, &session->peer);
    if (session->exchange.response != NULL)
        MHD_destroy_response(session->exchange.response);
    free(session->exchange.target);
    free(session->exchange.error.text);
    session->exchange = (struct exchange){.phase = PHASE_HEADERS};
}

/* Ends a request. If its body has ended early, the client may still read the reason. */
static void on_completed(void *arg, struct MHD_Connection *http, void **state,
                         enum MHD_RequestTerminationCode cause)
{
    struct session *session = session_of(http);
    struct exchange *exchange = &session->exchange;
    enum eviction eviction = session->peer.eviction;
    bool has_stopped = cause == MHD_REQUEST_TERMINATED_CLIENT_ABORT;
    (void)arg, (void)state;

    if (exchange->phase == PHASE_BODY && (has_stopped || eviction != EVICTION_NONE)) {
        s3_fail(&session->request, eviction == EVICTION_NONE   ? S3_INCOMPLETE_BODY
                                   : eviction == EVICTION_SLOW ? S3_REQUEST_TIMEOUT
                                                               : S3_SLOW_DOWN);
        prepare_response(session);
    }

    /* In both cases the body has not been read to its end, so libmicrohttpd has not sent the
     * error. */
    if (exchange->phase == PHASE_DISCARDING && exchange->error.len > 0 &&
        (has_stopped || exchange->discarded_bytes > DISCARD_BYTES_MAX))
        send_last_error(session);
    end_request(session);
}

static void on_connection(void *arg, struct MHD_Connection *http, void **state,
                          enum MHD_ConnectionNotificationCode event)
{
    struct s3_server *server = arg;
    struct session *session = *state;
    if (event == MHD_CONNECTION_NOTIFY_CLOSED) {
        end_request(session);
        peers_remove(&server->peers, &session->peer);
        free(session);
        return;
    }

    *state = session = abort_if_null(calloc(1, sizeof *session));
    session->server = server;
    session->http = http;
    session->signer.find_credential = access_keys_find;
    session->signer.arg = &server->access_keys;

    https_accept(server->listener.https, http);
    int fd = MHD_get_connection_info(http, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
    peers_add(&server->peers, &session->peer, fd,
              MHD_get_connection_info(http, MHD_CONNECTION_INFO_CLIENT_ADDRESS)->client_addr);
}

/* --- The server ------------------------------------------------------------------------------- */

int s3_server_start(struct s3_server *server, struct ops_error *error)
{
    unsigned connections = server->capacity.connections;
    if (connections <= PEERS_SPARE)
        return ops_fail(error, OPS_EFAILED, "the limit on open files is too low; raise it to 4096");

    peers_init(&server->peers, connections);
    server->budget = (struct s3_budget)S3_BUDGET_INIT(server->capacity.buffer_bytes);

    /* Starting at the present time keeps the ids apart from those of an earlier process. */
    server->next_request_id = clock_read_ns(CLOCK_REALTIME);

    /* Connections inherit these. Without a limit on unsent bytes, a client that does not read would
     * hold megabytes of the kernel's memory. */
    const int on = 1, unsent_max = UNSENT_BYTES_MAX;
    setsockopt(server->listener.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(server->listener.fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &unsent_max, sizeof unsent_max);
    if (server->capacity.receive_bytes != 0)
        setsockopt(server->listener.fd, SOL_SOCKET, SO_RCVBUF, &server->capacity.receive_bytes,
                   sizeof server->capacity.receive_bytes);

    const struct MHD_OptionItem options[] = {
        {MHD_OPTION_NOTIFY_CONNECTION, (intptr_t)on_connection, server},
        {MHD_OPTION_URI_LOG_CALLBACK, (intptr_t)on_target, NULL},
        {MHD_OPTION_NOTIFY_COMPLETED, (intptr_t)on_completed, NULL},
        {MHD_OPTION_CONNECTION_LIMIT, connections + S3_CLOSING_MAX, NULL},
        {MHD_OPTION_CONNECTION_MEMORY_LIMIT, server->capacity.connection_bytes, NULL},
        {MHD_OPTION_THREAD_STACK_SIZE, STACK_BYTES, NULL},
        {MHD_OPTION_END, 0, NULL},
    };

    /* Some systems that run .NET have no TLS 1.3. */
    const struct listener_server settings = {.flags = MHD_USE_THREAD_PER_CONNECTION,
                                             .on_request = on_request,
                                             .options = options,
                                             .tls_versions = HTTPS_TLS_1_2_AND_1_3};
    return listener_start(&server->listener, &settings, error);
}

void s3_server_tick(struct s3_server *server)
{
    struct api *api = &server->api;
    overload_tick(&api->overload, api->clients, api->client_count, api->target->deadline_ms);

    peers_tick(&server->peers, &server->budget);
    if (server->budget.all.used == 0 && ++server->idle_ticks % TRIM_IDLE_TICKS == 0)
        malloc_trim(0); /* By itself, glibc returns only the end of a heap. */
}

void s3_server_drain(struct s3_server *server)
{
    uint64_t end_ms = clock_ms() + DRAIN_MS;
    server->is_stopping = true;
    listener_stop_accepting(&server->listener);
    while (server->peers.active_count > 0 && clock_ms() < end_ms) {
        access_keys_reload(&server->access_keys, false);
        usleep(DRAIN_POLL_US);
    }
}
