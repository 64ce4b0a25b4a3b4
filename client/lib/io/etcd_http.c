/* etcd_http.c: owns the connections to etcd. Each op is one HTTP request. The loop polls libcurl's
 * sockets, and one timer serves its timeouts.
 *
 * An op's body (etcd_json.h) is posted to the current member, and the response is parsed into a
 * report. The response to a WATCH is a stream with one report per line, which lasts until the
 * connection ends. If a user is configured, ops wait until a token has been obtained.
 *
 * A read or an authentication that cannot connect to a member, whose TLS fails, or that the member
 * refuses, goes to the next member at once. It ends with KHO_EETCDTLS or KHO_EETCDREFUSED only if
 * it has tried all members in this way, and one of them has failed with that error. The results of
 * earlier requests play no part in that.
 *
 * If a member does not respond within REQUEST_MS or reports that it is unavailable, the next member
 * becomes current. The op ends with KHO_EETCDUNREACHABLE, and the core retries it. If etcd rejects
 * a token as expired, the token is discarded and the op ends in the same way. A WATCH has no
 * timeout once it has connected. A response, or a line of a stream, may have at most RESPONSE_MAX
 * bytes. */
#include "client/lib/io/etcd_http.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include <openssl/x509.h>

#include <internal/base/address.h>

#include "client/lib/io/etcd_json.h"
#include "client/lib/io/libcurl.h"

enum {
    MEMBERS_MAX = 16,
    CONNECT_MS = 1000,
    REQUEST_MS = 3000,
    RESPONSE_MAX = 4 << 20 /* ample for a 256 KiB map, which base64 enlarges by a third */
};

struct text {
    char *bytes;
    size_t len, size;
};

struct etcd_request {
    struct queue link;
    struct etcd *etcd;
    struct etcd_op *op; /* NULL for authentication or a check; invalid after the final report */
    bool watch;         /* the op is a WATCH */
    bool check;         /* it asks for the health of `member` */
    CURL *easy;         /* NULL if the request has not started, or failed to start */
    char *body;
    struct curl_slist *headers;
    struct text in;
    int member;
    int failovers;     /* how many members it has tried before `member` */
    int lasting_error; /* the latest such error of the members that it has tried, or 0 */
    int error;         /* why the request failed to start, or 0 */
    bool end_reported; /* for a WATCH: the final report was delivered */
    char message[CURL_ERROR_SIZE]; /* libcurl's description of a failure */
};

/* Why the latest request to a member has failed. */
struct failure {
    int cause;    /* 0 if it has succeeded */
    bool of_swap; /* a refused SWAP, which stays the failure if only reads succeed after it */
    char reason[sizeof((struct kho_peer_error *)NULL)->reason];
};

struct etcd_poll {
    uv_poll_t poll;
    struct etcd *etcd;
    curl_socket_t socket;
};

struct etcd {
    uv_loop_t *loop;
    struct kho_heap heap;
    etcd_report_fn report;
    void *owner;
    void (*closed)(void *owner);

    char *text; /* holds the copied option strings below */
    char members[MEMBERS_MAX][ADDRESS_URL_SIZE];
    struct failure failures[MEMBERS_MAX];
    int member_count, member; /* `member` is the index of the etcd member to use next */
    const char *user, *password, *ca, *cert, *key;
    char *token;
    bool authenticating;
    bool has_timed_out; /* a request has timed out since the last one that got a response */
    int checks;         /* the requests of etcd_check() that have not ended */
    kho_done_cb checked;
    void *checked_arg;

    CURLM *multi; /* NULL before the first op */
    uv_timer_t timer;
    struct queue requests; /* requests in flight */
    struct queue waiting;  /* requests that wait for the token */
    size_t handles;        /* libuv handles that are not closed yet */
    bool closing;
};

/* --- Options ---------------------------------------------------------------------------------- */

static const char *copy_string(char **at, const char *text)
{
    if (text == NULL)
        return NULL;
    size_t size = strlen(text) + 1;
    char *copy = memcpy(*at, text, size);
    *at += size;
    return copy;
}

