/* server.c: see server.h. libmicrohttpd parses the requests, and a callback produces the responses.
 *
 * A connection carries one request, whose body is never read. The number of connections, their
 * memory and their idle time are bounded. A client that sends or reads a byte now and then is never
 * idle, so the server closes the oldest connection when it reaches the connection limit. */
#include "client/http/server.h"

#include <errno.h>
#include <limits.h>
#include <netdb.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include <kho/error.h>
#include <microhttpd.h>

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
    return !http->on_loopback || http->https != NULL || host == NULL ||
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

/* Responds to one request. If memory runs out, it returns MHD_NO, which closes the connection. */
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

/* Returns a listening socket and stores its address in `http`, or returns -errno. */
static int open_socket(struct http *http, const struct addrinfo *info)
{
    struct sockaddr_storage bound;
    socklen_t len = sizeof bound;
    char host[NI_MAXHOST] = "", port[NI_MAXSERV] = "";
    int one = 1, fd = socket(info->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -errno;
    if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof one) != 0 ||
        bind(fd, info->ai_addr, info->ai_addrlen) != 0 || listen(fd, SOMAXCONN) != 0 ||
        getsockname(fd, (struct sockaddr *)&bound, &len) != 0) {
        int rc = -errno;
        close(fd);
        return rc;
    }
    getnameinfo((struct sockaddr *)&bound, len, host, sizeof host, port, sizeof port,
                NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(http->url, sizeof http->url, "%s://%s/", http->https != NULL ? "https" : "http",
             address_format(host, (uint16_t)strtoul(port, NULL, 10), &(struct address_text){0}));
    return fd;
}

/* Returns the listening socket, or an error. */
static int listen_at(struct http *http, const struct http_options *options, struct ops_error *error)
{
    const char *text = options->listen;
    struct address address;
    char port[8];
    const char *problem =
        address_parse_with(text, strlen(text), options->default_port, true, &address);
    if (problem != NULL)
        return ops_fail(error, OPS_EUSAGE, "--listen %s: %s", text, problem);
    snprintf(port, sizeof port, "%u", address.port);
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV}, *found;
    int rc = getaddrinfo(address.host, port, &hints, &found);
    if (rc != 0)
        return ops_fail(error, OPS_EFAILED, "--listen %s: the host name cannot be resolved: %s",
                        text, gai_strerror(rc));
    http->on_loopback = address_scope_socket(found->ai_addr) == ADDRESS_LOOPBACK;
    bool allowed = http->on_loopback || http->https != NULL || options->insecure;
    int fd = allowed ? open_socket(http, found) : -1;
    freeaddrinfo(found);
    if (!allowed)
        return ops_fail(
            error, OPS_EUSAGE,
            "--listen %s is reachable from other machines: give --https-cert and --https-key, "
            "listen on 127.0.0.1, or pass --insecure to serve plain HTTP",
            text);
    if (fd < 0)
        ops_fail(error, fd, "--listen %s: %s%s", text, strerror(-fd),
                 fd == -EADDRINUSE      ? "; stop the process that uses the port, or choose another"
                 : fd == -EADDRNOTAVAIL ? "; no interface of this machine has that address"
                                        : "");
    return fd;
}

/* Starts the server's threads, or returns false. Takes ownership of the listening socket `fd`. */
static bool start_threads(struct http *http, int fd)
{
    unsigned flags = MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_ITC;
    unsigned limit = HTTP_CONNECTIONS_MAX;
    struct MHD_OptionItem of_socket[] = {{MHD_OPTION_LISTEN_SOCKET, fd, NULL},
                                         {MHD_OPTION_END, 0, NULL}};
    if (http->https != NULL) {
        flags |= MHD_USE_NO_LISTEN_SOCKET;
        of_socket[0].option = MHD_OPTION_END;
        /* libmicrohttpd 0.9.75 deadlocks if a burst of added connections reaches its limit. So
         * https.c and on_connection() limit the connections instead. */
        limit = INT_MAX;
    }
    http->daemon =
        MHD_start_daemon(flags, 0, NULL, NULL, on_request, http, MHD_OPTION_NOTIFY_CONNECTION,
                         on_connection, http, MHD_OPTION_ARRAY, of_socket,
                         MHD_OPTION_CONNECTION_LIMIT, limit, MHD_OPTION_PER_IP_CONNECTION_LIMIT,
                         http->on_loopback ? 0u : (unsigned)CONNECTIONS_PER_HOST_MAX,
                         MHD_OPTION_CONNECTION_MEMORY_LIMIT, (size_t)CONNECTION_BYTES_MAX,
                         MHD_OPTION_CONNECTION_TIMEOUT, (unsigned)IDLE_TIMEOUT_S, MHD_OPTION_END);
    return http->daemon != NULL &&
           (http->https == NULL || https_start(http->https, fd, http->daemon) == 0);
}

int http_start(struct http *http, const struct http_options *options, http_respond_cb respond,
               void *arg, struct ops_error *error)
{
    *http = (struct http){.respond = respond, .arg = arg};
    if ((options->https_cert != NULL) != (options->https_key != NULL))
        return ops_fail(error, OPS_EUSAGE, "HTTPS needs both --https-cert and --https-key");
    if (options->https_cert != NULL &&
        https_create(options->https_cert, options->https_key, &http->https, error) != 0)
        return KHO_ECERTFILES;
    int fd = listen_at(http, options, error), rc = fd < 0 ? fd : 0;
    /* Block asynchronous signals. New threads inherit the mask, so only the main one gets them. */
    sigset_t blocked, before;
    sigfillset(&blocked);
    sigdelset(&blocked, SIGSEGV);
    sigdelset(&blocked, SIGBUS);
    pthread_sigmask(SIG_BLOCK, &blocked, &before);
    if (rc == 0 && !start_threads(http, fd))
        rc = ops_fail(error, OPS_EFAILED,
                      "cannot start the HTTP server; check this process's "
                      "limits on threads and open files");
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc != 0)
        http_stop(http);
    return rc;
}

void http_stop(struct http *http)
{
    https_destroy(http->https);
    if (http->daemon != NULL)
        MHD_stop_daemon(http->daemon);
    http->https = NULL;
    http->daemon = NULL;
}
