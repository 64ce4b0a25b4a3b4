/* national.c: an end-to-end benchmark with the population of a country. It measures the constants
 * of the sizing guide (node/doc/sizing.md).
 *
 * It starts one local node per replica that fits on this machine, so each node holds every record.
 * It loads the citizens, reads them all back and compares the replicas. Then it kills a node, times
 * its restart, and repeats both checks. The comparison shows that the restarted node has every key
 * and version, even if the other replicas serve some of the reads.
 *
 * The run ends after the first step that fails. */
#include "bench/scenarios/national.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include <internal/base/base.h>

#include "bench/scenarios/population.h"
#include "bench/util/interrupt.h"

enum {
    PHASES = 3,
    /* What one replica needs per citizen: the log, and 1.5 times the index. */
    DISK_PER_CITIZEN = 200,
    MEMORY_PER_CITIZEN = 48
};
static const uint64_t MIB = 1 << 20;
static const uint64_t DISK_PER_NODE = 256 << 20, MEMORY_PER_NODE = 384 << 20;
static const uint64_t DISK_RESERVE = 1 << 30; /* the default of kho-node's --reserve */

struct national_options {
    uint64_t citizens, replicas;
    uint64_t seed;
    uint64_t batch, inflight;
    struct security_options security;
    const char *dir;  /* the parent of the local nodes' directory, or NULL */
    bool keep;        /* The nodes' data is not removed at the end. */
    const char *json; /* path of the JSON report, or NULL */
};

#define AT(member) offsetof(struct national_options, member)

