/* load_main.c: runs a load benchmark. It starts the nodes, and client processes preload the records
 * that the workload needs. The clients then run one or more rounds. In a round, all of them are
 * measured in the same time window, after a warm-up. --percent first runs a round that measures the
 * capacity, and --find-rate follows that with a round per trial. Finally each client reads back and
 * checks a sample of its acknowledged writes.
 *
 * During a window, the parent only reads the clients' totals and the nodes' statistics once per
 * interval. The benchmark fails if a record is missing, differs or has lost a write, if one fails
 * other than in a trial, or if a client exits early.
 *
 * A signal or a failure ends the current window at once. The clients still read back their writes,
 * and the report covers the time that was measured. */
#include "bench/load/load_main.h"

#include <math.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <internal/base/base.h>

#include "bench/cluster/blocking_client.h"
#include "bench/driver/driver.h"
#include "bench/driver/workers.h"
#include "bench/load/load_report.h"
#include "bench/load/load_text.h"
#include "bench/load/overhead.h"
#include "bench/load/timeline.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"
#include "bench/util/proc_stats.h"
#include "bench/util/transcript.h"

enum { START_DELAY_NS = 20000000, PHASE_BATCH = 256, PHASE_CALLS = 8, PHASE_BYTES = 32 << 20 };
/* How long to wait for the nodes' statistics at the ends of a measurement window, and within it.
 * The second wait is shorter, so that a node that is down does not stall the progress lines. */
enum { END_STATS_MS = 3000, PROGRESS_STATS_MS = 500 };
enum { CAPACITY_SECONDS_MAX = 30, TRIAL_CALLS_MIN = 100, PROGRESS_S = 2, SEGMENTS_WAIT_S = 30 };
#define NEW_RECORDS        24000000 /* except in `get`, nodes get memory for at least this many */
#define OTHERS_PERCENT_MAX 15 /* if other programs take more of the processor, the run warns */
#define RATE_MAX           1e9

struct worker_result {
    double preload_seconds; /* 0 until the client has loaded all its records */
    struct load_figures figures;
    struct crowd_figures crowd;
};

struct worker_order {
    struct load_window window;
    double rate; /* total records per second; 0 means as fast as possible */
    size_t inflight;
};

/* The memory that the parent and the workers share. */
struct shared {
    struct worker_order order;
    struct worker_result results[]; /* one per worker */
};

struct bench {
    const struct load_options *options;
    struct values values;
    struct driver driver;
    struct workers workers;
    struct timeline timeline;
    struct timeline_totals totals;
    struct load_round round;      /* the current or last round */
    struct load_round reported;   /* the round in the report; its `seconds` is 0 if there is none */
    double generator_seconds;     /* CPU time per record of the load generator itself */
    struct machine_usage machine; /* when the current window began */
    uint64_t preloaded;           /* the records that were stored before the first round */
    double preload_seconds;       /* how long that took */
    uint64_t acknowledged;        /* the writes of all rounds */
    bool clients_idle;            /* Every client has completed its last order. */
    bool target_missed;           /* --find-rate has found no rate */
};

static struct shared *shared(const struct workers *workers)
{
    return workers->shared;
}

/* --- A client process ------------------------------------------------------------------------- */

struct client {
    const struct load_options *options;
    struct connection *connection;
    struct kho_blocking *blocking; /* makes the measured calls instead, unless it is NULL */
    struct workload workload;
    struct load_figures *figures;
};

/* Runs a phase that is not measured. If the values are large, it uses smaller batches, so that the
 * writes retained for a lagging replica stay within the library's memory limit (see kho.h). */
