/* hanoi.c: an end-to-end benchmark with the population of a city.
 *
 * It starts three local nodes and loads citizens, identity files and activation events with quorum
 * writes. One citizen in a hundred then changes address. Every record is read back and compared
 * with a regenerated copy, and the citizens are also read by a scan. Finally it flushes the writes,
 * verifies all replicas and measures disk and memory use. The run fails if a record fails or
 * differs, or if replicas differ. */
#include "bench/scenarios/hanoi.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include <base/hash.h>
#include <kho/admin.h>

#include "bench/cluster/collections.h"
#include "bench/cluster/connection.h"
#include "bench/cluster/local_cluster.h"
#include "bench/data/citizen.h"
#include "bench/scenarios/phase.h"
#include "bench/util/mode.h"
#include "bench/util/proc_stats.h"
#include "bench/util/report.h"
#include "bench/util/security.h"
#include "bench/util/signals.h"

#define POPULATION COLLECTIONS_PREFIX "population"
#define EID        COLLECTIONS_PREFIX "eid"
#define ACTIVATION COLLECTIONS_PREFIX "activation"

enum {
    EVENT_KEY = 16,
    PHASES = 7,
    LOAD_PHASES = 3, /* the first three phases load records */
    LATENCIES = 3,
    ADMIN_DEADLINE_MS = 120000,
    MEMORY_ROW_RECORDS_MIN = 1000000,
    LOCAL_NODES = 3,
    COLLECTIONS = 3,
    RECORD_BYTES = 400 /* slightly above the mean uncompressed size, including the key */
};

struct hanoi_options {
    double scale; /* 1 means 6,018,769 citizens and their related records */
    enum kho_mode mode;
    struct security_options security;
    uint64_t seed;
    uint64_t batch, inflight;
    uint64_t local;      /* number of local nodes */
    const char *dir;     /* the parent of the local nodes' directory, or NULL */
    const char *cluster; /* the addresses of a running cluster to use instead, or NULL */
    bool keep;        /* The collections, or the data of local nodes, are not removed at the end. */
    const char *json; /* path of the JSON report, or NULL */
};

#define AT(member) offsetof(struct hanoi_options, member)