static int parse_members(struct etcd *etcd, const char *text)
{
    bool tls = etcd->ca != NULL || etcd->cert != NULL;
    for (struct address_list list = {.rest = text}; address_list_next(&list);) {
        if (etcd->member_count == MEMBERS_MAX ||
            address_parse_etcd(list.item, list.len, tls, etcd->members[etcd->member_count++]) !=
                NULL)
            return -EINVAL;
    }
    return etcd->member_count > 0 ? 0 : -EINVAL;
}

static int copy_options(struct etcd *etcd, const struct client_options *options)
{
    const char *all[] = {options->etcd_user, options->etcd_password, options->etcd_ca,
                         options->etcd_cert, options->etcd_key};
    size_t size = 1;
    for (size_t i = 0; i < KHO_COUNT_OF(all); i++)
        size += all[i] != NULL ? strlen(all[i]) + 1 : 0;
    etcd->text = os_allocate(&etcd->heap, size);
    if (etcd->text == NULL)
        return -ENOMEM;
    char *at = etcd->text;
    etcd->user = copy_string(&at, options->etcd_user);
    etcd->password = copy_string(&at, options->etcd_password);
    etcd->ca = copy_string(&at, options->etcd_ca);
    etcd->cert = copy_string(&at, options->etcd_cert);
    etcd->key = copy_string(&at, options->etcd_key);
    return parse_members(etcd, options->etcd);
}

/* --- Sockets and time ------------------------------------------------------------------------- */

static void finish_all(struct etcd *etcd);

static void on_handle_closed(struct etcd *etcd)
{
    KHO_ASSERT(etcd->handles > 0);
    if (--etcd->handles > 0 || !etcd->closing)
        return;
    struct kho_heap heap = etcd->heap;
    void (*closed)(void *owner) = etcd->closed;
    void *owner = etcd->owner;
    free(etcd->token);
    os_release(&heap, etcd->text);
    os_release(&heap, etcd);
    closed(owner);
}

static void on_poll_closed(uv_handle_t *handle)
{
    struct etcd_poll *poll = handle->data;
    struct etcd *etcd = poll->etcd;
    os_release(&etcd->heap, poll);
    on_handle_closed(etcd);
}

static void on_timer_closed(uv_handle_t *handle)
{
    on_handle_closed(handle->data);
}

static void on_poll(uv_poll_t *handle, int status, int events)
{
    struct etcd_poll *poll = handle->data;
    struct etcd *etcd = poll->etcd;
    int flags = status < 0 ? CURL_CSELECT_ERR : 0, running;
    if (events & UV_READABLE)
        flags |= CURL_CSELECT_IN;
    if (events & UV_WRITABLE)
        flags |= CURL_CSELECT_OUT;
    libcurl.multi_socket_action(etcd->multi, poll->socket, flags, &running);
    finish_all(etcd);
}

/* libcurl calls this to say which events of a socket the loop must poll for. `known` is what
 * multi_assign() has attached to the socket, or NULL. Returns 0, or -1 on failure. */
static int on_socket(CURL *easy, curl_socket_t socket, int what, void *arg, void *known)
{
    struct etcd *etcd = arg;
    struct etcd_poll *poll = known;
    (void)easy;
    if (what == CURL_POLL_REMOVE) {
        if (poll == NULL)
            return 0;
        uv_poll_stop(&poll->poll);
        uv_close((uv_handle_t *)&poll->poll, on_poll_closed);
        libcurl.multi_assign(etcd->multi, socket, NULL);
        return 0;
    }

    if (poll == NULL) {
        poll = os_allocate_zeroed(&etcd->heap, sizeof *poll);
        if (poll == NULL)
            return -1;
        if (uv_poll_init_socket(etcd->loop, &poll->poll, socket) != 0) {
            os_release(&etcd->heap, poll);
            return -1;
        }
        etcd->handles++;
        poll->etcd = etcd;
        poll->socket = socket;
        poll->poll.data = poll;
        libcurl.multi_assign(etcd->multi, socket, poll);
    }

    int events = ((what & CURL_POLL_IN) != 0 ? UV_READABLE : 0) |
                 ((what & CURL_POLL_OUT) != 0 ? UV_WRITABLE : 0);
    return uv_poll_start(&poll->poll, events, on_poll) == 0 ? 0 : -1;
}

