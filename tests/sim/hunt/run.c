/* run.c: runs one seed, optionally in a child process, and reports how that process ended. */
#include "tests/sim/hunt/run.h"

#include "tests/sim/hunt/frames.h"

#include <errno.h>
#include <execinfo.h>
#include <malloc.h>
#include <semaphore.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static void run_workload(struct sim *sim, const struct limits *limits, struct run_result *r)
{
    struct workload *w = calloc(1, sizeof *w);
    KHO_ASSERT(w != NULL);
    workload_run_limited(w, sim, limits);
    *r = (struct run_result){.seed = sim->seed,
                             .hash = sim->hash,
                             .now_ns = sim->now_ns,
                             .steps = sim->steps,
                             .calls = w->calls_made,
                             .records_ok = w->ops_ok,
                             .records_failed = w->ops_failed,
                             .records_doubtful = w->ops_in_doubt,
                             .records_damaged = w->reads_damaged,
                             .gave_up = w->history.gave_up,
                             .compacted = w->compacted,
                             .recycled = w->recycled,
                             .checked = w->checked,
                             .rounds = (uint32_t)w->round,
                             .calls_per_round = w->plan.calls,
                             .unsurvivable = w->plan.unsurvivable,
                             .failed = sim->failed};
    memcpy(r->exempted, w->exempted, sizeof r->exempted);
    memcpy(r->faults, sim->faults, sizeof r->faults);
    memcpy(r->failure, sim->failure, sizeof r->failure);
    sim->print_trace = false;
    sim->on_trace = NULL;
    workload_fini(w);
    sim_fini(sim);
    free(w);
}

void run_seed(uint64_t seed, const struct limits *limits, struct events *events,
              struct run_result *ret_result)
{
    struct sim sim;
    sim_init(&sim, seed, false);
    if (events != NULL) {
        sim.on_trace = events_listen;
        sim.on_trace_arg = events;
    }
    run_workload(&sim, limits, ret_result);
}

void run_seed_traced(uint64_t seed, const struct limits *limits, struct run_result *ret_result)
{
    struct sim sim;
    sim_init(&sim, seed, true);
    run_workload(&sim, limits, ret_result);
}

/* Prints the shorter of the two lists: the disabled faults or the enabled ones. */
static int faults_print(const struct limits *limits, char *to, size_t size)
{
    int disabled_count = 0, at = 0;
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        disabled_count += limits->fault_disabled[i];
    if (disabled_count == 0)
        return 0;
    if (disabled_count == SIM_FAULT_COUNT)
        return snprintf(to, size, " --without all");
    bool only = disabled_count > SIM_FAULT_COUNT / 2;
    const char *separator = only ? " --only " : " --without ";
    for (int i = 0; i < SIM_FAULT_COUNT && (size_t)at < size; i++) {
        if (limits->fault_disabled[i] == only)
            continue;
        at += snprintf(to + at, size - (size_t)at, "%s%s", separator,
                       sim_fault_name((enum sim_fault)i));
        separator = ",";
    }
    return at;
}

void run_command(uint64_t seed, const struct limits *limits, char *ret_text, size_t size)
{
    int at = snprintf(ret_text, size, "kho-sim %llu", (unsigned long long)seed);
    at += faults_print(limits, ret_text + at, size - (size_t)at);
    if (limits->security != RUN_SECURITY_OF_SEED && (size_t)at < size)
        at += snprintf(ret_text + at, size - (size_t)at, " --security %s",
                       run_security_name(limits->security));
    if (limits->rounds_max > 0 && (size_t)at < size)
        at += snprintf(ret_text + at, size - (size_t)at, " --rounds %u", limits->rounds_max);
    if (limits->calls_max > 0 && (size_t)at < size)
        snprintf(ret_text + at, size - (size_t)at, " --calls %u", limits->calls_max);
}

/* --- Runs in a child process ------------------------------------------------------------------ */

struct subprocess_shared {
    bool ended; /* the run has returned normally */
    struct run_result result;
    struct events events;
    /* A reused child stores its `usage`, sets `idle`, and waits until the parent has stored the
     * next `seed` and posted `resume`. */
    struct rusage usage;
    atomic_bool idle;
    uint64_t seed;
    sem_t resume;
};

/* Defined by the leak sanitizer, otherwise NULL. */
extern void __lsan_do_leak_check(void) __attribute__((weak));
#ifdef KHO_COVERAGE
/* Defined by gcc's runtime. It writes the child's coverage data, since _exit() skips the exit
 * handlers. */
void __gcov_dump(void);
#endif

static uint64_t mono_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * SIM_S + (uint64_t)t.tv_nsec;
}

static void handled_signals(sigset_t *ret_set)
{
    sigemptyset(ret_set);
    sigaddset(ret_set, SIGCHLD);
    sigaddset(ret_set, SIGINT);
    sigaddset(ret_set, SIGTERM);
}

