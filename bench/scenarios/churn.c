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
#include <internal/base/clock.h>

#include "bench/scenarios/scenarios.h"

#include <math.h>
#include <signal.h>
#include <stdio.h>

#include "bench/scenarios/churn_load.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"
#include "client/tools/ops/cluster/collection.h"
#include "client/tools/ops/repair/rebalance.h"
#include "client/tools/ops/repair/repair_run.h"

enum { NODES = 5, STANDBYS = 2, REPLICAS = 3, STATUS_MS = 60000, REPAIRS_MAX = 50, VERIFIES = 5 };
#define FAILURE_DETECTION_S 2.5 /* seconds until clients consider a killed node unreachable */
enum phase { WARM, STEADY_1, DRAIN, STEADY_2, REPLACE, STEADY_3, OUTAGE, REPAIR, IDLE, PHASES };
enum { COPYING = PHASES }; /* the part of REPLACE between its changes of the map */

struct options {
    uint64_t records, value, rate, reads, clients, seed, max_rate;
    double seconds, outage;
    bool check, rebuild_only;
};

static const struct option_spec option_table[] = {
    {"records", "N", "Records to load at the start. Default: 200000."},
    {"value", "SIZE", "Size of each value. Default: 300."},
    {"rate", "R", "Operations per second while the cluster changes. Default: 2000."},
    {"reads", "P", "Percentage of operations that are reads. Default: 50."},
    {"clients", "N", "Client processes. Default: 2."},
    {"seconds", "TIME",
     "Length of the undisturbed period that is measured before each change, for comparison. "
     "Default: 10s."},
    {"outage", "TIME",
     "How long one node stays suspended before it is resumed and repaired. Default: 60s."},
    {"max-rate", "SIZE",
     "Maximum bytes per second that repair and rebalancing copy while the load runs. By default "
     "the library's own limit applies."},
    {"rebuild-only", NULL,
     "Measure only the replacements. The drain runs without a limit, and no node is suspended."},
    {"shards", "N", "Shards per node. Default: 1."},
    {"seed", "N", "Seed of the generated records. Default: 1."},
    {"check", NULL,
     "Exit with 1 unless all targets are met: the p99 latency rises at most fivefold during a "
     "change; a replacement node is filled at 70 % or more of the cluster's put rate, and under "
     "load at 15 % or more of its rate without load; the suspended node "
     "catches up within 10 s and receives at most 1.2 times the records that it missed; verifying "
     "all replicas takes at most 100 ms."},
    DRIVER_LOCAL_OPTIONS,
    {0},
};

const struct command churn_command = {
    .words = "churn",
    .arguments = "[OPTION...]",
    .summary = "Measure latency while nodes are drained, replaced and repaired.",
    .details =
        "Runs continuous reads and writes on five local nodes while one node is drained, one is "
        "killed and replaced, and one is suspended and later repaired. Reports the p99 latency "
        "before and during each change, how long the suspended node takes to catch up, how many "
        "records it receives relative to those it missed, and how long it takes to verify all "
        "replicas. Finally it stops the load, replaces another node without a rate limit, and "
        "compares the copy rate with the put rate of the same nodes. Both replacements exclude the "
        "time to detect the failure.",
    .examples = "kho-bench churn --check\n"
                "kho-bench churn --records 20000 --seconds 2s --outage 5s\n",
    .options = option_table,
};

struct churn {
    const struct options *options;
    struct values values;
    struct driver driver;
    struct churn_load load;
    struct rebalance *rebalance; /* the running change */
    double rebuild_rate;         /* records per second of the replacement under load */
};

/* Waits for `seconds`, and runs the event loop so that the admin client keeps its connections. */
static void idle_for(struct churn *c, double seconds)
{
    double until = seconds_now() + seconds;
    while (seconds_now() < until && !interrupt_requested())
        connection_sleep(c->driver.admin, 100);
}

/* --- Calls ------------------------------------------------------------------------------------ */

