/* hanoi.c: an end-to-end benchmark with the population of a city.
 *
 * It starts three local nodes and loads citizens, identity files and activation events with quorum
 * writes. One citizen in a hundred then changes address. Every record is read back and compared
 * with a regenerated copy, and the citizens are also read by a scan. Finally it flushes the writes,
 * verifies all replicas and measures disk and memory use. The run fails if a record fails or
 * differs, or if replicas differ. */
#include "bench/scenarios/scenarios.h"

#include <errno.h>
#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include <internal/base/base.h>
#include <internal/base/hash.h>

#include "bench/scenarios/population.h"
#include "bench/util/interrupt.h"
#include "bench/util/message.h"

#define EID        COLLECTIONS_PREFIX "eid"
#define ACTIVATION COLLECTIONS_PREFIX "activation"

enum {
    EVENT_KEY = 16,
    PHASES = 7,
    LOAD_PHASES = 3, /* the first three phases load records */
    COLLECTIONS = 3,
    RECORD_BYTES = 400 /* slightly above the mean uncompressed size, including the key */
};

static const struct option_spec option_table[] = {
    {"scale", "F",
     "Size of the population. 1 means 6,018,769 citizens, 4,026,354 identity files and 543,906 "
     "activation events. Default: 0.01."},
    POPULATION_OPTIONS,
    DRIVER_CLUSTER_OPTIONS,
    {0},
};

const struct command hanoi_command = {
    .words = "hanoi",
    .arguments = "[OPTION...]",
    .summary = "Load synthetic records of Hà Nội's citizens and check them all.",
    .details = "Loads synthetic records modelled on the population of Hà Nội: citizens (collection "
               "bench.population), their electronic identity files (bench.eid) and the events that "
               "activate those identities (bench.activation). Then it updates one citizen in a "
               "hundred, reads every record back and verifies that all replicas agree.",
    .examples = "kho-bench hanoi --scale 0.1\n"
                "kho-bench hanoi --scale 1 --json hanoi.json\n",
    .options = option_table,
};

static const char *const collection_names[COLLECTIONS] = {POPULATION, EID, ACTIVATION};

/* A count, size and checksum of records that does not depend on their order. */
struct tally {
    uint64_t records, bytes, sum;
};

struct hanoi {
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
    population_generate_key(owner, i, item, at);
    item->value = *at;
    item->value_len = eid_record(&h->population.census, i, *at);
    *at += item->value_len;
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
    if (result->status != 0 || result->outcome != KHO_APPLIED || result->key_len != EVENT_KEY)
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
    const uint64_t events = h->event_count;
    const struct phase_plan plans[PHASES] = {
        {"load.population", POPULATION, kho_put, c->citizens, population_generate_citizen,
         .check = NULL},
        {"load.eid", EID, kho_put, c->eids, generate_eid, .check = NULL},
        {"load.activation", ACTIVATION, kho_append, events, generate_activation,
         .check = check_appended},
        {"update.population", POPULATION, kho_put, c->updates, generate_move, .check = NULL},
        {"readback.population", POPULATION, kho_get, c->citizens, population_generate_key,
         .check = check_citizen},
        {"readback.eid", EID, kho_get, c->eids, population_generate_key, .check = check_eid},
        {"readback.activation", ACTIVATION, kho_get, events, generate_key_activation,
         .check = check_activation},
    };
    for (size_t i = 0; i < PHASES && !interrupt_requested(); i++) {
        if (i == LOAD_PHASES + 1 && h->population.driver.failures > 0)
            warnx("a step has failed; reading the records back anyway");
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
    waited_status_cb(client, status, &h->population.waited);
}

static void scan_citizens(struct hanoi *h)
{
    struct population *p = &h->population;
    struct kho_scan *scan = NULL;
    uint64_t began_ns = uv_hrtime();
    int error = kho_scan_open(p->connection->client, POPULATION, 0, &scan);
    while (error == 0 && !h->scan_done && !interrupt_requested())
        error = connection_await(p->connection,
                                 kho_scan_next(p->connection->client, scan, 0, on_scanned, h, NULL),
                                 &p->waited);
    kho_scan_close(p->connection->client, scan);
    double seconds = (double)(uv_hrtime() - began_ns) / 1e9;
    driver_check(&p->driver, error, "cannot scan " POPULATION);
    if (!h->scan_done)
        return;
    report_row(&p->driver.report, "scan.rate", (double)h->scanned.records / seconds, "records/s");
    report_row(&p->driver.report, "scan.bandwidth", (double)h->scanned.bytes / 1e6 / seconds,
               "MB/s");
    if (h->scanned.records != h->read.records || h->scanned.sum != h->read.sum)
        driver_fail(
            &p->driver,
            "the %llu records that the scan returned differ from the %llu records read by key",
            (unsigned long long)h->scanned.records, (unsigned long long)h->read.records);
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
    report_row(&p->driver.report, "load.seconds", load.seconds, "s");
    report_row(&p->driver.report, "load.rate", (double)load.records / (load.seconds + 1e-9),
               "records/s");
    report_row(&p->driver.report, "readback.rate",
               (double)readback.records / (readback.seconds + 1e-9), "records/s");
    report_row(&p->driver.report, "readback.wrong", (double)p->wrong, "records");
    report_row(&p->driver.report, "readback.missing", (double)p->missing, "records");
    /* The CPU time per record covers only the load phases. */
    if (!isnan(load.cpu_nodes))
        report_row(&p->driver.report, "cpu.nodes",
                   phase_per_record(load.cpu_nodes * 1e6, load.records), "us/record");
    report_row(&p->driver.report, "cpu.client",
               phase_per_record(load.cpu_client * 1e6, load.records), "us/record");
}

/* --- The run --------------------------------------------------------------------------------- */

static void run(struct hanoi *h)
{
    struct population *p = &h->population;
    char records[32];
    h->event_count = p->census.activations_1 + p->census.activations_2;
    h->event_keys = calloc(h->event_count, EVENT_KEY);
    report_heading(&p->driver.report,
                   "Measuring how fast %s records of Hà Nội's citizens are loaded and checked",
                   format_thousands(records, (double)record_count(h)));
    driver_describe(&p->driver);
    const struct collections collections = {.names = collection_names,
                                            .count = COLLECTIONS,
                                            .needs_all_nodes = true,
                                            .records = record_count(h),
                                            .bytes = record_count(h) * RECORD_BYTES};
    if (!driver_check(&p->driver, h->event_keys != NULL ? 0 : -ENOMEM, "cannot store the keys") ||
        !driver_start(&p->driver, collections, record_count(h), 0) ||
        !driver_connect(&p->driver, &p->connection))
        return;
    phases_run(h);
    scan_citizens(h);
    if (interrupt_requested())
        return;
    report_phases(h);
    population_flush(p);
    population_verify(p, "verify", record_count(h));
    population_measure_space(p);
}

int hanoi_main(const struct args *args)
{
    static struct hanoi h; /* Its histograms are too large for the stack. */
    struct population *p = &h.population;
    double scale = 0.01;
    if (!population_options_read(p, args) || !options_real(args, "scale", 1e-9, 20, &scale))
        return 2;
    if (!driver_init(&p->driver, "hanoi"))
        return 1;
    report_row(&p->driver.report, "scale", scale, "");
    if (population_create(p, scale))
        run(&h);
    free(h.event_keys);
    return population_finish(p, "ok: every record was read back correctly, and all replicas agree");
}
