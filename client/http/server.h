/* http.h: serves a site over HTTP or HTTPS, on a thread of its own. */
#ifndef KHO_CLIENT_CLI_MONITOR_HTTP_H
#define KHO_CLIENT_CLI_MONITOR_HTTP_H

#include <stdbool.h>

#include <internal/base/address.h>

#include "client/http/https.h"
#include "client/agent/monitor/site.h"

#define HTTP_LISTEN_DEFAULT "127.0.0.1:7780"
enum { HTTP_PORT_DEFAULT = 7780, HTTP_CONNECTIONS_MAX = 128 };

/* The values of the options with these names. */
struct http_options {
    const char *listen;
    const char *https_cert, *https_key; /* both NULL for plain HTTP */
    bool insecure;
};

struct http {
    struct MHD_Daemon *daemon;
    struct https *https; /* NULL for plain HTTP */
    struct site *site;
    bool on_loopback;
    struct address_text address; /* where it listens, with the port that it got */
    /* The open connections, oldest first. Only the server's thread uses them. */
    struct MHD_Connection *connections[HTTP_CONNECTIONS_MAX];
    size_t connection_count;
};

/* Starts to serve `site`. An address other than loopback needs HTTPS or `insecure`. `http` and
 * `site` must stay in place until http_stop(). Returns 0, or an exit code after printing an error.
 */
int http_start(struct http *http, struct site *site, const struct http_options *options);
/* Closes all connections, and waits for the thread. */
void http_stop(struct http *http);

#endif
