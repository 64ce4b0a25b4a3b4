/* churn.c: runs these steps while clients read and write continuously:
 *
 * - It drains a node.
 * - It kills a node and replaces it with a standby.
 * - It suspends a node, resumes it and repairs it.
 *
 * Then it stops the load, verifies the replicas and measures an unthrottled replacement.
 *
 * Each change is compared with a steady period just before it, so that other activity on the
 * machine affects both alike. A client in this process makes the changes and repairs, as 'kho node'
 * and 'kho repair' do. */
#include "bench/scenarios/churn.h"

#include <math.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "bench/cluster/connection.h"
#include "bench/cluster/extra_node.h"
#include "bench/cluster/local_cluster.h"
#include "bench/load/load.h"
#include "bench/scenarios/churn_load.h"
#include "bench/util/interrupt.h"
#include "bench/util/report.h"

enum { NODES = 5, REPLICAS = 3, CHANGE_MS = 60000, REPAIRS_MAX = 50, VERIFIES = 5 };
#define FAILURE_DETECTION_S 2.5 /* seconds until clients consider a killed node unreachable */
enum phase { WARM, STEADY_1, DRAIN, STEADY_2, REPLACE, STEADY_3, OUTAGE, REPAIR, IDLE, PHASES };

struct options {
    uint64_t records, value, rate, reads, clients, shards, seed, max_rate;
    double seconds, outage;
    struct security_options security;
    const char *dir, *json;
    bool check, keep, replace_only;
};

#define AT(member) offsetof(struct options, member)

