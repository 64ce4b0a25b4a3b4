/* load_main.c: runs a load benchmark. It starts the nodes, and client processes preload the records
 * that the workload needs. All clients are then measured in the same time window, and the CPU time
 * of every process is read at both ends of it. Finally each client reads back and checks a sample
 * of its acknowledged writes.
 *
 * The parent only waits during the window, so that it takes no CPU time from clients and nodes. The
 * benchmark fails if a record fails, is missing or differs, or if a client exits early. */
#include "bench/load/load_main.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <base/base.h>

#include "bench/cluster/collections.h"
#include "bench/cluster/connection.h"
#include "bench/cluster/local_cluster.h"
#include "bench/load/load_report.h"
#include "bench/load/overhead.h"
#include "bench/load/workers.h"
#include "bench/util/mode.h"
#include "bench/util/signals.h"

enum { START_DELAY_NS = 20000000, PHASE_BATCH = 256, PHASE_CALLS = 8, PHASE_BYTES = 32 << 20 };
#define NEW_RECORDS 24000000 /* records to size a node's memory for, if a run writes new keys */

struct bench {
    const struct load_options *options;
    struct values values;
    struct local_cluster local;
    const char *seeds;
    const char *admin_certs, *load_certs; /* NULL without security */
    struct crowd_figures crowd;
    struct collections collection;
    struct workers workers;
    struct report report;
    struct load_figures *sum; /* totals of all clients */
    struct load_costs costs;
    int failures;
};

static volatile sig_atomic_t interrupted;

static void on_signal(int number)
{
    interrupted = number;
}

static void report_error(struct bench *b, const char *what, int status)
{
    fprintf(stderr, "kho-bench: %s: %s\n", what, kho_strerror(status));
    b->failures++;
}

/* --- A client process ------------------------------------------------------------------------- */

struct client {
    const struct load_options *options;
    struct connection connection;
    struct workload workload;
    struct load_figures *figures;
};

/* Runs an unmeasured phase. Large values use smaller batches, so that the writes retained for a
 * lagging replica stay within the library's limit (see kho.h). */
static int phase_run(struct client *c, enum work_phase phase)
{
    static const struct load_plan one_by_one = {.batch = 1, .inflight = 1};
    const size_t batch_limit = PHASE_BYTES / PHASE_CALLS / (size_t)c->options->value_max;
    const struct load_plan plan = {.batch = batch_limit < 1             ? 1
                                            : batch_limit < PHASE_BATCH ? batch_limit
                                                                        : PHASE_BATCH,
                                   .inflight = PHASE_CALLS};
    workload_start_phase(&c->workload, phase);
    return load_run(c->connection.client, &c->connection.loop, &c->workload,
                    phase == PHASE_LIST ? &one_by_one : &plan, c->figures);
}

static int client_preload(struct client *c, struct worker_result *result)
{
    uint64_t began_ns = uv_hrtime();
    int error = phase_run(c, PHASE_PRELOAD);
    result->preloaded = c->workload.next;
    result->preload_seconds = (double)(uv_hrtime() - began_ns) / 1e9;
    return error == 0 ? connection_flush(&c->connection) : error;
}

static int client_prepare(struct client *c, struct worker_result *result)
{
    const struct load_options *o = c->options;
    bool reads = o->command == LOAD_GET || o->command == LOAD_MIXED;
    int error = 0;
    if (reads && !o->loaded)
        error = client_preload(c, result);
    if (error == 0 && reads)
        error = phase_run(c, PHASE_WARM);
    if (error == 0 && o->command == LOAD_MIXED && o->mix->scan > 0)
        error = phase_run(c, PHASE_LIST);
    return error;
}

