/* load.c: runs a workload through a pipeline, and records the outcomes and latencies that fall in
 * the measurement window. A call that the library rejects ends the run. A failed record is counted.
 */
#include "bench/load/load.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/api/list_position.h>
#include <internal/base/base.h>

#include "bench/driver/pipeline.h"
#include "bench/load/object_call.h"

enum { DEADLINE_MS = 60000 };

struct call {
    struct pipeline_call slot;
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
    sum->failed_in_window += f->failed_in_window;
    sum->failed_max_ns = kho_max(sum->failed_max_ns, f->failed_max_ns);
    sum->succeeded += f->succeeded;
    sum->acknowledged += f->acknowledged;
    sum->failed += f->failed;
    sum->undecided += f->undecided;
    sum->missing += f->missing;
    sum->wrong += f->wrong;
    sum->lost += f->lost;
    sum->sampled += f->sampled;
    sum->read_back += f->read_back;
    sum->replaced += f->replaced;
    sum->replaced_by_others += f->replaced_by_others;
    sum->clients_checked += f->clients_checked;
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

uint64_t load_figures_errors(const struct load_figures *f)
{
    return f->failed + f->missing + f->wrong + f->lost;
}

void load_figures_latency(const struct load_figures *f, struct histogram *ret_all)
{
    *ret_all = f->never_started;
    for (size_t op = 0; op < OPS; op++)
        histogram_merge(ret_all, &f->ops[op].latency);
}

/* --- Completions ------------------------------------------------------------------------------ */

/* The records of a completed call. An undecided record has neither succeeded nor failed. */
struct outcome {
    uint64_t succeeded, undecided, failed;
    uint64_t bytes; /* of the records that succeeded */
};

static void count_verdict(struct load_figures *f, const struct work *work,
                          enum work_verdict verdict, int status)
{
    f->acknowledged += verdict == WORK_CORRECT && work_writes(work);
    f->undecided += verdict == WORK_UNDECIDED;
    f->missing += verdict == WORK_MISSING;
    f->wrong += verdict == WORK_WRONG;
    f->lost += verdict == WORK_LOST;
    f->failed += verdict == WORK_FAILED;
    if (verdict == WORK_FAILED && f->first_error == 0)
        f->first_error = status;