static void on_timer(uv_timer_t *timer)
{
    struct etcd *etcd = timer->data;
    int running;
    long ms = -1;
    libcurl.multi_socket_action(etcd->multi, CURL_SOCKET_TIMEOUT, 0, &running);
    finish_all(etcd);
    /* libcurl and this module share the timer. When this module starts it to report a failure,
     * libcurl's timeout is lost. libcurl reports its timeout only when that changes, so restore the
     * timeout here. */
    if (!etcd->closing && !uv_is_active((const uv_handle_t *)timer) &&
        libcurl.multi_timeout(etcd->multi, &ms) == CURLM_OK && ms >= 0)
        uv_timer_start(timer, on_timer, (uint64_t)kho_max(ms, 1L), 0);
}

static int on_timeout(CURLM *multi, long ms, void *arg)
{
    struct etcd *etcd = arg;
    (void)multi;
    if (ms < 0)
        uv_timer_stop(&etcd->timer);
    else
        uv_timer_start(&etcd->timer, on_timer, (uint64_t)ms, 0);
    return 0;
}

static int open_multi(struct etcd *etcd)
{
    if (etcd->multi != NULL)
        return 0;
    etcd->multi = libcurl.multi_init();
    if (etcd->multi == NULL)
        return -ENOMEM;

    uv_timer_init(etcd->loop, &etcd->timer);
    etcd->timer.data = etcd;
    etcd->handles++;

    libcurl.multi_setopt(etcd->multi, CURLMOPT_SOCKETFUNCTION, on_socket);
    libcurl.multi_setopt(etcd->multi, CURLMOPT_SOCKETDATA, etcd);
    libcurl.multi_setopt(etcd->multi, CURLMOPT_TIMERFUNCTION, on_timeout);
    libcurl.multi_setopt(etcd->multi, CURLMOPT_TIMERDATA, etcd);
    return 0;
}

/* --- Requests --------------------------------------------------------------------------------- */

static bool is_swap(const struct etcd_request *request)
{
    return !request->watch && request->op != NULL && request->op->kind == ETCD_OP_SWAP;
}

static bool lacks_token(const struct etcd *etcd)
{
    return etcd->user != NULL && etcd->token == NULL;
}

/* Releases the transfer of a request, which can then begin again. */
static void request_reset(struct etcd_request *request)
{
    if (request->easy != NULL) {
        libcurl.multi_remove_handle(request->etcd->multi, request->easy);
        libcurl.easy_cleanup(request->easy);
    }
    libcurl.slist_free_all(request->headers);
    free(request->body);
    free(request->in.bytes);
    queue_remove(&request->link);

    request->easy = NULL;
    request->headers = NULL;
    request->body = NULL;
    request->in = (struct text){0};
}

static void request_free(struct etcd_request *request)
{
    request_reset(request);
    os_release(&request->etcd->heap, request);
}

static void report_line(struct etcd_request *request, const char *line, size_t len)
{
    struct etcd_op_report report;
    uint8_t *value;
    bool ended;
    etcd_json_response(ETCD_OP_WATCH, 200, line, len, &report, &value, &ended);
    report.last = ended || report.status != 0;
    request->end_reported = report.last;
    request->etcd->report(request->etcd->owner, request->op, &report);
    free(value);
}

/* Reports the complete lines of a stream, and keeps an incomplete line in the buffer. */
static void report_lines(struct etcd_request *request)
{
    struct text *in = &request->in;
    size_t at = 0;
    const char *end;
    while (!request->end_reported && at < in->len &&
           (end = memchr(in->bytes + at, '\n', in->len - at)) != NULL) {
        size_t len = (size_t)(end - (in->bytes + at));
        if (len > 0)
            report_line(request, in->bytes + at, len);
        at += len + 1;
    }
    memmove(in->bytes, in->bytes + at, in->len - at);
    in->len -= at;
}

static size_t on_bytes(char *bytes, size_t one, size_t count, void *arg)
{
    struct etcd_request *request = arg;
    struct text *in = &request->in;
    size_t len = one * count;
    if (len > RESPONSE_MAX - in->len)
        return 0;

    if (in->len + len > in->size) {
        size_t size = kho_max(2 * in->size, in->len + len);
        char *grown = realloc(in->bytes, size);
        if (grown == NULL)
            return 0;
        in->bytes = grown;
        in->size = size;
    }

    memcpy(in->bytes + in->len, bytes, len);
    in->len += len;

    /* A watch reports each line as it arrives. Other responses are parsed when they are
     * complete. */
    long http = 0;
    libcurl.easy_getinfo(request->easy, CURLINFO_RESPONSE_CODE, &http);
    if (request->watch && http == 200)
        report_lines(request);
    return request->end_reported ? 0 : len; /* returning 0 aborts the transfer */
}

