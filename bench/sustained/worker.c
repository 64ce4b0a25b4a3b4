/* worker.c: keeps a worker's calls in flight (worker.h).
 *
 * A *caller* makes one call after the other. It chooses the records, submits the call, counts its
 * results, and starts again. It ends when it finds no more records to choose. */
#include "bench/sustained/worker.h"

#include <stdlib.h>

#include <uv.h>

#include "bench/data/zipf.h"

struct worker {
    struct run *run;
    unsigned index;
    struct tally *tally;
    struct kho *client;
    struct rng rng;
    unsigned callers; /* that have not ended */

    /* For worker_write_all(): a stack of the records that still need a put. Otherwise NULL. */
    uint32_t *unwritten;
    size_t unwritten_count;

    struct zipf zipf;
    bool *being_written; /* indexed by the record's number */
};

struct caller {
    struct worker *worker;
    enum call_kind kind;
    uv_timer_t pause;

    /* The call in flight. A put has the revisions that it writes, and a get the lowest ones that it
     * may return. */
    uint64_t began_ns;
    size_t count;
    uint32_t numbers[WORKER_PUT_RECORDS], revisions[WORKER_PUT_RECORDS];
};

static void caller_continue(struct caller *caller);

/* --- Choosing records ------------------------------------------------------------------------- */

/* Draws one of the writer's own records that it is not writing already. */
static uint32_t draw_for_put(struct worker *worker)
{
    for (;;) {
        uint32_t rank = (uint32_t)zipf_draw(&worker->zipf, &worker->rng);
        uint32_t number = worker->run->records->count - 1 - rank;
        if (number % RUN_WRITERS == worker->index && !worker->being_written[number])
            return number;
    }
}

/* Chooses the next record of a call. Returns false if there is none. */
static bool choose(struct worker *worker, enum call_kind kind, uint32_t *ret_number)
{
    if (worker->unwritten != NULL) {
        if (worker->unwritten_count == 0)
            return false;
        *ret_number = worker->unwritten[--worker->unwritten_count];
        return true;
    }

    if (worker->run->stage >= STAGE_STOPPING)
        return false;
    *ret_number =
        kind == CALL_PUT ? draw_for_put(worker) : (uint32_t)zipf_draw(&worker->zipf, &worker->rng);
    return true;
}

/* --- Ending a call ---------------------------------------------------------------------------- */

/* Notes the result for record `i` of a put. Returns 0 or its error. */
static int end_put(struct caller *caller, size_t i, const struct kho_result *result)
{
    struct worker *worker = caller->worker;
    uint32_t number = caller->numbers[i];

    worker->being_written[number] = false;
    if (result->status == 0)
        worker->run->records->revisions[number].acknowledged = caller->revisions[i];
    else if (worker->unwritten != NULL)
        worker->unwritten[worker->unwritten_count++] = number;
    return result->status;
}

/* Judges the result for record `i` of a get. Returns 0 or its error. */
static int end_get(struct caller *caller, size_t i, const struct kho_result *result)
{
    struct worker *worker = caller->worker;
    if (result->status != 0 && result->status != KHO_ENOTFOUND)
        return result->status;

    enum verdict verdict =
        records_judge(worker->run->records, caller->numbers[i], result, &caller->revisions[i]);
    worker->tally->verdicts[verdict]++;
    return 0;
}

static void on_pause_over(uv_timer_t *pause)
{
    caller_continue(pause->data);
}

static void on_results(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct caller *caller = arg;
    size_t succeeded = 0;
    int first_error = 0;
    (void)client;

    for (size_t i = 0; i < count; i++) {
        int error = caller->kind == CALL_PUT ? end_put(caller, i, &results[i])
                                             : end_get(caller, i, &results[i]);
        succeeded += error == 0;
        if (first_error == 0)
            first_error = error;
    }
    run_count_call(&caller->worker->tally->calls[caller->kind], caller->began_ns, succeeded,
                   first_error);

    if (first_error == 0)
        caller_continue(caller);
    else
        uv_timer_start(&caller->pause, on_pause_over, RUN_RETRY_MS, 0);
}

/* --- Starting a call -------------------------------------------------------------------------- */

