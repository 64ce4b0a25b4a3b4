/* population.c: the steps of the scenario national (see population.h). Every
 * record that is read is compared with a regenerated copy. */
#include "bench/scenarios/population.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "bench/util/interrupt.h"
#include "bench/util/proc_stats.h"
#include "client/tools/ops/cluster/node_conditions.h"

enum { LATENCIES = 3, MEMORY_ROW_RECORDS_MIN = 1000000, CLUSTER_STATS_MS = 2000 };

static const struct {
    double percent;
    const char *name;
} latencies[LATENCIES] = {{50, "p50"}, {99, "p99"}, {99.9, "p999"}};

bool population_options_read(struct population *p, const struct args *args)
{
    p->seed = 1;
    p->batch = 256;
    p->inflight = 8;
    return driver_options_read(args, &p->driver.options) &&
           args_number(args, "seed", 0, UINT64_MAX, &p->seed) &&
           args_number(args, "batch", 1, KHO_BATCH_MAX, &p->batch) &&
           args_number(args, "inflight", 1, 1024, &p->inflight);
}

bool population_create(struct population *p, double scale)
{
    return driver_check(&p->driver, census_init(&p->census, p->seed, scale),
                        "cannot prepare the synthetic population");
}

/* --- Records ---------------------------------------------------------------------------------- */

void population_generate_key(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    const struct population *p = owner;
    citizen_number(&p->census, i, *at);
    item->key = *at;
    item->key_len = CITIZEN_NUMBER;
    *at += CITIZEN_NUMBER;
}

void population_put_citizen(struct population *p, uint64_t i, unsigned revision,
                            struct kho_item *item, char **at)
{
    population_generate_key(p, i, item, at);
    item->value = *at;
    item->value_len = citizen_record(&p->census, i, revision, *at);
    *at += item->value_len;
}

void population_generate_citizen(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    population_put_citizen(owner, i, 0, item, at);
}

bool population_check_equal(struct population *p, const struct kho_result *result, size_t len)
{
    if (result->status != 0) {
        p->missing += result->status == KHO_ENOTFOUND;
        return false;
    }
    if (result->value_len == len && memcmp(result->value, p->expected, len) == 0)
        return true;
    p->wrong++;
    return false;
}

/* --- Steps ------------------------------------------------------------------------------------ */

static struct node_stats nodes_read(struct population *p)
{
    struct node_stats stats = {.complete = false};
    if (driver_connect_admin(&p->driver))
        driver_read_nodes(&p->driver, CLUSTER_STATS_MS, &stats);
    return stats;
}

static bool may_continue(void *owner)
{
    struct population *p = owner;
    return driver_watch_usage(&p->driver, p->connection);
}

const struct phase_figures *population_measure(struct population *p, struct phase_plan plan)
{
    KHO_ASSERT(p->phase_count < POPULATION_PHASES_MAX);
    struct phase_figures *f = &p->phases[p->phase_count++];
    struct node_stats before = nodes_read(p);
    uint64_t client_ns = clock_cpu_ns();
    plan.owner = p;
    plan.may_continue = may_continue;
    plan.record_max = CITIZEN_NUMBER + CITIZEN_RECORD_MAX;
    plan.batch = p->batch;
    plan.inflight = p->inflight;
    int error = phase_run(p->connection, &plan, f);
    f->cpu_client = (double)(clock_cpu_ns() - client_ns) / 1e9;
    struct node_stats after = nodes_read(p);
    f->cpu_nodes =
        node_stats_continue(&before, &after) ? (after.cpu_us - before.cpu_us) / 1e6 : NAN;
    driver_check(&p->driver, error, plan.name);
    p->driver.failures += f->failed > 0 || f->records != plan.total;
    return f;
}

void population_verify(struct population *p, const char *name, uint64_t records)
{
    if (!driver_connect_admin(&p->driver))
        return;

    struct kho_verify_result sum = {0};
    int error = 0;
    uint64_t began_ns = uv_hrtime();
    for (size_t i = 0; error == 0 && i < p->driver.collections.count; i++)
        error = connection_verify(p->driver.admin, p->driver.collections.names[i], &sum);
    if (!driver_check(&p->driver, error, "cannot verify the replicas") && error == -EINTR)
        return;

    double differing = sum.partitions_differing, found = (double)sum.records;
    double unreached = sum.partitions_unreached, damaged = sum.partitions_damaged;
    report_subrow(&p->driver.report, name, "differing", differing, "partitions");
    report_subrow(&p->driver.report, name, "unreached", unreached, "partitions");
    report_subrow(&p->driver.report, name, "damaged", damaged, "partitions");
    report_subrow(&p->driver.report, name, "records", found, "records");
    report_subrow(&p->driver.report, name, "seconds", (double)(uv_hrtime() - began_ns) / 1e9, "s");

    if (differing + unreached + damaged > 0 || found != (double)records)
        driver_fail(&p->driver,
                    "replica verification failed: %.0f records were written and %.0f were found; "
                    "%.0f partitions differ, %.0f are unreachable and %.0f are damaged",
                    (double)records, found, differing, unreached, damaged);
}

void population_flush(struct population *p)
{
    uint64_t began_ns = uv_hrtime();
    int error = connection_flush(p->connection);
    driver_check(&p->driver, error, "cannot flush the writes to all replicas");
    report_row(&p->driver.report, "flush.seconds", (double)(uv_hrtime() - began_ns) / 1e9, "s");
}