static int phase_run(struct client *c, enum work_phase phase)
{
    const struct load_options *o = c->options;
    workload_start_phase(&c->workload, phase);
    if (o->objects)
        return load_run_blocking(c->blocking, &c->workload,
                                 &(struct load_plan){.batch = 1, .inflight = 1}, c->figures);

    const size_t fitting = PHASE_BYTES / (size_t)o->value_max;
    struct load_plan plan = {.batch = kho_max(1, kho_min(fitting / PHASE_CALLS, PHASE_BATCH))};
    /* A cluster of many shards needs as many records in flight as in the measurement. */
    plan.inflight = kho_max(PHASE_CALLS, kho_min(o->batch * o->inflight, fitting) / plan.batch);

    /* The read-back is small, and must not keep a stopped run from its report. */
    plan.paced = phase != PHASE_READBACK ? c->connection : NULL;
    return load_run(c->connection->client, &c->connection->loop, &c->workload, &plan, c->figures);
}

static int client_preload(struct client *c, struct worker_result *result)
{
    uint64_t began_ns = uv_hrtime();
    int error = phase_run(c, PHASE_PRELOAD);
    result->preload_seconds = (double)(uv_hrtime() - began_ns) / 1e9;
    if (error != 0)
        return error;
    return c->options->objects ? blocking_client_flush(c->blocking)
                               : connection_flush(c->connection);
}

static int client_prepare(struct client *c, struct worker_result *result)
{
    const struct load_options *o = c->options;
    bool reads = load_reads_records(o);
    int error = 0;
    if (reads && !o->loaded)
        error = client_preload(c, result);
    if (error == 0 && reads)
        error = phase_run(c, PHASE_WARM);
    return error;
}

static int client_work(struct client *c, struct workers *workers)
{
    const struct load_options *o = c->options;
    const struct worker_order *order = &shared(workers)->order;
    int error = 0;
    workload_start_phase(&c->workload, PHASE_RUN);
    while (error == 0 && workers_await_order(workers)) {
        const struct load_plan plan = {.batch = o->batch,
                                       .inflight = order->inflight,
                                       .window = &order->window,
                                       .calls_per_second =
                                           order->rate / (double)o->batch / (double)o->clients,
                                       .fixed_intervals = o->fixed_intervals,
                                       .seed = o->seed + c->workload.client};
        error = c->blocking != NULL
                    ? load_run_blocking(c->blocking, &c->workload, &plan, c->figures)
                    : load_run(c->connection->client, &c->connection->loop, &c->workload, &plan,
                               c->figures);
    }

    if (error == 0)
        error = phase_run(c, PHASE_READBACK);
    c->figures->clients_checked = error == 0;
    return error;
}

static int crowd_main(struct bench *b, struct workers *workers, struct worker_result *result)
{
    struct crowd_plan plan = {.seeds = b->driver.seeds,
                              .certs = b->driver.load_certs,
                              .collection = b->options->collection,
                              .clients = b->options->connect,
                              .window = &shared(workers)->order.window};
    int error = 0;
    while (error == 0 && workers_await_order(workers))
        error = crowd_run(&plan, &result->crowd);
    if (result->crowd.failed > 0)
        warnx("a client of --connect failed: %s", kho_strerror(result->crowd.first_error));
    driver_check(&b->driver, error, "cannot create the clients of --connect");
    return error == 0 ? 0 : 1;
}

/* Runs one worker process. With --connect, the last one runs bursts of new clients (crowd.h). */
static int client_main(struct workers *workers, size_t index, void *arg)
{
    struct bench *b = arg;
    struct worker_result *result = &shared(workers)->results[index];
    if (index == b->options->clients)
        return crowd_main(b, workers, result);
    struct client c = {.options = b->options, .figures = &result->figures};
    int error = connection_open(&c.connection, b->driver.seeds, b->driver.load_certs);
    if (error == 0) {
        error = workload_init(&c.workload, b->options, &b->values, index, b->options->clients);
        if (error == 0 && b->options->interface != INTERFACE_LIBUV)
            error = blocking_client_open(b->driver.seeds, b->driver.load_certs,
                                         b->options->interface == INTERFACE_RELAY, &c.blocking);
        if (error == 0)
            error = client_prepare(&c, result);
        if (error == 0)
            error = client_work(&c, workers);
        if (error == 0 && b->options->interface == INTERFACE_RELAY)
            error = blocking_client_dismiss_relay(c.blocking);
        kho_blocking_close(c.blocking);
        workload_fini(&c.workload);
        c.connection->target.lingers = !b->options->kill; /* A killed node never catches up. */
        connection_close(c.connection);
    }
    driver_check(&b->driver, error, "a client process failed");
    return error == 0 ? 0 : 1;
}