static void submit(struct caller *caller)
{
    /* The library copies the items, so all callers can use the same buffers. */
    static struct kho_item items[WORKER_PUT_RECORDS];
    static char keys[WORKER_PUT_RECORDS][VALUE_KEY], values[WORKER_PUT_RECORDS][RECORD_VALUE_BYTES];
    const struct records *records = caller->worker->run->records;

    for (size_t i = 0; i < caller->count; i++) {
        uint32_t number = caller->numbers[i];
        value_key(number, keys[i]);
        items[i] = (struct kho_item){.key = keys[i], .key_len = VALUE_KEY};

        if (caller->kind == CALL_GET) {
            caller->revisions[i] = records->revisions[number].acknowledged;
            continue;
        }
        caller->revisions[i] = ++records->revisions[number].submitted;
        items[i].value = values[i];
        items[i].value_len =
            value_generate(&records->values, number, caller->revisions[i], values[i]);
    }

    caller->began_ns = uv_hrtime();
    int error = (caller->kind == CALL_PUT ? kho_put : kho_get)(
        caller->worker->client, RUN_COLLECTION, items, caller->count, 0, on_results, caller, NULL);
    run_require(error, "submit a call");
}

static void on_caller_closed(uv_handle_t *pause)
{
    struct caller *caller = pause->data;
    caller->worker->callers--;
    free(caller);
}

/* Submits the caller's next call, or ends the caller. */
static void caller_continue(struct caller *caller)
{
    struct worker *worker = caller->worker;
    size_t wanted = caller->kind == CALL_PUT ? WORKER_PUT_RECORDS : WORKER_GET_RECORDS;

    uint32_t number;
    caller->count = 0;
    while (caller->count < wanted && choose(worker, caller->kind, &number)) {
        caller->numbers[caller->count++] = number;
        if (caller->kind == CALL_PUT)
            worker->being_written[number] = true;
    }

    if (caller->count > 0)
        submit(caller);
    else
        uv_close((uv_handle_t *)&caller->pause, on_caller_closed);
}

static void start_callers(struct worker *worker, enum call_kind kind, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        struct caller *caller = run_allocate(1, sizeof *caller);
        caller->worker = worker;
        caller->kind = kind;
        uv_timer_init(uv_default_loop(), &caller->pause);
        caller->pause.data = caller;

        worker->callers++;
        caller_continue(caller);
    }
}

/* --- Interface -------------------------------------------------------------------------------- */

static void worker_init(struct worker *worker, struct run *run, unsigned index)
{
    *worker = (struct worker){.run = run, .index = index, .tally = &run->tallies[index]};

    /* Each phase needs another order. If a pass repeated the previous one, whole segments would
     * become dead one after the other, and compaction would have nothing to copy. */
    worker->rng = rng_from_seed(uv_hrtime() * RUN_WORKERS + index);
    zipf_init(&worker->zipf, run->records->count);
    worker->being_written = run_allocate(run->records->count, sizeof(bool));
    worker->client = run_connect(worker->tally);
}

/* Waits until all callers have ended, and releases the worker's resources. */
static void worker_finish(struct worker *worker)
{
    while (worker->callers > 0)
        uv_run(uv_default_loop(), UV_RUN_ONCE);

    run_disconnect(worker->client);
    free(worker->being_written);
    free(worker->unwritten);
}

void worker_write_all(struct run *run, unsigned index)
{
    struct worker worker;
    worker_init(&worker, run, index);

    /* This is the "inside-out" form of the Fisher-Yates shuffle. */
    worker.unwritten = run_allocate(run->records->count / RUN_WRITERS + 1, sizeof(uint32_t));
    for (uint32_t number = index; number < run->records->count; number += RUN_WRITERS) {
        size_t last = worker.unwritten_count++;
        size_t place = rng_below(&worker.rng, last + 1);
        worker.unwritten[last] = worker.unwritten[place];
        worker.unwritten[place] = number;
    }

    start_callers(&worker, CALL_PUT, WORKER_PUTS);
    worker_finish(&worker);
}

void worker_mix(struct run *run, unsigned index)
{
    struct worker worker;
    worker_init(&worker, run, index);

    if (index < RUN_WRITERS)
        start_callers(&worker, CALL_PUT, WORKER_PUTS);
    else
        start_callers(&worker, CALL_GET, WORKER_GETS);
    worker_finish(&worker);
}
