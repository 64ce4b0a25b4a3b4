/* pipeline.h: keeps a bounded number of library calls in flight. Every load on a cluster uses it.
 *
 * In a closed loop, each call that completes starts the next one. In an open loop, calls start on a
 * schedule, however long earlier calls take. The owner decides what a call does and records its
 * outcome. It measures latency from `began_ns`. */
#ifndef KHO_BENCH_DRIVER_PIPELINE_H
#define KHO_BENCH_DRIVER_PIPELINE_H

#include <stdbool.h>
#include <stdint.h>
#include <uv.h>

#include <kho/kho.h>

#include "bench/data/arrivals.h"
#include "client/tools/ops/cluster/audit_pacer.h"

enum { PIPELINE_SKIPPED = 1 };

typedef int (*records_call)(struct kho *client, const char *collection,
                            const struct kho_item *items, size_t count, uint32_t deadline_ms,
                            kho_records_cb cb, void *arg, kho_call_id *ret_call);

/* A slot for one call in flight. The owner embeds it in its own state for the call. */
struct pipeline_call {
    struct pipeline *pipeline;
    struct pipeline_call *next; /* the next slot in the idle list or the waiting list */
    uint64_t began_ns;          /* when the call started or, with a schedule, when it was due */
};

/* Makes a closed loop wait for the audit collector, as other bulk jobs do (audit_pacer.h). */
struct pipeline_pacing {
    struct connection *connection; /* that of the pipeline's client; NULL for no waiting */
    const char *collection;
    size_t records_per_call;
};

struct pipeline {
    /* The owner sets these members and zeroes all others. */
    struct kho *client;
    void *owner;
    /* Chooses the work of the next call. Returns false if no work remains. */
    bool (*prepare)(struct pipeline_call *call);
    /* Makes the library call and returns its result. KHO_EBUSY causes a retry when the client has
     * capacity, and any other error ends the run. In an open loop it may return PIPELINE_SKIPPED,
     * which frees the slot and continues the run. */
    int (*submit)(struct pipeline_call *call);
    /* Reports a scheduled call that could not start by `end_ns`, because all slots were in use. It
     * is needed only if both `calls_per_second` and `end_ns` are set. */
    void (*missed)(struct pipeline *pipeline, uint64_t due_ns, uint64_t now_ns);
    /* No call is due after this uv_hrtime(), and NULL means no limit. Another process may lower it
     * atomically during the run. */
    const uint64_t *end_ns;
    double calls_per_second; /* 0: no schedule; each completion starts the next call */
    bool fixed_intervals;    /* an open loop uses equal intervals instead of Poisson arrivals */
    uint64_t seed;           /* seed of the Poisson arrivals */
    struct pipeline_pacing pacing;
    bool abandons; /* The run does not wait for its calls once a stop is overdue. */

    /* Results. */
    int call_error;   /* the error of `submit` that ended the run, or 0 */
    uint64_t delayed; /* how often a call was due while all slots were in use */

    /* Private. */
    size_t in_flight;
    bool stopping; /* no more calls start */
    struct pipeline_call *idle, *waiting, **waiting_end;
    struct arrivals arrivals;
    uint64_t due_ns; /* scheduled start of the next call */
    bool armed;      /* the timer is set for the next call */
    int timer;
    struct audit_pacer pacer;
};

/* Adds a slot before the run. The slot is borrowed until pipeline_run() returns. */
void pipeline_add(struct pipeline *pipeline, struct pipeline_call *call);
/* Runs the client's loop until no more calls start and all calls have completed. Returns 0, or
 * -errno if the timer of an open loop cannot be created. With `abandons`, it may
 * return -EINTR, after which the loop must never run again (bench/cluster/connection.h). */
int pipeline_run(struct pipeline *pipeline, uv_loop_t *loop);

/* The callback of each library call must end with one of these two functions. The first frees the
 * slot. The second submits the call again, for work that takes several steps. */
void pipeline_complete(struct pipeline_call *call, uint64_t now_ns);
void pipeline_resubmit(struct pipeline_call *call);

#endif
