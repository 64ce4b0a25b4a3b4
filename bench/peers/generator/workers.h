/* workers.h: runs several pools side by side, each on a thread of its own. With one connection and
 * one call per pool, they stand for the workers of a web service. Any failure ends the program with
 * a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_GENERATOR_WORKERS_H
#define KHO_BENCH_PEERS_GENERATOR_WORKERS_H

#include "bench/peers/generator/peer.h"

struct pool_workers;

/* Creates `count` pools, which borrow the peer and the load. */
struct pool_workers *pool_workers_create(const struct peer *peer, struct peer_load *load,
                                         size_t count);
void pool_workers_destroy(struct pool_workers *workers);

/* These work like the peer's pool_run() and pool_drain() on all pools at once, and return when all
 * have. */
void pool_workers_run(struct pool_workers *workers, double seconds, struct histogram *latencies);
void pool_workers_drain(struct pool_workers *workers, struct histogram *latencies);

#endif
