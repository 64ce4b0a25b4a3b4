/* workers.h: client processes that start each round of their work at the same time. A worker
 * reports that it is ready, waits for the parent's order, carries it out and reports again. The
 * results are in shared memory, where the parent can watch them grow. */
#ifndef KHO_BENCH_DRIVER_WORKERS_H
#define KHO_BENCH_DRIVER_WORKERS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

enum { WORKERS_MAX = 64 + 1 }; /* the measured clients, and one process for --connect */

struct workers {
    size_t count, ready_count, failed_count;
    pid_t pids[WORKERS_MAX];
    int ready[2], go[2]; /* pipes to and from the parent; each message is one byte */
    void *shared;        /* memory for the orders and the results, which starts zeroed */
    size_t shared_bytes;
};

/* Starts `count` processes. Each calls `work` with its index and exits with the result. The parent
 * must not have other threads or an open client. Returns 0 or -errno. */
int workers_start(struct workers *workers, size_t count, size_t shared_bytes,
                  int (*work)(struct workers *workers, size_t index, void *arg), void *arg);
/* A worker calls this when it is ready. Returns true when there is a new order, or false if no more
 * will come. A signal does not end the wait, because the parent decides when the work stops. */
bool workers_await_order(struct workers *workers);
/* Waits briefly, in the parent, for the workers to report. Returns 1 if all workers are ready, 0 if
 * some are not yet, or -1 if one has exited. */
int workers_poll_ready(struct workers *workers);
/* Tells the workers, which must all be ready, that `shared` holds a new order. */
void workers_give_order(struct workers *workers);
/* Tells the workers that no more orders will come, and waits briefly for them to exit. Returns true
 * if all have exited. `failed_count` then has the number that failed. */
bool workers_poll_finished(struct workers *workers);
/* Kills the remaining workers and frees all resources. A zeroed struct is allowed. */
void workers_stop(struct workers *workers);

#endif
