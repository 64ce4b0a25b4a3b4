/* main.c: runs one phase of `bench/jobs sustained` in several processes, and reports on them.
 *
 *   sustained_load PHASE FILE RECORDS
 *
 *   write    The writers write each record once.
 *   mix      The writers and the readers work with skew, until the standard input ends.
 *   follow   The same, while a consumer follows the feed.
 *   check    A scan reads all records back.
 *
 * KHO_CLUSTER and KHO_CERTS name the cluster and a service with the rights read, write and list.
 * FILE keeps the revisions of the records from one phase to the next (records.h).
 *
 * Each line of the output is a JSON object. One per second has the totals so far. The last one has
 * the summary, under "summary". Failed calls and bad records are reported there, and leave the exit
 * code at 0. It is 1 if a process could not do its work. The children die with their parent.
 * */
#include <err.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <jansson.h>
#include <uv.h>

#include "bench/sustained/consumer.h"
#include "bench/sustained/scan.h"
#include "bench/sustained/worker.h"

enum { POLL_MS = 20, EXIT_USAGE = 2 };

typedef void (*process_fn)(struct run *run, unsigned index);

static const struct phase {
    const char *name;
    process_fn work;
    unsigned processes;
    bool has_consumer;
} phases[] = {
    {"write", worker_write_all, RUN_WRITERS, false},
    {"mix", worker_mix, RUN_WORKERS, false},
    {"follow", worker_mix, RUN_WORKERS, true},
    {"check", scan_check_all, 1, false},
};

static const char *const kind_names[CALL_KINDS] = {
    [CALL_PUT] = "put", [CALL_GET] = "get", [CALL_PAGE] = "page"};

struct parent {
    struct run *run;
    unsigned children; /* that have not exited */
    uint64_t began_ns;
    unsigned reports; /* the lines printed so far */
};

/* --- Reports ---------------------------------------------------------------------------------- */

static void print_line(json_t *object)
{
    if (json_dumpf(object, stdout, JSON_COMPACT) != 0 || putchar('\n') == EOF ||
        fflush(stdout) != 0)
        errx(EXIT_FAILURE, "cannot write the report");
    json_decref(object);
}

static void add_count(json_t *object, const char *name, uint64_t count)
{
    json_int_t sum = json_integer_value(json_object_get(object, name)) + (json_int_t)count;
    json_object_set_new(object, name, json_integer(sum));
}

/* Returns the records that have succeeded by the kind of call, and the calls that have failed. */
static json_t *totals_json(const struct run *run, double seconds)
{
    json_t *totals = json_pack("{s:f}", "seconds", seconds);
    for (size_t i = 0; i < RUN_PROCESSES_MAX; i++) {
        for (size_t kind = 0; kind < CALL_KINDS; kind++) {
            add_count(totals, kind_names[kind], run->tallies[i].calls[kind].records);
            add_count(totals, "failed", run->tallies[i].calls[kind].failed);
        }
    }
    return totals;
}

static json_t *calls_json(const struct run *run, enum call_kind kind)
{
    static struct histogram latency_ns;
    json_t *failures = json_object();
    uint64_t records = 0;

    histogram_clear(&latency_ns);
    for (size_t i = 0; i < RUN_PROCESSES_MAX; i++) {
        const struct calls *calls = &run->tallies[i].calls[kind];
        records += calls->records;
        histogram_merge(&latency_ns, &calls->latency_ns);
        for (size_t k = 0; k < RUN_CODES_MAX && calls->failures[k].code != 0; k++)
            add_count(failures, kho_strerror_name(calls->failures[k].code),
                      calls->failures[k].calls);
    }

    return json_pack("{s:I, s:I, s:f, s:o}", "records", (json_int_t)records, "calls",
                     (json_int_t)latency_ns.count, "p99_ms",
                     (double)histogram_percentile(&latency_ns, 99) / 1e6, "failures", failures);
}