static const struct arg option_table[] = {
    {"scale", "F", ARG_REAL, AT(scale), 1e-9, 20, .default_text = "0.01",
     .help = "Size of the population. 1 means 6,018,769 citizens, 4,026,354 identity files and "
             "543,906 activation events."},
    MODE_OPTION(AT(mode)),
    SECURE_OPTION(AT(security)),
    AUDIT_OPTION(AT(security)),
    ENCRYPT_OPTION(AT(security)),
    CERTS_OPTION(AT(security)),
    {"seed", "N", ARG_COUNT, AT(seed), 0, (double)UINT64_MAX, .default_text = "1",
     .help = "Seed of the generated records."},
    {"batch", "N", ARG_COUNT, AT(batch), 1, 65536, .default_text = "256",
     .help = "Records per call."},
    {"inflight", "N", ARG_COUNT, AT(inflight), 1, 1024, .default_text = "8",
     .help = "Calls in flight."},
    {"local", "N", ARG_COUNT, AT(local), 1, LOCAL_NODES_MAX,
     .help = "Number of local nodes to start (3 by default), even if KHO_CLUSTER is set."},
    {"dir", "DIR", ARG_TEXT, AT(dir),
     .help = "Parent of the local nodes' temporary directory. Default: $TMPDIR or /var/tmp."},
    {"cluster", "LIST", ARG_TEXT, AT(cluster),
     .help =
         "Load the running cluster at HOST:PORT,… instead of local nodes. Default: $KHO_CLUSTER, "
         "unless --local or another option for local nodes is given."},
    {"keep", NULL, ARG_FLAG, AT(keep),
     .help = "Do not delete the collections (with --cluster) or the local nodes' data at the end."},
    {"json", "FILE", ARG_TEXT, AT(json),
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {.name = NULL},
};

const struct args_command hanoi_command = {
    .name = "hanoi",
    .summary = "Loads synthetic records modelled on the population of Hà Nội: citizens (collection "
               "bench.population), their electronic identity files (bench.eid) and the events that "
               "activate those identities (bench.activation). Then it updates one citizen in a "
               "hundred, reads every record back and verifies that all replicas agree.",
    .options = option_table,
    .notes = "Examples\n"
             "  kho-bench hanoi --scale 0.1\n"
             "  kho-bench hanoi --scale 1 --json hanoi.json\n\n"
             "Exit codes: 0 success; 1 failed operation or incorrect data; 2 usage error.\n"};

static const char *const collection_names[COLLECTIONS] = {POPULATION, EID, ACTIVATION};

static const struct {
    double percent;
    const char *name;
} latencies[LATENCIES] = {{50, "p50"}, {99, "p99"}, {99.9, "p999"}};

/* A count, size and checksum of records that does not depend on their order. */
struct tally {
    uint64_t records, bytes, sum;
};

struct hanoi {
    const struct hanoi_options *options;
    struct census census;
    struct local_cluster local;
    struct collections collections;
    struct connection connection;
    struct report report;
    char *event_keys; /* the keys that kho_append() generated */
    uint64_t event_count;
    char expected[CITIZEN_RECORD_MAX];
    struct phase_figures *phases;
    size_t phase_count;
    uint64_t wrong, missing;
    struct tally read, scanned; /* the citizens returned by gets and by the scan */
    bool scan_done;
    struct kho_verify_result verified; /* the sums over all collections */
    int failures;
};

static volatile int interrupted;

static void on_signal(int number)
{
    interrupted = number;
}

static void report_error(struct hanoi *h, const char *what, int status)
{
    fprintf(stderr, "kho-bench: %s: %s\n", what, kho_strerror(status));
    h->failures++;
}

static uint64_t record_count(const struct hanoi *h)
{
    return h->census.citizens + h->census.eids + h->event_count;
}

/* --- Records --------------------------------------------------------------------------------- */

static void put_citizen(struct hanoi *h, uint64_t i, unsigned revision, struct kho_item *item,
                        char **at)
{
    char *key = *at, *value = key + CITIZEN_NUMBER;
    citizen_number(&h->census, i, key);
    item->key = key;
    item->key_len = CITIZEN_NUMBER;
    item->value = value;
    item->value_len = citizen_record(&h->census, i, revision, value);
    *at = value + item->value_len;
}

static void generate_citizen(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    put_citizen(owner, i, 0, item, at);
}

static void generate_move(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = owner;
    put_citizen(h, citizen_nth_mover(&h->census, i), 1, item, at);
}

static void generate_eid(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = owner;
    char *key = *at, *value = key + CITIZEN_NUMBER;
    citizen_number(&h->census, i, key);
    item->key = key;
    item->key_len = CITIZEN_NUMBER;
    item->value = value;
    item->value_len = eid_record(&h->census, i, value);
    *at = value + item->value_len;
}

static void generate_activation(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = owner;
    item->value = *at;
    item->value_len = activation_record(&h->census, i, *at);
    *at += item->value_len;
}

static void generate_key_citizen(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = owner;
    citizen_number(&h->census, i, *at);
    item->key = *at;
    item->key_len = CITIZEN_NUMBER;
    *at += CITIZEN_NUMBER;
}

static void generate_key_activation(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = owner;
    (void)at;
    item->key = h->event_keys + i * EVENT_KEY;
    item->key_len = EVENT_KEY;
}

static bool check_applied(void *owner, uint64_t i, const struct kho_result *result)
{
    (void)owner;
    (void)i;
    return result->status == 0 && result->outcome == KHO_APPLIED;
}

static bool check_appended(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = owner;
    if (!check_applied(owner, i, result) || result->key_len != EVENT_KEY)
        return false;
    memcpy(h->event_keys + i * EVENT_KEY, result->key, EVENT_KEY);
    return true;
}

/* Compares a result with the `len` bytes of h->expected. */
static bool check_equal(struct hanoi *h, const struct kho_result *result, size_t len)
{
    if (result->status != 0) {
        h->missing++;
        return false;
    }
    if (result->value_len == len && memcmp(result->value, h->expected, len) == 0)
        return true;
    h->wrong++;
    return false;
}

/* Adds a record to the tally. The checksum uses the record's content hash instead of its value,
 * because the library has verified that they match. */
static void tally_add(struct tally *tally, const struct kho_result *result)
{
    tally->records++;
    tally->bytes += result->value_len;
    tally->sum += XXH3_64bits_withSeed(result->hash, sizeof result->hash,
                                       XXH3_64bits(result->key, result->key_len));
}

static bool check_citizen(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = owner;
    unsigned revision = citizen_moves(&h->census, i) ? 1 : 0;
    tally_add(&h->read, result);
    return check_equal(h, result, citizen_record(&h->census, i, revision, h->expected));
}

static bool check_eid(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = owner;
    return check_equal(h, result, eid_record(&h->census, i, h->expected));
}

static bool check_activation(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = owner;
    return check_equal(h, result, activation_record(&h->census, i, h->expected));
}

/* --- Phases ---------------------------------------------------------------------------------- */

static double cpu_of_client(void)
{
    struct process_usage usage;
    return process_usage(getpid(), &usage) == 0 ? usage.cpu_seconds : 0;
}

static void measure_phase(struct hanoi *h, struct phase_plan plan)
{
    struct phase_figures *f = &h->phases[h->phase_count++];
    double nodes = local_cluster_usage(&h->local).cpu_seconds, client = cpu_of_client();
    plan.owner = h;
    plan.record_max = CITIZEN_NUMBER + CITIZEN_RECORD_MAX;
    plan.batch = h->options->batch;
    plan.inflight = h->options->inflight;
    int error = phase_run(h->connection.client, &h->connection.loop, &plan, &interrupted, f);
    f->cpu_nodes = local_cluster_usage(&h->local).cpu_seconds - nodes;
    f->cpu_client = cpu_of_client() - client;
    if (error == 0)
        error = f->call_error;
    if (error != 0)
        report_error(h, plan.name, error);
    h->failures += f->failed > 0 || f->records != plan.total;
}

static void phases_run(struct hanoi *h)
{
    const struct census *c = &h->census;
    const struct phase_plan plans[PHASES] = {{.name = "load.population",
                                              .collection = POPULATION,
                                              .call = kho_put,
                                              .total = c->citizens,
                                              .generate = generate_citizen,
                                              .check = check_applied},
                                             {.name = "load.eid",
                                              .collection = EID,
                                              .call = kho_put,
                                              .total = c->eids,
                                              .generate = generate_eid,
                                              .check = check_applied},
                                             {.name = "load.activation",
                                              .collection = ACTIVATION,
                                              .call = kho_append,
                                              .total = h->event_count,
                                              .generate = generate_activation,
                                              .check = check_appended},
                                             {.name = "update.population",
                                              .collection = POPULATION,
                                              .call = kho_put,
                                              .total = c->updates,
                                              .generate = generate_move,
                                              .check = check_applied},
                                             {.name = "readback.population",
                                              .collection = POPULATION,
                                              .call = kho_get,
                                              .total = c->citizens,
                                              .generate = generate_key_citizen,
                                              .check = check_citizen},
                                             {.name = "readback.eid",
                                              .collection = EID,
                                              .call = kho_get,
                                              .total = c->eids,
                                              .generate = generate_key_citizen,
                                              .check = check_eid},
                                             {.name = "readback.activation",
                                              .collection = ACTIVATION,
                                              .call = kho_get,
                                              .total = h->event_count,
                                              .generate = generate_key_activation,
                                              .check = check_activation}};
    for (size_t i = 0; i < PHASES && !interrupted; i++) {
        if (i == LOAD_PHASES + 1 && h->failures > 0)
            fprintf(stderr, "kho-bench: a write phase failed; reading the records back anyway\n");
        measure_phase(h, plans[i]);
    }
}

/* --- Waiting for single calls ---------------------------------------------------------------- */

static void on_scanned(struct kho *client, int status, const struct kho_result *results,
                       size_t count, int done, void *arg)
{
    struct hanoi *h = arg;
    for (size_t i = 0; i < count; i++)
        tally_add(&h->scanned, &results[i]);
    h->scan_done = done != 0;
    connection_done(client, status, &h->connection);
}

static void scan_citizens(struct hanoi *h)
{
    struct kho_scan *scan = NULL;
    uint64_t began_ns = uv_hrtime();
    int error = kho_scan_open(h->connection.client, POPULATION, 0, &scan);
    while (error == 0 && !h->scan_done && !interrupted)
        error = connection_wait(&h->connection,
                                kho_scan_next(h->connection.client, scan, 0, on_scanned, h, NULL));
    kho_scan_close(h->connection.client, scan);
    double seconds = (double)(uv_hrtime() - began_ns) / 1e9;
    if (error != 0)
        report_error(h, "cannot scan " POPULATION, error);
    if (!h->scan_done)
        return;
    report_row(&h->report, "scan.rate", (double)h->scanned.records / seconds, "records/s");
    report_row(&h->report, "scan.bandwidth", (double)h->scanned.bytes / 1e6 / seconds, "MB/s");
    if (h->scanned.records != h->read.records || h->scanned.sum != h->read.sum) {
        fprintf(stderr,
                "kho-bench: the %llu records that the scan returned differ from the %llu records "
                "read by key\n",
                (unsigned long long)h->scanned.records, (unsigned long long)h->read.records);
        h->failures++;
    }
}

static void on_verified(struct kho *client, int status, const struct kho_verify_result *results,
                        size_t count, void *arg)
{
    struct hanoi *h = arg;
    for (size_t i = 0; i < count; i++) {
        h->verified.partitions_differing += results[i].partitions_differing;
        h->verified.partitions_unreached += results[i].partitions_unreached;
        h->verified.partitions_damaged += results[i].partitions_damaged;
        h->verified.records += results[i].records;
    }
    connection_done(client, status, &h->connection);
}

/* Compares the replicas of the benchmark's own collections. The cluster may hold others. */
static void verify(struct hanoi *h)
{
    uint64_t began_ns = uv_hrtime();
    for (size_t i = 0; i < COLLECTIONS; i++) {
        int error =
            connection_wait(&h->connection, kho_verify(h->connection.client, collection_names[i],
                                                       ADMIN_DEADLINE_MS, on_verified, h));
        if (error != 0)
            report_error(h, "cannot verify the replicas", error);
    }
    double differing = h->verified.partitions_differing, records = (double)h->verified.records;
    double unreached = h->verified.partitions_unreached, damaged = h->verified.partitions_damaged;
    report_row(&h->report, "verify.differing", differing, "partitions");
    report_row(&h->report, "verify.unreached", unreached, "partitions");
    report_row(&h->report, "verify.damaged", damaged, "partitions");
    report_row(&h->report, "verify.records", records, "records");
    report_row(&h->report, "verify.seconds", (double)(uv_hrtime() - began_ns) / 1e9, "s");
    double stored = (double)record_count(h);
    if (differing + unreached + damaged > 0 || records != stored) {
        fprintf(stderr,
                "kho-bench: replica verification failed: %.0f records were written and %.0f were "
                "found; %.0f partitions differ, %.0f are unreachable and %.0f are damaged\n",
                stored, records, differing, unreached, damaged);
        h->failures++;
    }
}

static void flush(struct hanoi *h)
{
    uint64_t began_ns = uv_hrtime();
    int error = connection_wait(&h->connection, kho_flush(h->connection.client, ADMIN_DEADLINE_MS,
                                                          connection_done, &h->connection));
    if (error != 0)
        report_error(h, "cannot flush the writes to all replicas", error);
    report_row(&h->report, "flush.seconds", (double)(uv_hrtime() - began_ns) / 1e9, "s");
}

/* --- Results ---------------------------------------------------------------------------------- */

static void report_prefixed_row(struct hanoi *h, const char *phase, const char *what, double value,
                                const char *unit)
{
    char name[64];
    snprintf(name, sizeof name, "%s.%s", phase, what);
    report_row(&h->report, name, value, unit);
}

static double per_record(double sum, uint64_t count)
{
    return count > 0 ? sum / (double)count : 0;
}

static void report_phase(struct hanoi *h, const struct phase_figures *f)
{
    double seconds = f->seconds > 0 ? f->seconds : 1e-9;
    report_prefixed_row(h, f->name, "records", (double)f->records, "records");
    report_prefixed_row(h, f->name, "rate", (double)f->records / seconds, "records/s");
    report_prefixed_row(h, f->name, "bandwidth", (double)f->bytes / 1e6 / seconds, "MB/s");
    for (size_t i = 0; i < LATENCIES; i++)
        report_prefixed_row(h, f->name, latencies[i].name,
                            (double)histogram_percentile(&f->latency, latencies[i].percent) / 1e6,
                            "ms");
    if (h->local.up)
        report_prefixed_row(h, f->name, "cpu.nodes", per_record(f->cpu_nodes * 1e6, f->records),
                            "us/record");
    report_prefixed_row(h, f->name, "cpu.client", per_record(f->cpu_client * 1e6, f->records),
                        "us/record");
}

/* Returns the totals of the phases in [from, to). */
static struct phase_figures sum_phases(const struct hanoi *h, size_t from, size_t to)
{
    struct phase_figures sum = {.name = ""};
    for (size_t i = from; i < to && i < h->phase_count; i++) {
        sum.records += h->phases[i].records;
        sum.seconds += h->phases[i].seconds;
        sum.cpu_nodes += h->phases[i].cpu_nodes;
        sum.cpu_client += h->phases[i].cpu_client;
    }
    return sum;
}

static void report_phases(struct hanoi *h)
{
    struct phase_figures load = sum_phases(h, 0, LOAD_PHASES),
                         readback = sum_phases(h, LOAD_PHASES + 1, PHASES);
    for (size_t i = 0; i < h->phase_count; i++)
        report_phase(h, &h->phases[i]);
    report_row(&h->report, "load.seconds", load.seconds, "s");
    report_row(&h->report, "load.rate", per_record((double)load.records, 1) / (load.seconds + 1e-9),
               "records/s");
    report_row(&h->report, "readback.rate", (double)readback.records / (readback.seconds + 1e-9),
               "records/s");
    report_row(&h->report, "readback.wrong", (double)h->wrong, "records");
    report_row(&h->report, "readback.missing", (double)h->missing, "records");
    /* The CPU time per record covers only the load phases. */
    if (h->local.up)
        report_row(&h->report, "cpu.nodes", per_record(load.cpu_nodes * 1e6, load.records),
                   "us/record");
    report_row(&h->report, "cpu.client", per_record(load.cpu_client * 1e6, load.records),
               "us/record");
}

/* The memory per record counts only the index, because buffers and cache have a fixed size. The
 * disk space is the log in use, including overwritten versions. */
static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct hanoi *h = arg;
    double index = 0, disk = 0, records = 0;
    for (size_t i = 0; i < count; i++) {
        double node_records = (double)connection_stat(&nodes[i], "records");
        double bytes = (double)connection_stat(&nodes[i], "segment_bytes");
        char name[64];
        index += (double)connection_stat(&nodes[i], "index_bytes");
        disk += bytes;
        records += node_records;
        snprintf(name, sizeof name, "disk.per_record.%s", nodes[i].name);
        report_row(&h->report, name, node_records > 0 ? bytes / node_records : 0, "bytes");
    }
    if (records > 0)
        report_row(&h->report, "disk.per_record", disk / records, "bytes");
    if (count > 0 && records / (double)count >= MEMORY_ROW_RECORDS_MIN)
        report_row(&h->report, "memory.per_record", index / records, "bytes");
    connection_done(client, status, &h->connection);
}

