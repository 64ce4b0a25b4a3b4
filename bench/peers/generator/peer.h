/* peer.h: what a load generator must implement for its system, and the load that it is given.
 *
 * Any failure ends the program with a message and the exit code 1. */
#ifndef KHO_BENCH_PEERS_GENERATOR_PEER_H
#define KHO_BENCH_PEERS_GENERATOR_PEER_H

#include <stdatomic.h>

#include "bench/data/key_choice.h"
#include "bench/data/value.h"
#include "bench/peers/generator/run_options.h"
#include "bench/util/histogram.h"

enum { PEER_VALUE_BYTES = 300, PEER_BATCH_MAX = 1024, PEER_SAMPLE_MAX = 2048 };

/* The load of one run, which all its pools share. */
struct peer_load {
    const struct run_options *options;
    const struct values *values; /* Each value has PEER_VALUE_BYTES. */
    bool reads;                  /* The calls are gets instead of puts. */
    size_t batch;                /* records per call, from 1 to PEER_BATCH_MAX */
    size_t connections;          /* per pool */
    size_t inflight;             /* per pool; a multiple of `connections` */
    uint64_t records;            /* The calls choose among this many. */
    enum key_choice_kind distribution;
    /* The records in all calls that have started. Sequential keys follow this number, so that those
     * of all pools form one sequence. */
    _Atomic uint64_t started_records;
    /* Whether a put has chosen each record. It is NULL for gets and for sequential puts. */
    _Atomic bool *written;
};

/* A pool keeps calls in flight on some connections, in a closed loop. Like kho-bench, it needs only
 * one thread. Each generator defines this struct. */
struct pool;

struct peer {
    /* Starts a run. Unless the table `is_kept` from the previous one, it replaces the table with
     * one that has the records for gets, or that is empty for puts. */
    void (*table_open)(const struct peer_load *load, bool is_kept);
    /* Checks that the table has `stored` records. It compares the `count` records in `numbers` byte
     * for byte, which are those with the highest keys. */
    void (*table_check)(const struct peer_load *load, uint64_t stored, const uint64_t *numbers,
                        size_t count);
    void (*table_drop)(const struct peer_load *load);

    /* The pool borrows the load. */
    struct pool *(*pool_create)(struct peer_load *load);
    void (*pool_destroy)(struct pool *pool);
    /* Keeps the calls in flight for this long, and adds the latency of each completed call to the
     * histogram, in microseconds. */
    void (*pool_run)(struct pool *pool, double seconds, struct histogram *latencies);
    /* Does the same without starting further calls, until all have completed. */
    void (*pool_drain)(struct pool *pool, struct histogram *latencies);
};

/* Chooses the records of one pool's calls. */
struct peer_keys {
    struct peer_load *load; /* borrowed */
    struct key_choice choice;
    struct rng rng;
};

void peer_keys_init(struct peer_keys *keys, struct peer_load *load);
/* Starts a call, and writes the numbers of its load->batch records. They may repeat. */
void peer_keys_draw(struct peer_keys *keys, uint64_t *ret_numbers);

/* Returns zeroed memory. */
void *peer_allocate(size_t count, size_t size);

#endif