    if (work->op == OP_READBACK) {
        f->read_back += verdict != WORK_FAILED;
        f->replaced += verdict == WORK_REPLACED || verdict == WORK_REPLACED_BY_OTHER;
        f->replaced_by_others += verdict == WORK_REPLACED_BY_OTHER;
    }
}

static bool in_window(const struct load_window *window, uint64_t at_ns)
{
    return window != NULL && at_ns >= window->begin_ns && at_ns < load_window_end_ns(window);
}

/* Returns true if the latency of a call belongs to the window. A closed loop starts no calls during
 * a stall, so the calls in flight are the only evidence of it, even if they end after the window.
 */
static bool is_timed(const struct load_plan *plan, uint64_t began_ns, uint64_t now_ns)
{
    const struct load_window *window = plan->window;
    if (plan->calls_per_second > 0)
        return in_window(window, began_ns);
    return window != NULL && now_ns >= window->begin_ns && began_ns < load_window_end_ns(window);
}

static void record_completion(struct load *load, const struct call *call, struct outcome outcome,
                              uint64_t now_ns)
{
    const struct load_plan *plan = load->plan;
    struct load_figures *f = load->figures;
    enum work_op op = call->work.op;
    f->succeeded += outcome.succeeded;
    if (in_window(plan->window, now_ns)) {
        f->ops[op].calls++;
        f->ops[op].records += outcome.succeeded;
        f->ops[op].bytes += outcome.bytes;
        f->failed_in_window += outcome.failed;
    }

    if (!is_timed(plan, call->slot.began_ns, now_ns))
        return;

    /* A cluster that refuses calls at once must not look fast. */
    uint64_t latency_ns = now_ns - call->slot.began_ns;
    if (outcome.succeeded + outcome.undecided > 0)
        histogram_add(&f->ops[op].latency, latency_ns, 1);
    else
        f->failed_max_ns = kho_max(f->failed_max_ns, latency_ns);
}

static struct outcome check_records(struct load *load, struct call *call,
                                    const struct kho_result *results, size_t count)
{
    struct outcome outcome = {0};
    for (size_t i = 0; i < count; i++) {
        struct work_record *record = &call->work.records[i];
        enum work_verdict verdict = workload_check(load->workload, &call->work, i, &results[i]);
        count_verdict(load->figures, &call->work, verdict, results[i].status);

        /* A read-modify-write has failed if either of its steps has. */
        record->failed |= !work_succeeded(verdict) && verdict != WORK_UNDECIDED;
        if (record->failed) {
            outcome.failed++;
        } else if (verdict == WORK_UNDECIDED) {
            outcome.undecided++;
        } else {
            outcome.succeeded++;
            outcome.bytes += record->sent_bytes;
            outcome.bytes += results[i].value != NULL ? results[i].value_len : 0;
        }
    }
    load->figures->sampled = load->workload->sample->count;
    return outcome;
}

static void on_records(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct call *call = arg;
    struct load *load = call->slot.pipeline->owner;
    uint64_t now_ns = uv_hrtime();
    struct outcome outcome = check_records(load, call, results, count);
    (void)client;

    if (workload_advance_to_write(load->workload, &call->work)) {
        pipeline_resubmit(&call->slot);
        return;
    }
    record_completion(load, call, outcome, now_ns);
    pipeline_complete(&call->slot, now_ns);
}

/* A page of a listing counts as one record, because YCSB counts a scan as one operation. */
static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    struct call *call = arg;
    struct load *load = call->slot.pipeline->owner;
    uint64_t now_ns = uv_hrtime(), bytes = 0;
    bool correct = status == 0;
    (void)client, (void)next, (void)done;

    if (!correct)
        count_verdict(load->figures, &call->work, WORK_FAILED, status);
    for (size_t i = 0; i < count; i++) {
        enum work_verdict verdict = workload_check_scanned(load->workload, &results[i]);
        count_verdict(load->figures, &call->work, verdict, results[i].status);
        correct &= work_succeeded(verdict);
        bytes += results[i].key_len + results[i].value_len;
    }

    const struct outcome success = {.succeeded = 1, .bytes = bytes}, failure = {.failed = 1};
    record_completion(load, call, correct ? success : failure, now_ns);
    pipeline_complete(&call->slot, now_ns);
}

/* --- Submission ------------------------------------------------------------------------------- */

static int scan_submit(struct load *load, struct call *call)
{
    struct kho *client = load->pipeline.client;
    struct kho_cursor from;
    int error = kho_list_cursor_at(client, call->work.position, &from);
    if (error != 0)
        return error;
    return kho_list(client, load->workload->options->collection, &from, call->work.count,
                    KHO_LIST_WITH_VALUES, DEADLINE_MS, on_page, call, NULL);
}

static int call_submit(struct pipeline_call *slot)
{
    struct call *call = KHO_CONTAINER_OF(slot, struct call, slot);
    struct load *load = call->slot.pipeline->owner;
    struct work *work = &call->work;
    const char *collection = load->workload->options->collection;
    if (work->op == OP_SCAN)
        return scan_submit(load, call);

    workload_build_items(load->workload, work, load->items, load->bytes);
    records_call submit = work->op == OP_APPEND ? kho_append
                          : work_writes(work)   ? kho_put
                                                : kho_get;
    return submit(load->pipeline.client, collection, load->items, work->count, DEADLINE_MS,
                  on_records, call, NULL);
}