static void measure_space(struct hanoi *h)
{
    int error = connection_wait(&h->connection,
                                kho_status(h->connection.client, ADMIN_DEADLINE_MS, on_status, h));
    if (error != 0)
        report_error(h, "cannot read the status of the nodes", error);
    for (size_t i = 0; i < h->local.node_count; i++) {
        struct process_usage usage;
        char name[96];
        if (process_usage(h->local.nodes[i].pid, &usage) != 0)
            continue;
        snprintf(name, sizeof name, "memory.rss.%s", h->local.nodes[i].name);
        report_row(&h->report, name, (double)usage.rss_bytes / 1e6, "MB");
    }
}

static void print_phases(const struct hanoi *h)
{
    char records[32], rate[32];
    printf("%-20s %12s %10s %7s %8s %8s %8s\n", "phase", "records", "records/s", "MB/s", "p50 ms",
           "p99 ms", "p99.9 ms");
    for (size_t i = 0; i < h->phase_count; i++) {
        const struct phase_figures *f = &h->phases[i];
        double seconds = f->seconds > 0 ? f->seconds : 1e-9;
        printf("%-20s %12s %10s %7.1f", f->name, format_thousands(records, (double)f->records),
               format_thousands(rate, (double)f->records / seconds),
               (double)f->bytes / 1e6 / seconds);
        for (size_t k = 0; k < LATENCIES; k++)
            printf(" %8.2f", (double)histogram_percentile(&f->latency, latencies[k].percent) / 1e6);
        putchar('\n');
    }
}

