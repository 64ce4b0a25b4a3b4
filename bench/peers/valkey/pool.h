/* pool.h: keeps calls in flight on a pool of connections to Valkey, in a closed loop. These are the
 * functions of struct peer.
 *
 * If there are more calls than connections, each connection pipelines its share. One WAITAOF
 * follows the puts that are sent together, and they complete when a majority of the servers has
 * synced them. The option --replicas says how many replicas the primary has. */
#ifndef KHO_BENCH_PEERS_VALKEY_POOL_H
#define KHO_BENCH_PEERS_VALKEY_POOL_H

#include "bench/peers/generator/peer.h"

struct pool *pool_create(struct peer_load *load);
void pool_destroy(struct pool *pool);
void pool_run(struct pool *pool, double seconds, struct histogram *latencies);
void pool_drain(struct pool *pool, struct histogram *latencies);

#endif
