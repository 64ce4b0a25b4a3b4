/* workers.h: client processes that start their work at the same time. Each worker prepares, reports
 * that it is ready, and waits for the parent's start signal. The results are in shared memory. */
#ifndef KHO_BENCH_LOAD_WORKERS_H
#define KHO_BENCH_LOAD_WORKERS_H

#include <stddef.h>
#include <sys/types.h>

#include "bench/load/crowd.h"
#include "bench/load/load.h"

enum { WORKERS_MAX = 64 + 1 }; /* the clients, and the crowd */

struct worker_result {
    uint64_t preloaded; /* number of records preloaded */
    double preload_seconds;
    struct load_figures figures;
    struct crowd_figures crowd;
};

struct workers {
    size_t count;
    pid_t pids[WORKERS_MAX];
    int ready[2], go[2]; /* pipes that carry one byte per worker */
    struct load_window *window;
    struct worker_result *results; /* one per worker */
};

/* Starts `count` processes. Each calls `work` with its index and exits with the result. The parent
 * must not have other threads or an open client. Returns 0 or -errno. */
int workers_start(struct workers *workers, size_t count,
                  int (*work)(struct workers *workers, size_t index, void *arg), void *arg);
/* A worker calls this when it is ready. Returns 0 when the window has been set, or -1 if the parent
 * has given up. */
int workers_await_start(struct workers *workers);
/* The parent calls this to wait until all workers are ready. Returns 0, or -1 if one has exited. */
int workers_wait_ready(struct workers *workers);
/* Sets the measurement window and tells the workers to start. */
void workers_signal_start(struct workers *workers, struct load_window window);
/* Waits for all workers to exit. Returns the number that failed. */
size_t workers_wait(struct workers *workers);
/* Kills the remaining workers and frees all resources. A zeroed struct is allowed. */
void workers_stop(struct workers *workers);

#endif
