/* national.c: an end-to-end benchmark with the population of a country. It measures the constants
 * of the sizing guide (node/doc/sizing.md).
 *
 * It loads the citizens with quorum writes. With --identities, it also loads identity files and
 * activation events, and one citizen in a hundred then changes address. It flushes the writes,
 * measures disk and memory use, and compares the replicas. Every record is read back and compared
 * with a regenerated copy, and the citizens are also read by a scan.
 *
 * Then it kills a local node, times its restart, and repeats the checks. The comparison shows that
 * the restarted node has every key and version, even if the other replicas serve some of the reads.
 *
 * The run ends after the first step that fails. */
#include "bench/scenarios/scenarios.h"

#include <errno.h>
#include <inttypes.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <uv.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>
#include <internal/base/quantities.h>
#include <internal/base/resources.h>

#include "bench/scenarios/population.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"

#define EID        COLLECTIONS_PREFIX "eid"
#define ACTIVATION COLLECTIONS_PREFIX "activation"

enum {
    EVENT_KEY = 16,
    REPLICAS = 3,
    /* Bytes per record on one replica: disk for the log, and memory for 1.5 times the index. */
    DISK_PER_RECORD = 200,
    MEMORY_PER_RECORD = 48,
    AUDIT_PER_RECORD = 110, /* bytes in the audit log, for one write and three reads */
    COLLECTIONS = 3,
    RECORD_BYTES = 400 /* slightly above the mean uncompressed size, including the key */
};
static const uint64_t DISK_PER_NODE = 256 << 20, MEMORY_PER_NODE = 384 << 20;
static const uint64_t DISK_RESERVE = 1 << 30; /* the default of kho-node's --reserve */

static const struct option_spec option_table[] = {
    {"citizens", "N",
     "Citizens to load, with one record each. Default for local nodes: 100000000."},
    {"identities", NULL,
     "Also load electronic identity files (bench.eid) and the events that activate them "
     "(bench.activation) in the proportions of Hà Nội, and update one citizen in a hundred."},
    {"seed", "N", "Seed of the generated records. Default: 1."},
    {"batch", "N", "Records per call. Default: 256."},
    {"inflight", "N", "Calls in flight. Default: 8."},
    DRIVER_CLUSTER_OPTIONS,
    {0},
};

const struct command national_command = {
    .words = "national",
    .arguments = "[OPTION...]",
    .summary = "Load and check 100 million citizens, then restart a killed node.",
    .details =
        "Loads synthetic records of a country's citizens (bench.population), reads every "
        "record back and verifies that all replicas agree. Then it kills a local node with "
        "SIGKILL, times its restart, and checks all records again. At the default size, "
        "each replica needs about 31 GB of disk and 5 GB of memory. If three local nodes do not "
        "fit on the disk and into three quarters of the memory, the run uses as many as fit."
        "\n\nRows for sizing a cluster:\n"
        "disk.per_record\tBytes of log per record on one node.\n"
        "memory.per_record\tBytes of index per record on one node. It needs at least "
        "1,000,000 citizens.\n"
        "load.rate\tRecords loaded per second.\n"
        "cpu.per_replica\tCPU time that one node uses to store a record.\n"
        "cpu.client\tCPU time that the client uses to generate and put it.\n"
        "restart.per_record\tTime until the killed node serves again, per record.",
    .examples = "kho-bench national --json national.json\n"
                "kho-bench national --citizens 5000000 --identities --local 1\n",
    .options = option_table,
};

static const char *const collection_names[COLLECTIONS] = {POPULATION, EID, ACTIVATION};

/* A count, size and checksum of records that does not depend on their order. */
struct tally {
    uint64_t records, bytes, sum;
};

struct national {
    struct population population;
    char *event_keys; /* the keys that kho_append() generated */
    bool identities;
    uint64_t eid_count, event_count; /* 0 without --identities */
    struct tally read, scanned;      /* the citizens returned by gets and by the scan */
    bool scan_done;
};

static struct national *national_of(void *population)
{
    return KHO_CONTAINER_OF(population, struct national, population);
}

static uint64_t record_count(const struct national *n)
{
    return n->population.census.citizens + n->eid_count + n->event_count;
}

/* --- The size of the cluster ------------------------------------------------------------------ */

/* Returns the memory that the nodes may use together. */
static uint64_t usable_memory_bytes(void)
{
    return resources_get()->memory_bytes / 4 * 3;
}