/* Returns how many records the node has written since it started, or -1 if it does not respond. */
static double records_written(struct churn *c, size_t node)
{
    const char *name = c->driver.local.layout.nodes[node].name;
    uint64_t written = connection_node_stat(c->driver.admin, name, STAT_records_written, STATUS_MS);
    if (written > 0) /* The preload wrote to every node, so 0 means that it did not respond. */
        return (double)written;
    driver_check(&c->driver, KHO_EUNAVAILABLE, "cannot read the status of a node");
    return -1;
}

/* Repeats a repair until it succeeds. */
static bool repair(struct churn *c)
{
    const struct kho_repair_options options = {.bytes_per_second = c->options->max_rate};
    struct repair_run run = {.status = KHO_EUNAVAILABLE};
    for (int i = 0; i < REPAIRS_MAX && run.status != 0 && !interrupt_requested(); i++) {
        repair_run_wait(c->driver.admin, &options, NULL, &run);
        repair_run_fini(&run);
        if (run.status != 0)
            idle_for(c, 0.2);
    }
    return !interrupt_requested() &&
           driver_check(&c->driver, run.status, "the repair did not complete");
}

static void on_progress(void *arg, const struct ops_progress *progress)
{
    struct churn *c = arg;
    uint32_t phase = __atomic_load_n(&c->load.shared->phase, __ATOMIC_RELAXED);
    bool copying = progress != NULL && progress->records > 0 &&
                   progress->done < c->rebalance->repair.partitions_rebalancing;
    if (phase == REPLACE || phase == COPYING)
        churn_load_set_phase(&c->load, copying ? (uint32_t)COPYING : REPLACE);
    c->rebalance->stop = interrupt_requested();
}

/* Runs a membership change to completion, and resumes it after a failure. The caller sets the rate
 * in `rebalance`, which receives the results. */
static bool change(struct churn *c, struct kho_node_change wanted, struct rebalance *rebalance)
{
    const struct ops_observer observer = {.progress = on_progress, .arg = c};
    int status = KHO_ECANCELED;
    c->rebalance = rebalance;
    rebalance->connection = c->driver.admin;
    rebalance->observer = &observer;
    for (int i = 0; i < REPAIRS_MAX && status != 0 && !interrupt_requested(); i++) {
        status = rebalance_run(rebalance, &wanted);
        if (status != 0)
            idle_for(c, 0.2);
    }
    rebalance->observer = NULL;
    c->rebalance = NULL;
    return !interrupt_requested() &&
           driver_check(&c->driver, status, "cannot change the cluster's membership");
}

/* Kills a node, and waits until the clients have noticed. */
static void lose_node(struct churn *c, size_t index)
{
    c->driver.failures += local_cluster_kill(&c->driver.local, index) != 0;
    idle_for(c, FAILURE_DETECTION_S);
}

/* Replaces the killed node `index` with a standby, and removes it from the map. */
static bool replace_node(struct churn *c, size_t index, size_t standby, struct rebalance *rebalance)
{
    const struct local_node *nodes = c->driver.local.layout.nodes, *by = &nodes[NODES + standby];
    char address[32];
    snprintf(address, sizeof address, "127.0.0.1:%u", by->port);
    const struct kho_node_change replace = {.verb = KHO_NODE_REPLACE,
                                            .name = nodes[index].name,
                                            .replacement = by->name,
                                            .address = address};
    return change(c, replace, rebalance);
}

/* --- Phases ----------------------------------------------------------------------------------- */

static void measure_steady(struct churn *c, enum phase phase)
{
    idle_for(c, 2); /* Let the effects of the previous step fade. */
    warnx("measuring latency while the cluster is undisturbed");
    churn_load_set_phase(&c->load, phase);
    idle_for(c, c->options->seconds);
}

/* Drains a node in the phase DRAIN, or kills and replaces one in the phase REPLACE. The names of
 * the reported rows start with `name`. */
