/* worker.c: keeps a worker's calls in flight (worker.h).
 *
 * A *caller* makes one call after the other. It chooses the records, submits the call, counts its
 * results, and starts again. It ends when it finds no more records to choose. */
#include "bench/sustained/worker.h"

#include <assert.h>
#include <stdlib.h>

#include <uv.h>

#include "bench/sustained/choice.h"

static_assert(RECORDS_PUTS_MIN == 2 * RUN_WRITERS * WORKER_PUTS);

struct worker {
    struct run *run;
    struct tally *tally;
    struct kho *client;
    struct choice choice;
    unsigned callers; /* that have not ended */
};

struct caller {
    struct worker *worker;
    enum call_kind kind;
    size_t records_per_call;
    uv_timer_t pause;

    /* The call in flight. A put has the revisions that it writes, and a get the lowest ones that it
     * may return. */
    uint64_t began_ns;
    size_t count;
    uint32_t numbers[RECORDS_PER_PUT_MAX], revisions[RECORDS_PER_PUT_MAX];
};

static void caller_continue(struct caller *caller);

/* --- Ending a call ---------------------------------------------------------------------------- */

/* Notes the result for record `i` of a put. Returns 0 or its error. */
static int end_put(struct caller *caller, size_t i, const struct kho_result *result)
{
    struct worker *worker = caller->worker;
    uint32_t number = caller->numbers[i];
    struct revisions *revisions = &worker->run->records->revisions[number];

    /* A call with a later put of the record may have ended first. */
    if (result->status != 0)
        choice_note_failed_put(&worker->choice, number);
    else if (caller->revisions[i] > revisions->acknowledged)
        revisions->acknowledged = caller->revisions[i];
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
    static struct kho_item items[RECORDS_PER_PUT_MAX];
    static char keys[RECORDS_PER_PUT_MAX][VALUE_KEY], values[RECORDS_PUT_BYTES_MAX];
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
        char *value = &values[i * records->values.max];
        items[i].value = value;
        items[i].value_len = value_generate(&records->values, number, caller->revisions[i], value);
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
    caller->count = choice_next(&caller->worker->choice, caller->kind, caller->records_per_call,
                                caller->numbers);
    if (caller->count > 0)
        submit(caller);
    else
        uv_close((uv_handle_t *)&caller->pause, on_caller_closed);
}

static void start_callers(struct worker *worker, enum call_kind kind, unsigned count,
                          size_t records_per_call)
{
    for (unsigned i = 0; i < count; i++) {
        struct caller *caller = run_allocate(1, sizeof *caller);
        caller->worker = worker;
        caller->kind = kind;
        caller->records_per_call = records_per_call;
        uv_timer_init(uv_default_loop(), &caller->pause);
        caller->pause.data = caller;

        worker->callers++;
        caller_continue(caller);
    }
}

/* --- Interface -------------------------------------------------------------------------------- */

static void worker_init(struct worker *worker, struct run *run, unsigned index, bool each_once)
{
    *worker = (struct worker){.run = run, .tally = &run->tallies[index]};
    choice_init(&worker->choice, run, index, each_once);
    worker->client = run_connect(worker->tally);
}

/* Waits until all callers have ended, and releases the worker's resources. */
static void worker_finish(struct worker *worker)
{
    while (worker->callers > 0)
        uv_run(uv_default_loop(), UV_RUN_ONCE);

    run_disconnect(worker->client);
    choice_fini(&worker->choice);
}

void worker_write_all(struct run *run, unsigned index)
{
    struct worker worker;
    worker_init(&worker, run, index, true);

    start_callers(&worker, CALL_PUT, WORKER_PUTS, run->records->per_put);
    worker_finish(&worker);
}

void worker_mix(struct run *run, unsigned index)
{
    struct worker worker;
    worker_init(&worker, run, index, false);

    if (index < RUN_WRITERS)
        start_callers(&worker, CALL_PUT, WORKER_PUTS, run->records->per_put);
    else
        start_callers(&worker, CALL_GET, WORKER_GETS, WORKER_GET_RECORDS);
    worker_finish(&worker);
}

void worker_put_singly(struct run *run, unsigned index)
{
    struct worker worker;
    worker_init(&worker, run, index, false);

    start_callers(&worker, CALL_PUT, 1, 1);
    worker_finish(&worker);
}
