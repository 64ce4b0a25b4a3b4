/* load.h: runs a workload on one client and records outcomes and latencies. It either keeps a fixed
 * number of calls in flight (closed loop) or starts calls on a schedule (open loop). */
#ifndef KHO_BENCH_LOAD_LOAD_H
#define KHO_BENCH_LOAD_LOAD_H

#include <stdint.h>
#include <uv.h>

#include "bench/load/workload.h"
#include "bench/util/histogram.h"

/* The measurements of one client. The struct has no pointers, so it can be in shared memory. */
struct load_figures {
    struct {
        /* Totals of the calls that completed in the measurement window. `bytes` counts keys and
         * values. */
        uint64_t calls, records, bytes;
        /* Latencies in ns. A closed loop records the calls that completed in the window. An open
         * loop records the calls that were scheduled to start in the window, and measures from that
         * scheduled start. */
        struct histogram latency;
    } ops[OPS];
    /* If calls start on a schedule, `delayed` counts how often one had to wait because too many
     * were in flight. `never_started` holds the waiting times of the calls that had not started
     * when the measurement ended. */
    uint64_t delayed;
    struct histogram never_started;
    /* Numbers of records over all phases, including those outside the window. */
    uint64_t completed, failed, undecided, missing, wrong, read_back;
    int first_error; /* status of the first failed record */
    int call_error;  /* the error that stopped further calls, or 0 */
};

void load_figures_merge(struct load_figures *sum, const struct load_figures *figures);
/* Returns the number of records in all calls that completed in the measurement window. */
uint64_t load_figures_records(const struct load_figures *figures);
/* Merges the latencies of all operations, including those that never started. */
void load_figures_latency(const struct load_figures *figures, struct histogram *ret_all);

/* The measurement window, in uv_hrtime() nanoseconds. No call is due after its end. */
struct load_window {
    uint64_t begin_ns, end_ns;
};

struct load_plan {
    size_t batch, inflight;
    const struct load_window *window; /* if NULL, the phase runs to its end and nothing is timed */
    double calls_per_second;          /* 0: no schedule; a schedule needs a `window` */
    bool fixed_intervals;             /* an open loop uses equal intervals */
    uint64_t seed;                    /* seed of the start times */
};

/* Runs the workload's current phase until the phase or the window ends, and waits for all calls.
 * Returns 0, or -errno if the run cannot start. */
int load_run(struct kho *client, uv_loop_t *loop, struct workload *workload,
             const struct load_plan *plan, struct load_figures *figures);

#endif
