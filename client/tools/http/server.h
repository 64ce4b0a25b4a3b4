/* server.h: serves read-only documents over HTTP or HTTPS, on a thread of its own. They need no
 * password, so the server removes the ids of legal cases from them (case_ids.h). */
#ifndef KHO_CLIENT_TOOLS_HTTP_SERVER_H
#define KHO_CLIENT_TOOLS_HTTP_SERVER_H

#include <stdio.h>

#include "client/tools/http/listener.h"

enum { HTTP_CONNECTIONS_MAX = 128 };

/* Writes the document at `path` to `out`, sets *ret_type to its static media type, and returns the
 * HTTP status. It runs on the server's thread. */
typedef unsigned (*http_respond_cb)(const char *path, FILE *out, const char **ret_type, void *arg);

struct http {
    struct listener listener;
    http_respond_cb respond;
    void *arg;
    /* The open connections, oldest first. Only the server's thread uses them. */
    struct MHD_Connection *connections[HTTP_CONNECTIONS_MAX];
    size_t connection_count;
};

/* Opens the listener as listener_open() does, and starts the server. `http` must stay in place
 * until listener_close(). Returns 0, OPS_EUSAGE, OPS_EFAILED, KHO_ECERTFILES or -errno. */
int http_start(struct http *http, const struct args *args, const char *default_address,
               uint16_t default_port, http_respond_cb respond, void *arg, struct ops_error *error);

#endif
