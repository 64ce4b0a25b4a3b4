/* load.c: runs a workload through a pipeline, and records the outcomes and latencies that fall in
 * the measurement window. A call that the library rejects ends the run. A failed record is counted.
 */
#include "bench/load/load.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/base.h>

#include "bench/driver/pipeline.h"

enum { DEADLINE_MS = 60000 };

struct call {
    struct pipeline_call slot;
    size_t sent_bytes;
    struct work work;
};

struct load {
    struct pipeline pipeline;
    struct workload *workload;
    struct load_figures *figures;
    const struct load_plan *plan;
    struct call *calls;
    /* All calls use these buffers, because the library copies a call's items before it returns. */
    struct kho_item *items;
    char *bytes;
};

void load_figures_merge(struct load_figures *sum, const struct load_figures *f)
{
    for (size_t op = 0; op < OPS; op++) {
        sum->ops[op].calls += f->ops[op].calls;
        sum->ops[op].records += f->ops[op].records;
        sum->ops[op].bytes += f->ops[op].bytes;
        histogram_merge(&sum->ops[op].latency, &f->ops[op].latency);
    }
    histogram_merge(&sum->never_started, &f->never_started);
    sum->delayed += f->delayed;
    sum->completed += f->completed;
    sum->failed += f->failed;
    sum->undecided += f->undecided;
    sum->missing += f->missing;
    sum->wrong += f->wrong;
    sum->read_back += f->read_back;
    if (sum->first_error == 0)
        sum->first_error = f->first_error;
    if (sum->call_error == 0)
        sum->call_error = f->call_error;
}

uint64_t load_figures_records(const struct load_figures *f)
{
    uint64_t records = 0;
    for (size_t op = 0; op < OPS; op++)
        records += f->ops[op].records;
    return records;
}

void load_figures_latency(const struct load_figures *f, struct histogram *ret_all)
{
    *ret_all = f->never_started;
    for (size_t op = 0; op < OPS; op++)
        histogram_merge(ret_all, &f->ops[op].latency);
}

/* --- Completions ------------------------------------------------------------------------------ */

static void count_verdict(struct load_figures *f, enum work_verdict verdict, int status)
{
    f->undecided += verdict == WORK_UNDECIDED;
    f->missing += verdict == WORK_MISSING;
    f->wrong += verdict == WORK_WRONG;
    f->failed += verdict == WORK_FAILED;
    if (verdict == WORK_FAILED && f->first_error == 0)
        f->first_error = status;
}

static bool in_window(const struct load_window *window, uint64_t at_ns)
{
    return window != NULL && at_ns >= window->begin_ns && at_ns < window->end_ns;
}

/* Records a completed call. A page of a listing counts as one record, because YCSB counts a scan as
 * one operation. */
static void record_completion(struct load *load, const struct call *call, uint64_t bytes,
                              uint64_t now_ns)
{
    const struct load_plan *plan = load->plan;
    enum work_op op = call->work.op;
    if (in_window(plan->window, now_ns)) {
        load->figures->ops[op].calls++;
        load->figures->ops[op].records += op == OP_SCAN ? 1 : call->work.count;
        load->figures->ops[op].bytes += bytes;
    }
    if (in_window(plan->window, plan->calls_per_second > 0 ? call->slot.began_ns : now_ns))
        histogram_add(&load->figures->ops[op].latency, now_ns - call->slot.began_ns, 1);
    load->figures->completed += call->work.count;
    load->figures->read_back += op == OP_READBACK ? call->work.count : 0;
}

static void on_records(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct call *call = arg;
    struct load *load = call->slot.pipeline->owner;
    uint64_t now_ns = uv_hrtime(), bytes = call->sent_bytes;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        enum work_verdict verdict = workload_check(load->workload, &call->work, i, &results[i]);
        if (verdict != WORK_CORRECT)
            count_verdict(load->figures, verdict, results[i].status);
        bytes += results[i].value != NULL ? results[i].value_len : 0;
    }
    if (workload_advance_to_write(load->workload, &call->work)) {
        pipeline_resubmit(&call->slot);
        return;
    }
    record_completion(load, call, bytes, now_ns);
    pipeline_complete(&call->slot, now_ns);
}

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct call *call = arg;
    struct load *load = call->slot.pipeline->owner;
    uint64_t now_ns = uv_hrtime(), bytes = 0;
    (void)client;
    for (size_t i = 0; i < count; i++) {
        enum work_verdict verdict = workload_check_scanned(load->workload, &results[i]);
        if (verdict != WORK_CORRECT)
            count_verdict(load->figures, verdict, results[i].status);
        bytes += results[i].key_len + results[i].value_len;
    }
    if (status == 0)
        workload_save_cursor(load->workload, next, done != 0);
    else
        load->figures->call_error = status;
    record_completion(load, call, bytes, now_ns);
    pipeline_complete(&call->slot, now_ns);
}