/* Returns the number of replicas that fit on this machine, or 0 after a message on stderr. */
static unsigned replicas_choose(const struct driver_options *options, uint64_t records,
                                uint64_t replicas)
{
    const char *parent = scratch_parent(options->dir);
    (void)mkdir(parent, 0777); /* If this fails, the next call reports why. */
    int64_t free_bytes = scratch_free_bytes(parent);
    if (free_bytes < 0)
        return 0;
    uint64_t disk = (uint64_t)free_bytes, memory = usable_memory_bytes();
    uint64_t node_disk = DISK_PER_NODE + records * DISK_PER_RECORD;
    if (options->audit)
        node_disk += records * AUDIT_PER_RECORD;
    disk -= kho_min(disk, DISK_RESERVE);
    uint64_t fitting = kho_min(disk / node_disk, memory / options->memory_bytes);
    if (fitting < replicas)
        warnx("this machine has room for %" PRIu64 " of %" PRIu64
              " replicas. Each needs %.1f GB of disk and %.1f GB of memory, and the nodes can use "
              "%.1f GB in %s and %.1f GB of memory. For more replicas, lower --citizens or change "
              "--dir.",
              fitting, replicas, (double)node_disk / 1e9, (double)options->memory_bytes / 1e9,
              (double)disk / 1e9, parent, (double)memory / 1e9);
    return (unsigned)kho_min(fitting, replicas);
}

/* --- Records --------------------------------------------------------------------------------- */

static void generate_move(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct national *n = national_of(owner);
    population_put_citizen(owner, citizen_nth_mover(&n->population.census, i), 1, item, at);
}

static void generate_eid(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct national *n = national_of(owner);
    population_generate_key(owner, i, item, at);
    item->value = *at;
    item->value_len = eid_record(&n->population.census, i, *at);
    *at += item->value_len;
}

static void generate_activation(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct national *n = national_of(owner);
    item->value = *at;
    item->value_len = activation_record(&n->population.census, i, *at);
    *at += item->value_len;
}

static void generate_key_activation(void *owner, uint64_t i, struct kho_item *item, char **at)
{
    struct national *n = national_of(owner);
    (void)at;
    item->key = n->event_keys + i * EVENT_KEY;
    item->key_len = EVENT_KEY;
}

static bool check_appended(void *owner, uint64_t i, const struct kho_result *result)
{
    struct national *n = national_of(owner);
    if (result->status != 0 || result->outcome != KHO_APPLIED || result->key_len != EVENT_KEY)
        return false;
    memcpy(n->event_keys + i * EVENT_KEY, result->key, EVENT_KEY);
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
    struct national *n = national_of(owner);
    unsigned revision = n->identities && citizen_moves(&n->population.census, i) ? 1 : 0;
    tally_add(&n->read, result);
    return population_check_equal(
        owner, result, citizen_record(&n->population.census, i, revision, n->population.expected));
}

static bool check_eid(void *owner, uint64_t i, const struct kho_result *result)
{
    struct national *n = national_of(owner);
    return population_check_equal(owner, result,
                                  eid_record(&n->population.census, i, n->population.expected));
}

static bool check_activation(void *owner, uint64_t i, const struct kho_result *result)
{
    struct national *n = national_of(owner);
    return population_check_equal(
        owner, result, activation_record(&n->population.census, i, n->population.expected));
}

/* --- Phases ---------------------------------------------------------------------------------- */

/* Runs the phases that have records, and returns their totals. */
static struct phase_figures phases_run(struct population *p, const struct phase_plan *plans,
                                       size_t count)
{
    struct phase_figures sum = {.seconds = 1e-9};
    for (size_t i = 0; i < count && driver_running(&p->driver); i++) {
        if (plans[i].total == 0)
            continue;
        const struct phase_figures *phase = population_measure(p, plans[i]);
        sum.records += phase->records;
        sum.seconds += phase->seconds;
        sum.cpu_nodes += phase->cpu_nodes;
        sum.cpu_client += phase->cpu_client;
    }
    return sum;
}