static bool measure_change(struct churn *c, enum phase phase, const char *name)
{
    bool hurries = phase == DRAIN && c->options->rebuild_only;
    struct rebalance rebalance = {.max_rate = hurries ? KHO_RATE_UNLIMITED : c->options->max_rate};
    const struct kho_node_change drain = {.verb = KHO_NODE_DRAIN,
                                          .name = c->driver.local.layout.nodes[4].name};
    if (interrupt_requested())
        return false;

    warnx(phase == DRAIN ? "draining a node" : "killing and replacing a node");
    churn_load_set_phase(&c->load, IDLE);
    if (phase == REPLACE)
        lose_node(c, 3);
    double began = seconds_now();
    churn_load_set_phase(&c->load, phase);
    if (!(phase == DRAIN ? change(c, drain, &rebalance) : replace_node(c, 3, 0, &rebalance)))
        return false;
    churn_load_set_phase(&c->load, IDLE);
    if (phase == REPLACE)
        c->rebuild_rate = (double)rebalance.copied_records / (seconds_now() - began);
    report_subrow(&c->driver.report, name, "seconds", seconds_now() - began, "s");
    report_subrow(&c->driver.report, name, "bytes", (double)rebalance.copied_bytes, "bytes");
    return true;
}

static bool outage(struct churn *c)
{
    static struct churn_figures figures;
    if (interrupt_requested())
        return false;

    pid_t pid = local_cluster_pid(&c->driver.local, 2);
    if (pid == 0)
        return driver_fail(&c->driver, "the node to suspend is not running");

    double before = records_written(c, 2);
    warnx("suspending a node");
    churn_load_set_phase(&c->load, OUTAGE);
    kill(pid, SIGSTOP);
    idle_for(c, c->options->outage);

    churn_load_set_phase(&c->load, REPAIR);
    double resumed_at = seconds_now();
    kill(pid, SIGCONT);
    if (!repair(c))
        return false;
    report_row(&c->driver.report, "outage.seconds", seconds_now() - resumed_at, "s");

    double after = records_written(c, 2);
    if (before < 0 || after < 0)
        return false;
    churn_load_set_phase(&c->load, IDLE);

    /* Estimate how many records the node received to catch up, from the repair and from clients
     * that had retained writes for it. That is everything it wrote since the outage began, minus
     * its share of the new writes after its return. Its share is three quarters, because four nodes
     * remain and each record has three replicas. All records have the same size, so their counts
     * can stand for bytes. */
    const double fraction = (double)REPLICAS / (NODES - 1);
    churn_load_figures(&c->load, REPAIR, &figures);
    double sent = after - before - (double)figures.writes * fraction;
    churn_load_figures(&c->load, OUTAGE, &figures);
    double missed = (double)figures.touched * fraction;

    report_row(&c->driver.report, "outage.missed", missed, "records");
    report_row(&c->driver.report, "outage.sent", sent > 0 ? sent : 0, "records");
    report_row(&c->driver.report, "outage.sent.ratio", missed > 0 && sent > 0 ? sent / missed : 0,
               "");
    return true;
}

static bool verify(struct churn *c)
{
    double minimum = INFINITY;
    unsigned differing = 0;
    warnx("verifying all replicas");
    for (int i = 0; i < VERIFIES; i++) {
        struct kho_verify_result sum = {0};
        double began = seconds_now();
        int status = collection_verify(c->driver.admin, NULL, &sum);
        if (!driver_check(&c->driver, status, "cannot verify the replicas"))
            return false;
        minimum = fmin(minimum, seconds_now() - began);
        differing = sum.partitions_differing + sum.partitions_unreached;
    }
    report_row(&c->driver.report, "verify.seconds", minimum, "s");
    return differing == 0 ||
           driver_fail(
               &c->driver,
               "after the repair, %u partitions have replicas that differ or are unreachable",
               differing);
}