static const struct arg option_table[] = {
    {"records", "N", ARG_COUNT, AT(records), 1000, 1e8, .default_text = "200000",
     .help = "Records to load at the start."},
    {"value", "SIZE", ARG_SIZE, AT(value), VALUE_MIN, 65536, .default_text = "300",
     .help = "Size of each value."},
    {"rate", "R", ARG_COUNT, AT(rate), 10, 1e6, .default_text = "2000",
     .help = "Operations per second while the cluster changes."},
    {"reads", "P", ARG_COUNT, AT(reads), 0, 100, .default_text = "50",
     .help = "Percentage of operations that are reads."},
    {"clients", "N", ARG_COUNT, AT(clients), 1, CHURN_CLIENTS_MAX, .default_text = "2",
     .help = "Client processes."},
    {"seconds", "TIME", ARG_SECONDS, AT(seconds), 1, 3600, .default_text = "10s",
     .help =
         "Length of the undisturbed period that is measured before each change, for comparison."},
    {"outage", "TIME", ARG_SECONDS, AT(outage), 1, 3600, .default_text = "60s",
     .help = "How long one node stays suspended before it is resumed and repaired."},
    {"max-rate", "SIZE", ARG_SIZE, AT(max_rate), 1000, 1ull << 40,
     .help = "Maximum bytes per second that repair and rebalancing copy while the load runs. By "
             "default the library's own limit applies."},
    {"shards", "N", ARG_COUNT, AT(shards), 1, 64, .default_text = "1", .help = "Shards per node."},
    {"seed", "N", ARG_COUNT, AT(seed), 0, UINT32_MAX, .default_text = "1",
     .help = "Seed of the generated records."},
    SECURE_OPTION(AT(security)),
    INSECURE_OPTION(AT(security)),
    {"dir", "DIR", ARG_TEXT, AT(dir),
     .help = "Parent of the local nodes' temporary directory. Default: $TMPDIR or /var/tmp."},
    {"keep", NULL, ARG_FLAG, AT(keep), .help = "Do not delete the nodes' data at the end."},
    {"json", "FILE", ARG_TEXT, AT(json),
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {"replace-only", NULL, ARG_FLAG, AT(replace_only),
     .help = "Skip the changes under load, and measure only the final replacement."},
    {"check", NULL, ARG_FLAG, AT(check),
     .help = "Exit with 1 unless all targets are met: the p99 latency at most doubles during a "
             "change; a replacement node is filled at 70 % or more of the cluster's put rate; the "
             "suspended node catches up within 10 s and receives at most 1.2 times the records "
             "that it missed; verifying all replicas takes at most 100 ms."},
    {.name = NULL},
};

const struct args_command churn_command = {
    .name = "churn",
    .summary =
        "Runs continuous reads and writes on five local nodes while one node is drained, one is "
        "killed and replaced, and one is suspended and later repaired. Reports the p99 latency "
        "before and during each change, how long the suspended node takes to catch up, how many "
        "records it receives relative to those it missed, and how long it takes to verify all "
        "replicas. Finally it stops the load, replaces another node without a rate limit, and "
        "compares the copy rate with the put rate of the same nodes. That measurement excludes the "
        "time to detect the failure.",
    .options = option_table,
    .notes = "Examples\n"
             "  kho-bench churn --check\n"
             "  kho-bench churn --records 20000 --seconds 2s --outage 5s\n\n"
             "Exit codes: 0 all records were correct; 1 an operation failed, a record differed\n"
             "or a --check target was missed; 2 usage error.\n"};

struct churn {
    const struct options *options;
    struct values values;
    struct local_cluster local;
    struct extra_node standbys[2];
    struct churn_load load;
    struct connection connection;
    struct report report;
    /* Results of the last repair, membership change and verification. */
    struct kho_repair_result repaired;
    struct kho_node_change_result changed;
    uint64_t differing;
    uint64_t written[NODES]; /* records that each original node has written since it started */
    int failures;
};

static int report_error(struct churn *c, const char *what, int status)
{
    fprintf(stderr, "kho-bench: %s: %s\n", what, kho_strerror(status));
    c->failures++;
    return -1;
}

static double now_s(void)
{
    return (double)uv_hrtime() / 1e9;
}

static void announce(const char *what)
{
    fprintf(stderr, "kho-bench: %s\n", what);
}

/* idle_for() runs the event loop while it waits, so that the admin client keeps its connections.
 * This timer wakes it. */
static void on_timer(uv_timer_t *timer)
{
    uv_stop(timer->loop);
}

static void idle_for(struct churn *c, double seconds)
{
    uv_timer_t timer;
    double until = now_s() + seconds;
    uv_timer_init(&c->connection.loop, &timer);
    uv_timer_start(&timer, on_timer, 100, 100);
    while (now_s() < until && !interrupt_requested())
        uv_run(&c->connection.loop, UV_RUN_DEFAULT);
    uv_close((uv_handle_t *)&timer, NULL);
    uv_run(&c->connection.loop, UV_RUN_NOWAIT);
}

/* --- Calls ------------------------------------------------------------------------------------ */

static void on_repair(struct kho *client, int status, const struct kho_repair_result *result,
                      int done, void *arg)
{
    struct churn *c = arg;
    c->repaired = *result;
    if (done)
        connection_done(client, status, &c->connection);
}

static void on_change(struct kho *client, int status, const struct kho_node_change_result *result,
                      void *arg)
{
    struct churn *c = arg;
    c->changed = *result;
    connection_done(client, status, &c->connection);
}

static void on_verify(struct kho *client, int status, const struct kho_verify_result *results,
                      size_t count, void *arg)
{
    struct churn *c = arg;
    c->differing = 0;
    for (size_t i = 0; i < count; i++)
        c->differing += results[i].partitions_differing + results[i].partitions_unreached;
    connection_done(client, status, &c->connection);
}

static int repair_once(struct churn *c, uint64_t max_rate)
{
    struct kho_repair_options options = {.struct_size = sizeof options,
                                         .bytes_per_second = max_rate};
    return connection_wait(&c->connection,
                           kho_repair(c->connection.client, &options, on_repair, c, NULL));
}

static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct churn *c = arg;
    for (size_t i = 0; i < count; i++)
        for (size_t n = 0; n < NODES; n++)
            for (size_t s = 0; s < nodes[i].stat_count; s++)
                if (strcmp(nodes[i].name, c->local.nodes[n].name) == 0 &&
                    strcmp(nodes[i].stat_names[s], "records_written") == 0)
                    c->written[n] = nodes[i].stats[s];
    connection_done(client, status, &c->connection);
}

