/* pool.h: keeps calls in flight on a pool of connections to PostgreSQL, in a closed loop.
 *
 * Each call is a transaction of its own, and completes when that has committed. If there are more
 * calls than connections, each connection pipelines its share. Like kho-bench, the pool needs only
 * one thread. Any failure ends the program with a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_POSTGRESQL_POOL_H
#define KHO_BENCH_PEERS_POSTGRESQL_POOL_H

#include "bench/peers/generator/peer.h"
#include "bench/peers/postgresql/statement.h"

struct pool_options {
    const char *uri; /* of the primary, with the settings of its sessions; borrowed */
    struct statement statement;
    /* Calls that are sent together end with COMMIT AND CHAIN instead of a Sync message each. The
     * server then sends their responses together too. */
    bool chain;
    bool is_pooled; /* The URI leads to pgbouncer, whose sessions pool_prepare_pooler() prepares. */
    bool retry;     /* A connection that fails is opened again, and repeats its calls. */
};

/* Prepares the call in each of the `sessions` that pgbouncer keeps with the server. */
void pool_prepare_pooler(const struct pool_options *options, size_t sessions);

/* Opens the connections, and prepares the statements. The table must exist. */
struct pool *pool_create(struct peer_load *load, const struct pool_options *options);
void pool_destroy(struct pool *pool);

/* These are the functions of struct peer. A repeated call counts from its first attempt. */
void pool_run(struct pool *pool, double seconds, struct histogram *latencies);
void pool_drain(struct pool *pool, struct histogram *latencies);

#endif
