/* phase.c: sends a fixed number of records through a pipeline. Each batch has its own buffer. A
 * call that the library rejects ends the phase. A failed record is counted. Progress is shown on
 * stderr: in place on a terminal, and otherwise as a line per second. */
#include "bench/scenarios/phase.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "bench/util/interrupt.h"
#include "bench/util/report.h"

enum {
    PROGRESS_TERMINAL_MS = 200,
    PROGRESS_LINE_MS = 1000,
    DEADLINE_MS = 60000,
    FAILURES_SHOWN = 5
};

struct batch {
    struct pipeline_call slot;
    uint64_t first;
    size_t count;
    struct kho_item *items;
    char *bytes;
};

struct run {
    struct pipeline pipeline;
    const struct phase_plan *plan;
    struct phase_figures *figures;
    uint64_t next, began_ns, shown_ns;
    struct batch *batches;
    bool terminal;
};

void phase_numbered_key(void *unused, uint64_t number, struct kho_item *item, char **at)
{
    (void)unused;
    value_key(number, *at);
    *item = (struct kho_item){.key = *at, .key_len = VALUE_KEY};
    *at += VALUE_KEY;
}

void phase_numbered_record(const struct values *values, uint64_t number, uint32_t revision,
                           struct kho_item *item, char **at)
{
    phase_numbered_key(NULL, number, item, at);
    item->value = *at;
    item->value_len = value_generate(values, number, revision, *at);
    *at += item->value_len;
}

static void progress(struct run *run, uint64_t now_ns)
{
    char done[32], total[32], rate[32], failed[32];
    const struct phase_figures *f = run->figures;
    double seconds = (double)(now_ns - run->began_ns) / 1e9;
    if ((now_ns - run->shown_ns) / 1000000 <
        (run->terminal ? PROGRESS_TERMINAL_MS : PROGRESS_LINE_MS))
        return;
    run->shown_ns = now_ns;
    fprintf(stderr, "%s%-18s %s of %s records, %s/s, %.1f MB/s%s%s%s", run->terminal ? "\r" : "",
            f->name, format_thousands(done, (double)f->records),
            format_thousands(total, (double)run->plan->total),
            format_thousands(rate, (double)f->records / seconds), (double)f->bytes / 1e6 / seconds,
            f->failed > 0 ? "; failed: " : "",
            f->failed > 0 ? format_thousands(failed, (double)f->failed) : "",
            run->terminal ? "\033[K" : "\n");
}

static void record_failed(struct run *run, uint64_t i, const struct kho_result *result)
{
    if (run->figures->failed++ < FAILURES_SHOWN)
        fprintf(stderr, "%s%s: record %llu: %s\n", run->terminal ? "\r\033[K" : "",
                run->figures->name, (unsigned long long)i,
                result->status != 0 ? kho_strerror(result->status)
                                    : "the result differs from the expected record");
}

static void on_records(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct batch *batch = arg;
    struct run *run = batch->slot.pipeline->owner;
    struct phase_figures *f = run->figures;
    uint64_t now_ns = uv_hrtime();
    (void)client;

    uint64_t succeeded = 0;
    for (size_t i = 0; i < count; i++) {
        const struct kho_item *item = &batch->items[i];
        bool correct = run->plan->check != NULL
                           ? run->plan->check(run->plan->owner, batch->first + i, &results[i])
                           : results[i].status == 0 && results[i].outcome == KHO_APPLIED;
        if (!correct) {
            record_failed(run, batch->first + i, &results[i]);
            continue;
        }
        succeeded++;
        f->bytes += item->value != NULL ? item->key_len + item->value_len
                                        : results[i].key_len + results[i].value_len;
    }

    f->records += succeeded;
    if (succeeded > 0)
        histogram_add(&f->latency, now_ns - batch->slot.began_ns, succeeded);
    progress(run, now_ns);
    pipeline_complete(&batch->slot, now_ns);
}

static int batch_submit(struct pipeline_call *slot)
{
    struct batch *batch = KHO_CONTAINER_OF(slot, struct batch, slot);
    const struct run *run = slot->pipeline->owner;
    /* The latency excludes generating the records and waiting for capacity. */
    slot->began_ns = uv_hrtime();
    return run->plan->call(run->pipeline.client, run->plan->collection, batch->items, batch->count,
                           DEADLINE_MS, on_records, batch, NULL);
}

static bool batch_prepare(struct pipeline_call *slot)
{
    struct batch *batch = KHO_CONTAINER_OF(slot, struct batch, slot);
    struct run *run = batch->slot.pipeline->owner;
    const struct phase_plan *plan = run->plan;
    char *at = batch->bytes;
    uint64_t left = plan->total - run->next;
    if (left == 0 || interrupt_requested())
        return false;
    if (plan->may_continue != NULL && !plan->may_continue(plan->owner))
        return false;

    batch->first = run->next;
    batch->count = left < plan->batch ? (size_t)left : plan->batch;
    run->next += batch->count;
    for (size_t i = 0; i < batch->count; i++) {
        batch->items[i] = (struct kho_item){.key = NULL};
        plan->generate(plan->owner, batch->first + i, &batch->items[i], &at);
    }
    return true;
}

static int batches_create(struct run *run)
{
    const struct phase_plan *plan = run->plan;
    run->batches = calloc(plan->inflight, sizeof *run->batches);
    if (run->batches == NULL)
        return -ENOMEM;
    for (size_t i = 0; i < plan->inflight; i++) {
        struct batch *batch = &run->batches[i];
        pipeline_add(&run->pipeline, &batch->slot);
        batch->items = calloc(plan->batch, sizeof *batch->items);
        batch->bytes = malloc(plan->batch * plan->record_max);
        if (batch->items == NULL || batch->bytes == NULL)
            return -ENOMEM;
    }
    return 0;
}

static void batches_free(struct run *run)
{
    for (size_t i = 0; run->batches != NULL && i < run->plan->inflight; i++) {
        free(run->batches[i].items);
        free(run->batches[i].bytes);
    }
    free(run->batches);
}

int phase_run(struct connection *connection, const struct phase_plan *plan,
              struct phase_figures *ret_figures)
{
    struct run run = {.pipeline = {.client = connection->client,
                                   .owner = &run,
                                   .prepare = batch_prepare,
                                   .submit = batch_submit,
                                   .pacing = {connection, plan->collection, plan->batch},
                                   .abandons = true},
                      .plan = plan,
                      .figures = ret_figures,
                      .terminal = isatty(STDERR_FILENO) == 1};
    *ret_figures = (struct phase_figures){.name = plan->name};
    int error = batches_create(&run);
    if (error == 0) {
        run.began_ns = run.shown_ns = uv_hrtime();
        error = pipeline_run(&run.pipeline, &connection->loop);
        ret_figures->seconds = (double)(uv_hrtime() - run.began_ns) / 1e9;
        if (run.terminal)
            fprintf(stderr, "\r\033[K");
    }
    batches_free(&run);
    return error != 0 ? error : run.pipeline.call_error;
}
