/* hunt.c: runs hunts. A hunt tries a range of simulator seeds with one mutation enabled, until a
 * run fails. Each hunt runs in a child process, which records its progress in shared memory. */
#include "tests/mutation/hunt.h"

#include "tests/sim/workload/workload.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum kho_mutation kho_mutation = MUTATION_none;

void hunt_init(struct hunt *hunt, int bug, uint64_t from, uint64_t to)
{
    *hunt = (struct hunt){.bug = bug, .from = from, .to = to};
    hunt->state =
        mmap(NULL, sizeof *hunt->state, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    KHO_ASSERT(hunt->state != MAP_FAILED);
}

void hunt_fini(struct hunt *hunt)
{
    munmap(hunt->state, sizeof *hunt->state);
    hunt->state = NULL;
}

/* Starts the CPU timer for one seed. SIGPROF ends a child that exceeds the limit. */
static void clock_start(void)
{
    struct itimerval limit = {.it_value = {.tv_sec = HUNT_SEED_SECONDS}};
    KHO_ASSERT(setitimer(ITIMER_PROF, &limit, NULL) == 0);
}

/* If a child has exceeded the CPU time limit of the whole test, ends this process in the same way.
 * That child has not detected its mutation, so its death must not count as a crash. */
static void cpu_limit_propagate(int status)
{
    if (WIFSIGNALED(status) && WTERMSIG(status) == SIGXCPU)
        KHO_ASSERT(raise(SIGXCPU) == 0);
}

static _Noreturn void scenario_exec(const struct hunt *hunt)
{
    char path[4096], number[16];
    snprintf(path, sizeof path, "%s/mutated_%s", KHO_MUTATED_SCENARIOS, hunt->scenario);
    snprintf(number, sizeof number, "%d", hunt->bug);
    int null = open("/dev/null", O_WRONLY);
    clock_start();
    if (null >= 0 && dup2(null, STDOUT_FILENO) >= 0 && dup2(null, STDERR_FILENO) >= 0 &&
        setenv("KHO_MUTATION", number, 1) == 0)
        execl(path, path, (char *)NULL);
    _exit(0); /* a program that cannot start has detected nothing */
}

static bool scenario_run(const struct hunt *hunt)
{
    int status;
    pid_t pid = fork();
    KHO_ASSERT(pid >= 0);
    if (pid == 0)
        scenario_exec(hunt);
    KHO_ASSERT(waitpid(pid, &status, 0) == pid);
    cpu_limit_propagate(status);
    hunt->state->tried++;
    hunt->state->found = status != 0;
    if (hunt->state->found)
        snprintf(hunt->state->message, sizeof hunt->state->message, "the scenario %s fails",
                 hunt->scenario);
    return hunt->state->found;
}

static bool seed_run(struct hunt_state *state, uint64_t seed, const struct limits *limits)
{
    struct sim sim;
    struct workload *workload = calloc(1, sizeof *workload);
    KHO_ASSERT(workload != NULL);
    state->seed = seed;
    state->tried++;
    clock_start();
    sim_init(&sim, seed, false);
    state->security =
        limits->security != RUN_SECURITY_OF_SEED ? limits->security : security_of_seed(&sim);
    workload_run_limited(workload, &sim, limits);
    if (sim.failed) {
        snprintf(state->message, sizeof state->message, "%s", sim.failure);
        state->found = true;
        return true;
    }
    workload_fini(workload);
    sim_fini(&sim);
    free(workload);
    struct timespec now;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &now);
    state->cpu_ns = (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
    return false;
}

static _Noreturn void child(const struct hunt *hunt)
{
    kho_mutation = (enum kho_mutation)hunt->bug;
    if ((hunt->scenario != NULL && scenario_run(hunt)) ||
        (hunt->known != 0 && seed_run(hunt->state, hunt->known, &hunt->known_limits)))
        _exit(0);
    for (uint64_t seed = hunt->from; seed <= hunt->to; seed++)
        if (seed_run(hunt->state, seed, &hunt->limits))
            break;
    _exit(0);
}

void hunt_start(struct hunt *hunt)
{
    fflush(NULL);
    hunt->child = fork();
    KHO_ASSERT(hunt->child >= 0);
    if (hunt->child == 0)
        child(hunt);
}

void hunt_ended(struct hunt *hunt, int status)
{
    struct hunt_state *state = hunt->state;
    hunt->child = 0;
    hunt->ended = true;
    if (WIFEXITED(status) && WEXITSTATUS(status) == 0)
        return;
    cpu_limit_propagate(status);
    state->found = true;
    if (WIFSIGNALED(status) && WTERMSIG(status) == SIGPROF)
        snprintf(state->message, sizeof state->message, "the run did not finish within %d s",
                 HUNT_SEED_SECONDS);
    else if (WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT)
        snprintf(state->message, sizeof state->message, "a failed assertion");
    else if (WIFSIGNALED(status))
        snprintf(state->message, sizeof state->message, "a crash: %s", strsignal(WTERMSIG(status)));
    else
        snprintf(state->message, sizeof state->message, "the process exited with status %d",
                 WEXITSTATUS(status));
}
