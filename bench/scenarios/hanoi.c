/* hanoi.c: an end-to-end benchmark with the population of a city.
 *
 * It starts three local nodes and loads citizens, identity files and activation events with quorum
 * writes. One citizen in a hundred then changes address. Every record is read back and compared
 * with a regenerated copy, and the citizens are also read by a scan. Finally it flushes the writes,
 * verifies all replicas and measures disk and memory use. The run fails if a record fails or
 * differs, or if replicas differ. */
#include "bench/scenarios/hanoi.h"

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

#include "bench/scenarios/population.h"
#include "bench/util/interrupt.h"
#include "bench/util/security.h"

#define EID        COLLECTIONS_PREFIX "eid"
#define ACTIVATION COLLECTIONS_PREFIX "activation"

enum {
    EVENT_KEY = 16,
    PHASES = 7,
    LOAD_PHASES = 3, /* the first three phases load records */
    LOCAL_NODES = 3,
    COLLECTIONS = 3,
    RECORD_BYTES = 400 /* slightly above the mean uncompressed size, including the key */
};

struct hanoi_options {
    double scale; /* 1 means 6,018,769 citizens and their related records */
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
    SECURE_OPTION(AT(security)),
    INSECURE_OPTION(AT(security)),
    AUDIT_OPTION(AT(security)),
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

/* A count, size and checksum of records that does not depend on their order. */
struct tally {
    uint64_t records, bytes, sum;
};

struct hanoi {
    const struct hanoi_options *options;
    struct population population;
    char *event_keys; /* the keys that kho_append() generated */
    uint64_t event_count;
    struct tally read, scanned; /* the citizens returned by gets and by the scan */
    bool scan_done;
};

static struct hanoi *hanoi_of(void *population)
{
    return KHO_CONTAINER_OF(population, struct hanoi, population);
}

static uint64_t record_count(const struct hanoi *h)
{
    return h->population.census.citizens + h->population.census.eids + h->event_count;
}

/* --- Records --------------------------------------------------------------------------------- */

static void generate_move(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = hanoi_of(owner);
    population_put_citizen(owner, citizen_nth_mover(&h->population.census, i), 1, item, at);
}

static void generate_eid(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = hanoi_of(owner);
    char *key = *at, *value = key + CITIZEN_NUMBER;
    citizen_number(&h->population.census, i, key);
    item->key = key;
    item->key_len = CITIZEN_NUMBER;
    item->value = value;
    item->value_len = eid_record(&h->population.census, i, value);
    *at = value + item->value_len;
}

static void generate_activation(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = hanoi_of(owner);
    item->value = *at;
    item->value_len = activation_record(&h->population.census, i, *at);
    *at += item->value_len;
}

static void generate_key_activation(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct hanoi *h = hanoi_of(owner);
    (void)at;
    item->key = h->event_keys + i * EVENT_KEY;
    item->key_len = EVENT_KEY;
}

static bool check_appended(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = hanoi_of(owner);
    if (!population_check_applied(owner, i, result) || result->key_len != EVENT_KEY)
        return false;
    memcpy(h->event_keys + i * EVENT_KEY, result->key, EVENT_KEY);
    return true;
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
    struct hanoi *h = hanoi_of(owner);
    unsigned revision = citizen_moves(&h->population.census, i) ? 1 : 0;
    tally_add(&h->read, result);
    return population_check_equal(
        owner, result, citizen_record(&h->population.census, i, revision, h->population.expected));
}

static bool check_eid(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = hanoi_of(owner);
    return population_check_equal(owner, result,
                                  eid_record(&h->population.census, i, h->population.expected));
}

static bool check_activation(void *owner, uint64_t i, const struct kho_result *result)
{
    struct hanoi *h = hanoi_of(owner);
    return population_check_equal(
        owner, result, activation_record(&h->population.census, i, h->population.expected));
}

/* --- Phases ---------------------------------------------------------------------------------- */

static void phases_run(struct hanoi *h)
{
    const struct census *c = &h->population.census;
    const struct phase_plan plans[PHASES] = {{.name = "load.population",
                                              .collection = POPULATION,
                                              .call = kho_put,
                                              .total = c->citizens,
                                              .generate = population_generate_citizen,
                                              .check = population_check_applied},
                                             {.name = "load.eid",
                                              .collection = EID,
                                              .call = kho_put,
                                              .total = c->eids,
                                              .generate = generate_eid,
                                              .check = population_check_applied},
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
                                              .check = population_check_applied},
                                             {.name = "readback.population",
                                              .collection = POPULATION,
                                              .call = kho_get,
                                              .total = c->citizens,
                                              .generate = population_generate_key,
                                              .check = check_citizen},
                                             {.name = "readback.eid",
                                              .collection = EID,
                                              .call = kho_get,
                                              .total = c->eids,
                                              .generate = population_generate_key,
                                              .check = check_eid},
                                             {.name = "readback.activation",
                                              .collection = ACTIVATION,
                                              .call = kho_get,
                                              .total = h->event_count,
                                              .generate = generate_key_activation,
                                              .check = check_activation}};
    for (size_t i = 0; i < PHASES && !interrupt_requested(); i++) {
        if (i == LOAD_PHASES + 1 && h->population.failures > 0)
            fprintf(stderr, "kho-bench: a write phase failed; reading the records back anyway\n");
        population_measure(&h->population, plans[i]);
    }
}