static bool replace_unthrottled(struct churn *c, double put_rate)
{
    struct rebalance rebalance = {.max_rate = KHO_RATE_UNLIMITED};
    warnx("replacing a node without load or rate limit");
    lose_node(c, 1);
    double began = seconds_now();
    if (!replace_node(c, 1, 1, &rebalance))
        return false;
    double rate = (double)rebalance.copied_records / (seconds_now() - began);
    report_row_baseline(&c->driver.report, "replace.rate", rate, "records/s", put_rate);
    report_row_baseline(&c->driver.report, "replace.loaded.rate", c->rebuild_rate, "records/s",
                        rate);
    return true;
}

/* --- Results ---------------------------------------------------------------------------------- */

/* Reports the p99 latency and the operation count of a phase, in rows that start with `name`.
 * Returns the p99 latency in microseconds, or NAN if the run has stopped before that phase. */
static double p99_of(struct churn *c, uint32_t phase, const char *name)
{
    static struct churn_figures figures, copying;
    churn_load_figures(&c->load, phase, &figures);
    churn_load_figures(&c->load, COPYING, &copying);
    if (phase == REPLACE)
        histogram_merge(&figures.latency, &copying.latency);
    if (figures.latency.count == 0 && !driver_running(&c->driver))
        return NAN;

    double p99 = (double)histogram_percentile(&figures.latency, 99) / 1e3;
    report_subrow(&c->driver.report, name, "p99", p99, "us");
    report_subrow(&c->driver.report, name, "operations", (double)figures.latency.count, "");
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
        if (c->options->rebuild_only && pairs[i].during != REPLACE)
            continue;
        double before = p99_of(c, pairs[i].measure_steady, pairs[i].steady_name);
        double during = p99_of(c, pairs[i].during, pairs[i].name);
        if (isnan(before) || isnan(during))
            continue;

        double ratio = before > 0 ? during / before : 0;
        report_subrow(&c->driver.report, pairs[i].name, "p99.ratio", ratio, "");
        worst = ratio > worst ? ratio : worst;
    }

    p99_of(c, COPYING, "replace.copying");
    if (!c->options->rebuild_only)
        p99_of(c, OUTAGE, "outage");
    if (driver_running(&c->driver))
        report_row(&c->driver.report, "p99.ratio", worst, "");
}

static void report_failures(struct churn *c)
{
    uint64_t failed = 0, wrong = 0, read_back = 0;
    int first = 0;
    for (size_t i = 0; i < c->load.clients; i++) {
        failed += c->load.shared->clients[i].failed;
        wrong += c->load.shared->clients[i].wrong;
        read_back += c->load.shared->clients[i].read_back;
        if (first == 0)
            first = c->load.shared->clients[i].first_error;
    }
    report_row(&c->driver.report, "read_back", (double)read_back, "records");
    report_row(&c->driver.report, "errors", (double)failed, "operations");
    report_row(&c->driver.report, "wrong", (double)wrong, "records");
    if (failed > 0)
        driver_check(&c->driver, first, "at least one read or write failed; the first error was");
    if (wrong > 0)
        driver_fail(&c->driver, "%llu records differed from what was written",
                    (unsigned long long)wrong);
}

/* Prints each result that misses its limit, and returns how many do. */
static int check(const struct churn *c)
{
    static const struct {
        const char *row;
        double minimum, maximum;
    } bounds[] = {{"p99.ratio", 0, 5},
                  {"replace.loaded.rate", 0.15, INFINITY},
                  {"replace.rate", 0.7, INFINITY},
                  {"outage.seconds", 0, 10},
                  {"outage.sent.ratio", 0, 1.2},
                  {"verify.seconds", 0, 0.1}};

    int missed = 0;
    for (size_t i = 0; i < sizeof bounds / sizeof bounds[0]; i++) {
        double figure = report_ratio_or_value(&c->driver.report, bounds[i].row);
        if ((figure >= bounds[i].minimum && figure <= bounds[i].maximum) ||
            (isnan(figure) && c->options->rebuild_only))
            continue;

        bool high = figure > bounds[i].maximum;
        warnx("%s is %.3g, but should be at %s %.3g", bounds[i].row, figure,
              high ? "most" : "least", high ? bounds[i].maximum : bounds[i].minimum);
        missed++;
    }
    return missed;
}

