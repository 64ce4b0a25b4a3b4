/* churn_load.h: client processes that read and write all the time, in an open loop, while somebody
 * else changes the cluster; what they find out is kept phase by phase.
 *
 * Each client has records of its own, so that it knows what a read must tell: the revision that was
 * acknowledged last, or one that was sent since. Anything else, and any record that fails, counts
 * against the run. Latency counts from the moment at which an operation was meant to begin. */
#ifndef KHO_BENCH_CHURN_LOAD_H
#define KHO_BENCH_CHURN_LOAD_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "bench/data/value.h"
#include "bench/util/histogram.h"

enum { CHURN_CLIENTS_MAX = 8, CHURN_PHASES_MAX = 16 };
#define CHURN_COLLECTION "bench.churn"

/* What one client found out in one phase: of the operations that were to begin in it. */
struct churn_figures {
    struct histogram latency; /* ns */
    uint64_t reads, writes;
    uint64_t touched; /* records that it wrote at least once */
};

struct churn_load {
    const char *seeds;
    const struct values *values;
    uint64_t records; /* of all clients together */
    double rate;      /* operations a second, of all clients together */
    double reads;     /* the part of them that reads */
    uint64_t seed;
    size_t clients;
    pid_t pids[CHURN_CLIENTS_MAX];
    struct churn_shared *shared;
};

/* What parent and clients share. */
struct churn_shared {
    uint32_t phase; /* atomic; in which operations begin now */
    uint32_t over;  /* atomic; no more begin */
    struct {
        uint32_t ready; /* atomic */
        uint64_t preload_ns;
        uint64_t failed, wrong; /* records */
        int first_error;
        struct churn_figures phases[CHURN_PHASES_MAX];
    } clients[CHURN_CLIENTS_MAX];
};

/* Starts the clients, which put all records once. The parent may have no client of its own yet.
 * Returns when they have; 0, or -1 with a sentence on stderr. */
int churn_load_start(struct churn_load *load);
/* From now on a new phase. */
void churn_load_phase(struct churn_load *load, uint32_t phase);
/* Ends the operations, waits for the processes. How many failed. Takes one that never began. */
size_t churn_load_stop(struct churn_load *load);
/* Of all clients. */
void churn_load_figures(const struct churn_load *load, uint32_t phase,
                        struct churn_figures *ret_figures);

#endif
