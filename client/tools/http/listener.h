/* listener.h: the socket, the TLS and the threads of an HTTP server that uses libmicrohttpd. */
#ifndef KHO_CLIENT_TOOLS_HTTP_LISTENER_H
#define KHO_CLIENT_TOOLS_HTTP_LISTENER_H

#include <microhttpd.h>

#include <internal/base/address.h>
#include <internal/program/args.h>

#include "client/tools/http/https.h"

/* The options that listener_open() reads. */
/* clang-format off */
#define LISTENER_OPTIONS(default_address) \
    {"listen", "HOST:PORT", "Address of the HTTP server (default: " default_address ")."}, \
    {"https-cert", "FILE", "Serve HTTPS with this PEM certificate, followed by its intermediates."}, \
    {"https-key", "FILE", "The private key of --https-cert. Both files are reloaded if they change."}, \
    {"insecure", NULL, "Allow plain HTTP at a --listen address that other machines can reach."}
/* clang-format on */

struct listener {
    int fd;
    struct https *https; /* NULL for plain HTTP */
    struct MHD_Daemon *daemon;
    bool on_loopback;
    char url[sizeof(struct address_text) + sizeof "https:///"];
};

/* Binds the socket. An address other than loopback needs HTTPS or --insecure. `default_port`
 * applies if the address has none. Returns 0, OPS_EUSAGE, OPS_EFAILED, KHO_ECERTFILES or -errno. */
int listener_open(struct listener *listener, const struct args *args, const char *default_address,
                  uint16_t default_port, struct ops_error *error);

struct listener_server {
    unsigned flags; /* libmicrohttpd's, besides those for polling and TLS */
    MHD_AccessHandlerCallback on_request;
    void *arg;
    /* libmicrohttpd's options. Its notification of a new connection must call https_accept(). */
    const struct MHD_OptionItem *options;
    const char *tls_versions; /* HTTPS_TLS_1_3 or HTTPS_TLS_1_2_AND_1_3 */
};

/* Starts to serve on threads of its own, which get no signals. Returns 0 or OPS_EFAILED. */
int listener_start(struct listener *listener, const struct listener_server *server,
                   struct ops_error *error);
/* Makes a started listener refuse new connections. */
void listener_stop_accepting(struct listener *listener);
/* Closes the socket and all connections, and waits for the threads. */
void listener_close(struct listener *listener);

#endif