/* --- Submission ------------------------------------------------------------------------------- */

static int call_submit(struct pipeline_call *slot)
{
    struct call *call = KHO_CONTAINER_OF(slot, struct call, slot);
    struct load *load = call->slot.pipeline->owner;
    struct work *work = &call->work;
    const char *collection = load->workload->options->collection;
    call->sent_bytes = workload_build_items(load->workload, work, load->items, load->bytes);
    if (work->op == OP_SCAN)
        return kho_list(load->pipeline.client, collection, &work->from, work->count,
                        KHO_LIST_WITH_VALUES, DEADLINE_MS, on_page, call, NULL);
    bool puts =
        work->op == OP_UPDATE || work->op == OP_INSERT || (work->op == OP_MODIFY && work->writing);
    records_call submit = work->op == OP_APPEND ? kho_append : puts ? kho_put : kho_get;
    return submit(load->pipeline.client, collection, load->items, work->count, DEADLINE_MS,
                  on_records, call, NULL);
}

static bool call_prepare(struct pipeline_call *slot)
{
    struct call *call = KHO_CONTAINER_OF(slot, struct call, slot);
    struct load *load = slot->pipeline->owner;
    return load->figures->call_error == 0 &&
           workload_choose_call(load->workload, load->plan->batch, &call->work);
}

/* Records how long a call has waited that was due during the measurement but never started. */
static void call_missed(struct pipeline *pipeline, uint64_t due_ns, uint64_t now_ns)
{
    struct load *load = pipeline->owner;
    if (in_window(load->plan->window, due_ns))
        histogram_add(&load->figures->never_started, now_ns - due_ns, 1);
}

/* --- The run ---------------------------------------------------------------------------------- */

static int calls_init(struct load *load)
{
    const struct load_plan *plan = load->plan;
    load->calls = calloc(plan->inflight, sizeof *load->calls);
    load->items = calloc(plan->batch, sizeof *load->items);
    load->bytes = malloc(workload_buffer_size(load->workload, plan->batch));
    if (load->calls == NULL || load->items == NULL || load->bytes == NULL)
        return -ENOMEM;
    for (size_t i = 0; i < plan->inflight; i++) {
        struct call *call = &load->calls[i];
        call->work.numbers = calloc(plan->batch, sizeof *call->work.numbers);
        call->work.revisions = calloc(plan->batch, sizeof *call->work.revisions);
        if (call->work.numbers == NULL || call->work.revisions == NULL)
            return -ENOMEM;
        pipeline_add(&load->pipeline, &call->slot);
    }
    return 0;
}

static void calls_fini(struct load *load)
{
    for (size_t i = 0; load->calls != NULL && i < load->plan->inflight; i++) {
        free(load->calls[i].work.numbers);
        free(load->calls[i].work.revisions);
    }
    free(load->calls);
    free(load->items);
    free(load->bytes);
}

int load_run(struct kho *client, uv_loop_t *loop, struct workload *workload,
             const struct load_plan *plan, struct load_figures *figures)
{
    struct load load = {.workload = workload, .figures = figures, .plan = plan};
    load.pipeline = (struct pipeline){.client = client,
                                      .owner = &load,
                                      .prepare = call_prepare,
                                      .submit = call_submit,
                                      .missed = call_missed,
                                      .end_ns = plan->window != NULL ? plan->window->end_ns : 0,
                                      .calls_per_second = plan->calls_per_second,
                                      .fixed_intervals = plan->fixed_intervals,
                                      .seed = plan->seed};
    int error = calls_init(&load);
    if (error == 0)
        error = pipeline_run(&load.pipeline, loop);
    figures->delayed += load.pipeline.delayed;
    if (load.pipeline.call_error != 0)
        figures->call_error = load.pipeline.call_error;
    calls_fini(&load);
    return error;
}