/* --- A round ---------------------------------------------------------------------------------- */

/* Waits until `at_ns`, unless the run stops. On an existing cluster, it meanwhile checks the free
 * capacity periodically, as long as a check can finish before `at_ns`. */
static void wait_until(struct bench *b, uint64_t at_ns)
{
    /* A signal that arrives just before a sleep does not interrupt it, so each sleep is short. */
    const uint64_t slice_ns = 100000000, check_ns = (uint64_t)COLLECTIONS_CHECK_MS * 1000000;
    const uint64_t margin_ns = (uint64_t)PROGRESS_STATS_MS * 1000000;
    uint64_t checked_ns = uv_hrtime();
    for (uint64_t now_ns; driver_running(&b->driver) && (now_ns = uv_hrtime()) < at_ns;) {
        if (b->driver.options.cluster != NULL && now_ns >= checked_ns + check_ns &&
            now_ns + margin_ns < at_ns) {
            driver_read_nodes(&b->driver, PROGRESS_STATS_MS, &(struct node_stats){0});
            checked_ns = now_ns;
            continue;
        }
        nanosleep(&(struct timespec){.tv_nsec = (long)kho_min(at_ns - now_ns, slice_ns)}, NULL);
        uv_run(&b->driver.admin->loop, UV_RUN_NOWAIT);
    }
}

static double cpu_of_clients(const struct bench *b)
{
    double sum = 0;
    for (size_t i = 0; i < b->options->clients; i++) {
        struct process_usage usage;
        if (process_usage(b->workers.pids[i], &usage) == 0)
            sum += usage.cpu_seconds;
    }
    return sum;
}

/* Sums the clients' figures into b->round.figures. While the clients run, the sum may lack the
 * calls that they are recording at this moment. */
static void figures_collect(struct bench *b)
{
    memset(&b->round.figures, 0, sizeof b->round.figures);
    for (size_t i = 0; i < b->options->clients; i++)
        load_figures_merge(&b->round.figures, &shared(&b->workers)->results[i].figures);
}

/* Waits briefly for the clients to become idle. Returns false if one has exited, which fails the
 * run. */
static bool clients_poll(struct bench *b)
{
    int ready = workers_poll_ready(&b->workers);
    b->clients_idle = ready > 0;
    return ready >= 0 || driver_fail(&b->driver, "a client process exited early");
}

/* Adds the round's latest figures to the time series, as the point `seconds` into the window. */
static void point_add(struct bench *b, double seconds)
{
    const struct load_figures *f = &b->round.figures;
    b->totals.seconds = seconds;
    b->totals.at = time(NULL);
    b->totals.steal_seconds = machine_usage().steal_seconds - b->machine.steal_seconds;
    b->totals.records = load_figures_records(f);
    b->totals.errors = load_figures_errors(f);
    b->totals.nodes = b->round.after;
    load_figures_latency(f, &b->totals.latency);
    const json_t *point = timeline_add_interval(&b->timeline, &b->totals);
    if (point != NULL && b->options->target.name == NULL)
        load_text_point(point);
}

/* Adds a point to the time series after each interval. The caller adds the last point. */
static void intervals_watch(struct bench *b, struct load_window window)
{
    const uint64_t interval_ns = (uint64_t)(b->options->interval * 1e9);
    for (;;) {
        uint64_t passed = (uv_hrtime() - window.begin_ns) / interval_ns;
        uint64_t at_ns = window.begin_ns + (passed + 1) * interval_ns;
        if (at_ns + interval_ns / 2 > window.end_ns)
            return;
        wait_until(b, at_ns);
        uint64_t now_ns = uv_hrtime();
        if (!driver_running(&b->driver) || now_ns >= window.end_ns)
            return;
        figures_collect(b);
        driver_read_nodes(&b->driver, PROGRESS_STATS_MS, &b->round.after);
        point_add(b, (double)(now_ns - window.begin_ns) / 1e9);
    }
}