static void records_load(struct national *n)
{
    struct population *p = &n->population;
    struct report *report = &p->driver.report;
    const struct phase_plan plans[] = {
        {"load.population", POPULATION, kho_put, p->census.citizens,
         .generate = population_generate_citizen},
        {"load.eid", EID, kho_put, n->eid_count, .generate = generate_eid},
        {"load.activation", ACTIVATION, kho_append, n->event_count, generate_activation,
         .check = check_appended},
    };
    const struct phase_plan update = {"update.population", POPULATION, kho_put,
                                      n->identities ? p->census.updates : 0,
                                      .generate = generate_move};

    struct phase_figures load = phases_run(p, plans, KHO_COUNT_OF(plans));
    phases_run(p, &update, 1);
    if (!driver_running(&p->driver))
        return;

    uint64_t copies = load.records * kho_min(p->driver.local.node_count, REPLICAS);
    report_row(report, "load.seconds", load.seconds, "s");
    report_row(report, "load.rate", (double)load.records / load.seconds, "records/s");

    /* The CPU time per record covers only the load phases. */
    if (!isnan(load.cpu_nodes))
        report_row(report, "cpu.nodes", phase_per_record(load.cpu_nodes * 1e6, load.records),
                   "us/record");
    if (copies > 0)
        report_row(report, "cpu.per_replica", phase_per_record(load.cpu_nodes * 1e6, copies),
                   "us/record");
    report_row(report, "cpu.client", phase_per_record(load.cpu_client * 1e6, load.records),
               "us/record");

    population_flush(p);
    population_measure_space(p);
}

/* Compares the replicas, and reads every record back, for the first time or after the restart. */
static void records_check(struct national *n, bool again)
{
    struct population *p = &n->population;
    const char *name = again ? "restarted" : "readback";
    const struct phase_plan plans[] = {
        {again ? "restarted.population" : "readback.population", POPULATION, kho_get,
         p->census.citizens, population_generate_key, .check = check_citizen},
        {again ? "restarted.eid" : "readback.eid", EID, kho_get, n->eid_count,
         population_generate_key, .check = check_eid},
        {again ? "restarted.activation" : "readback.activation", ACTIVATION, kho_get,
         n->event_count, generate_key_activation, .check = check_activation},
    };
    population_verify(p, again ? "restarted.verify" : "verify", record_count(n));
    struct phase_figures read = phases_run(p, plans, KHO_COUNT_OF(plans));
    report_subrow(&p->driver.report, name, "rate", (double)read.records / read.seconds,
                  "records/s");
    report_subrow(&p->driver.report, name, "wrong", (double)p->wrong, "records");
    report_subrow(&p->driver.report, name, "missing", (double)p->missing, "records");
}

/* --- The scan -------------------------------------------------------------------------------- */

static void on_scanned(struct kho *client, int status, const struct kho_result *results,
                       size_t count, int done, void *arg)
{
    struct national *n = arg;
    for (size_t i = 0; i < count; i++)
        tally_add(&n->scanned, &results[i]);
    n->scan_done = done != 0;
    waited_status_cb(client, status, &n->population.waited);
}

static void scan_citizens(struct national *n)
{
    struct population *p = &n->population;
    struct kho_scan *scan = NULL;
    uint64_t began_ns = uv_hrtime();
    int error = kho_scan_open(p->connection->client, POPULATION, 0, &scan);
    for (uint64_t shown_s = 0; error == 0 && !n->scan_done && !interrupt_requested();) {
        char done[32], total[32];
        error = connection_await_or_abandon(
            p->connection, kho_scan_next(p->connection->client, scan, 0, on_scanned, n, NULL),
            &p->waited);

        uint64_t elapsed_s = (uv_hrtime() - began_ns) / 1000000000;
        if (elapsed_s > shown_s)
            fprintf(stderr, "%-18s %s of %s records%s\n", "scan",
                    format_thousands(done, (double)n->scanned.records),
                    format_thousands(total, (double)n->read.records),
                    n->scanned.records == 0 ? "; listing the indexes" : "");
        shown_s = elapsed_s;
    }

    if (error != -EINTR) /* An abandoned call still uses the scan. */
        kho_scan_close(p->connection->client, scan);
    double seconds = (double)(uv_hrtime() - began_ns) / 1e9;
    driver_check(&p->driver, error, "cannot scan " POPULATION);
    if (!n->scan_done)
        return;

    report_row(&p->driver.report, "scan.rate", (double)n->scanned.records / seconds, "records/s");
    report_row(&p->driver.report, "scan.bandwidth", (double)n->scanned.bytes / 1e6 / seconds,
               "MB/s");

    if (n->scanned.records != n->read.records || n->scanned.sum != n->read.sum)
        driver_fail(
            &p->driver,
            "the %llu records that the scan returned differ from the %llu records read by key",
            (unsigned long long)n->scanned.records, (unsigned long long)n->read.records);
}

