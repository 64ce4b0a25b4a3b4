/* connection.h: a libkho client with its own event loop, and helpers that wait for its admin
 * calls. */
#ifndef KHO_BENCH_CLUSTER_CONNECTION_H
#define KHO_BENCH_CLUSTER_CONNECTION_H

#include <stdbool.h>
#include <uv.h>

#include <kho/admin.h>

enum { CONNECTION_DEADLINE_MS = 120000 };

struct connection {
    uv_loop_t loop;
    struct kho *client;
    bool ended;
    int status;
};

/* Creates the options for the cluster at `seeds`, which the caller destroys. `certs` is a
 * certificate directory, or NULL for plaintext. Returns 0 or a negative error code. */
int connection_options(const char *seeds, const char *certs, struct kho_options **ret_options);
/* Opens a client with those options. With `no_compression`, it does not compress values. Returns 0
 * or a negative error code. */
int connection_open(struct connection *connection, const char *seeds, const char *certs,
                    bool no_compression);
/* Waits until each write has reached all replicas or has timed out, then closes the client. A
 * zeroed struct is allowed. */
void connection_close(struct connection *connection);

/* To wait for a library call, give it connection_done() as its callback and the connection as the
 * callback's argument. Then pass the call's return value to connection_wait() as `error`. If that
 * is not 0, connection_wait() returns it at once. Otherwise it waits for the callback and returns
 * the call's status. */
void connection_done(struct kho *client, int status, void *connection);
int connection_wait(struct connection *connection, int error);

/* Compares the replicas of a collection, or of all if `name` is NULL, and adds the numbers of
 * records and of faulty partitions to `sum`. */
int connection_verify(struct connection *connection, const char *name,
                      struct kho_verify_result *sum);
/* Waits until all earlier writes have reached every replica (see kho_flush()). */
int connection_flush(struct connection *connection);

/* Returns the node's statistic of that name, or 0 if the node has not reported it. */
uint64_t connection_stat(const struct kho_node_status *node, const char *name);

#endif
