/* listener.c: see listener.h. */
#include "client/tools/http/listener.h"

#include <errno.h>
#include <netdb.h>
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include <kho/error.h>

/* Returns a listening socket and stores its address in `listener`, or returns -errno. */
static int open_socket(struct listener *listener, const struct addrinfo *info)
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

    /* The URL has the bound address, because the kernel chooses the port if that was 0. */
    getnameinfo((struct sockaddr *)&bound, len, host, sizeof host, port, sizeof port,
                NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(listener->url, sizeof listener->url, "%s://%s/",
             listener->https != NULL ? "https" : "http",
             address_format(host, (uint16_t)strtoul(port, NULL, 10), &(struct address_text){0}));
    return fd;
}

/* Returns the listening socket, or an error. */
static int listen_at(struct listener *listener, const char *text, uint16_t default_port,
                     bool insecure, struct ops_error *error)
{
    struct address address;
    char port[8];

    /* The port may be 0, which lets the kernel choose one. */
    const char *problem = address_parse_with(text, strlen(text), default_port, true, &address);
    if (problem != NULL)
        return ops_fail(error, OPS_EUSAGE, "--listen %s: %s", text, problem);

    snprintf(port, sizeof port, "%u", address.port);
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV}, *found;
    int rc = getaddrinfo(address.host, port, &hints, &found);
    if (rc != 0)
        return ops_fail(error, OPS_EFAILED, "--listen %s: the host name cannot be resolved: %s",
                        text, gai_strerror(rc));

    listener->on_loopback = address_scope_socket(found->ai_addr) == ADDRESS_LOOPBACK;
    bool allowed = listener->on_loopback || listener->https != NULL || insecure;
    int fd = allowed ? open_socket(listener, found) : -1;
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

int listener_open(struct listener *listener, const struct args *args, const char *default_address,
                  uint16_t default_port, struct ops_error *error)
{
    const char *certificate = args_text(args, "https-cert"), *key = args_text(args, "https-key");
    const char *address = args_flag(args, "listen") ? args_text(args, "listen") : default_address;
    *listener = (struct listener){.fd = -1};
    if ((certificate != NULL) != (key != NULL))
        return ops_fail(error, OPS_EUSAGE, "HTTPS needs both --https-cert and --https-key");
    if (certificate != NULL && https_create(certificate, key, &listener->https, error) != 0)
        return KHO_ECERTFILES;
    int fd = listen_at(listener, address, default_port, args_flag(args, "insecure"), error);
    if (fd < 0)
        listener_close(listener);
    else
        listener->fd = fd;
    return fd < 0 ? fd : 0;
}

/* libmicrohttpd does not start without a source of certificates. https_accept() replaces this one
 * in each connection. */
static int refuse_handshake(void)
{
    return -1;
}

int listener_start(struct listener *listener, const struct listener_server *server,
                   struct ops_error *error)
{
    /* MHD_USE_ITC lets another thread wake the daemon, which listener_stop_accepting() needs. */
    unsigned flags = server->flags | MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_ITC;

    /* New threads inherit this mask, so only the main thread gets asynchronous signals. A memory
     * fault must be handled by the thread that causes it, so its signals stay unblocked. */
    sigset_t blocked, before;
    sigfillset(&blocked);
    sigdelset(&blocked, SIGSEGV);
    sigdelset(&blocked, SIGBUS);
    pthread_sigmask(SIG_BLOCK, &blocked, &before);

    /* Without HTTPS, the early MHD_OPTION_END makes libmicrohttpd ignore the TLS options. */
    listener->daemon = MHD_start_daemon(
        flags | (listener->https != NULL ? MHD_USE_TLS : 0), 0, NULL, NULL, server->on_request,
        server->arg, MHD_OPTION_LISTEN_SOCKET, listener->fd, MHD_OPTION_ARRAY, server->options,
        listener->https != NULL ? MHD_OPTION_HTTPS_PRIORITIES : MHD_OPTION_END,
        server->tls_versions, MHD_OPTION_HTTPS_CERT_CALLBACK, refuse_handshake, MHD_OPTION_END);
    pthread_sigmask(SIG_SETMASK, &before, NULL);

    if (listener->daemon != NULL)
        return 0;
    return ops_fail(error, OPS_EFAILED,
                    "cannot start the HTTP server; check this process's limits on threads and open "
                    "files");
}

void listener_stop_accepting(struct listener *listener)
{
    /* The daemon's thread may still use the descriptor, so it must stay open. */
    MHD_quiesce_daemon(listener->daemon);
    shutdown(listener->fd, SHUT_RDWR);
}

void listener_close(struct listener *listener)
{
    if (listener->daemon != NULL) {
        listener_stop_accepting(listener);
        MHD_stop_daemon(listener->daemon);
    }
    if (listener->fd >= 0)
        close(listener->fd);
    https_destroy(listener->https);
    *listener = (struct listener){.fd = -1};
}
