/* server.c: see server.h. libmicrohttpd parses the requests, and a callback produces the responses.
 *
 * A connection carries one request, whose body is never read. The number of connections, their
 * memory and their idle time are bounded. A client that sends or reads a byte now and then is never
 * idle, so the server closes the oldest connection when it reaches the connection limit. */
#include "client/tools/http/server.h"

#include <stdlib.h>

#include "client/tools/http/case_ids.h"

enum {
    CONNECTIONS_PER_HOST_MAX = 32, /* not applied on loopback, where clients share one address */
    CONNECTION_BYTES_MAX = 32 << 10,
    IDLE_TIMEOUT_S = 5
};

static const char *const headers[][2] = {
    {"Content-Security-Policy",
     "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
     "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"},
    {"X-Content-Type-Options", "nosniff"},
    {"Cross-Origin-Resource-Policy", "same-origin"},
    {"Referrer-Policy", "no-referrer"},
    {"Cache-Control", "no-store"},
    {"Allow", "GET, HEAD"},
    {"Connection", "close"},
};

/* Returns false if the Host header suggests DNS rebinding: a web site makes its name resolve to
 * 127.0.0.1, so that its scripts can read the server's responses. Such a request has the site's
 * name as its Host. Browsers always send that header, so a request without it is allowed. HTTPS
 * needs no check, because the browser refuses the certificate for that name. */
static bool host_is_allowed(const struct http *http, struct MHD_Connection *connection)
{
    const char *host = MHD_lookup_connection_value(connection, MHD_HEADER_KIND, "Host");
    struct address address;
    return !http->listener.on_loopback || http->listener.https != NULL || host == NULL ||
           (address_parse(host, strlen(host), &address) == NULL &&
            address_scope(address.host) == ADDRESS_LOOPBACK);
}

static unsigned write_response(struct http *http, struct MHD_Connection *connection,
                               const char *path, const char *method, FILE *out,
                               const char **ret_type)
{
    *ret_type = "text/plain; charset=utf-8";
    if (!host_is_allowed(http, connection)) {
        fputs("The server listens on loopback, so the Host header must be localhost or a loopback "
              "address.\n",
              out);
        return MHD_HTTP_FORBIDDEN;
    }
    if (strcmp(method, "GET") != 0 && strcmp(method, "HEAD") != 0) {
        fputs("The server is read-only; use GET or HEAD.\n", out);
        return MHD_HTTP_METHOD_NOT_ALLOWED;
    }
    return http->respond(path, out, ret_type, http->arg);
}

/* Responds to one request. If it cannot build or queue the response, it returns MHD_NO, which
 * closes the connection. */
static enum MHD_Result on_request(void *arg, struct MHD_Connection *connection, const char *path,
                                  const char *method, const char *version, const char *upload,
                                  /* NOLINTNEXTLINE(readability-non-const-parameter) */
                                  size_t *upload_len, void **request_state)
{
    (void)version;
    (void)upload;
    (void)upload_len;
    (void)request_state;

    char *body = NULL;
    size_t len = 0;
    const char *type;
    FILE *out = open_memstream(&body, &len);
    if (out == NULL)
        return MHD_NO;
    unsigned status = write_response(arg, connection, path, method, out, &type);
    bool written = ferror(out) == 0;
    written &= fclose(out) == 0;
    if (written)
        len = case_ids_remove(body, len);

    struct MHD_Response *response =
        written ? MHD_create_response_from_buffer(len, body, MHD_RESPMEM_MUST_FREE) : NULL;
    if (response == NULL) {
        free(body);
        return MHD_NO;
    }

    enum MHD_Result result = MHD_add_response_header(response, "Content-Type", type);
    for (size_t i = 0; i < KHO_COUNT_OF(headers) && result == MHD_YES; i++)
        result = MHD_add_response_header(response, headers[i][0], headers[i][1]);
    if (result == MHD_YES)
        result = MHD_queue_response(connection, status, response);
    MHD_destroy_response(response);
    return result;
}

static void forget_connection(struct http *http, const struct MHD_Connection *connection)
{
    size_t kept = 0;
    for (size_t i = 0; i < http->connection_count; i++)
        if (http->connections[i] != connection)
            http->connections[kept++] = http->connections[i];
    http->connection_count = kept;
}

/* Tracks connections. At the limit it shuts down the oldest, which libmicrohttpd then closes. */
static void on_connection(void *arg, struct MHD_Connection *connection, void **state,
                          enum MHD_ConnectionNotificationCode event)
{
    struct http *http = arg;
    (void)state;
    if (event != MHD_CONNECTION_NOTIFY_STARTED) {
        forget_connection(http, connection);
        return;
    }

    https_accept(http->listener.https, connection);
    http->connections[http->connection_count++] = connection;
    if (http->connection_count < HTTP_CONNECTIONS_MAX)
        return;

    struct MHD_Connection *oldest = http->connections[0];
    const union MHD_ConnectionInfo *info =
        MHD_get_connection_info(oldest, MHD_CONNECTION_INFO_CONNECTION_FD);
    if (info != NULL)
        shutdown(info->connect_fd, SHUT_RDWR);
    forget_connection(http, oldest);
}

int http_start(struct http *http, const struct args *args, const char *default_address,
               uint16_t default_port, http_respond_cb respond, void *arg, struct ops_error *error)
{
    *http = (struct http){.respond = respond, .arg = arg};
    int rc = listener_open(&http->listener, args, default_address, default_port, error);
    if (rc != 0)
        return rc;

    /* On loopback, all clients come from one host, so a limit per host would apply to their sum. */
    const struct MHD_OptionItem options[] = {
        {MHD_OPTION_NOTIFY_CONNECTION, (intptr_t)on_connection, http},
        {MHD_OPTION_CONNECTION_LIMIT, HTTP_CONNECTIONS_MAX, NULL},
        {MHD_OPTION_PER_IP_CONNECTION_LIMIT,
         http->listener.on_loopback ? 0 : CONNECTIONS_PER_HOST_MAX, NULL},
        {MHD_OPTION_CONNECTION_MEMORY_LIMIT, CONNECTION_BYTES_MAX, NULL},
        {MHD_OPTION_CONNECTION_TIMEOUT, IDLE_TIMEOUT_S, NULL},
        {MHD_OPTION_END, 0, NULL},
    };
    const struct listener_server server = {
        .on_request = on_request, .arg = http, .options = options, .tls_versions = HTTPS_TLS_1_3};

    rc = listener_start(&http->listener, &server, error);
    if (rc != 0)
        listener_close(&http->listener);
    return rc;
}