static const struct arg option_table[] = {
    {"citizens", "N", ARG_COUNT, AT(citizens), 1, 120e6, .default_text = "100000000",
     .help = "Citizens to load, with one record each."},
    {"replicas", "N", ARG_COUNT, AT(replicas), 1, 3, .default_text = "3",
     .help = "Replicas of each record, if they fit on the disk and into three quarters of the "
             "memory. Otherwise the run uses as many as fit."},
    {"seed", "N", ARG_COUNT, AT(seed), 0, (double)UINT64_MAX, .default_text = "1",
     .help = "Seed of the generated records."},
    {"batch", "N", ARG_COUNT, AT(batch), 1, 65536, .default_text = "256",
     .help = "Records per call."},
    {"inflight", "N", ARG_COUNT, AT(inflight), 1, 1024, .default_text = "8",
     .help = "Calls in flight."},
    SECURE_OPTION(AT(security)),
    INSECURE_OPTION(AT(security)),
    {"dir", "DIR", ARG_TEXT, AT(dir),
     .help = "Parent of the local nodes' temporary directory. Default: $TMPDIR or /var/tmp."},
    {"keep", NULL, ARG_FLAG, AT(keep), .help = "Do not delete the nodes' data at the end."},
    {"json", "FILE", ARG_TEXT, AT(json),
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {.name = NULL},
};

const struct args_command national_command = {
    .name = "national",
    .summary = "Loads synthetic records of a country's citizens into local nodes, reads every "
               "record back and verifies that all replicas agree. Then it kills a node with "
               "SIGKILL, times its restart, and checks all records again. At the default size, "
               "each replica needs about 20 GB of disk and 5 GB of memory.",
    .options = option_table,
    .notes = "Rows for sizing a cluster\n"
             "  disk.per_record     Bytes of log per record on one node.\n"
             "  memory.per_record   Bytes of index per record on one node. It needs at least\n"
             "                      1,000,000 citizens.\n"
             "  load.rate           Records loaded per second.\n"
             "  cpu.per_replica     CPU time that one node uses to store a record.\n"
             "  load.cpu.client     CPU time that the client uses to generate and put it.\n"
             "  restart.per_record  Time until the killed node serves again, per record.\n\n"
             "Examples\n"
             "  kho-bench national --json national.json\n"
             "  kho-bench national --citizens 5000000 --replicas 1\n\n"
             "Exit codes: 0 success; 1 failed operation or incorrect data; 2 usage error.\n"};

static const char *const collection_names[] = {POPULATION};

/* --- The size of the cluster ------------------------------------------------------------------ */

static uint64_t node_memory_bytes(const struct national_options *options)
{
    return MEMORY_PER_NODE + options->citizens * MEMORY_PER_CITIZEN;
}

/* Returns the memory that the nodes may use together. */
static uint64_t usable_memory_bytes(void)
{
    uint64_t total = uv_get_total_memory(), limit = uv_get_constrained_memory();
    return (limit != 0 ? kho_min(limit, total) : total) / 4 * 3;
}

/* Returns the number of replicas that fit on this machine, or 0 after a message on stderr. */
static unsigned replicas_choose(const struct national_options *options)
{
    const char *parent = local_cluster_parent(options->dir);
    struct statvfs fs;
    if (statvfs(parent, &fs) != 0) {
        fprintf(stderr,
                "kho-bench: cannot read the free disk space of %s: %s; choose another location "
                "with --dir\n",
                parent, strerror(errno));
        return 0;
    }
    uint64_t disk = (uint64_t)fs.f_bavail * fs.f_frsize, memory = usable_memory_bytes();
    uint64_t node_disk = DISK_PER_NODE + options->citizens * DISK_PER_CITIZEN;
    disk -= kho_min(disk, DISK_RESERVE);
    uint64_t fitting = kho_min(disk / node_disk, memory / node_memory_bytes(options));
    if (fitting < options->replicas)
        fprintf(stderr,
                "kho-bench: this machine has room for %" PRIu64 " of %" PRIu64 " replicas. Each "
                "needs %.1f GB of disk and %.1f GB of memory, and the nodes can use %.1f GB in %s "
                "and %.1f GB of memory. For more replicas, lower --citizens or change --dir.\n",
                fitting, options->replicas, (double)node_disk / 1e9,
                (double)node_memory_bytes(options) / 1e9, (double)disk / 1e9, parent,
                (double)memory / 1e9);
    return (unsigned)kho_min(fitting, options->replicas);
}

/* --- Steps ------------------------------------------------------------------------------------ */

static bool may_continue(const struct population *p)
{
    return p->failures == 0 && !interrupt_requested();
}

static void client_open(struct population *p)
{
    int error = connection_open(&p->connection, p->local.cluster, p->local.service_certs, false);
    if (error != 0)
        population_fail(p, p->local.cluster, error);
}

static void citizens_load(struct population *p, uint64_t citizens)
{
    population_measure(p, (struct phase_plan){.name = "load",
                                              .collection = POPULATION,
                                              .call = kho_put,
                                              .total = citizens,
                                              .generate = population_generate_citizen,
                                              .check = population_check_applied});
    if (!may_continue(p))
        return;
    const struct phase_figures *load = &p->phases[p->phase_count - 1];
    report_row(&p->report, "cpu.per_replica",
               phase_per_record(load->cpu_nodes * 1e6, citizens * p->local.node_count),
               "us/record");
    population_flush(p);
    population_measure_space(p);
}

static bool check_citizen(void *owner, uint64_t i, const struct kho_result *result)
{
    struct population *p = owner;
    return population_check_equal(p, result, citizen_record(&p->census, i, 0, p->expected));
}

/* Compares the replicas, and reads every record back. The other parameters name the rows. */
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

/* Kills and restarts the first node. A new client then connects, because the old one would wait for
 * its next attempt to reconnect. */
static void node_crash(struct population *p, uint64_t citizens)
{
    connection_close(&p->connection);
    fprintf(stderr, "killing node %s with SIGKILL, and waiting for its restart\n",
            p->local.nodes[0].name);
    int error = local_cluster_kill(&p->local, 0);
    uint64_t began_ns = uv_hrtime();
    if (error != 0 || local_cluster_start(&p->local, 0) != 0) {
        p->failures++;
        return;
    }
    double elapsed_ns = (double)(uv_hrtime() - began_ns);
    report_row(&p->report, "restart.seconds", elapsed_ns / 1e9, "s");
    report_row(&p->report, "restart.per_record", phase_per_record(elapsed_ns, citizens),
               "ns/record");
    client_open(p);
}

static void steps_run(struct population *p, const struct national_options *options)
{
    p->collections = local_cluster_collection(&p->local, collection_names);
    p->failures += collections_prepare(&p->collections) != 0;
    if (may_continue(p))
        client_open(p);
    if (may_continue(p))
        citizens_load(p, options->citizens);
    if (may_continue(p))
        citizens_check(p, options->citizens, "verify", "readback");
    if (may_continue(p))
        node_crash(p, options->citizens);
    if (may_continue(p))
        citizens_check(p, options->citizens, "restarted.verify", "restarted.readback");
    connection_close(&p->connection);
    population_report_phases(p);
}

/* --- The run ---------------------------------------------------------------------------------- */

static void cluster_run(struct population *p, const struct national_options *options)
{
    char memory[32], citizens[32];
    unsigned replicas = replicas_choose(options);
    report_heading(&p->report,
                   "Measuring the load of %s citizens, and the restart of a killed node",
                   format_thousands(citizens, (double)options->citizens));
    report_line(&p->report, "Replicas", "%u, each on a new local node", replicas);
    security_report(&p->report, &options->security);
    putchar('\n');
    fflush(stdout);
    snprintf(memory, sizeof memory, "%" PRIu64 "M", node_memory_bytes(options) / MIB);
    report_row(&p->report, "citizens", (double)options->citizens, "records");
    report_row(&p->report, "replicas", replicas, "");
    if (replicas == 0 ||
        local_cluster_up(&p->local, options->dir, replicas, 1, memory, &options->security) != 0) {
        p->failures++;
        return;
    }
    steps_run(p, options);
    local_cluster_down(&p->local, options->keep);
    p->failures += interrupt_report();
}

static int national_run(const struct national_options *options)
{
    static struct phase_figures phases[PHASES];
    struct population p = {
        .batch = options->batch, .inflight = options->inflight, .phases = phases};
    report_init(&p.report, "national");
    report_reserve_stdout(&p.report, options->json);
    interrupt_catch();
    int error = census_init(&p.census, options->seed, (double)options->citizens / HANOI_CITIZENS);
    if (error != 0)
        population_fail(&p, "cannot prepare the synthetic population", error);
    else
        cluster_run(&p, options);
    population_print(&p);
    if (options->json != NULL && report_write(&p.report, p.failures == 0, options->json) != 0)
        p.failures++;
    puts(p.failures == 0 ? "ok: all records were correct on all replicas, also after the restart"
                         : "failed: see the messages above");
    report_fini(&p.report);
    census_fini(&p.census);
    return p.failures == 0 ? 0 : 1;
}

int national_main(int argc, char **argv)
{
    char error[ARGS_ERROR_MAX];
    struct national_options options = {.dir = NULL};
    if (args_parse(&national_command, argc - 1, argv + 1, &options, error, sizeof error) != 0 ||
        security_check(&options.security, NULL, error, sizeof error) != 0)
        return args_usage_error(&national_command, error);
    if (report_check_path("--json", options.json) != 0)
        return 1;
    return national_run(&options);
}