/* Chooses the CAs that may vouch for etcd: those in the file `ca`, or the system's if it is NULL.
 * Returns false if libcurl has run out of memory. */
static bool set_trusted_cas(CURL *easy, const char *ca)
{
    /* libcurl also trusts a directory, which is the system's by default. Its later versions take
     * NULL for that default, so the option must name a path that can hold no certificate. */
    if (ca != NULL) {
        CURLcode code = libcurl.easy_setopt(easy, CURLOPT_CAPATH, "/dev/null");
        return (code == CURLE_OK || code == CURLE_NOT_BUILT_IN) &&
               libcurl.easy_setopt(easy, CURLOPT_CAINFO, ca) == CURLE_OK;
    }

    /* The libcurl of kho's archive was built for Debian, and other systems keep their CAs in
     * another file. OpenSSL always comes from the system, so it knows that file. */
    char *built_in = NULL;
    if (libcurl.easy_getinfo(easy, CURLINFO_CAINFO, &built_in) != CURLE_OK || built_in == NULL ||
        access(built_in, F_OK) == 0)
        return true;
    return libcurl.easy_setopt(easy, CURLOPT_CAINFO, X509_get_default_cert_file()) == CURLE_OK;
}

/* Returns the time allowed for the name lookup and the handshakes of TCP and TLS. A request that
 * another member could serve gives up early. It does not do so after a timeout, because on a slow
 * link or a busy machine, every member may need longer. Nor does a SWAP, whose member has just
 * responded to a GET. */
static long connect_timeout_ms(const struct etcd_request *request)
{
    const bool waits = request->check || is_swap(request) || request->etcd->has_timed_out;
    return waits ? REQUEST_MS : CONNECT_MS;
}

static bool set_options(struct etcd_request *request)
{
    const struct etcd *etcd = request->etcd;
    CURL *easy = request->easy;
    const char *path = request->check        ? "/health"
                       : request->op != NULL ? etcd_json_path(request->op->kind)
                                             : "/v3/auth/authenticate";
    char url[1024], header[1024];
    if ((size_t)snprintf(url, sizeof url, "%s%s", etcd->members[request->member], path) >=
        sizeof url)
        return false;

    request->headers = libcurl.slist_append(NULL, "Content-Type: application/json");
    /* With this header, a member that loses its leader ends the watch instead of stalling it. */
    if (request->headers != NULL && request->watch &&
        libcurl.slist_append(request->headers, "Grpc-Metadata-hasleader: true") == NULL)
        return false;

    /* Only ops carry the token. Authentication and health checks have no op, and need none. */
    if (request->headers != NULL && request->op != NULL && etcd->token != NULL &&
        ((size_t)snprintf(header, sizeof header, "Authorization: %s", etcd->token) >=
             sizeof header ||
         libcurl.slist_append(request->headers, header) == NULL))
        return false;

    /* If a reused connection breaks, libcurl silently repeats the request. A SWAP that had been
     * applied would then seem to have lost a race, so it gets a connection of its own. */
    if (is_swap(request) && (libcurl.easy_setopt(easy, CURLOPT_FRESH_CONNECT, 1L) != CURLE_OK ||
                             libcurl.easy_setopt(easy, CURLOPT_FORBID_REUSE, 1L) != CURLE_OK))
        return false;

    /* Without this, ending a request blocks the loop while a name server does not respond. libcurl
     * rejects the option before version 7.87. */
    (void)libcurl.easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);

    /* An empty proxy makes libcurl ignore the proxies in the environment. A watch has no timeout,
     * so only the keepalive probes detect that its connection is dead. */
    return request->headers != NULL && (request->check || request->body != NULL) &&
           libcurl.easy_setopt(easy, CURLOPT_URL, url) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_HTTPHEADER, request->headers) == CURLE_OK &&
           (request->check ||
            libcurl.easy_setopt(easy, CURLOPT_POSTFIELDS, request->body) == CURLE_OK) &&
           libcurl.easy_setopt(easy, CURLOPT_WRITEFUNCTION, on_bytes) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_WRITEDATA, request) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_PRIVATE, request) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_ERRORBUFFER, request->message) == CURLE_OK &&
           /* With HTTP/2, libcurl does not report the TLS alert that status_of() looks for. */
           libcurl.easy_setopt(easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1) ==
               CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_NOSIGNAL, 1L) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_PROXY, "") == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_PROTOCOLS, (long)(CURLPROTO_HTTP | CURLPROTO_HTTPS)) ==
               CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_TCP_KEEPALIVE, 1L) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_TCP_KEEPIDLE, 10L) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_TCP_KEEPINTVL, 5L) == CURLE_OK &&
           libcurl.easy_setopt(easy, CURLOPT_CONNECTTIMEOUT_MS, connect_timeout_ms(request)) ==
               CURLE_OK &&
           (request->watch ||
            libcurl.easy_setopt(easy, CURLOPT_TIMEOUT_MS, (long)REQUEST_MS) == CURLE_OK) &&
           set_trusted_cas(easy, etcd->ca) &&
           (etcd->cert == NULL ||
            libcurl.easy_setopt(easy, CURLOPT_SSLCERT, etcd->cert) == CURLE_OK) &&
           /* Without this, OpenSSL would ask for the passphrase of an encrypted key. */
           libcurl.easy_setopt(easy, CURLOPT_KEYPASSWD, "") == CURLE_OK &&
           (etcd->key == NULL || libcurl.easy_setopt(easy, CURLOPT_SSLKEY, etcd->key) == CURLE_OK);
}