/* --- The run --------------------------------------------------------------------------------- */

/* Kills and restarts the first node. It then opens a new client, because the old client would
 * reconnect to the node only after a delay. */
static void node_crash(struct population *p, uint64_t records)
{
    connection_release(p->connection);
    p->connection = NULL;
    fprintf(stderr, "killing node %s with SIGKILL, and waiting for its restart\n",
            p->driver.local.layout.nodes[0].name);
    int error = local_cluster_kill(&p->driver.local, 0);
    uint64_t began_ns = uv_hrtime();
    if (error != 0 || local_cluster_start(&p->driver.local, 0) != 0) {
        p->driver.failures++;
        return;
    }
    double elapsed_ns = (double)(uv_hrtime() - began_ns);
    report_row(&p->driver.report, "restart.seconds", elapsed_ns / 1e9, "s");
    report_row(&p->driver.report, "restart.per_record", phase_per_record(elapsed_ns, records),
               "ns/record");
    driver_connect(&p->driver, &p->connection);
}

/* Sizes the run, and gets its nodes and collections. Returns false after a failure. */
static bool prepare(struct national *n)
{
    struct population *p = &n->population;
    struct driver *driver = &p->driver;
    struct driver_options *options = &driver->options;
    char text[32];
    n->eid_count = n->identities ? p->census.eids : 0;
    n->event_count = n->identities ? p->census.activations_1 + p->census.activations_2 : 0;
    n->event_keys = calloc(n->event_count + 1, EVENT_KEY);

    uint64_t records = record_count(n);
    if (options->cluster == NULL && options->local <= REPLICAS) { /* each node holds every record */
        options->memory_bytes = (MEMORY_PER_NODE + records * MEMORY_PER_RECORD) / MIB * MIB;
        options->local = replicas_choose(options, records, options->local);
        report_row(&driver->report, "replicas", (double)options->local, "");
        driver->failures += options->local == 0;
    }

    report_heading(&driver->report,
                   "Measuring how fast %s records of citizens are loaded and checked",
                   format_thousands(text, (double)records));
    driver_describe(driver);

    const struct collections collections = {.names = collection_names,
                                            .count = n->identities ? COLLECTIONS : 1,
                                            .needs_all_nodes = true,
                                            .records = records,
                                            .bytes = records * RECORD_BYTES};
    return driver_check(driver, n->event_keys != NULL ? 0 : -ENOMEM, "cannot store the keys") &&
           driver_running(driver) && driver_start(driver, collections, records, 0) &&
           driver_connect(driver, &p->connection);
}

static void run(struct national *n)
{
    const struct driver *driver = &n->population.driver;
    records_load(n);
    if (driver_running(driver))
        records_check(n, false);
    if (driver_running(driver))
        scan_citizens(n);
    if (driver_running(driver) && driver->local.up)
        node_crash(&n->population, record_count(n));
    if (driver_running(driver) && driver->local.up)
        records_check(n, true);
}

int national_main(const struct args *args)
{
    static struct national n; /* Its histograms are too large for the stack. */
    struct population *p = &n.population;
    uint64_t citizens = 100000000;
    n.identities = args_flag(args, "identities");
    if (!population_options_read(p, args) ||
        !args_number(args, "citizens", 1, 120000000, &citizens))
        return 2;

    /* KHO_CLUSTER alone must not cause a running cluster to be loaded with the large default. */
    if (p->driver.options.cluster != NULL && !args_flag(args, "citizens")) {
        args_fail(
            args,
            "to load the running cluster at %s, give --citizens; for local nodes, give --local 3",
            p->driver.options.cluster);
        return 2;
    }

    if (!driver_init(&p->driver, "national"))
        return 1;
    report_row(&p->driver.report, "citizens", (double)citizens, "records");
    if (population_create(p, (double)citizens / HANOI_CITIZENS) && prepare(&n))
        run(&n);

    free(n.event_keys);
    return population_finish(p, "ok: every record was read back correctly, and all replicas agree");
}