/* Returns how many records the node has written since it started, or -1 if it does not respond. */
static double records_written(struct churn *c, size_t node)
{
    c->written[node] = UINT64_MAX;
    int status =
        connection_wait(&c->connection, kho_status(c->connection.client, CHANGE_MS, on_status, c));
    if (status == 0 && c->written[node] != UINT64_MAX)
        return (double)c->written[node];
    return report_error(c, "cannot read the status of a node",
                        status != 0 ? status : KHO_EUNAVAILABLE);
}

/* Repeats a repair until it succeeds, and adds what was copied to `sum`. */
static int repair(struct churn *c, uint64_t max_rate, struct kho_repair_result *sum)
{
    int status = KHO_EUNAVAILABLE;
    for (int i = 0; i < REPAIRS_MAX && status != 0 && !interrupt_requested(); i++) {
        status = repair_once(c, max_rate);
        sum->records_copied += c->repaired.records_copied;
        sum->bytes_copied += c->repaired.bytes_copied;
        if (status != 0)
            idle_for(c, 0.2);
    }
    return status == 0 ? 0 : report_error(c, "the repair did not complete", status);
}

/* Repeats a repair until no partition is rebalancing. An unreachable node is not an error here. */
static int rebalance(struct churn *c, uint64_t max_rate, struct kho_repair_result *sum)
{
    int status = KHO_EREBALANCING;
    for (int i = 0; i < REPAIRS_MAX && !interrupt_requested(); i++) {
        status = repair_once(c, max_rate);
        sum->records_copied += c->repaired.records_copied;
        sum->bytes_copied += c->repaired.bytes_copied;
        if (c->repaired.partitions_rebalancing == 0 && (status == 0 || status == KHO_EUNAVAILABLE))
            return 0;
        idle_for(c, 0.2);
    }
    return report_error(c, "the rebalance did not complete", status);
}

static int submit_change(struct churn *c, struct kho_node_change *change)
{
    int status = KHO_EUNAVAILABLE;
    change->struct_size = sizeof *change;
    for (int i = 0; i < REPAIRS_MAX && status == KHO_EUNAVAILABLE && !interrupt_requested(); i++) {
        status = connection_wait(
            &c->connection, kho_node_change(c->connection.client, change, CHANGE_MS, on_change, c));
        if (status == KHO_EUNAVAILABLE)
            idle_for(c, 0.2);
    }
    return status == 0 ? 0 : report_error(c, "cannot change the cluster's membership", status);
}

/* Makes a membership change and runs all rebalancing rounds that it needs. */
static int change(struct churn *c, struct kho_node_change change, uint64_t max_rate,
                  struct kho_repair_result *sum)
{
    int rc = submit_change(c, &change);
    change.verb = KHO_NODE_REBALANCE;
    while (rc == 0 && c->changed.partitions > 0) {
        rc = rebalance(c, max_rate, sum);
        if (rc == 0)
            rc = submit_change(c, &change);
    }
    return rc;
}

/* Replaces the killed node `index` with `by`, and removes it from the map. */
static int replace_node(struct churn *c, size_t index, const struct extra_node *by,
                        uint64_t max_rate, struct kho_repair_result *sum)
{
    struct kho_node_change replace = {.verb = KHO_NODE_REPLACE,
                                      .name = c->local.nodes[index].name,
                                      .replacement = strrchr(by->dir, '/') + 1,
                                      .address = by->address};
    struct kho_node_change removal = {.verb = KHO_NODE_REMOVE, .name = replace.name};
    int rc = change(c, replace, max_rate, sum);
    return rc == 0 ? submit_change(c, &removal) : rc;
}

/* --- Phases ----------------------------------------------------------------------------------- */

static void measure_steady(struct churn *c, enum phase phase)
{
    idle_for(c, 2); /* Let the effects of the previous step fade. */
    announce("measuring latency while the cluster is undisturbed");
    churn_load_set_phase(&c->load, phase);
    idle_for(c, c->options->seconds);
}

