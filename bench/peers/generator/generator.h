/* generator.h: the main loop of the load generators that are written in C.
 *
 * It exchanges the same lines with cluster.py as java/Load.java, and knows that program's options
 * seconds, warmup, inflight, batch, records and keys. It adds these:
 *
 *   --clients N        N threads each have a pool, and keep --inflight calls in flight on it.
 *   --connections N    The size of a pool. By default, each call in flight has a connection.
 *   --distribution D   As in kho-bench. By default, gets are uniform and puts are sequential.
 *   --keep yes         The table stays, in case the next run reads the same records.
 *
 * A failed call, or a missing or wrong record, ends the program with the exit code 1. */
#ifndef KHO_BENCH_PEERS_GENERATOR_GENERATOR_H
#define KHO_BENCH_PEERS_GENERATOR_GENERATOR_H

#include "bench/peers/generator/peer.h"

/* Does runs until standard input ends. Returns the exit code. */
int generator_main(const struct peer *peer);

#endif