static void print_phase_cpu(const struct hanoi *h)
{
    printf("\n%-20s %23s %25s\n", "phase", "node CPU, us/record", "client CPU, us/record");
    for (size_t i = 0; i < h->phase_count; i++) {
        const struct phase_figures *f = &h->phases[i];
        printf("%-20s %23.2f %25.2f\n", f->name, per_record(f->cpu_nodes * 1e6, f->records),
               per_record(f->cpu_client * 1e6, f->records));
    }
    putchar('\n');
}

/* Prints the rows that belong to no phase. */
static void print_rows(const struct hanoi *h)
{
    size_t i;
    json_t *r;
    json_array_foreach (h->report.rows, i, r) {
        const char *name = json_string_value(json_object_get(r, "name"));
        double value = json_number_value(json_object_get(r, "value"));
        char text[32];
        bool of_phase = false;
        for (size_t k = 0; k < h->phase_count; k++)
            of_phase |= strncmp(name, h->phases[k].name, strlen(h->phases[k].name)) == 0;
        if (of_phase)
            continue;
        if (value >= 1000 || value == (double)(int)value)
            format_thousands(text, value);
        else
            snprintf(text, sizeof text, "%.3f", value);
        printf("%-20s %12s %s\n", name, text, json_string_value(json_object_get(r, "unit")));
    }
}