void subprocess_prepare(void)
{
    sigset_t set;
    handled_signals(&set);
    sigprocmask(SIG_BLOCK, &set, NULL);
    /* The first backtrace() loads a library, which a signal handler must not do. */
    void *frames[1];
    backtrace(frames, 1);
}

int subprocess_init(struct subprocess *subprocess)
{
    *subprocess = (struct subprocess){.output = memfd_create("kho-sim", MFD_CLOEXEC)};
    if (subprocess->output < 0)
        return -errno;
    void *shared = mmap(NULL, sizeof *subprocess->shared, PROT_READ | PROT_WRITE,
                        MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED) {
        close(subprocess->output);
        subprocess->output = -1;
        return -ENOMEM;
    }
    subprocess->shared = shared;
    return 0;
}

void subprocess_fini(struct subprocess *subprocess)
{
    if (subprocess->shared == NULL)
        return;
    if (subprocess->idle_pid != 0)
        subprocess->pid = subprocess->idle_pid;
    subprocess->idle_pid = 0;
    subprocess_kill(subprocess);
    munmap(subprocess->shared, sizeof *subprocess->shared);
    close(subprocess->output);
    subprocess->shared = NULL;
}

/* A failed assertion does not name its callers, so print the stack trace for addr2line. */
static void on_abort(int number)
{
    frames_print();
    signal(number, SIG_DFL);
    raise(number);
}

/* The memory limit of a child process. A run that needs more fails and is reported with its seed,
 * instead of exhausting the machine's memory. */
#define MEMORY_MAX (4ull << 30)
/* Each node start allocates tens of MiB at once. These blocks use mmap, because small long-lived
 * allocations between them would make the heap grow with every start. */
#define MMAP_THRESHOLD_BYTES (16 << 20)

/* Fragmentation makes the heap of a reused child grow, so the child ends after this many runs. */
enum { RUNS_PER_CHILD_MAX = 32 };

/* Performs the run, and those that follow it in a reused child. */
static void child_run_seeds(struct subprocess *subprocess, run_call run,
                            const struct limits *limits)
{
    struct subprocess_shared *shared = subprocess->shared;
    bool reuse = subprocess->reuse && __lsan_do_leak_check == NULL;
#ifdef KHO_COVERAGE
    reuse = false;
#endif
    for (int runs = 1;; runs++) {
        run(shared->seed, limits, reuse ? NULL : &shared->events, &shared->result);
        if (!reuse || shared->result.failed || runs == RUNS_PER_CHILD_MAX)
            return;
        getrusage(RUSAGE_SELF, &shared->usage);
        shared->ended = true;
        shared->idle = true;
        kill(getppid(), SIGCHLD);
        while (sem_wait(&shared->resume) != 0)
            KHO_ASSERT(errno == EINTR);
    }
}

static _Noreturn void child_run(struct subprocess *subprocess, run_call run,
                                const struct limits *limits)
{
    sigset_t set;
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    signal(SIGINT, SIG_IGN); /* Ctrl-C is for the parent to handle */
    signal(SIGTERM, SIG_IGN);
    signal(SIGABRT, on_abort);
    handled_signals(&set);
    sigprocmask(SIG_UNBLOCK, &set, NULL);
    struct rlimit no_core = {0, 0}, memory = {MEMORY_MAX, MEMORY_MAX};
    setrlimit(RLIMIT_CORE, &no_core);
    mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
    /* Keep freed memory in the heap, because a node's next start reuses it. */
    mallopt(M_TRIM_THRESHOLD, -1);
    /* Set no memory limit under a sanitizer, which reserves far more than it uses. */
    if (__lsan_do_leak_check == NULL)
        setrlimit(RLIMIT_DATA, &memory);
    dup2(subprocess->output, STDERR_FILENO);
    child_run_seeds(subprocess, run, limits);
    if (__lsan_do_leak_check != NULL)
        __lsan_do_leak_check();
#ifdef KHO_COVERAGE
    __gcov_dump();
#endif
    subprocess->shared->ended = true;
    _exit(0);
}

int subprocess_start(struct subprocess *subprocess, run_call run, uint64_t seed,
                     const struct limits *limits, uint32_t key)
{
    KHO_ASSERT(subprocess->pid == 0);
    subprocess->seed = subprocess->shared->seed = seed;
    subprocess->begun_ns = mono_ns();
    subprocess->shared->ended = false;
    subprocess->shared->idle = false;
    memset(&subprocess->shared->result, 0, sizeof subprocess->shared->result);
    events_init(&subprocess->shared->events, key);
    if (ftruncate(subprocess->output, 0) != 0 || lseek(subprocess->output, 0, SEEK_SET) != 0)
        return -errno;
    if (subprocess->idle_pid != 0) {
        subprocess->pid = subprocess->idle_pid;
        subprocess->idle_pid = 0;
        return sem_post(&subprocess->shared->resume) == 0 ? 0 : -errno;
    }
    subprocess->cpu_before_ns = 0;
    if (sem_init(&subprocess->shared->resume, 1, 0) != 0)
        return -errno;
    fflush(stdout);
    fflush(stderr);
    pid_t pid = fork();
    if (pid < 0)
        return -errno;
    if (pid == 0)
        child_run(subprocess, run, limits);
    subprocess->pid = pid;
    return 0;
}