static int client_work(struct client *c, struct workers *workers)
{
    const struct load_options *o = c->options;
    if (workers_await_start(workers) != 0)
        return UV_EPIPE;
    const struct load_plan plan = {.batch = o->batch,
                                   .inflight = o->inflight,
                                   .window = workers->window,
                                   .calls_per_second =
                                       o->rate / (double)o->batch / (double)o->clients,
                                   .fixed_intervals = o->fixed_intervals,
                                   .seed = o->seed + c->workload.client};
    workload_start_phase(&c->workload, PHASE_RUN);
    int error =
        load_run(c->connection.client, &c->connection.loop, &c->workload, &plan, c->figures);
    return error == 0 ? phase_run(c, PHASE_READBACK) : error;
}

static int crowd_main(struct bench *b, struct workers *workers, struct worker_result *result)
{
    if (workers_await_start(workers) != 0)
        return 1;
    const struct crowd_plan plan = {.seeds = b->seeds,
                                    .certs = b->load_certs,
                                    .collection = b->options->collection,
                                    .clients = b->options->connect,
                                    .window = *workers->window};
    int error = crowd_run(&plan, &result->crowd);
    if (result->crowd.failed > 0)
        fprintf(stderr, "kho-bench: a client of --connect failed: %s\n",
                kho_strerror(result->crowd.first_error));
    if (error != 0)
        report_error(b, "cannot create the clients of --connect", error);
    return error == 0 ? 0 : 1;
}

/* With --connect, the last worker is the crowd. */
static int client_main(struct workers *workers, size_t index, void *arg)
{
    struct bench *b = arg;
    struct worker_result *result = &workers->results[index];
    if (index == b->options->clients)
        return crowd_main(b, workers, result);
    struct client c = {.options = b->options, .figures = &result->figures};
    int error = connection_open(&c.connection, b->seeds, b->load_certs, b->options->no_compression);
    if (error == 0) {
        error = workload_init(&c.workload, b->options, &b->values, index, b->options->clients);
        if (error == 0)
            error = client_prepare(&c, result);
        if (error == 0)
            error = client_work(&c, workers);
        workload_fini(&c.workload);
        connection_close(&c.connection);
    }
    if (error != 0)
        report_error(b, "a client process failed", error);
    return error == 0 ? 0 : 1;
}

/* --- Measuring -------------------------------------------------------------------------------- */

static void sleep_until(uint64_t at_ns)
{
    /* A signal that arrives just before a sleep does not interrupt it, so each sleep is short. */
    const uint64_t slice_ns = 100000000;
    for (uint64_t now_ns; interrupted == 0 && (now_ns = uv_hrtime()) < at_ns;) {
        uint64_t left_ns = at_ns - now_ns;
        nanosleep(&(struct timespec){.tv_nsec = (long)(left_ns < slice_ns ? left_ns : slice_ns)},
                  NULL);
    }
}

/* Waits like sleep_until(). With --cluster, it also checks periodically how much of the cluster's
 * free capacity the load has used, and ends early with a failure if that is too much. No check
 * starts so late that it could run past `at_ns`. */