/* --- The scan -------------------------------------------------------------------------------- */

static void on_scanned(struct kho *client, int status, const struct kho_result *results,
                       size_t count, int done, void *arg)
{
    struct hanoi *h = arg;
    for (size_t i = 0; i < count; i++)
        tally_add(&h->scanned, &results[i]);
    h->scan_done = done != 0;
    connection_done(client, status, &h->population.connection);
}

static void scan_citizens(struct hanoi *h)
{
    struct population *p = &h->population;
    struct kho_scan *scan = NULL;
    uint64_t began_ns = uv_hrtime();
    int error = kho_scan_open(p->connection.client, POPULATION, 0, &scan);
    while (error == 0 && !h->scan_done && !interrupt_requested())
        error = connection_wait(&p->connection,
                                kho_scan_next(p->connection.client, scan, 0, on_scanned, h, NULL));
    kho_scan_close(p->connection.client, scan);
    double seconds = (double)(uv_hrtime() - began_ns) / 1e9;
    if (error != 0)
        population_fail(p, "cannot scan " POPULATION, error);
    if (!h->scan_done)
        return;
    report_row(&p->report, "scan.rate", (double)h->scanned.records / seconds, "records/s");
    report_row(&p->report, "scan.bandwidth", (double)h->scanned.bytes / 1e6 / seconds, "MB/s");
    if (h->scanned.records != h->read.records || h->scanned.sum != h->read.sum) {
        fprintf(stderr,
                "kho-bench: the %llu records that the scan returned differ from the %llu records "
                "read by key\n",
                (unsigned long long)h->scanned.records, (unsigned long long)h->read.records);
        p->failures++;
    }
}

/* --- Results ---------------------------------------------------------------------------------- */

/* Returns the totals of the phases in [from, to). */
static struct phase_figures sum_phases(const struct hanoi *h, size_t from, size_t to)
{
    struct phase_figures sum = {.name = ""};
    for (size_t i = from; i < to && i < h->population.phase_count; i++) {
        sum.records += h->population.phases[i].records;
        sum.seconds += h->population.phases[i].seconds;
        sum.cpu_nodes += h->population.phases[i].cpu_nodes;
        sum.cpu_client += h->population.phases[i].cpu_client;
    }
    return sum;
}

static void report_phases(struct hanoi *h)
{
    struct population *p = &h->population;
    struct phase_figures load = sum_phases(h, 0, LOAD_PHASES),
                         readback = sum_phases(h, LOAD_PHASES + 1, PHASES);
    population_report_phases(p);
    report_row(&p->report, "load.seconds", load.seconds, "s");
    report_row(&p->report, "load.rate",
               phase_per_record((double)load.records, 1) / (load.seconds + 1e-9), "records/s");
    report_row(&p->report, "readback.rate", (double)readback.records / (readback.seconds + 1e-9),
               "records/s");
    report_row(&p->report, "readback.wrong", (double)p->wrong, "records");
    report_row(&p->report, "readback.missing", (double)p->missing, "records");
    /* The CPU time per record covers only the load phases. */
    if (!isnan(load.cpu_nodes))
        report_row(&p->report, "cpu.nodes", phase_per_record(load.cpu_nodes * 1e6, load.records),
                   "us/record");
    report_row(&p->report, "cpu.client", phase_per_record(load.cpu_client * 1e6, load.records),
               "us/record");
}

