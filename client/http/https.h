/* https.h: accepts TLS connections on a thread of its own, and relays them to the HTTP server. */
#ifndef KHO_CLIENT_HTTP_HTTPS_H
#define KHO_CLIENT_HTTP_HTTPS_H

#include "client/ops/base/error.h"

struct https;
struct MHD_Daemon;

/* Loads a PEM certificate chain and its key; the paths are copied. Returns 0 or KHO_ECERTFILES. */
int https_create(const char *certificate_file, const char *key_file, struct https **ret_https,
                 struct ops_error *error);
/* Starts the thread, and takes over the listening socket even if that fails. `daemon` must run
 * until https_destroy(). Returns 0 or -errno. */
int https_start(struct https *https, int listen_fd, struct MHD_Daemon *daemon);
/* Loads the files again if they have changed. Returns 1 after a reload, 0 if they are unchanged, or
 * KHO_ECERTFILES. In that case the old certificate stays in use. Only the thread that has created
 * `https` may call this. */
int https_reload(struct https *https, struct ops_error *error);
/* Closes all connections, and waits for the thread. NULL is allowed. */
void https_destroy(struct https *https);

#endif