static void wait_checking_capacity(struct bench *b, uint64_t at_ns)
{
    const uint64_t interval_ns = (uint64_t)COLLECTIONS_CHECK_MS * 1000000;
    while (b->options->cluster != NULL && b->failures == 0 && interrupted == 0 &&
           uv_hrtime() + 2 * interval_ns < at_ns) {
        sleep_until(uv_hrtime() + interval_ns);
        if (collections_check_usage(&b->collection) != 0)
            b->failures++;
    }
    if (b->failures == 0)
        sleep_until(at_ns);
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

/* Waits for the measurement window to pass. Each CPU time is the reading at its end minus the
 * reading at its start. */
static void window_wait(struct bench *b, struct load_window window)
{
    struct load_costs *c = &b->costs;
    wait_checking_capacity(b, window.begin_ns);
    c->nodes_seconds = -local_cluster_usage(&b->local).cpu_seconds;
    c->client_seconds = -cpu_of_clients(b);
    wait_checking_capacity(b, window.end_ns);
    struct process_usage usage = local_cluster_usage(&b->local);
    c->nodes_seconds += usage.cpu_seconds;
    c->client_seconds += cpu_of_clients(b);
    c->rss_bytes = (double)usage.rss_bytes;
    if (!b->local.up)
        c->nodes_seconds = -1;
}

static void results_collect(struct bench *b)
{
    double preloaded = 0, seconds = 0;
    for (size_t i = 0; i < b->workers.count; i++) {
        const struct worker_result *result = &b->workers.results[i];
        load_figures_merge(b->sum, &result->figures);
        preloaded += (double)result->preloaded;
        if (result->preload_seconds > seconds)
            seconds = result->preload_seconds;
    }
    if (b->options->connect > 0)
        b->crowd = b->workers.results[b->options->clients].crowd;
    if (preloaded > 0)
        b->costs.preload_rate = preloaded / seconds;
}

static void clients_measure(struct bench *b)
{
    const struct load_options *o = b->options;
    int error = workers_start(&b->workers, o->clients + (o->connect > 0), client_main, b);
    if (error != 0) {
        report_error(b, "cannot start the client processes", error);
        return;
    }
    if (workers_wait_ready(&b->workers) != 0) {
        fprintf(stderr, "kho-bench: a client process exited before it was ready\n");
        b->failures++;
        return;
    }
    struct load_window window = {.begin_ns =
                                     uv_hrtime() + START_DELAY_NS + (uint64_t)(o->warmup * 1e9)};
    window.end_ns = window.begin_ns + (uint64_t)(o->seconds * 1e9);
    workers_signal_start(&b->workers, window);
    window_wait(b, window);
    if (interrupted == 0 && b->failures == 0)
        b->failures += (int)workers_wait(&b->workers);
    results_collect(b);
}

static void generator_measure(struct bench *b)
{
    struct workload w;
    int error = workload_init(&w, b->options, &b->values, 0, 1);
    if (error == 0) {
        b->costs.generator_seconds = overhead_measure(&w, b->options->batch);
        error = b->costs.generator_seconds < 0 ? UV_ENOMEM : 0;
        workload_fini(&w);
    }
    if (error != 0)
        report_error(b, "cannot measure the CPU cost of the load generator", error);
}

/* --- Results ---------------------------------------------------------------------------------- */

struct status_call {
    struct connection connection;
    struct bench *bench;
};

static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct status_call *s = arg;
    double records = 0, disk = 0, index = 0;
    for (size_t i = 0; i < count; i++) {
        records += (double)connection_stat(&nodes[i], "records");
        disk += (double)connection_stat(&nodes[i], "segment_bytes");
        index += (double)connection_stat(&nodes[i], "index_bytes");
        if (nodes[i].status != 0 && s->bench->local.up) {
            fprintf(stderr, "kho-bench: cannot read the status of node %s: %s\n", nodes[i].name,
                    kho_strerror(nodes[i].status));
            s->bench->failures++;
        }
    }
    if (records > 0) {
        report_row(&s->bench->report, "disk.per_record", disk / records, "bytes");
        report_row(&s->bench->report, "memory.per_record", index / records, "bytes");
        report_row(&s->bench->report, "stored", records / (double)count, "records");
    }
    connection_done(client, status, &s->connection);
}

/* Reports the number of records per node, and the log and index bytes per record. The log bytes
 * include overwritten versions. */
static void report_nodes(struct bench *b)
{
    struct status_call s = {.bench = b};
    int error = connection_open(&s.connection, b->seeds, b->admin_certs, false);
    if (error == 0)
        error = connection_wait(
            &s.connection, kho_status(s.connection.client, CONNECTION_DEADLINE_MS, on_status, &s));
    connection_close(&s.connection);
    if (error != 0)
        report_error(b, "cannot read the status of the nodes", error);
}

static void report_failures(struct bench *b)
{
    const struct load_figures *f = b->sum;
    if (f->call_error != 0)
        report_error(b, "the library rejected a call", f->call_error);
    if (f->failed > 0)
        report_error(b, "at least one read or write failed; the first error was", f->first_error);
    if (f->missing + f->wrong > 0) {
        fprintf(stderr,
                "kho-bench: %llu records were not found, and %llu differed from what was written\n",
                (unsigned long long)f->missing, (unsigned long long)f->wrong);
        b->failures++;
    }
    if (interrupted != 0) {
        fprintf(stderr, "kho-bench: stopped by signal %d\n", (int)interrupted);
        b->failures++;
    }
}