/* Sends a request to a member. If that fails, it stores the error and starts the timer, whose
 * callback reports the failure later. */
static void request_begin(struct etcd_request *request, int member)
{
    struct etcd *etcd = request->etcd;
    queue_push(&etcd->requests, &request->link);
    request->member = member;

    /* A health check has no body. */
    if (!request->check) {
        request->body =
            request->op != NULL
                ? etcd_json_request(request->op)
                : etcd_json_authenticate(etcd->user, etcd->password != NULL ? etcd->password : "");
    }

    request->easy = libcurl.easy_init();
    if (request->easy != NULL && set_options(request) &&
        libcurl.multi_add_handle(etcd->multi, request->easy) == CURLM_OK)
        return;

    if (request->easy != NULL)
        libcurl.easy_cleanup(request->easy);
    request->easy = NULL;
    request->error = -ENOMEM;
    uv_timer_start(&etcd->timer, on_timer, 0, 0);
}

static struct etcd_request *request_new(struct etcd *etcd, struct etcd_op *op)
{
    struct etcd_request *request = os_allocate_zeroed(&etcd->heap, sizeof *request);
    if (request != NULL) {
        request->etcd = etcd;
        request->op = op;
        request->watch = op != NULL && op->kind == ETCD_OP_WATCH;
        queue_init(&request->link);
    }
    return request;
}

static void authenticate(struct etcd *etcd)
{
    if (etcd->authenticating)
        return;
    struct etcd_request *request = request_new(etcd, NULL);
    if (request == NULL) {
        uv_timer_start(&etcd->timer, on_timer, 0, 0);
        return;
    }
    etcd->authenticating = true;
    request_begin(request, etcd->member);
}

/* --- Completion ------------------------------------------------------------------------------- */

static bool is_lasting(int error)
{
    return error == KHO_EETCDTLS || error == KHO_EETCDREFUSED;
}

/* Returns the lasting error of any member's latest request, or 0. */
static int lasting_cause(const struct etcd *etcd)
{
    for (int i = 0; i < etcd->member_count; i++)
        if (is_lasting(etcd->failures[i].cause))
            return etcd->failures[i].cause;
    return 0;
}

static void request_end(struct etcd_request *request, int status)
{
    struct etcd *etcd = request->etcd;
    struct etcd_op_report report = {.status = status,
                                    .cause =
                                        status == KHO_EETCDUNREACHABLE ? lasting_cause(etcd) : 0,
                                    .last = true};
    struct etcd_op *op = request->op;
    bool end_reported = request->end_reported;
    request_free(request);
    if (!end_reported)
        etcd->report(etcd->owner, op, &report);
}