/* Warns if the processor did much other work in the window that has just ended. Nodes on other
 * machines make the figure too low. It is unknown if a node is down, or with --connect. */
static void warn_of_other_programs(const struct bench *b)
{
    const struct load_round *round = &b->round;
    struct machine_usage now = machine_usage();
    double all =
        now.cpu_seconds - b->machine.cpu_seconds + now.steal_seconds - b->machine.steal_seconds;
    double own = round->client_seconds + (round->after.cpu_us - round->before.cpu_us) / 1e6;
    double percent = 100 * (all - own) / round->seconds / (double)sysconf(_SC_NPROCESSORS_ONLN);
    if (round->before.complete && round->after.complete && b->options->connect == 0 &&
        percent > OTHERS_PERCENT_MAX)
        warnx("other programs or virtual machines took %.0f %% of the processor, which distorts "
              "the results; repeat the run on a quiet machine",
              fmin(percent, 100));
}

/* Ends the window now, unless it is over, and notes in b->round how much of it was measured. */
static void window_stop(struct bench *b)
{
    struct load_window *window = &shared(&b->workers)->order.window;
    const uint64_t now_ns = uv_hrtime();
    if (now_ns >= window->end_ns)
        return;

    __atomic_store_n(&window->end_ns, now_ns, __ATOMIC_RELAXED);
    b->round.stopped = true;
    b->round.seconds = now_ns > window->begin_ns ? (double)(now_ns - window->begin_ns) / 1e9 : 0;
    (void)interrupt_overdue(); /* After a signal, this announces the stop and starts its grace. */
}

/* Runs a warm-up, measures for `seconds`, and stores the results in b->round. If `charted` is set,
 * they are also added to the time series. Returns false if the run has stopped. */
static bool round_run(struct bench *b, struct worker_order order, double seconds, bool charted)
{
    struct load_round *round = &b->round;
    order.window.begin_ns = uv_hrtime() + START_DELAY_NS + (uint64_t)(b->options->warmup * 1e9);
    order.window.end_ns = order.window.begin_ns + (uint64_t)(seconds * 1e9);
    memset(shared(&b->workers)->results, 0, b->workers.count * sizeof(struct worker_result));
    shared(&b->workers)->order = order;
    workers_give_order(&b->workers);
    b->clients_idle = false;
    round->seconds = seconds;
    round->rate = order.rate;

    /* The clients' CPU time in the window is the difference of two readings, so the first is
     * negated. */
    wait_until(b, order.window.begin_ns);
    round->client_seconds = -cpu_of_clients(b);
    driver_read_nodes(&b->driver, END_STATS_MS, &round->before);
    timeline_start(&b->timeline, &round->before);
    b->machine = machine_usage();

    if (charted && b->options->kill)
        driver_kill_node(&b->driver);
    if (charted && driver_running(&b->driver))
        intervals_watch(b, order.window);

    wait_until(b, order.window.end_ns);
    window_stop(b);
    round->client_seconds += cpu_of_clients(b);
    driver_read_nodes(&b->driver, END_STATS_MS, &round->after);
    if (!round->stopped)
        warn_of_other_programs(b);

    while (!b->clients_idle && !interrupt_overdue() && clients_poll(b))
        continue;

    /* The last point includes the calls that were due in the window, but completed after it. */
    figures_collect(b);
    b->acknowledged += round->figures.acknowledged;
    if (b->options->connect > 0)
        round->crowd = shared(&b->workers)->results[b->options->clients].crowd;
    if (charted && round->seconds > b->timeline.previous.seconds)
        point_add(b, round->seconds);
    return driver_running(&b->driver);
}

/* --- The rounds of a run ---------------------------------------------------------------------- */