/* --- The run --------------------------------------------------------------------------------- */

static void run_scenario(struct hanoi *h)
{
    struct population *p = &h->population;
    const struct security_options *security = &h->options->security;
    p->collections =
        (struct collections){.seeds = p->local.cluster,
                             .certs = security->secure ? p->local.admin_certs : security->certs,
                             .service = security->secure ? LOCAL_SERVICE : NULL,
                             .names = collection_names,
                             .count = COLLECTIONS,
                             .audit = security->audit,
                             .needs_all_nodes = true};
    if (h->options->cluster != NULL) {
        p->collections.seeds = h->options->cluster;
        p->collections.records = record_count(h);
        p->collections.bytes = record_count(h) * RECORD_BYTES;
    }
    if (collections_prepare(&p->collections) != 0) {
        p->failures++;
        return;
    }
    int error = connection_open(&p->connection, p->collections.seeds,
                                security->secure ? p->local.service_certs : security->certs, false);
    if (error != 0) {
        population_fail(p, p->collections.seeds, error);
        return;
    }
    phases_run(h);
    scan_citizens(h);
    if (interrupt_report()) {
        p->failures++;
        return;
    }
    report_phases(h);
    population_flush(p);
    population_verify(p, "verify", record_count(h));
    population_measure_space(p);
}

static int prepare(struct hanoi *h)
{
    struct population *p = &h->population;
    const struct hanoi_options *o = h->options;
    int error = census_init(&p->census, o->seed, o->scale);
    if (error == 0) {
        h->event_count = p->census.activations_1 + p->census.activations_2;
        h->event_keys = calloc(h->event_count, EVENT_KEY);
        p->phases = calloc(PHASES, sizeof *p->phases);
        error = h->event_keys == NULL || p->phases == NULL ? -ENOMEM : 0;
    }
    if (error != 0)
        population_fail(p, "cannot prepare the synthetic population", error);
    return error;
}

static int hanoi_run(const struct hanoi_options *options)
{
    struct hanoi h = {.options = options,
                      .population = {.batch = options->batch, .inflight = options->inflight}};
    struct population *p = &h.population;
    char memory[32], records[32];
    if (prepare(&h) != 0)
        goto out;
    report_init(&p->report, "hanoi");
    report_reserve_stdout(&p->report, options->json);
    report_heading(&p->report,
                   "Measuring how fast %s records of Hà Nội's citizens are loaded and checked",
                   format_thousands(records, (double)record_count(&h)));
    report_cluster(&p->report, options->cluster, options->local);
    security_report(&p->report, &options->security);
    putchar('\n');
    report_row(&p->report, "scale", options->scale, "");
    interrupt_catch();
    if (options->cluster == NULL &&
        (local_cluster_memory_share(memory, (unsigned)options->local, 1, record_count(&h), 0) ==
             NULL ||
         local_cluster_up(&p->local, options->dir, (unsigned)options->local, 1, memory,
                          &options->security) != 0))
        p->failures++;
    else
        run_scenario(&h);
    connection_close(&p->connection);
    if (options->cluster != NULL && collections_cleanup(&p->collections, options->keep) != 0)
        p->failures++;
    local_cluster_down(&p->local, options->keep);
    population_print(p);
    if (options->json != NULL && report_write(&p->report, p->failures == 0, options->json) != 0)
        p->failures++;
    printf("%s\n", p->failures == 0
                       ? "ok: every record was read back correctly, and all replicas agree"
                       : "failed: see the messages above");
    report_fini(&p->report);
out:
    census_fini(&p->census);
    free(h.event_keys);
    free(p->phases);
    return p->failures == 0 ? 0 : 1;
}

/* Chooses between local nodes and a running cluster. Returns 0, or -1 with a message in `error`. */
static int cluster_choose(struct hanoi_options *o, char *error, size_t error_size)
{
    if (o->cluster != NULL && o->local != 0)
        return args_fail(
            error, error_size,
            "--cluster uses a running cluster and --local starts a new one; use only one of them");
    if (o->cluster == NULL && o->local == 0 && o->dir == NULL && !o->security.secure &&
        !o->security.insecure)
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
    if (report_check_path("--json", options.json) != 0)
        return 1;
    return hanoi_run(&options);
}
