/* overhead.c: processes calls in groups of a few hundred records, so that the clock is rarely read.
 * Each call gets a simulated correct response. The time to build the responses is not counted. */
#include "bench/load/overhead.h"

#include <stdlib.h>
#include <uv.h>

#include <internal/base/clock.h>

#include "bench/util/histogram.h"

enum { GROUP_BYTES = 64 << 20, OVERHEAD_RECORDS = 100000 };
#define OVERHEAD_SECONDS 0.2 /* maximum CPU time of the measurement */

struct overhead {
    struct workload *w;
    size_t batch, group; /* records per call; calls per group */
    struct work *works;
    struct kho_item *items;
    struct kho_result *results; /* results of one group */
    char *sent, *responses;
    struct histogram *latency;
    double seconds;
};

/* Builds the correct result for record `i` of a call, and returns the size of its value. */
static size_t respond(const struct overhead *overhead, const struct work *work, size_t i,
                      char *bytes, struct kho_result *result)
{
    static const char key[] = "0123456789abcdef";
    const struct work_record *record = &work->records[i];
    *result = (struct kho_result){.key = key, .key_len = VALUE_KEY, .version = {.counter = 1}};
    if (work->op != OP_READ && work->op != OP_MODIFY)
        return 0;
    result->value = bytes;
    result->value_len =
        value_generate(overhead->w->values, record->number, record->revision, bytes);
    return result->value_len;
}

static void respond_to_group(struct overhead *overhead)
{
    char *at = overhead->responses;
    for (size_t k = 0; k < overhead->group; k++)
        for (size_t i = 0; i < overhead->works[k].count && overhead->works[k].op != OP_SCAN; i++)
            at += respond(overhead, &overhead->works[k], i, at,
                          &overhead->results[k * overhead->batch + i]);
}

static void check_call(struct overhead *overhead, size_t k)
{
    struct work *work = &overhead->works[k];
    struct kho_result *results = &overhead->results[k * overhead->batch];
    if (work->op == OP_SCAN)
        return;
    do {
        for (size_t i = 0; i < work->count; i++)
            workload_check(overhead->w, work, i, &results[i]);
        if (!workload_advance_to_write(overhead->w, work))
            break;
        workload_build_items(overhead->w, work, overhead->items, overhead->sent);
    } while (true);
    histogram_add(overhead->latency, uv_hrtime() % 1000000, 1);
}

static void run_group(struct overhead *overhead)
{
    uint64_t began = clock_cpu_ns();
    for (size_t k = 0; k < overhead->group; k++) {
        workload_choose_call(overhead->w, overhead->batch, &overhead->works[k]);
        workload_build_items(overhead->w, &overhead->works[k], overhead->items, overhead->sent);
    }
    uint64_t drawn = clock_cpu_ns();
    respond_to_group(overhead);
    uint64_t responded = clock_cpu_ns();
    for (size_t k = 0; k < overhead->group; k++)
        check_call(overhead, k);
    overhead->seconds += (double)(clock_cpu_ns() - responded + drawn - began) / 1e9;
}

static bool overhead_init(struct overhead *overhead)
{
    size_t records = overhead->group * overhead->batch;
    overhead->works = calloc(overhead->group, sizeof *overhead->works);
    overhead->items = calloc(overhead->batch, sizeof *overhead->items);
    overhead->results = calloc(records, sizeof *overhead->results);
    overhead->sent = malloc(workload_buffer_size(overhead->w, overhead->batch));
    overhead->responses = malloc(records * overhead->w->values->max);
    overhead->latency = calloc(1, sizeof *overhead->latency);
    if (overhead->works == NULL || overhead->items == NULL || overhead->results == NULL ||
        overhead->sent == NULL || overhead->responses == NULL || overhead->latency == NULL)
        return false;
    for (size_t k = 0; k < overhead->group; k++) {
        overhead->works[k].records = calloc(overhead->batch, sizeof *overhead->works[k].records);
        if (overhead->works[k].records == NULL)
            return false;
    }
    return true;
}

static void overhead_fini(struct overhead *overhead)
{
    for (size_t k = 0; overhead->works != NULL && k < overhead->group; k++)
        free(overhead->works[k].records);
    free(overhead->works);
    free(overhead->items);
    free(overhead->results);
    free(overhead->sent);
    free(overhead->responses);
    free(overhead->latency);
}

double overhead_measure(struct workload *w, size_t batch)
{
    struct overhead overhead = {.w = w,
                                .batch = batch,
                                .group =
                                    batch < LOAD_GROUP_RECORDS ? LOAD_GROUP_RECORDS / batch : 1};
    double seconds_per_record = -1;
    while (overhead.group > 1 && overhead.group * workload_buffer_size(w, batch) > GROUP_BYTES)
        overhead.group /= 2;

    if (overhead_init(&overhead)) {
        size_t done = 0;
        workload_start_phase(w, PHASE_RUN);

        /* The first group warms the caches. */
        run_group(&overhead);
        overhead.seconds = 0;
        for (; done < OVERHEAD_RECORDS && overhead.seconds < OVERHEAD_SECONDS;
             done += overhead.group * batch)
            run_group(&overhead);
        seconds_per_record = overhead.seconds / (double)done;
    }

    overhead_fini(&overhead);
    return seconds_per_record;
}