/* Fails the run if a record is missing, wrong or has lost a write. Errors fail it too, unless
 * `tolerate_failed`. */
static void figures_check(struct bench *b, const struct load_figures *f, bool tolerate_failed)
{
    driver_check(&b->driver, f->call_error, "the library rejected a call");
    if (f->failed > 0 && !tolerate_failed)
        driver_check(&b->driver, f->first_error,
                     "at least one read or write failed; the first error was");
    if (f->missing + f->wrong > 0)
        driver_fail(&b->driver,
                    "%llu records were not found, and %llu differed from what was written",
                    (unsigned long long)f->missing, (unsigned long long)f->wrong);
    if (f->lost > 0)
        driver_fail(
            &b->driver,
            "acknowledged writes were LOST: %llu reads returned an older value%s; unless someone "
            "has restored or imported older records, keep this output and report a bug",
            (unsigned long long)f->lost,
            b->options->shared ? ""
                               : " or that of another run (pass --shared if several runs write to "
                                 "the collection)");
}

/* Waits until the clients have written their records and read them once, and shows the progress.
 * That can take hours, so the first error ends it. So does a lack of free capacity. */
static void preload_await(struct bench *b)
{
    const struct load_options *o = b->options;
    const struct load_figures *f = &b->round.figures;
    const uint64_t began_ns = uv_hrtime();
    uint64_t shown_ns = began_ns;
    char records[32];

    while (driver_running(&b->driver) && load_figures_errors(f) == 0 && !b->clients_idle &&
           clients_poll(b)) {
        uv_run(&b->driver.admin->loop, UV_RUN_NOWAIT);
        driver_watch_usage(&b->driver, b->driver.admin);

        if (!load_reads_records(o) || o->loaded ||
            uv_hrtime() - shown_ns < PROGRESS_S * 1000000000ull)
            continue;
        figures_collect(b);
        printf("Preparing %s records: %.0f %%\n", format_thousands(records, (double)o->records),
               100 * (double)f->succeeded / (2 * (double)o->records));
        shown_ns = uv_hrtime();
    }

    figures_collect(b);
    figures_check(b, f, false);
    b->preloaded = f->acknowledged;
    for (size_t i = 0; i < o->clients; i++) {
        double own = shared(&b->workers)->results[i].preload_seconds;
        b->preload_seconds =
            fmax(b->preload_seconds, own > 0 ? own : (double)(uv_hrtime() - began_ns) / 1e9);
    }
    if (b->preloaded > 0)
        report_row(&b->driver.report, "preload.rate", (double)b->preloaded / b->preload_seconds,
                   "records/s");
}

/* Returns the records per second of a closed loop that saturates the cluster, or 0 if the run has
 * stopped. */
static double capacity_measure(struct bench *b)
{
    const struct load_options *o = b->options;
    const size_t calls =
        o->percent > 0 ? o->inflight : kho_min(load_capacity_calls(o->batch), o->inflight);
    const double seconds = fmin(o->seconds, CAPACITY_SECONDS_MAX);
    char text[32];
    printf("Measuring the capacity with %zu calls in flight, which takes %g s.\n", calls,
           o->warmup + seconds);
    round_run(b, (struct worker_order){.inflight = calls}, seconds, false);
    figures_check(b, &b->round.figures, false);
    double capacity = (double)load_figures_records(&b->round.figures) / seconds;
    if (driver_running(&b->driver) && capacity == 0)
        driver_fail(&b->driver, "no call succeeded in %g s; raise --seconds", seconds);
    if (!driver_running(&b->driver)) {
        b->reported = b->round;
        return 0;
    }
    printf("The capacity is %s records/s.\n\n", format_thousands(text, capacity));
    report_row(&b->driver.report, "capacity", capacity, "records/s");
    return capacity;
}