static json_t *summary_json(const struct run *run)
{
    json_t *summary = json_pack("{s:s}", "library", kho_version_string());
    for (enum call_kind kind = 0; kind < CALL_KINDS; kind++)
        json_object_set_new(summary, kind_names[kind], calls_json(run, kind));

    for (size_t i = 0; i < RUN_PROCESSES_MAX; i++) {
        const struct tally *tally = &run->tallies[i];
        add_count(summary, "good", tally->verdicts[VERDICT_GOOD]);
        add_count(summary, "lost", tally->verdicts[VERDICT_LOST]);
        add_count(summary, "wrong", tally->verdicts[VERDICT_WRONG]);
        add_count(summary, "missed", tally->missed);
        add_count(summary, "lag_ms", tally->lag_ms_max);
        add_count(summary, "put_bytes",
                  tally->calls[CALL_PUT].records * (VALUE_KEY + RECORD_VALUE_BYTES));

        /* The requests of the readers and the consumer are no cost of a put. */
        if (i < RUN_WRITERS)
            add_count(summary, "sent_bytes", tally->sent_bytes);
    }
    return json_pack("{s:o}", "summary", summary);
}

/* --- Processes -------------------------------------------------------------------------------- */

static void start_child(struct parent *parent, process_fn work, unsigned index)
{
    pid_t parent_pid = getpid(), pid = fork();
    if (pid < 0)
        err(EXIT_FAILURE, "cannot start a process");
    if (pid > 0) {
        parent->children++;
        return;
    }

    /* The parent may have died before the request for the signal. */
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent_pid)
        _exit(EXIT_FAILURE);
    work(parent->run, index);
    exit(EXIT_SUCCESS);
}

static void reap_children(struct parent *parent)
{
    int status;
    while (waitpid(-1, &status, WNOHANG) > 0) {
        if (WIFSIGNALED(status))
            errx(EXIT_FAILURE, "a process has died of signal %d", WTERMSIG(status));
        if (WEXITSTATUS(status) != 0)
            exit(EXIT_FAILURE); /* The child has printed the reason. */
        parent->children--;
    }
}

/* Waits for a moment, and then attends to the standard input, the children and the report. */
static void supervise(struct parent *parent)
{
    struct run *run = parent->run;

    /* The input has no data, so it becomes ready only at its end. */
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
    if (poll(&input, run->stage == STAGE_RUNNING ? 1 : 0, POLL_MS) > 0)
        run->stage = STAGE_STOPPING;
    reap_children(parent);

    double seconds = (double)(uv_hrtime() - parent->began_ns) / 1e9;
    if (seconds >= parent->reports + 1) {
        parent->reports = (unsigned)seconds;
        print_line(totals_json(run, seconds));
    }
}

static void run_phase(struct run *run, const struct phase *phase)
{
    struct parent parent = {.run = run, .began_ns = uv_hrtime()};

    /* The workers wait for the consumer, because the feed need not deliver earlier writes. */
    if (phase->has_consumer)
        start_child(&parent, consumer_follow, RUN_WORKERS);
    else
        run->stage = STAGE_RUNNING;
    while (run->stage == STAGE_STARTING)
        supervise(&parent);

    unsigned consumers = parent.children;
    for (unsigned index = 0; index < phase->processes; index++)
        start_child(&parent, phase->work, index);
    while (parent.children > consumers)
        supervise(&parent);

    run->stage = STAGE_STOPPED;
    while (parent.children > 0)
        supervise(&parent);
    print_line(summary_json(run));
}

static const struct phase *find_phase(const char *name)
{
    for (size_t i = 0; i < sizeof phases / sizeof *phases; i++)
        if (strcmp(name, phases[i].name) == 0)
            return &phases[i];
    return NULL;
}

int main(int argc, char **argv)
{
    const struct phase *phase = argc == 4 ? find_phase(argv[1]) : NULL;
    if (phase == NULL)
        errx(EXIT_USAGE, "usage: sustained_load write|mix|follow|check FILE RECORDS");

    unsigned long count = strtoul(argv[3], NULL, 10);
    if (count < WORKER_RECORDS_MIN || count > INT32_MAX)
        errx(EXIT_USAGE, "invalid number of records '%s': use %d to %d", argv[3],
             WORKER_RECORDS_MIN, INT32_MAX);

    struct run *run =
        mmap(NULL, sizeof *run, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (run == MAP_FAILED)
        err(EXIT_FAILURE, "cannot map the shared memory");

    static struct records records;
    run_require(records_init(&records, argv[2], (uint32_t)count), "map the file of revisions");
    run->records = &records;

    run_phase(run, phase);
    return EXIT_SUCCESS;
}
