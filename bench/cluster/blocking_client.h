/* blocking_client.h: the blocking client of a worker process in a benchmark. */
#ifndef KHO_BENCH_CLUSTER_BLOCKING_CLIENT_H
#define KHO_BENCH_CLUSTER_BLOCKING_CLIENT_H

#include <stdbool.h>

#include <kho/blocking.h>

/* Opens a client with the default options. `seeds` and `certs` are as for connection_open(). With
 * `relayed`, it uses the host relay that was built or installed with this program. Returns 0, or
 * an error code after a message. */
int blocking_client_open(const char *seeds, const char *certs, bool relayed,
                         struct kho_blocking **ret_client);

/* Waits until the client's writes have reached all replicas. Returns 0 or an error code. */
int blocking_client_flush(struct kho_blocking *client);

/* Makes the client's relay exit with its last worker. Returns 0, or an error code after a message
 * if the client has fallen back to running without one. */
int blocking_client_dismiss_relay(struct kho_blocking *client);

#endif