static void load_measure(struct bench *b)
{
    const struct load_options *o = b->options;
    double rate = o->percent > 0 ? capacity_measure(b) * o->percent / 100 : o->rate;
    if (!driver_running(&b->driver))
        return;
    load_text_point_titles();
    round_run(b, (struct worker_order){.rate = rate, .inflight = o->inflight}, o->seconds, true);
    b->reported = b->round;
    figures_check(b, &b->round.figures, false);
}

/* Searches for the highest rate that meets the latency target. The report then describes the last
 * successful trial at that rate. If no rate was found, or the run has failed, it describes the
 * last trial. */
static void rate_find(struct bench *b)
{
    const struct load_options *o = b->options;
    double capacity = capacity_measure(b);
    struct rate_search search;
    if (!driver_running(&b->driver))
        return;

    json_t *trials = json_array();
    if (json_object_set_new(b->driver.report.root, "trials", trials) != 0) {
        driver_check(&b->driver, UV_ENOMEM, "cannot start the search");
        return;
    }

    rate_search_init(&search, capacity,
                     fmin(TRIAL_CALLS_MIN * (double)o->batch / o->seconds, capacity / 4), RATE_MAX);
    load_text_trial_titles(&o->target);
    while (search.rate > 0 && driver_running(&b->driver)) {
        bool complete =
            round_run(b, (struct worker_order){.rate = search.rate, .inflight = o->inflight},
                      o->seconds, true);
        if (complete) {
            bool met = load_report_trial(&b->driver.report, &o->target, &b->round);
            load_text_trial(json_array_size(trials),
                            json_array_get(trials, json_array_size(trials) - 1));
            rate_search_record(&search, met);
        }

        figures_check(b, &b->round.figures, true);
        bool best = complete && search.met == b->round.rate;
        if (best || b->driver.failures > 0 || (search.met == 0 && b->round.seconds > 0))
            b->reported = b->round;
    }

    if (!driver_running(&b->driver))
        return;
    b->target_missed = search.met == 0;
    report_row(&b->driver.report, "rate.found", search.met, "records/s");
}

/* Lets the clients, which must be idle, read back their samples and exit. */
static void clients_finish(struct bench *b)
{
    for (size_t i = 0; i < b->options->clients; i++)
        memset(&shared(&b->workers)->results[i].figures, 0, sizeof(struct load_figures));
    while (!workers_poll_finished(&b->workers) && !interrupt_overdue())
        continue;
    if (b->workers.failed_count > 0)
        driver_fail(&b->driver, "a client process did not end normally");

    figures_collect(b);
    figures_check(b, &b->round.figures, false);
    load_figures_merge(&b->reported.figures, &b->round.figures);
}

/* Connects to every node before the load starts. New nodes then need a second or more to fill their
 * first segments with zeros, which would stall the first writes. */
static void nodes_await(struct bench *b)
{
    const struct driver_options *o = &b->options->driver;
    const uint64_t deadline_ns = uv_hrtime() + SEGMENTS_WAIT_S * 1000000000ull;
    driver_read_nodes(&b->driver, END_STATS_MS, &b->round.before);
    while (b->round.before.segments < (double)(o->local * o->shards) &&
           driver_running(&b->driver) && uv_hrtime() < deadline_ns) {
        wait_until(b, uv_hrtime() + START_DELAY_NS);
        driver_read_nodes(&b->driver, END_STATS_MS, &b->round.before);
    }
}

static void clients_run(struct bench *b)
{
    const struct load_options *o = b->options;
    size_t count = o->clients + (o->connect > 0);
    size_t bytes = sizeof(struct shared) + count * sizeof(struct worker_result);
    if (!driver_check(&b->driver, workers_start(&b->workers, count, bytes, client_main, b),
                      "cannot start the client processes"))
        return;
    if (!driver_connect_admin(&b->driver))
        return;
    preload_await(b);
    if (!driver_running(&b->driver))
        return;
    nodes_await(b);
    if (o->target.name != NULL)
        rate_find(b);
    else
        load_measure(b);

    /* The check matters most after a failure, such as a power cut of the nodes. */
    if (b->clients_idle)
        clients_finish(b);
    b->reported.figures.acknowledged = b->acknowledged;
    b->reported.figures.sampled = b->round.figures.sampled;
}