static void report_all(struct bench *b)
{
    const struct load_options *o = b->options;
    load_report_figures(&b->report, o, b->sum, &b->costs);
    if (o->connect > 0) {
        report_row(&b->report, "connect.rate", (double)b->crowd.served / b->crowd.seconds,
                   "clients/s");
        report_row(&b->report, "connect.failed", (double)b->crowd.failed, "clients");
    }
    report_nodes(b);
    report_print(&b->report);
    if (o->histogram != NULL && load_report_histogram(o, b->sum) != 0)
        b->failures++;
}

/* --- The run ---------------------------------------------------------------------------------- */

static int nodes_start(struct bench *b)
{
    const struct load_options *o = b->options;
    char memory[32];
    if (o->cluster != NULL) {
        b->seeds = o->cluster;
        b->admin_certs = b->load_certs = o->security.certs;
        return 0;
    }
    if (o->memory == NULL &&
        local_cluster_memory_share(memory, (unsigned)o->local, (unsigned)o->shards,
                                   o->command != LOAD_GET ? kho_max(NEW_RECORDS, o->records)
                                                          : o->records,
                                   o->records * (VALUE_KEY + o->value_max)) == NULL)
        return -1;
    if (local_cluster_up(&b->local, o->dir, (unsigned)o->local, (unsigned)o->shards,
                         o->memory != NULL ? o->memory : memory, &o->security) != 0)
        return -1;
    b->seeds = b->local.cluster;
    if (o->security.secure) {
        b->admin_certs = b->local.admin_certs;
        b->load_certs = b->local.service_certs;
    }
    return 0;
}

static int collection_prepare(struct bench *b)
{
    const struct load_options *o = b->options;
    b->collection = (struct collections){.seeds = b->seeds,
                                         .certs = b->admin_certs,
                                         .service = o->security.secure ? LOCAL_SERVICE : NULL,
                                         .names = &o->collection,
                                         .count = 1,
                                         .mode = o->mode,
                                         .audit = o->security.audit,
                                         .existing = o->loaded};
    if (o->cluster != NULL) {
        b->collection.records = o->records;
        b->collection.bytes = o->records * (VALUE_KEY + o->value_max);
    }
    return collections_prepare(&b->collection);
}

static void run(struct bench *b)
{
    generator_measure(b);
    if (b->failures > 0)
        return;
    if (nodes_start(b) != 0 || collection_prepare(b) != 0)
        b->failures++;
    else
        clients_measure(b);
    report_failures(b);
    if (b->failures == 0)
        report_all(b);
}

int load_main(const struct load_options *options)
{
    struct bench b = {.options = options};
    b.sum = calloc(1, sizeof *b.sum);
    int error = b.sum == NULL ? UV_ENOMEM
                              : values_init(&b.values, options->value_min, options->value_max,
                                            !options->incompressible, options->seed);
    if (error != 0) {
        report_error(&b, "cannot generate the test values", error);
        free(b.sum);
        return 1;
    }
    report_init(&b.report, load_command_name(options->command));
    report_reserve_stdout(&b.report, options->json);
    mode_report(&b.report, options->mode);
    security_report(&b.report, &options->security);
    load_report_settings(&b.report, options);
    signals_catch(on_signal);
    run(&b);
    workers_stop(&b.workers);
    if (options->cluster != NULL && collections_cleanup(&b.collection, options->keep) != 0)
        b.failures++;
    if (options->json != NULL && report_write(&b.report, b.failures == 0, options->json) != 0)
        b.failures++;
    local_cluster_down(&b.local, options->keep);
    report_fini(&b.report);
    values_fini(&b.values);
    free(b.sum);
    return b.failures == 0 ? 0 : 1;
}
