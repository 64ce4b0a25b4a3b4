/* server.h: the host relay's work, which is to run its workers' requests on one client. */
#ifndef KHO_CLIENT_LIB_HOST_RELAY_SERVER_SERVER_H
#define KHO_CLIENT_LIB_HOST_RELAY_SERVER_SERVER_H

#include <kho/options.h>

#include "client/lib/host_relay/rendezvous.h"

struct server;

/* Creates a server with a client that has `options`. It takes over the socket `listener`, on which
 * it admits the workers of `identity`, and it receives the signals that the caller has blocked.
 * Returns 0, or an error of kho_queue_open. After an error, the process must exit.
 *
 * The server *retires* once a new worker would be better off with a new relay: it closes the
 * socket, and serves only the workers that it has. It does so after SIGTERM, SIGINT or SIGQUIT, if
 * it is full, and if its client has reloaded its certificate, has lost all nodes, or finds another
 * cluster at their addresses. */
int server_create(const struct kho_options *options, const struct identity *identity, int listener,
                  struct server **ret_server);

/* Serves in the calling thread until there has been no worker for 10 s, or, after any signal or the
 * retirement, until there is none. It then closes the client as kho_close does. */
void server_run(struct server *server);

#endif
