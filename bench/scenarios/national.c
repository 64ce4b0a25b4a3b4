/* national.c: an end-to-end benchmark with the population of a country. It measures the constants
 * of the sizing guide (node/doc/sizing.md).
 *
 * It starts one local node per replica that fits on this machine, so each node holds every record.
 * It loads the citizens, reads them all back and compares the replicas. Then it kills a node, times
 * its restart, and repeats both checks. The comparison shows that the restarted node has every key
 * and version, even if the other replicas serve some of the reads.
 *
 * The run ends after the first step that fails. */
#include "bench/scenarios/scenarios.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/stat.h>

#include <internal/base/base.h>

#include "bench/scenarios/population.h"
#include "bench/util/message.h"

enum {
    /* Bytes per citizen on one replica: disk for the log, and memory for 1.5 times the index. */
    DISK_PER_CITIZEN = 200,
    MEMORY_PER_CITIZEN = 48
};
static const uint64_t MIB = 1 << 20;
static const uint64_t DISK_PER_NODE = 256 << 20, MEMORY_PER_NODE = 384 << 20;
static const uint64_t DISK_RESERVE = 1 << 30; /* the default of kho-node's --reserve */

static const struct option_spec option_table[] = {
    {"citizens", "N", "Citizens to load, with one record each. Default: 100000000."},
    {"replicas", "N",
     "Replicas of each record, if they fit on the disk and into three quarters of the memory. "
     "Otherwise the run uses as many as fit. Default: 3."},
    POPULATION_OPTIONS,
    DRIVER_LOCAL_OPTIONS,
    {0},
};

const struct command national_command = {
    .words = "national",
    .arguments = "[OPTION...]",
    .summary = "Load and check 100 million citizens, then restart a killed node.",
    .details = "Loads synthetic records of a country's citizens into local nodes, reads every "
               "record back and verifies that all replicas agree. Then it kills a node with "
               "SIGKILL, times its restart, and checks all records again. At the default size, "
               "each replica needs about 20 GB of disk and 5 GB of memory."
               "\n\nRows for sizing a cluster:\n"
               "disk.per_record\tBytes of log per record on one node.\n"
               "memory.per_record\tBytes of index per record on one node. It needs at least "
               "1,000,000 citizens.\n"
               "load.rate\tRecords loaded per second.\n"
               "cpu.per_replica\tCPU time that one node uses to store a record.\n"
               "load.cpu.client\tCPU time that the client uses to generate and put it.\n"
               "restart.per_record\tTime until the killed node serves again, per record.",
    .examples = "kho-bench national --json national.json\n"
                "kho-bench national --citizens 5000000 --replicas 1\n",
    .options = option_table,
};

static const char *const collection_names[] = {POPULATION};

/* --- The size of the cluster ------------------------------------------------------------------ */

/* Returns the memory that the nodes may use together. */
static uint64_t usable_memory_bytes(void)
{
    uint64_t total = uv_get_total_memory(), limit = uv_get_constrained_memory();
    return (limit != 0 ? kho_min(limit, total) : total) / 4 * 3;
}

/* Returns the number of replicas that fit on this machine, or 0 after a message on stderr. */
static unsigned replicas_choose(const struct driver_options *options, uint64_t citizens,
                                uint64_t replicas)
{
    const char *parent = scratch_parent(options->dir);
    (void)mkdir(parent, 0777); /* If this fails, the next call reports why. */
    int64_t free_bytes = scratch_free_bytes(parent);
    if (free_bytes < 0)
        return 0;
    uint64_t disk = (uint64_t)free_bytes, memory = usable_memory_bytes();
    uint64_t node_disk = DISK_PER_NODE + citizens * DISK_PER_CITIZEN;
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

/* --- Steps ------------------------------------------------------------------------------------ */

static void citizens_load(struct population *p, uint64_t citizens)
{
    population_measure(p, (struct phase_plan){.name = "load",
                                              .collection = POPULATION,
                                              .call = kho_put,
                                              .total = citizens,
                                              .generate = population_generate_citizen});
    if (!driver_running(&p->driver))
        return;
    const struct phase_figures *load = &p->phases[p->phase_count - 1];
    report_row(&p->driver.report, "cpu.per_replica",
               phase_per_record(load->cpu_nodes * 1e6, citizens * p->driver.local.node_count),
               "us/record");
    population_flush(p);
    population_measure_space(p);
}

static bool check_citizen(void *owner, uint64_t i, const struct kho_result *result)
{
    struct population *p = owner;
    return population_check_equal(p, result, citizen_record(&p->census, i, 0, p->expected));
}

/* Compares the replicas, and reads every record back. `verify` and `readback` are the names under
 * which the two results are reported. */
static void citizens_check(struct population *p, uint64_t citizens, const char *verify,
                           const char *readback)
{
    population_verify(p, verify, citizens);
    population_measure(p, (struct phase_plan){.name = readback,
                                              .collection = POPULATION,
                                              .call = kho_get,
                                              .total = citizens,
                                              .generate = population_generate_key,
                                              .check = check_citizen});
}

/* Kills and restarts the first node. It then opens a new client, because the old client would
 * reconnect to the node only after a delay. */
static void node_crash(struct population *p, uint64_t citizens)
{
    connection_close(p->connection);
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
    report_row(&p->driver.report, "restart.per_record", phase_per_record(elapsed_ns, citizens),
               "ns/record");
    driver_connect(&p->driver, &p->connection);
}

/* --- The run ---------------------------------------------------------------------------------- */

static void run(struct population *p, uint64_t citizens)
{
    struct driver *driver = &p->driver;
    if (driver_start(driver, (struct collections){.names = collection_names, .count = 1}, 0, 0) &&
        driver_connect(driver, &p->connection))
        citizens_load(p, citizens);
    if (driver_running(driver))
        citizens_check(p, citizens, "verify", "readback");
    if (driver_running(driver))
        node_crash(p, citizens);
    if (driver_running(driver))
        citizens_check(p, citizens, "restarted.verify", "restarted.readback");
}

int national_main(const struct args *args)
{
    static struct population p; /* Its histograms are too large for the stack. */
    struct driver *driver = &p.driver;
    uint64_t citizens = 100000000, replicas = 3;
    char text[32];
    if (!population_options_read(&p, args) ||
        !args_number(args, "citizens", 1, 120000000, &citizens) ||
        !args_number(args, "replicas", 1, 3, &replicas))
        return 2;
    if (!driver_init(driver, "national"))
        return 1;
    driver->options.memory_bytes = (MEMORY_PER_NODE + citizens * MEMORY_PER_CITIZEN) / MIB * MIB;
    driver->options.local = replicas = replicas_choose(&driver->options, citizens, replicas);
    report_heading(&driver->report,
                   "Measuring the load of %s citizens, and the restart of a killed node",
                   format_thousands(text, (double)citizens));
    report_line(&driver->report, "Replicas", "%" PRIu64 ", each on a new local node", replicas);
    driver_describe(driver);
    report_row(&driver->report, "citizens", (double)citizens, "records");
    report_row(&driver->report, "replicas", (double)replicas, "");
    if (replicas == 0)
        driver->failures++;
    else if (population_create(&p, (double)citizens / HANOI_CITIZENS))
        run(&p, citizens);
    return population_finish(
        &p, "ok: all records were correct on all replicas, also after the restart");
}
