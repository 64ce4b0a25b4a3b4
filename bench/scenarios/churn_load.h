/* churn_load.h: client processes that read and write in an open loop while the parent changes the
 * cluster. Their measurements are kept per phase.
 *
 * Each client owns a separate set of records, so it knows what a read must return: the last
 * acknowledged revision, or one sent since. Any other result, or a failed operation, fails the run.
 * At the end, each client reads all its records back. Latency counts from the scheduled start of an
 * operation, and covers only those that succeeded. */
#ifndef KHO_BENCH_SCENARIOS_CHURN_LOAD_H
#define KHO_BENCH_SCENARIOS_CHURN_LOAD_H

#include <stdbool.h>
#include <stdint.h>

#include "bench/data/value.h"
#include "bench/driver/driver.h"
#include "bench/driver/workers.h"
#include "bench/util/histogram.h"

enum { CHURN_CLIENTS_MAX = 8, CHURN_PHASES_MAX = 16 };
#define CHURN_COLLECTION "bench.churn"

/* One client's measurements of the operations that started in one phase. */
struct churn_figures {
    struct histogram latency; /* in nanoseconds */
    uint64_t writes;
    uint64_t touched; /* distinct records written */
};

struct churn_load {
    struct driver *driver;
    const struct values *values;
    uint64_t records; /* total over all clients */
    double rate;      /* operations per second, over all clients */
    double reads;     /* fraction of the operations that are reads */
    uint64_t seed;
    size_t clients;
    struct workers workers; /* the clients; the caller's workers_stop() frees them and `shared` */
    struct churn_shared *shared;
};

/* The memory that the parent and the clients share. */
struct churn_shared {
    uint32_t phase;    /* atomic; the current phase */
    uint32_t stopping; /* atomic; if set, no more operations start */
    struct {
        uint64_t preload_ns;
        uint64_t failed, wrong; /* numbers of failed operations, and of reads with a wrong value */
        uint64_t read_back;     /* records that were correct at the end */
        int first_error;
        struct churn_figures phases[CHURN_PHASES_MAX];
    } clients[CHURN_CLIENTS_MAX];
};

/* Starts the clients and waits until they have written each record once. The parent must not have
 * an open client. Returns false after a failure. */
bool churn_load_start(struct churn_load *load);
/* Counts the operations that start from now on under `phase`. */
void churn_load_set_phase(struct churn_load *load, uint32_t phase);
/* Stops the load, and waits until the clients have read their records back and have exited. */
void churn_load_stop(struct churn_load *load);
/* Sums the measurements of all clients for one phase. */
void churn_load_figures(const struct churn_load *load, uint32_t phase,
                        struct churn_figures *ret_figures);

#endif