static int drain(struct churn *c)
{
    struct kho_repair_result sum = {0};
    double began = now_s();
    announce("draining a node");
    churn_load_set_phase(&c->load, DRAIN);
    const struct kho_node_change request = {.verb = KHO_NODE_DRAIN, .name = c->local.nodes[4].name};
    if (change(c, request, c->options->max_rate, &sum) != 0)
        return -1;
    churn_load_set_phase(&c->load, IDLE);
    report_row(&c->report, "drain.seconds", now_s() - began, "s");
    report_row(&c->report, "drain.bytes", (double)sum.bytes_copied, "bytes");
    return 0;
}

static int replace(struct churn *c)
{
    struct kho_repair_result sum = {0};
    double began = now_s();
    announce("killing and replacing a node");
    churn_load_set_phase(&c->load, REPLACE);
    kill(c->local.nodes[3].pid, SIGKILL);
    if (replace_node(c, 3, &c->standbys[0], c->options->max_rate, &sum) != 0)
        return -1;
    churn_load_set_phase(&c->load, IDLE);
    report_row(&c->report, "replace.seconds", now_s() - began, "s");
    report_row(&c->report, "replace.bytes", (double)sum.bytes_copied, "bytes");
    return 0;
}

static int outage(struct churn *c)
{
    struct kho_repair_result sum = {0};
    struct churn_figures *figures = malloc(sizeof *figures);
    pid_t pid = c->local.nodes[2].pid;
    if (figures == NULL)
        return report_error(c, "cannot allocate memory for the measurements", UV_ENOMEM);
    double before = records_written(c, 2);
    announce("suspending a node");
    churn_load_set_phase(&c->load, OUTAGE);
    kill(pid, SIGSTOP);
    idle_for(c, c->options->outage);
    churn_load_set_phase(&c->load, REPAIR);
    double resumed_at = now_s();
    kill(pid, SIGCONT);
    int rc = repair(c, c->options->max_rate, &sum);
    report_row(&c->report, "outage.seconds", now_s() - resumed_at, "s");
    double after = records_written(c, 2);
    if (before < 0 || after < 0)
        rc = -1;
    churn_load_set_phase(&c->load, IDLE);
    /* Estimate how many records the node received to catch up, from the repair and from clients
     * that had retained writes for it. That is everything it wrote since the outage began, minus
     * its share of the new writes after its return. Its share is three quarters, because four nodes
     * remain and each record has three replicas. All records have the same size, so their counts
     * can stand for bytes. */
    const double fraction = (double)REPLICAS / (NODES - 1);
    churn_load_figures(&c->load, REPAIR, figures);
    double sent = after - before - (double)figures->writes * fraction;
    churn_load_figures(&c->load, OUTAGE, figures);
    double missed = (double)figures->touched * fraction;
    report_row(&c->report, "outage.missed", missed, "records");
    report_row(&c->report, "outage.sent", sent > 0 ? sent : 0, "records");
    report_row(&c->report, "outage.sent.ratio", missed > 0 && sent > 0 ? sent / missed : 0, "");
    free(figures);
    return rc;
}

static int verify(struct churn *c)
{
    double minimum = 1e9;
    announce("verifying all replicas");
    for (int i = 0; i < VERIFIES; i++) {
        double began = now_s();
        int status = connection_wait(
            &c->connection, kho_verify(c->connection.client, NULL, CHANGE_MS, on_verify, c));
        if (status != 0)
            return report_error(c, "cannot verify the replicas", status);
        minimum = now_s() - began < minimum ? now_s() - began : minimum;
    }
    report_row(&c->report, "verify.seconds", minimum, "s");
    if (c->differing == 0)
        return 0;
    fprintf(stderr,
            "kho-bench: after the repair, %llu partitions have replicas that differ or are "
            "unreachable\n",
            (unsigned long long)c->differing);
    c->failures++;
    return -1;
}

static int replace_unthrottled(struct churn *c, double put_rate)
{
    struct kho_repair_result sum = {0};
    announce("replacing a node without load or rate limit");
    kill(c->local.nodes[1].pid, SIGKILL);
    idle_for(c, FAILURE_DETECTION_S);
    double began = now_s();
    if (replace_node(c, 1, &c->standbys[1], KHO_RATE_UNLIMITED, &sum) != 0)
        return -1;
    report_row_baseline(&c->report, "replace.rate", (double)sum.records_copied / (now_s() - began),
                        "records/s", put_rate);
    return 0;
}