static void authenticated(struct etcd_request *request, int status, long http)
{
    struct etcd *etcd = request->etcd;
    struct queue waiting, *link;
    if (status == 0) {
        free(etcd->token);
        etcd->token = etcd_json_token(http, request->in.bytes, request->in.len, &status);
    }
    etcd->authenticating = false;
    request_free(request);

    /* The list is detached first, so that an op which a report's callback starts waits for the next
     * authentication. */
    queue_init(&waiting);
    queue_append_all(&waiting, &etcd->waiting);
    while ((link = queue_pop(&waiting)) != NULL) {
        struct etcd_request *one = KHO_CONTAINER_OF(link, struct etcd_request, link);
        queue_init(&one->link);
        if (status == 0)
            request_begin(one, etcd->member);
        else
            request_end(one, status);
    }
}

static void handle_health(struct etcd_request *request, int status, long http)
{
    struct etcd *etcd = request->etcd;
    if (status == 0 && http != 200)
        etcd->failures[request->member].cause = KHO_EETCDUNREACHABLE;
    request_free(request);
    if (--etcd->checks == 0)
        etcd->checked(etcd->owner, 0, etcd->checked_arg);
}

static void handle_response(struct etcd_request *request, long http)
{
    struct etcd *etcd = request->etcd;
    struct etcd_op_report report;
    uint8_t *value;
    bool ended;

    /* Without a token, the next request authenticates again. */
    if (etcd_json_token_expired(http, request->in.bytes, request->in.len)) {
        free(etcd->token);
        etcd->token = NULL;
    }

    if (request->watch && http == 200) {
        request_end(request, 0); /* the stream ended normally; the core resumes the watch */
        return;
    }

    etcd_json_response(request->op->kind, http, request->in.bytes, request->in.len, &report, &value,
                       &ended);
    report.last = true;
    struct etcd_op *op = request->op;

    /* This member responds but cannot serve, so later requests go to the next one. */
    if (report.status == KHO_EETCDUNREACHABLE && request->member == etcd->member)
        etcd->member = (etcd->member + 1) % etcd->member_count;
    request_free(request);
    etcd->report(etcd->owner, op, &report);
    free(value);
}

static int status_of(const struct etcd_request *request, CURLcode code)
{
    switch (code) {
    case CURLE_OK:
        return 0;
    case CURLE_OUT_OF_MEMORY:
        return -ENOMEM;
    case CURLE_PEER_FAILED_VERIFICATION:
    case CURLE_SSL_CACERT_BADFILE:
    case CURLE_SSL_CERTPROBLEM:
    case CURLE_SSL_CIPHER:
    case CURLE_SSL_CONNECT_ERROR:
        return KHO_EETCDTLS;
    case CURLE_SEND_ERROR:
    case CURLE_RECV_ERROR:
        /* In TLS 1.3 the server rejects a client's certificate, or its absence, only after the
         * client has finished the handshake. Only libcurl's error text reveals the rejection. */
        return strstr(request->message, "alert") != NULL &&
                       (strstr(request->message, "certificate") != NULL ||
                        strstr(request->message, "unknown ca") != NULL)
                   ? KHO_EETCDTLS
                   : KHO_EETCDUNREACHABLE;
    default:
        return KHO_EETCDUNREACHABLE;
    }
}

/* Returns why a transfer failed, in more detail than the status that the core acts on. */
static int cause_of(const struct etcd_request *request, CURLcode code)
{
    long error = 0;
    if (code == CURLE_COULDNT_RESOLVE_HOST)
        return KHO_ERESOLVE;
    if (code == CURLE_OPERATION_TIMEDOUT)
        return -ETIMEDOUT;
    if (code == CURLE_COULDNT_CONNECT &&
        libcurl.easy_getinfo(request->easy, CURLINFO_OS_ERRNO, &error) == CURLE_OK && error > 0)
        return (int)-error;
    return status_of(request, code);
}

/* Returns true if a failed request may go to another member. A SWAP or a WATCH does not need to,
 * because the core follows its failure with a GET. */
