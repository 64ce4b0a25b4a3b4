/* connection.h: the connections of a benchmark. */
#ifndef KHO_BENCH_CLUSTER_CONNECTION_H
#define KHO_BENCH_CLUSTER_CONNECTION_H

#include "client/ops/cluster/connection.h"

enum { CONNECTION_DEADLINE_MS = 120000 };

/* Connects to the cluster at `seeds`. `certs` is a certificate directory, or NULL for plaintext.
 * The operations of client/ops get CONNECTION_DEADLINE_MS, and connection_close() waits until each
 * write has reached all replicas or has timed out. Returns 0, or an error code after a message. */
int connection_open(struct connection **ret_connection, const char *seeds, const char *certs);
/* Like connection_open(), for changes of the map. The strings of `etcd` are borrowed. */
int connection_open_with_etcd(struct connection **ret_connection, const char *seeds,
                              const char *certs, const struct target_etcd *etcd);
/* Waits until all earlier writes have reached every replica (see kho_flush()). */
int connection_flush(struct connection *connection);

#endif