/* --- Results ---------------------------------------------------------------------------------- */

/* Reports the p99 latency and the operation count of a phase, in rows that start with `name`.
 * Returns the p99 latency in microseconds. */
static double p99_of(struct churn *c, enum phase phase, const char *name)
{
    struct churn_figures *figures = malloc(sizeof *figures);
    char row[48];
    if (figures == NULL)
        return 0;
    churn_load_figures(&c->load, phase, figures);
    double p99 = (double)histogram_percentile(&figures->latency, 99) / 1e3;
    snprintf(row, sizeof row, "%s.p99", name);
    report_row(&c->report, row, p99, "us");
    snprintf(row, sizeof row, "%s.operations", name);
    report_row(&c->report, row, (double)figures->latency.count, "");
    free(figures);
    return p99;
}

static void report_latencies(struct churn *c)
{
    static const struct {
        enum phase measure_steady, during;
        const char *steady_name, *name;
    } pairs[] = {{STEADY_1, DRAIN, "steady.drain", "drain"},
                 {STEADY_2, REPLACE, "steady.replace", "replace"},
                 {STEADY_3, REPAIR, "steady.repair", "repair"}};
    double worst = 0;
    for (size_t i = 0; i < sizeof pairs / sizeof pairs[0]; i++) {
        char row[48];
        double before = p99_of(c, pairs[i].measure_steady, pairs[i].steady_name);
        double during = p99_of(c, pairs[i].during, pairs[i].name);
        double ratio = before > 0 ? during / before : 0;
        snprintf(row, sizeof row, "%s.p99.ratio", pairs[i].name);
        report_row(&c->report, row, ratio, "");
        worst = ratio > worst ? ratio : worst;
    }
    p99_of(c, OUTAGE, "outage");
    report_row(&c->report, "p99.ratio", worst, "");
}

static void report_failures(struct churn *c)
{
    uint64_t failed = 0, wrong = 0;
    int first = 0;
    for (size_t i = 0; c->load.shared != NULL && i < c->load.clients; i++) {
        failed += c->load.shared->clients[i].failed;
        wrong += c->load.shared->clients[i].wrong;
        if (first == 0)
            first = c->load.shared->clients[i].first_error;
    }
    report_row(&c->report, "errors", (double)failed, "operations");
    report_row(&c->report, "wrong", (double)wrong, "records");
    if (failed > 0)
        report_error(c, "at least one read or write failed; the first error was", first);
    if (wrong > 0) {
        fprintf(stderr, "kho-bench: %llu records differed from what was written\n",
                (unsigned long long)wrong);
        c->failures++;
    }
}

/* Prints each result that misses its limit, and returns how many do. */
static int check(const struct churn *c)
{
    static const struct {
        const char *row;
        double minimum, maximum;
    } bounds[] = {{"p99.ratio", 0, 2},
                  {"replace.rate", 0.7, INFINITY},
                  {"outage.seconds", 0, 10},
                  {"outage.sent.ratio", 0, 1.2},
                  {"verify.seconds", 0, 0.1}};
    int missed = 0;
    for (size_t i = 0; i < sizeof bounds / sizeof bounds[0]; i++) {
        double figure = report_ratio_or_value(&c->report, bounds[i].row);
        if (figure >= bounds[i].minimum && figure <= bounds[i].maximum)
            continue;
        bool high = figure > bounds[i].maximum;
        fprintf(stderr, "kho-bench: %s is %.3g, but should be at %s %.3g\n", bounds[i].row, figure,
                high ? "most" : "least", high ? bounds[i].maximum : bounds[i].minimum);
        missed++;
    }
    return missed;
}

/* --- The run ---------------------------------------------------------------------------------- */