static bool may_fail_over(const struct etcd_request *request, CURLcode code, int status)
{
    if (request->check || request->watch || is_swap(request))
        return false;

    /* If the token has just expired, etcd would deny the op. The core's retry gets a new one. */
    if (request->op != NULL && lacks_token(request->etcd))
        return false;

    return code == CURLE_COULDNT_RESOLVE_HOST || code == CURLE_COULDNT_CONNECT ||
           is_lasting(status);
}

/* Sends a failed request to the next member. Returns false if it has tried them all. */
static bool fail_over(struct etcd_request *request)
{
    const int member_count = request->etcd->member_count;
    if (request->failovers + 1 == member_count)
        return false;

    request->failovers++;
    request_reset(request);
    request_begin(request, (request->member + 1) % member_count);
    return true;
}

/* Returns why a transfer has failed, or why etcd has refused or denied it. */
static struct failure failure_of(const struct etcd_request *request, CURLcode code, long http)
{
    struct failure failure = {.cause = cause_of(request, code)};
    if (code != CURLE_OK || http == 200 || request->check)
        return failure;

    failure.cause = etcd_json_error(http, request->in.bytes, request->in.len, failure.reason,
                                    sizeof failure.reason);
    failure.of_swap = is_swap(request) && failure.cause == KHO_EETCDREFUSED;
    return failure.cause != KHO_EETCDUNREACHABLE ? failure : (struct failure){.cause = 0};
}

static void failure_record(const struct etcd_request *request, const struct failure *failure)
{
    struct etcd *etcd = request->etcd;
    struct failure *latest = &etcd->failures[request->member];

    /* After a watch's final report, on_bytes() aborts the transfer. That is not the member's
     * fault. Other requests must not replace the results of a running health check, because they
     * wait less long for a handshake. */
    if (request->end_reported || (!request->check && etcd->checks > 0))
        return;
    if (failure->cause != 0 || !latest->of_swap || is_swap(request))
        *latest = *failure;
}

static void finish(struct etcd_request *request, CURLcode code)
{
    struct etcd *etcd = request->etcd;
    int status = request->error != 0 ? request->error : status_of(request, code);
    long http = 0;
    if (request->easy != NULL) {
        libcurl.easy_getinfo(request->easy, CURLINFO_RESPONSE_CODE, &http);
        const struct failure failure = failure_of(request, code, http);
        failure_record(request, &failure);
        if (failure.cause == KHO_EETCDREFUSED)
            status = KHO_EETCDREFUSED;
    }

    /* A health check asks the failed members too, so it says nothing about the current one. */
    if (!request->check && (status == 0 || code == CURLE_OPERATION_TIMEDOUT))
        etcd->has_timed_out = status != 0;

    /* Move on only if the failed member is still current, so that several failures of one member do
     * not skip the next. */
    if (status != 0 && request->member == etcd->member)
        etcd->member = (etcd->member + 1) % etcd->member_count;

    /* The core gives up after a lasting error. One member's expired certificate or wrong setting
     * must not cause that, so only a request that has tried all members reports it. A refused SWAP
     * is the exception, because its member has just served a GET. */
    if (is_lasting(status))
        request->lasting_error = status;
    if (may_fail_over(request, code, status)) {
        if (fail_over(request))
            return;
        status = request->lasting_error != 0 ? request->lasting_error : KHO_EETCDUNREACHABLE;
    } else if (status == KHO_EETCDTLS || (status == KHO_EETCDREFUSED && !is_swap(request))) {
        status = KHO_EETCDUNREACHABLE;
    }

    /* A watch that was established and then loses its connection has not failed. The core resumes
     * it. */
    if (request->check)
        handle_health(request, status, http);
    else if (request->op == NULL)
        authenticated(request, status, http);
    else if (status == 0)
        handle_response(request, http);
    else
        request_end(request,
                    request->watch && http == 200 && status == KHO_EETCDUNREACHABLE ? 0 : status);
}

static struct etcd_request *find_failed(struct etcd *etcd)
{
    QUEUE_FOREACH (link, &etcd->requests) {
        struct etcd_request *request = KHO_CONTAINER_OF(link, struct etcd_request, link);
        if (request->error != 0)
            return request;
    }
    return NULL;
}