/* --- Results ---------------------------------------------------------------------------------- */

static void report_phase(struct population *p, const struct phase_figures *f)
{
    double seconds = f->seconds > 0 ? f->seconds : 1e-9;
    report_subrow(&p->driver.report, f->name, "records", (double)f->records, "records");
    report_subrow(&p->driver.report, f->name, "failed", (double)f->failed, "records");
    report_subrow(&p->driver.report, f->name, "rate", (double)f->records / seconds, "records/s");
    report_subrow(&p->driver.report, f->name, "bandwidth", (double)f->bytes / 1e6 / seconds,
                  "MB/s");
    for (size_t i = 0; i < LATENCIES; i++)
        report_subrow(&p->driver.report, f->name, latencies[i].name,
                      (double)histogram_percentile(&f->latency, latencies[i].percent) / 1e6, "ms");
    if (!isnan(f->cpu_nodes))
        report_subrow(&p->driver.report, f->name, "cpu.nodes",
                      phase_per_record(f->cpu_nodes * 1e6, f->records), "us/record");
    report_subrow(&p->driver.report, f->name, "cpu.client",
                  phase_per_record(f->cpu_client * 1e6, f->records), "us/record");
}

/* Reports the memory and disk space per record. The memory is only the index, because buffers and
 * cache have a fixed size. The disk space is the log in use, including overwritten versions. */
static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct population *p = arg;
    double index = 0, disk = 0, records = 0;
    for (size_t i = 0; i < count; i++) {
        double node_records = (double)node_stat(&nodes[i], STAT_records);
        double bytes = (double)node_stat(&nodes[i], STAT_segment_bytes);
        index += (double)node_stat(&nodes[i], STAT_index_bytes);
        disk += bytes;
        records += node_records;
        report_subrow(&p->driver.report, "disk.per_record", nodes[i].name,
                      node_records > 0 ? bytes / node_records : 0, "bytes");
    }
    if (records > 0)
        report_row(&p->driver.report, "disk.per_record", disk / records, "bytes");
    if (count > 0 && records / (double)count >= MEMORY_ROW_RECORDS_MIN)
        report_row(&p->driver.report, "memory.per_record", index / records, "bytes");
    waited_status_cb(client, status, &p->waited);
}

void population_measure_space(struct population *p)
{
    if (!driver_connect_admin(&p->driver))
        return;
    int error = connection_await_or_abandon(
        p->driver.admin, kho_status(p->driver.admin->client, CONNECTION_DEADLINE_MS, on_status, p),
        &p->waited);
    driver_check(&p->driver, error, "cannot read the status of the nodes");
    for (size_t i = 0; i < p->driver.local.node_count; i++) {
        struct process_usage usage;
        if (process_usage(local_cluster_pid(&p->driver.local, i), &usage) != 0)
            continue;
        report_subrow(&p->driver.report, "memory.rss", p->driver.local.layout.nodes[i].name,
                      (double)usage.rss_bytes / 1e6, "MB");
    }
}

static void print_phases(const struct population *p)
{
    char records[32], rate[32], failed[32];
    printf("%-20s %12s %10s %7s %8s %8s %8s %8s\n", "phase", "records", "records/s", "MB/s",
           "p50 ms", "p99 ms", "p99.9 ms", "failed");
    for (size_t i = 0; i < p->phase_count; i++) {
        const struct phase_figures *f = &p->phases[i];
        double seconds = f->seconds > 0 ? f->seconds : 1e-9;
        printf("%-20s %12s %10s %7.1f", f->name, format_thousands(records, (double)f->records),
               format_thousands(rate, (double)f->records / seconds),
               (double)f->bytes / 1e6 / seconds);
        for (size_t k = 0; k < LATENCIES; k++)
            printf(" %8.2f", (double)histogram_percentile(&f->latency, latencies[k].percent) / 1e6);
        printf(" %8s\n", format_thousands(failed, (double)f->failed));
    }
}

static void print_phase_cpu(const struct population *p)
{
    printf("\n%-20s %23s %25s\n", "phase", "node CPU, us/record", "client CPU, us/record");
    for (size_t i = 0; i < p->phase_count; i++) {
        const struct phase_figures *f = &p->phases[i];
        char nodes[32] = "unknown";
        if (!isnan(f->cpu_nodes))
            snprintf(nodes, sizeof nodes, "%.2f", phase_per_record(f->cpu_nodes * 1e6, f->records));
        printf("%-20s %23s %25.2f\n", f->name, nodes,
               phase_per_record(f->cpu_client * 1e6, f->records));
    }
    putchar('\n');
}

int population_finish(struct population *p, const char *success)
{
    connection_release(p->connection);
    census_fini(&p->census);
    if (p->phase_count > 0) {
        print_phases(p);
        print_phase_cpu(p);
        report_print(&p->driver.report);
    }
    /* Add these rows after report_print(), because the tables above have already shown them. */
    for (size_t i = 0; i < p->phase_count; i++)
        report_phase(p, &p->phases[i]);
    int code = driver_finish(&p->driver);
    puts(code == 0 ? success
         : interrupt_requested()
             ? "stopped: the figures above cover the work so far, and the checks are incomplete"
             : "failed: see the messages above");
    return code;
}