/* --- The run --------------------------------------------------------------------------------- */

static void run_scenario(struct hanoi *h)
{
    const struct security_options *security = &h->options->security;
    h->collections =
        (struct collections){.seeds = h->local.cluster,
                             .certs = security->secure ? h->local.admin_certs : security->certs,
                             .service = security->secure ? LOCAL_SERVICE : NULL,
                             .names = collection_names,
                             .count = COLLECTIONS,
                             .mode = h->options->mode,
                             .audit = security->audit};
    if (h->options->cluster != NULL) {
        h->collections.seeds = h->options->cluster;
        h->collections.records = record_count(h);
        h->collections.bytes = record_count(h) * RECORD_BYTES;
    }
    if (collections_prepare(&h->collections) != 0) {
        h->failures++;
        return;
    }
    int error = connection_open(&h->connection, h->collections.seeds,
                                security->secure ? h->local.service_certs : security->certs, false);
    if (error != 0) {
        report_error(h, h->collections.seeds, error);
        return;
    }
    phases_run(h);
    scan_citizens(h);
    if (interrupted) {
        fprintf(stderr, "kho-bench: stopped by signal %d\n", interrupted);
        h->failures++;
        return;
    }
    report_phases(h);
    flush(h);
    if (security->secure) { /* A service may not read the nodes' statistics. */
        connection_close(&h->connection);
        error = connection_open(&h->connection, h->collections.seeds, h->collections.certs, false);
    }
    if (error != 0) {
        report_error(h, h->collections.seeds, error);
        return;
    }
    verify(h);
    measure_space(h);
}