static void finish_all(struct etcd *etcd)
{
    CURLMsg *message;
    struct etcd_request *request;
    int left;
    while (!etcd->closing && (message = libcurl.multi_info_read(etcd->multi, &left)) != NULL) {
        CURLcode code = message->data.result;
        if (message->msg == CURLMSG_DONE &&
            libcurl.easy_getinfo(message->easy_handle, CURLINFO_PRIVATE, &request) == CURLE_OK)
            finish(request, code);
    }
    while (!etcd->closing && (request = find_failed(etcd)) != NULL)
        finish(request, CURLE_OK);
    if (!etcd->closing && !queue_empty(&etcd->waiting) && !etcd->authenticating)
        authenticate(etcd);
}

/* --- Interface -------------------------------------------------------------------------------- */

int etcd_create(uv_loop_t *loop, const struct client_options *options, etcd_report_fn report,
                void *owner, struct etcd **ret_etcd)
{
    struct etcd *etcd = os_allocate_zeroed(&options->heap, sizeof *etcd);
    if (etcd == NULL)
        return -ENOMEM;

    etcd->loop = loop;
    etcd->heap = options->heap;
    etcd->report = report;
    etcd->owner = owner;
    queue_init(&etcd->requests);
    queue_init(&etcd->waiting);

    int error = copy_options(etcd, options);
    if (error == 0)
        error = libcurl_load();
    if (error == 0) {
        *ret_etcd = etcd;
        return 0;
    }

    os_release(&options->heap, etcd->text);
    os_release(&options->heap, etcd);
    return error;
}

void etcd_start(struct etcd *etcd, struct etcd_op *op)
{
    struct etcd_request *request = NULL;
    if (open_multi(etcd) == 0)
        request = request_new(etcd, op);
    KHO_ASSERT(!etcd->closing);
    if (request == NULL) {
        const struct etcd_op_report report = {.status = -ENOMEM, .last = true};
        etcd->report(etcd->owner, op, &report);
    } else if (lacks_token(etcd)) {
        queue_push(&etcd->waiting, &request->link);
        authenticate(etcd);
    } else {
        request_begin(request, etcd->member);
    }
}

int etcd_check(struct etcd *etcd, kho_done_cb cb, void *arg)
{
    int rc = etcd->checks > 0 ? -EBUSY : open_multi(etcd);
    if (rc != 0)
        return rc;
    etcd->checked = cb;
    etcd->checked_arg = arg;
    for (int i = 0; i < etcd->member_count; i++) {
        struct etcd_request *request = request_new(etcd, NULL);
        etcd->failures[i] = (struct failure){.cause = request != NULL ? 0 : -ENOMEM};
        if (request == NULL)
            continue;
        request->check = true;
        etcd->checks++;
        request_begin(request, i);
    }
    return etcd->checks > 0 ? 0 : -ENOMEM;
}

size_t etcd_peer_errors(const struct etcd *etcd, struct kho_peer_error *errors, size_t capacity,
                        size_t count)
{
    for (int i = 0; i < etcd->member_count; i++) {
        const struct failure *failure = &etcd->failures[i];
        if (failure->cause == 0 || count++ >= capacity)
            continue;
        struct kho_peer_error *error = &errors[count - 1];
        *error = (struct kho_peer_error){.kind = KHO_PEER_ETCD, .cause = failure->cause};
        memcpy(error->reason, failure->reason, sizeof error->reason);
        memcpy(error->address, etcd->members[i], sizeof error->address - 1);
    }
    return count;
}

static void free_requests(struct queue *requests)
{
    QUEUE_FOREACH_SAFE (link, requests) {
        request_free(KHO_CONTAINER_OF(link, struct etcd_request, link));
    }
}

void etcd_close(struct etcd *etcd, void (*closed)(void *owner))
{
    etcd->closed = closed;
    etcd->closing = true;
    etcd->handles++; /* keeps `etcd` allocated during this call */
    free_requests(&etcd->requests);
    free_requests(&etcd->waiting);
    if (etcd->multi != NULL) {
        libcurl.multi_cleanup(etcd->multi); /* closes its sockets and their poll handles */
        uv_timer_stop(&etcd->timer);
        uv_close((uv_handle_t *)&etcd->timer, on_timer_closed);
    }
    on_handle_closed(etcd);
}