/* --- The run ---------------------------------------------------------------------------------- */

static bool prepare(struct churn *c)
{
    static const char *const name = CHURN_COLLECTION;
    const struct options *o = c->options;
    struct driver *driver = &c->driver;
    /* Size the nodes for the worst case, in which each remaining node holds all records. */
    uint64_t records = o->records * NODES / REPLICAS;
    int error = values_init(&c->values, o->value, o->value, true, o->seed);
    if (!driver_check(driver, error, "cannot generate the test values") ||
        !driver_start(driver, (struct collections){.names = &name, .count = 1}, 4 * records,
                      records * o->value))
        return false;

    while (driver->local.layout.count < NODES + STANDBYS)
        if (local_cluster_add_standby(&driver->local) != 0)
            return driver_fail(driver, "cannot start the standby nodes");

    c->load = (struct churn_load){.driver = driver,
                                  .values = &c->values,
                                  .records = o->records,
                                  .rate = (double)o->rate,
                                  .reads = (double)o->reads / 100,
                                  .seed = o->seed,
                                  .clients = (size_t)o->clients};

    warnx("loading the records");
    return churn_load_start(&c->load) && driver_connect_admin(driver);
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

static bool run_changes(struct churn *c)
{
    if (!c->options->rebuild_only)
        measure_steady(c, STEADY_1);
    if (!measure_change(c, DRAIN, "drain"))
        return false;
    measure_steady(c, STEADY_2);
    if (!measure_change(c, REPLACE, "replace"))
        return false;
    if (c->options->rebuild_only)
        return true;
    measure_steady(c, STEADY_3);
    return outage(c);
}

static void run(struct churn *c)
{
    report_row_baseline(&c->driver.report, "put.rate", put_rate(c), "copies/s", 0);
    bool ok = run_changes(c);
    churn_load_stop(&c->load);
    report_latencies(c);
    if (ok && !interrupt_requested() && verify(c))
        (void)replace_unthrottled(c, put_rate(c));
    report_failures(c);
}

int churn_main(const struct args *args)
{
    struct options o = {.records = 200000,
                        .value = 300,
                        .rate = 2000,
                        .reads = 50,
                        .clients = 2,
                        .seconds = 10,
                        .outage = 60,
                        .seed = 1,
                        .rebuild_only = args_flag(args, "rebuild-only"),
                        .check = args_flag(args, "check")};
    struct churn c = {.options = &o};

    if (!driver_options_read(args, &c.driver.options) ||
        !args_number(args, "records", 1000, 100000000, &o.records) ||
        !args_size_within(args, "value", VALUE_MIN, 65536, &o.value) ||
        !args_number(args, "rate", 10, 1000000, &o.rate) ||
        !args_number(args, "reads", 0, 100, &o.reads) ||
        !args_number(args, "clients", 1, CHURN_CLIENTS_MAX, &o.clients) ||
        !options_seconds(args, "seconds", 1, 3600, &o.seconds) ||
        !options_seconds(args, "outage", 1, 3600, &o.outage) ||
        !args_size_within(args, "max-rate", 1000, 1ull << 40, &o.max_rate) ||
        !args_number(args, "seed", 0, UINT32_MAX, &o.seed))
        return 2;

    c.driver.options.local = NODES;
    if (!driver_init(&c.driver, "churn"))
        return 1;
    report_heading(&c.driver.report,
                   "Measuring the latency while nodes are drained, replaced and repaired");
    driver_describe(&c.driver);

    if (prepare(&c))
        run(&c);
    workers_stop(&c.load.workers);
    values_fini(&c.values);

    report_print(&c.driver.report);
    bool missed = o.check && driver_running(&c.driver) && check(&c) > 0;
    return driver_finish(&c.driver) != 0 || missed;
}
