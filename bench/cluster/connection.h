/* connection.h: the connections of a benchmark.
 *
 * A wait that returns -EINTR has abandoned its calls, because interrupt_overdue() is true. Their
 * callbacks may refer to memory that is gone, so the connection's loop must never run again. The
 * waits below and connection_release() respect that. */
#ifndef KHO_BENCH_CLUSTER_CONNECTION_H
#define KHO_BENCH_CLUSTER_CONNECTION_H

#include "client/tools/ops/cluster/connection.h"

enum { CONNECTION_DEADLINE_MS = 120000 };

/* Connects to the cluster at `seeds`. `certs` is a certificate directory, or NULL for plaintext.
 * The operations of client/tools/ops get CONNECTION_DEADLINE_MS, and connection_close() waits until
 * each write has reached all replicas or has timed out. With a service's certificate or none, the
 * nodes treat the client as a service, so that it measures what a service gets. Returns 0, or an
 * error code after a message. */
int connection_open(struct connection **ret_connection, const char *seeds, const char *certs);
/* Like connection_open(), for changes of the map. The strings of `etcd` are borrowed. */
int connection_open_with_etcd(struct connection **ret_connection, const char *seeds,
                              const char *certs, const struct target_etcd *etcd);
/* Closes a connection, which may be NULL. After a signal it waits only briefly for lagging
 * replicas. Once the stop is overdue, it leaves the connection to the end of the process. */
void connection_release(struct connection *connection);

/* Starts a timer that wakes the loop regularly, which a signal does not do. Returns NULL if memory
 * is short. connection_waker_stop() frees the timer, and accepts NULL. */
uv_timer_t *connection_waker_start(uv_loop_t *loop);
void connection_waker_stop(uv_timer_t *waker);
/* Like connection_await(), but returns -EINTR once a stop is overdue. */
int connection_await_or_abandon(struct connection *connection, int started,
                                struct waited_status *waited);
/* Waits until all earlier writes have reached every replica (see kho_flush()), or returns -EINTR.
 */
int connection_flush(struct connection *connection);
/* Like collection_verify(), but may return -EINTR. */
int connection_verify(struct connection *connection, const char *name,
                      struct kho_verify_result *sum);

#endif