static int prepare(struct churn *c)
{
    const struct options *o = c->options;
    char memory[32];
    local_cluster_memory(memory, 4 * o->records, o->records * o->value);
    if (local_cluster_up(&c->local, o->dir, NODES, (unsigned)o->shards, memory, &o->security) != 0)
        return -1;
    for (size_t i = 0; i < 2; i++)
        if (extra_node_start(&c->standbys[i], &c->local, i == 0 ? "standby-1" : "standby-2",
                             (unsigned)o->shards, memory) != 0)
            return -1;
    const char *name = CHURN_COLLECTION;
    struct collections collection = local_cluster_collection(&c->local, &name);
    if (collections_prepare(&collection) != 0)
        return -1;
    c->load = (struct churn_load){.seeds = c->local.cluster,
                                  .certs = c->local.service_certs,
                                  .values = &c->values,
                                  .records = o->records,
                                  .rate = (double)o->rate,
                                  .reads = (double)o->reads / 100,
                                  .seed = o->seed,
                                  .clients = (size_t)o->clients};
    announce("loading the records");
    if (churn_load_start(&c->load) != 0)
        return -1;
    int error = connection_open(&c->connection, c->local.cluster, c->local.admin_certs, false);
    return error == 0 ? 0 : report_error(c, c->local.cluster, error);
}

/* Returns the replica copies per second that the nodes stored during the preload. */
static double put_rate(const struct churn *c)
{
    double slowest = 0;
    for (size_t i = 0; i < c->load.clients; i++) {
        double seconds = (double)c->load.shared->clients[i].preload_ns / 1e9;
        slowest = seconds > slowest ? seconds : slowest;
    }
    return slowest > 0 ? (double)c->options->records * REPLICAS / slowest : 0;
}

static int run_changes(struct churn *c)
{
    measure_steady(c, STEADY_1);
    if (drain(c) != 0)
        return -1;
    measure_steady(c, STEADY_2);
    if (replace(c) != 0)
        return -1;
    measure_steady(c, STEADY_3);
    return outage(c);
}

static void run(struct churn *c)
{
    if (prepare(c) != 0) {
        c->failures++;
        return;
    }
    report_row_baseline(&c->report, "put.rate", put_rate(c), "copies/s", 0);
    int rc = c->options->replace_only ? 0 : run_changes(c);
    c->failures += (int)churn_load_stop(&c->load);
    if (rc == 0 && !c->options->replace_only)
        report_latencies(c);
    if (rc == 0 && verify(c) == 0)
        (void)replace_unthrottled(c, put_rate(c));
    report_failures(c);
}

int churn_main(int argc, char **argv)
{
    char message[ARGS_ERROR_MAX];
    struct options options = {.dir = NULL};
    struct churn c = {.options = &options};
    if (args_parse(&churn_command, argc - 1, argv + 1, &options, message, sizeof message) != 0 ||
        security_check(&options.security, NULL, message, sizeof message) != 0)
        return args_usage_error(&churn_command, message);
    if (options.check && options.replace_only)
        return args_usage_error(
            &churn_command, "--check needs all results, so it cannot be used with --replace-only");
    if (report_check_path("--json", options.json) != 0)
        return 1;
    int error = values_init(&c.values, options.value, options.value, true, options.seed);
    if (error != 0)
        return report_error(&c, "cannot generate the test values", error) == 0 ? 0 : 1;
    report_init(&c.report, "churn");
    report_reserve_stdout(&c.report, options.json);
    report_heading(&c.report,
                   options.replace_only
                       ? "Measuring how fast a lost node is replaced"
                       : "Measuring the latency while nodes are drained, replaced and repaired");
    report_cluster(&c.report, NULL, NODES);
    security_report(&c.report, &options.security);
    putchar('\n');
    interrupt_catch();
    run(&c);
    c.failures += interrupt_requested();
    c.failures += (int)churn_load_stop(&c.load);
    if (c.failures == 0)
        report_print(&c.report);
    if (options.json != NULL && report_write(&c.report, c.failures == 0, options.json) != 0)
        c.failures++;
    if (options.check && c.failures == 0)
        c.failures += check(&c);
    connection_close(&c.connection);
    for (size_t i = 0; i < 2; i++)
        extra_node_stop(&c.standbys[i], options.keep);
    local_cluster_down(&c.local, options.keep);
    report_fini(&c.report);
    values_fini(&c.values);
    return c.failures == 0 ? 0 : 1;
}
