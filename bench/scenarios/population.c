/* population.c: the steps of the scenarios that use synthetic citizens (see population.h). Every
 * record that is read is compared with a regenerated copy. */
#include "bench/scenarios/population.h"

#include <math.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "bench/cluster/node_stats.h"

enum {
    LATENCIES = 3,
    MEMORY_ROW_RECORDS_MIN = 1000000,
    LOCAL_STATS_MS = 30000,
    CLUSTER_STATS_MS = 2000
};

static const struct {
    double percent;
    const char *name;
} latencies[LATENCIES] = {{50, "p50"}, {99, "p99"}, {99.9, "p999"}};

void population_fail(struct population *p, const char *what, int status)
{
    fprintf(stderr, "kho-bench: %s: %s\n", what, kho_strerror(status));
    p->failures++;
}

static void report_prefixed_row(struct population *p, const char *phase, const char *what,
                                double value, const char *unit)
{
    char name[64];
    snprintf(name, sizeof name, "%s.%s", phase, what);
    report_row(&p->report, name, value, unit);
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

bool population_check_applied(void *owner, uint64_t i, const struct kho_result *result)
{
    (void)owner;
    (void)i;
    return result->status == 0 && result->outcome == KHO_APPLIED;
}

bool population_check_equal(struct population *p, const struct kho_result *result, size_t len)
{
    if (result->status != 0) {
        p->missing++;
        return false;
    }
    if (result->value_len == len && memcmp(result->value, p->expected, len) == 0)
        return true;
    p->wrong++;
    return false;
}

/* --- Steps ------------------------------------------------------------------------------------ */

static double cpu_of_client(void)
{
    struct process_usage usage;
    return process_usage(getpid(), &usage) == 0 ? usage.cpu_seconds : 0;
}

/* Reads the nodes' CPU time. For local nodes it asks the operating system, because the client may
 * have the role `service`, which is not allowed to read the statistics. */
static struct node_stats cpu_of_nodes(struct population *p)
{
    struct node_stats stats = {.complete = true};
    if (p->local.up)
        stats.cpu_us = local_cluster_usage(&p->local).cpu_seconds * 1e6;
    else
        (void)node_stats_read(&p->connection, CLUSTER_STATS_MS, &stats);
    return stats;
}

void population_measure(struct population *p, struct phase_plan plan)
{
    struct phase_figures *f = &p->phases[p->phase_count++];
    struct node_stats before = cpu_of_nodes(p);
    double client = cpu_of_client();
    plan.owner = p;
    plan.record_max = CITIZEN_NUMBER + CITIZEN_RECORD_MAX;
    plan.batch = p->batch;
    plan.inflight = p->inflight;
    int error = phase_run(p->connection.client, &p->connection.loop, &plan, f);
    f->cpu_client = cpu_of_client() - client;
    struct node_stats after = cpu_of_nodes(p);
    f->cpu_nodes =
        node_stats_continue(&before, &after) ? (after.cpu_us - before.cpu_us) / 1e6 : NAN;
    if (error == 0)
        error = f->call_error;
    if (error != 0)
        population_fail(p, plan.name, error);
    p->failures += f->failed > 0 || f->records != plan.total;
}

struct verify_call {
    struct connection *connection;
    struct kho_verify_result sum; /* over all collections */
};

static void on_verified(struct kho *client, int status, const struct kho_verify_result *results,
                        size_t count, void *arg)
{
    struct verify_call *call = arg;
    for (size_t i = 0; i < count; i++) {
        call->sum.partitions_differing += results[i].partitions_differing;
        call->sum.partitions_unreached += results[i].partitions_unreached;
        call->sum.partitions_damaged += results[i].partitions_damaged;
        call->sum.records += results[i].records;
    }
    connection_done(client, status, call->connection);
}

static int admin_open(struct population *p)
{
    return connection_open(&p->admin, p->collections.seeds, p->collections.certs, false);
}

void population_verify(struct population *p, const char *name, uint64_t records)
{
    struct verify_call call = {.connection = &p->admin};
    int error = admin_open(p);
    uint64_t began_ns = uv_hrtime();
    for (size_t i = 0; error == 0 && i < p->collections.count; i++)
        error = connection_wait(&p->admin, kho_verify(p->admin.client, p->collections.names[i],
                                                      CONNECTION_DEADLINE_MS, on_verified, &call));
    connection_close(&p->admin);
    if (error != 0)
        population_fail(p, "cannot verify the replicas", error);
    double differing = call.sum.partitions_differing, found = (double)call.sum.records;
    double unreached = call.sum.partitions_unreached, damaged = call.sum.partitions_damaged;
    report_prefixed_row(p, name, "differing", differing, "partitions");
    report_prefixed_row(p, name, "unreached", unreached, "partitions");
    report_prefixed_row(p, name, "damaged", damaged, "partitions");
    report_prefixed_row(p, name, "records", found, "records");
    report_prefixed_row(p, name, "seconds", (double)(uv_hrtime() - began_ns) / 1e9, "s");
    if (differing + unreached + damaged > 0 || found != (double)records) {
        fprintf(stderr,
                "kho-bench: replica verification failed: %.0f records were written and %.0f were "
                "found; %.0f partitions differ, %.0f are unreachable and %.0f are damaged\n",
                (double)records, found, differing, unreached, damaged);
        p->failures++;
    }
}

void population_flush(struct population *p)
{
    uint64_t began_ns = uv_hrtime();
    struct node_stats stats;
    /* The flush would wait a minute for a dead node, and then fail without naming it. */
    if (p->local.up && admin_open(p) == 0 &&
        node_stats_read(&p->admin, LOCAL_STATS_MS, &stats) == 0)
        p->failures += node_stats_report_failed(&stats, NODE_STATS_LOCAL_REMEDY);
    connection_close(&p->admin);
    int error =
        connection_wait(&p->connection, kho_flush(p->connection.client, CONNECTION_DEADLINE_MS,
                                                  connection_done, &p->connection));
    if (error != 0)
        population_fail(p, "cannot flush the writes to all replicas", error);
    report_row(&p->report, "flush.seconds", (double)(uv_hrtime() - began_ns) / 1e9, "s");
}

/* --- Results ---------------------------------------------------------------------------------- */

static void report_phase(struct population *p, const struct phase_figures *f)
{
    double seconds = f->seconds > 0 ? f->seconds : 1e-9;
    report_prefixed_row(p, f->name, "records", (double)f->records, "records");
    report_prefixed_row(p, f->name, "rate", (double)f->records / seconds, "records/s");
    report_prefixed_row(p, f->name, "bandwidth", (double)f->bytes / 1e6 / seconds, "MB/s");
    for (size_t i = 0; i < LATENCIES; i++)
        report_prefixed_row(p, f->name, latencies[i].name,
                            (double)histogram_percentile(&f->latency, latencies[i].percent) / 1e6,
                            "ms");
    if (!isnan(f->cpu_nodes))
        report_prefixed_row(p, f->name, "cpu.nodes",
                            phase_per_record(f->cpu_nodes * 1e6, f->records), "us/record");
    report_prefixed_row(p, f->name, "cpu.client", phase_per_record(f->cpu_client * 1e6, f->records),
                        "us/record");
}

void population_report_phases(struct population *p)
{
    for (size_t i = 0; i < p->phase_count; i++)
        report_phase(p, &p->phases[i]);
}

/* The memory per record counts only the index, because buffers and cache have a fixed size. The
 * disk space is the log in use, including overwritten versions. */
static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct population *p = arg;
    double index = 0, disk = 0, records = 0;
    for (size_t i = 0; i < count; i++) {
        double node_records = (double)connection_stat(&nodes[i], "records");
        double bytes = (double)connection_stat(&nodes[i], "segment_bytes");
        char name[64];
        index += (double)connection_stat(&nodes[i], "index_bytes");
        disk += bytes;
        records += node_records;
        snprintf(name, sizeof name, "disk.per_record.%s", nodes[i].name);
        report_row(&p->report, name, node_records > 0 ? bytes / node_records : 0, "bytes");
    }
    if (records > 0)
        report_row(&p->report, "disk.per_record", disk / records, "bytes");
    if (count > 0 && records / (double)count >= MEMORY_ROW_RECORDS_MIN)
        report_row(&p->report, "memory.per_record", index / records, "bytes");
    connection_done(client, status, &p->admin);
}