static void generator_measure(struct bench *b)
{
    struct workload w;
    int error = workload_init(&w, b->options, &b->values, 0, 1);
    if (error == 0) {
        b->generator_seconds = overhead_measure(&w, b->options->batch);
        error = b->generator_seconds < 0 ? UV_ENOMEM : 0;
        workload_fini(&w);
    }
    driver_check(&b->driver, error, "cannot measure the CPU cost of the load generator");
}

/* --- Results ---------------------------------------------------------------------------------- */

/* Reports the number of records per node, and the log and index bytes per record. The log bytes
 * include overwritten versions. */
static void report_space(struct bench *b)
{
    struct node_stats stats;
    (void)node_stats_read(b->driver.admin, END_STATS_MS, &stats);
    if (stats.records == 0 || b->options->objects) /* An object consists of several records. */
        return;
    report_row(&b->driver.report, "disk.per_record", stats.segment_bytes / stats.records, "bytes");
    report_row(&b->driver.report, "memory.per_record", stats.index_bytes / stats.records, "bytes");
    report_row(&b->driver.report, "stored", stats.records / (double)stats.responded, "records");
}

static void report_all(struct bench *b)
{
    const struct load_options *o = b->options;
    load_report_round(&b->driver.report, o, &b->reported, b->generator_seconds);
    if (o->target.name == NULL)
        timeline_report(&b->timeline, &b->driver.report);
    report_space(b);
    if (o->rows) {
        putchar('\n');
        report_print(&b->driver.report);
    }
    load_text_summary(&b->driver.report, o, b->reported.stopped);
    if (o->histogram != NULL && load_report_histogram(o, &b->reported.figures) != 0)
        b->driver.failures++;
}

/* --- The run ---------------------------------------------------------------------------------- */

static void run(struct bench *b)
{
    const struct load_options *o = b->options;
    const struct collections collection = {.names = &o->collection,
                                           .count = 1,
                                           .zstd = o->zstd,
                                           .objects = o->objects,
                                           .existing = o->loaded,
                                           .needs_all_nodes = load_reads_records(o) && !o->loaded,
                                           .records = o->records,
                                           .bytes = o->records * (VALUE_KEY + o->value_max)};
    uint64_t records = o->command != LOAD_GET ? kho_max(NEW_RECORDS, o->records) : o->records;
    generator_measure(b);
    if (driver_running(&b->driver) &&
        driver_start(&b->driver, collection, records, collection.bytes))
        clients_run(b);
    if (b->reported.seconds > 0)
        report_all(b);
    else if (interrupt_requested() || b->preloaded > 0)
        load_text_unmeasured(&b->driver.report, b->preloaded, b->preload_seconds);
    workers_stop(&b->workers);
}

int load_main(const struct args *args)
{
    static struct load_options o;
    static struct bench b; /* Its histograms are too large for the stack. */
    struct driver *driver = &b.driver;
    if (!load_options_read(args, &o))
        return 2;

    o.run_id = rng_mix(uv_hrtime() ^ (uint64_t)getpid() << 40);
    b.options = &o;
    driver->options = o.driver;
    if (transcript_start() != 0 || report_check_path("--histogram", o.histogram) != 0 ||
        !driver_init(driver, args->command->words))
        return 1;

    load_text_heading(&driver->report, &o);
    driver_describe(driver);
    load_report_settings(&driver->report, &o);
    b.timeline.points = json_array();
    json_object_set(driver->report.root, "series", b.timeline.points);

    int error = o.pack > 0
                    ? values_init_packs(&b.values, o.pack, o.value_max, !o.incompressible, o.seed)
                    : values_init(&b.values, o.value_min, o.value_max, !o.incompressible, o.seed);
    if (driver_check(driver, error, "cannot generate the test values"))
        run(&b);

    json_decref(b.timeline.points);
    values_fini(&b.values);
    return driver_finish(driver) != 0 || b.target_missed;
}
