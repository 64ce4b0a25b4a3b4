/* load.h: runs a workload on one client and records outcomes and latencies. It either keeps a fixed
 * number of calls in flight (closed loop) or starts calls on a schedule (open loop). */
#ifndef KHO_BENCH_LOAD_LOAD_H
#define KHO_BENCH_LOAD_LOAD_H

#include <stdint.h>
#include <uv.h>

#include <kho/blocking.h>

#include "bench/load/workload.h"
#include "bench/util/histogram.h"

/* The measurements of one client. The struct has no pointers, so it can be in shared memory. */
struct load_figures {
    struct {
        /* Totals of the calls that completed in the measurement window. `records` and `bytes` count
         * only the records that succeeded, and `bytes` their keys and values. */
        uint64_t calls, records, bytes;
        /* Latencies in ns, without the calls in which every record failed. A closed loop records
         * the calls that were in flight at any time in the window. An open loop records the calls
         * that were scheduled to start in the window, and measures from that scheduled start. */
        struct histogram latency;
    } ops[OPS];
    /* The records that completed in the window with an error or a wrong result, and the latency in
     * ns of the slowest call that `latency` omits. */
    uint64_t failed_in_window, failed_max_ns;
    /* If calls start on a schedule, `delayed` counts how often one had to wait because too many
     * were in flight. `never_started` holds the waiting times of the calls that had not started
     * when the measurement ended. */
    uint64_t delayed;
    struct histogram never_started;
    /* Numbers of records over all phases, including those outside the window. Most count a verdict
     * (workload.h). `acknowledged` counts the writes that succeeded. */
    uint64_t succeeded, acknowledged, failed, undecided, missing, wrong, lost;
    uint64_t sampled; /* the writes that are now in the client's sample, and must be read back */
    /* The records that were read back. Of those, later writes had replaced `replaced`, and
     * `replaced_by_others` of these writes came from other runs. */
    uint64_t read_back, replaced, replaced_by_others;
    uint64_t
        clients_checked; /* the clients that have completed their read-back; the owner sets it */
    int first_error;     /* status of the first failed record */
    int call_error;      /* the error that stopped further calls, or 0 */
};

void load_figures_merge(struct load_figures *sum, const struct load_figures *figures);
/* Returns the number of records that succeeded in the measurement window. */
uint64_t load_figures_records(const struct load_figures *figures);
/* Returns the number of records that failed, were missing, differed or had lost a write. */
uint64_t load_figures_errors(const struct load_figures *figures);
/* Merges the latencies of all operations, including those that never started. */
void load_figures_latency(const struct load_figures *figures, struct histogram *ret_all);

/* The measurement window, in uv_hrtime() nanoseconds. No call is due after its end. To stop a
 * measurement early, another process may lower `end_ns` atomically. */
struct load_window {
    uint64_t begin_ns, end_ns;
};

static inline uint64_t load_window_end_ns(const struct load_window *window)
{
    return __atomic_load_n(&window->end_ns, __ATOMIC_RELAXED);
}

struct load_plan {
    size_t batch, inflight;
    const struct load_window *window; /* if NULL, the phase runs to its end and nothing is timed */
    double calls_per_second;          /* 0: no schedule; a schedule needs a `window` */
    bool fixed_intervals;             /* an open loop uses equal intervals */
    uint64_t seed;                    /* seed of the start times */
    struct connection
        *paced; /* the client's connection if the phase waits for the audit collector */
};

/* Runs the workload's current phase until the phase or the window ends, and waits for all calls.
 * Returns 0, or -errno if the run cannot start. */
int load_run(struct kho *client, uv_loop_t *loop, struct workload *workload,
             const struct load_plan *plan, struct load_figures *figures);
/* Works like load_run() for a closed loop with one call in flight, which is a put, an append or a
 * get. Only this function can write and read objects. */
int load_run_blocking(struct kho_blocking *client, struct workload *workload,
                      const struct load_plan *plan, struct load_figures *figures);

#endif