void population_measure_space(struct population *p)
{
    int error = admin_open(p);
    if (error == 0)
        error = connection_wait(&p->admin,
                                kho_status(p->admin.client, CONNECTION_DEADLINE_MS, on_status, p));
    connection_close(&p->admin);
    if (error != 0)
        population_fail(p, "cannot read the status of the nodes", error);
    for (size_t i = 0; i < p->local.node_count; i++) {
        struct process_usage usage;
        char name[96];
        if (process_usage(p->local.nodes[i].pid, &usage) != 0)
            continue;
        snprintf(name, sizeof name, "memory.rss.%s", p->local.nodes[i].name);
        report_row(&p->report, name, (double)usage.rss_bytes / 1e6, "MB");
    }
}

static void print_phases(const struct population *p)
{
    char records[32], rate[32];
    printf("%-20s %12s %10s %7s %8s %8s %8s\n", "phase", "records", "records/s", "MB/s", "p50 ms",
           "p99 ms", "p99.9 ms");
    for (size_t i = 0; i < p->phase_count; i++) {
        const struct phase_figures *f = &p->phases[i];
        double seconds = f->seconds > 0 ? f->seconds : 1e-9;
        printf("%-20s %12s %10s %7.1f", f->name, format_thousands(records, (double)f->records),
               format_thousands(rate, (double)f->records / seconds),
               (double)f->bytes / 1e6 / seconds);
        for (size_t k = 0; k < LATENCIES; k++)
            printf(" %8.2f", (double)histogram_percentile(&f->latency, latencies[k].percent) / 1e6);
        putchar('\n');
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

/* Prints the rows that belong to no phase. */
static void print_rows(const struct population *p)
{
    size_t i;
    json_t *r;
    json_array_foreach (p->report.rows, i, r) {
        const char *name = json_string_value(json_object_get(r, "name"));
        double value = json_number_value(json_object_get(r, "value"));
        char text[32];
        bool of_phase = false;
        for (size_t k = 0; k < p->phase_count; k++)
            of_phase |= strncmp(name, p->phases[k].name, strlen(p->phases[k].name)) == 0;
        if (of_phase)
            continue;
        if (value >= 1000 || value == (double)(int)value)
            format_thousands(text, value);
        else
            snprintf(text, sizeof text, "%.3f", value);
        printf("%-26s %12s %s\n", name, text, json_string_value(json_object_get(r, "unit")));
    }
}

void population_print(const struct population *p)
{
    if (p->phase_count == 0)
        return;
    print_phases(p);
    print_phase_cpu(p);
    print_rows(p);
}