bool subprocess_output(const struct subprocess *subprocess, char *ret_text, size_t size)
{
    ssize_t len = pread(subprocess->output, ret_text, size - 1, 0);
    ret_text[kho_max(len, 0)] = '\0';
    frames_resolve(ret_text, size);
    return len > 0;
}

/* Copies the line of a sanitizer report that names the error, or else the first line of the
 * output. */
static void error_line(const struct subprocess *subprocess, char *ret_line, size_t size)
{
    static const char *const marks[] = {"ERROR: ", "runtime error: "};
    char text[4096];
    ret_line[0] = '\0';
    if (!subprocess_output(subprocess, text, sizeof text))
        return;
    const char *line = text;
    for (size_t i = 0; i < 2; i++) {
        const char *mark = strstr(text, marks[i]);
        if (mark == NULL)
            continue;
        for (line = mark; line > text && line[-1] != '\n'; line--)
            ;
        break;
    }
    snprintf(ret_line, size, ": %.*s", (int)strcspn(line, "\n"), line);
}

/* Fills in the result for a child that did not end normally. */
static void report_abnormal_exit(const struct subprocess *subprocess, int status,
                                 double cpu_limit_s, bool timed_out, struct run_result *r)
{
    char line[400];
    if (r->failed)
        return; /* the child reported a failure before it died */
    error_line(subprocess, line, sizeof line);
    r->seed = subprocess->seed;
    r->failed = true;
    if (timed_out)
        snprintf(r->failure, sizeof r->failure, "has not ended after %.0f s of CPU time",
                 cpu_limit_s);
    else if (WIFSIGNALED(status))
        snprintf(r->failure, sizeof r->failure, "crashed: %s%s", strsignal(WTERMSIG(status)), line);
    else
        snprintf(r->failure, sizeof r->failure, "exited with %d%s", WEXITSTATUS(status), line);
}

/* Checks the time limit mainly by CPU time, because on a busy machine a run mostly waits for a
 * CPU. The limit on elapsed time catches a blocked run, and allows for such waits however short the
 * run is. */
static bool exceeded_time_limit(const struct subprocess *subprocess, double cpu_limit_s)
{
    struct timespec cpu = {0};
    clockid_t clock;
    if (clock_getcpuclockid(subprocess->pid, &clock) == 0)
        (void)clock_gettime(clock, &cpu);
    return (double)cpu.tv_sec + (double)cpu.tv_nsec / 1e9 >
               (double)subprocess->cpu_before_ns / 1e9 + cpu_limit_s ||
           (double)(mono_ns() - subprocess->begun_ns) / 1e9 >
               30 * (cpu_limit_s > 1 ? cpu_limit_s : 1);
}

bool subprocess_ended(struct subprocess *subprocess, double cpu_limit_s,
                      struct run_result *ret_result)
{
    int status = 0;
    struct rusage usage;
    bool timed_out = false;
    if (subprocess->pid == 0)
        return false;
    pid_t pid = wait4(subprocess->pid, &status, WNOHANG, &usage);
    if (pid == 0 && subprocess->shared->idle) {
        pid = subprocess->idle_pid = subprocess->pid;
        usage = subprocess->shared->usage;
    } else if (pid == 0 && exceeded_time_limit(subprocess, cpu_limit_s)) {
        timed_out = true;
        kill(subprocess->pid, SIGKILL);
        pid = wait4(subprocess->pid, &status, 0, &usage);
    }
    if (pid != subprocess->pid)
        return false;
    subprocess->pid = 0;
    *ret_result = subprocess->shared->result;
    if (!subprocess->shared->ended || timed_out)
        report_abnormal_exit(subprocess, status, cpu_limit_s, timed_out, ret_result);
    uint64_t cpu_ns = (uint64_t)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * SIM_S +
                      (uint64_t)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec) * SIM_US;
    ret_result->cpu_ns = cpu_ns - subprocess->cpu_before_ns;
    subprocess->cpu_before_ns = cpu_ns;
    ret_result->memory_bytes = (uint64_t)usage.ru_maxrss * 1024;
    return true;
}

void subprocess_kill(struct subprocess *subprocess)
{
    if (subprocess->pid == 0)
        return;
    kill(subprocess->pid, SIGKILL);
    waitpid(subprocess->pid, NULL, 0);
    subprocess->pid = 0;
}

int subprocess_wait(double seconds)
{
    sigset_t set;
    struct timespec t = {(time_t)seconds, (long)((seconds - (double)(time_t)seconds) * 1e9)};
    handled_signals(&set);
    int number = sigtimedwait(&set, NULL, &t);
    return number > 0 ? number : 0;
}

const struct events *subprocess_events(const struct subprocess *subprocess)
{
    return &subprocess->shared->events;
}
