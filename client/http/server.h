/* server.h: serves read-only documents over HTTP or HTTPS, on a thread of its own. */
#ifndef KHO_CLIENT_HTTP_SERVER_H
#define KHO_CLIENT_HTTP_SERVER_H

#include <stdbool.h>
#include <stdio.h>

#include <internal/base/address.h>

#include "client/http/https.h"

enum { HTTP_CONNECTIONS_MAX = 128 };

/* Writes the document at `path` to `out`, sets *ret_type to its static media type, and returns the
 * HTTP status. It runs on the server's thread. */
typedef unsigned (*http_respond_cb)(const char *path, FILE *out, const char **ret_type, void *arg);

/* The values of --listen, --https-cert, --https-key and --insecure. */
struct http_options {
    const char *listen;
    uint16_t default_port;              /* the port to use if `listen` has none */
    const char *https_cert, *https_key; /* paths of PEM files; both NULL for plain HTTP */
    bool insecure;
};

struct http {
    struct MHD_Daemon *daemon;
    struct https *https; /* the TLS relay in front of `daemon`; NULL for plain HTTP */
    http_respond_cb respond;
    void *arg;
    bool on_loopback;
    char url[sizeof(struct address_text) + sizeof "https:///"]; /* the server's URL */
    /* The open connections, oldest first. Only the server's thread uses them. */
    struct MHD_Connection *connections[HTTP_CONNECTIONS_MAX];
    size_t connection_count;
};

/* Starts the server. An address other than loopback needs HTTPS or `insecure`. `http` must stay in
 * place until http_stop(). Returns 0, OPS_EUSAGE, OPS_EFAILED, KHO_ECERTFILES or -errno. */
int http_start(struct http *http, const struct http_options *options, http_respond_cb respond,
               void *arg, struct ops_error *error);
/* Closes all connections, and waits for the thread. */
void http_stop(struct http *http);

#endif
