/* phase.h: one phase of a benchmark. It makes one type of call for a fixed number of records in one
 * collection, with several batches in flight. */
#ifndef KHO_BENCH_SCENARIOS_PHASE_H
#define KHO_BENCH_SCENARIOS_PHASE_H

#include "bench/data/value.h"
#include "bench/driver/pipeline.h"
#include "bench/util/histogram.h"

struct phase_plan {
    const char *name, *collection;
    records_call call;
    uint64_t total;
    /* Generates record `i`. It writes at most `record_max` bytes of key and value at `*at`, and
     * advances `*at` past them. */
    void (*generate)(void *owner, uint64_t i, struct kho_item *item, char **at);
    /* Checks the result of record `i`, and returns true if it is correct. If `check` is NULL, the
     * result must be that of an applied write. */
    bool (*check)(void *owner, uint64_t i, const struct kho_result *result);
    /* Is asked before each call, unless it is NULL. The phase ends early if it returns false. */
    bool (*may_continue)(void *owner);
    void *owner;
    size_t record_max;
    size_t batch, inflight;
};

struct phase_figures {
    const char *name;
    uint64_t records, bytes; /* of the records that succeeded */
    uint64_t failed;
    /* Elapsed and CPU seconds. The caller sets the CPU times; an unknown `cpu_nodes` is NAN. */
    double seconds, cpu_nodes, cpu_client;
    struct histogram latency; /* call latencies in ns, once per record that succeeded */
};

static inline double phase_per_record(double sum, uint64_t records)
{
    return records > 0 ? sum / (double)records : 0;
}

/* These functions fill `item` with a numbered record of value.h, as phase_plan.generate does.
 * phase_numbered_key() sets only the key. */
void phase_numbered_key(void *unused, uint64_t number, struct kho_item *item, char **at);
void phase_numbered_record(const struct values *values, uint64_t number, uint32_t revision,
                           struct kho_item *item, char **at);

/* Runs `plan` until all calls have completed. It waits for the audit collector if that is behind,
 * and stops early after a signal (see interrupt.h). Returns 0, -ENOMEM, the error of a call that
 * the library has rejected, or -EINTR if it has abandoned its calls (bench/cluster/connection.h).
 */
int phase_run(struct connection *connection, const struct phase_plan *plan,
              struct phase_figures *ret_figures);

#endif
