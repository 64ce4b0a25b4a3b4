/* conn.h: the buffered TCP connections of a load generator, driven by epoll. */
#ifndef KHO_BENCH_PEERS_CONN_H
#define KHO_BENCH_PEERS_CONN_H

#include "bench/peers/peer.h"

struct conn {
    struct peer *peer;
    int fd;
    char *out, *in; /* bytes not yet sent; bytes received but not yet parsed */
    size_t out_len, out_capacity, in_len, in_capacity;
    bool blocked; /* the socket's send buffer is full */
    void *owner;
};

/* Connects to peer->at. */
void conn_open(struct conn *conn, struct peer *peer, void *owner);
void conn_close(struct conn *conn);
/* Returns space for `len` bytes at the end of the send buffer. The caller adds the bytes it writes
 * to `out_len`. */
char *conn_reserve(struct conn *conn, size_t len);
void conn_put(struct conn *conn, const void *bytes, size_t len);

/* Serves all connections until no request is in flight. `parse_input` parses a connection's
 * received bytes, updates `*in_flight`, and returns how many bytes it has consumed. */
void conns_run(struct conn *conns, size_t count, size_t (*parse_input)(struct conn *conn),
               const size_t *in_flight);

#endif
