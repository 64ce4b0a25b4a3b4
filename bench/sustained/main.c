/* main.c: runs one phase of `bench/jobs sustained` in several processes, and reports on them.
 *
 *   sustained_load PHASE FILE RECORDS VALUE_BYTES random|citizens zipfian|uniform
 *
 *   write      The writers write each record once.
 *   overwrite  The writers draw their records, until the standard input ends.
 *   mix        The same, while the readers do so too.
 *   follow     The same, while a consumer also follows the feed.
 *   lone       One writer puts one record at a time, until the standard input ends.
 *   check      A scan reads all records back.
 *
 * KHO_CLUSTER and KHO_CERTS name the cluster and a service with the rights read, write and list.
 * records.h describes the other arguments.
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

#include <uv.h>

#include "bench/sustained/consumer.h"
#include "bench/sustained/report.h"
#include "bench/sustained/scan.h"
#include "bench/sustained/worker.h"

enum { POLL_MS = 20 };

typedef void (*process_fn)(struct run *run, unsigned index);

static const struct phase {
    const char *name;
    process_fn work;
    unsigned processes;
    bool has_consumer;
} phases[] = {
    {"write", worker_write_all, RUN_WRITERS, false}, {"overwrite", worker_mix, RUN_WRITERS, false},
    {"mix", worker_mix, RUN_WORKERS, false},         {"follow", worker_mix, RUN_WORKERS, true},
    {"lone", worker_put_singly, 1, false},           {"check", scan_check_all, 1, false},
};

struct parent {
    struct run *run;
    unsigned children; /* that have not exited */
    uint64_t began_ns;
    unsigned reports; /* the lines printed so far */
};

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
        report_totals(run, seconds);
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
    report_summary(run, kho_version_string());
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
    const struct phase *phase = argc == 2 + RECORDS_ARGUMENTS ? find_phase(argv[1]) : NULL;
    if (phase == NULL)
        errx(RECORDS_EXIT_USAGE,
             "usage: sustained_load write|overwrite|mix|follow|lone|check " RECORDS_USAGE);

    struct run *run =
        mmap(NULL, sizeof *run, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (run == MAP_FAILED)
        err(EXIT_FAILURE, "cannot map the shared memory");

    static struct records records;
    records_init(&records, &argv[2]);
    run->records = &records;

    run_phase(run, phase);
    return EXIT_SUCCESS;
}