static int prepare(struct hanoi *h)
{
    const struct hanoi_options *o = h->options;
    int error = census_init(&h->census, o->seed, o->scale);
    if (error == 0) {
        h->event_count = h->census.activations_1 + h->census.activations_2;
        h->event_keys = calloc(h->event_count, EVENT_KEY);
        h->phases = calloc(PHASES, sizeof *h->phases);
        error = h->event_keys == NULL || h->phases == NULL ? -ENOMEM : 0;
    }
    if (error != 0)
        report_error(h, "cannot prepare the synthetic population", error);
    return error;
}

static int hanoi_run(const struct hanoi_options *options)
{
    struct hanoi h = {.options = options};
    char memory[32], records[32];
    if (prepare(&h) != 0)
        goto out;
    report_init(&h.report, "hanoi");
    report_reserve_stdout(&h.report, options->json);
    report_heading(&h.report,
                   "Measuring how fast %s records of Hà Nội's citizens are loaded and checked",
                   format_thousands(records, (double)record_count(&h)));
    report_cluster(&h.report, options->cluster, options->local);
    mode_report(&h.report, options->mode);
    security_report(&h.report, &options->security);
    putchar('\n');
    report_row(&h.report, "scale", options->scale, "");
    signals_catch(on_signal);
    if (options->cluster == NULL &&
        (local_cluster_memory_share(memory, (unsigned)options->local, 1, record_count(&h), 0) ==
             NULL ||
         local_cluster_up(&h.local, options->dir, (unsigned)options->local, 1, memory,
                          &options->security) != 0))
        h.failures++;
    else
        run_scenario(&h);
    connection_close(&h.connection);
    if (options->cluster != NULL && collections_cleanup(&h.collections, options->keep) != 0)
        h.failures++;
    local_cluster_down(&h.local, options->keep);
    if (h.phase_count > 0) {
        print_phases(&h);
        print_phase_cpu(&h);
        print_rows(&h);
    }
    if (options->json != NULL && report_write(&h.report, h.failures == 0, options->json) != 0)
        h.failures++;
    printf("%s\n", h.failures == 0
                       ? "ok: every record was read back correctly, and all replicas agree"
                       : "failed: see the messages above");
    report_fini(&h.report);
out:
    census_fini(&h.census);
    free(h.event_keys);
    free(h.phases);
    return h.failures == 0 ? 0 : 1;
}

/* Chooses between local nodes and a running cluster. Returns 0, or -1 with a message in `error`. */
static int cluster_choose(struct hanoi_options *o, char *error, size_t error_size)
{
    if (o->cluster != NULL && o->local != 0)
        return args_fail(
            error, error_size,
            "--cluster uses a running cluster and --local starts a new one; use only one of them");
    if (o->cluster == NULL && o->local == 0 && o->dir == NULL && !o->security.secure &&
        !o->security.encrypt)
        o->cluster = args_environment("KHO_CLUSTER");
    if (o->local == 0)
        o->local = LOCAL_NODES;
    return security_check(&o->security, o->cluster, error, error_size);
}

int hanoi_main(int argc, char **argv)
{
    char error[ARGS_ERROR_MAX];
    struct hanoi_options options = {.dir = NULL};
    if (args_parse(&hanoi_command, argc - 1, argv + 1, &options, error, sizeof error) != 0 ||
        cluster_choose(&options, error, sizeof error) != 0)
        return args_usage_error(&hanoi_command, error);
    return hanoi_run(&options);
}