static bool call_prepare(struct pipeline_call *slot)
{
    struct call *call = KHO_CONTAINER_OF(slot, struct call, slot);
    struct load *load = slot->pipeline->owner;
    return workload_choose_call(load->workload, load->plan->batch, &call->work);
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
        call->work.records = calloc(plan->batch, sizeof *call->work.records);
        if (call->work.records == NULL)
            return -ENOMEM;
    }
    return 0;
}

static void calls_fini(struct load *load)
{
    for (size_t i = 0; load->calls != NULL && i < load->plan->inflight; i++)
        free(load->calls[i].work.records);
    free(load->calls);
    free(load->items);
    free(load->bytes);
}

int load_run(struct kho *client, uv_loop_t *loop, struct workload *workload,
             const struct load_plan *plan, struct load_figures *figures)
{
    /* The figures must show the size of the sample even if no call ever completes. */
    figures->sampled = workload->sample->count;

    struct load load = {.workload = workload, .figures = figures, .plan = plan};
    load.pipeline =
        (struct pipeline){.client = client,
                          .owner = &load,
                          .prepare = call_prepare,
                          .submit = call_submit,
                          .missed = call_missed,
                          .end_ns = plan->window != NULL ? &plan->window->end_ns : NULL,
                          .calls_per_second = plan->calls_per_second,
                          .fixed_intervals = plan->fixed_intervals,
                          .seed = plan->seed,
                          .pacing = {plan->paced, workload->options->collection, plan->batch}};
    int error = calls_init(&load);
    for (size_t i = 0; error == 0 && i < plan->inflight; i++)
        pipeline_add(&load.pipeline, &load.calls[i].slot);
    if (error == 0)
        error = pipeline_run(&load.pipeline, loop);
    figures->delayed += load.pipeline.delayed;
    if (load.pipeline.call_error != 0)
        figures->call_error = load.pipeline.call_error;
    calls_fini(&load);
    return error;
}

static void blocking_batch(struct load *load, struct call *call, struct kho_blocking *client)
{
    struct kho_completion done;
    enum kho_operation operation = call->work.op == OP_APPEND ? KHO_OP_APPEND
                                   : work_writes(&call->work) ? KHO_OP_PUT
                                                              : KHO_OP_GET;
    kho_blocking_batch(client, operation, load->workload->options->collection, load->items,
                       call->work.count, DEADLINE_MS, &done);

    uint64_t now_ns = uv_hrtime();
    if (done.status < 0)
        load->figures->call_error = done.status;
    else
        record_completion(load, call, check_records(load, call, done.records, done.count), now_ns);
    kho_completions_release(&done, 1);
}

static void blocking_object(struct load *load, struct call *call, struct kho_blocking *client)
{
    const struct kho_result result =
        object_call_run(&(struct object_call){.client = client,
                                              .collection = load->workload->options->collection,
                                              .deadline_ms = DEADLINE_MS,
                                              .item = load->items,
                                              .buffer = load->bytes + VALUE_KEY,
                                              .capacity = load->workload->values->max});
    uint64_t now_ns = uv_hrtime();
    record_completion(load, call, check_records(load, call, &result, 1), now_ns);
}

int load_run_blocking(struct kho_blocking *client, struct workload *workload,
                      const struct load_plan *plan, struct load_figures *figures)
{
    figures->sampled = workload->sample->count;

    struct load load = {.workload = workload, .figures = figures, .plan = plan};
    int error = calls_init(&load);
    struct call *call = load.calls;

    while (error == 0 && figures->call_error == 0 &&
           (plan->window == NULL || uv_hrtime() < load_window_end_ns(plan->window)) &&
           workload_choose_call(workload, plan->batch, &call->work)) {
        call->slot.began_ns = uv_hrtime();
        workload_build_items(workload, &call->work, load.items, load.bytes);
        if (workload->options->objects)
            blocking_object(&load, call, client);
        else
            blocking_batch(&load, call, client);
    }

    calls_fini(&load);
    return error;
}
