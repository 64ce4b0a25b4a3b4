/* reduce.c: removes one part of a run after another, and keeps each removal after which the run
 * still fails. */
#include "tests/sim/hunt/reduce.h"

#include <ctype.h>
#include <signal.h>
#include <time.h>

/* At most FAULT_RUNS_MAX runs search for faults to disable. If a process died without reporting its
 * plan, ROUNDS_UNKNOWN and CALLS_UNKNOWN are the upper bounds for its rounds and calls. */
enum { FAULT_RUNS_MAX = 42, ROUNDS_UNKNOWN = 5, CALLS_UNKNOWN = 400, PASSES_MAX = 4 };

static double now_s(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static const char *skip_number(const char *at)
{
    while (isxdigit((unsigned char)*at) || *at == '.' || *at == '-')
        at++;
    return at;
}

bool failure_same(const char *a, const char *b)
{
    if (strncmp(a, "key ", 4) == 0 && strncmp(b, "key ", 4) == 0)
        return true;
    for (;;) {
        if (isdigit((unsigned char)*a) && isdigit((unsigned char)*b)) {
            a = skip_number(a);
            b = skip_number(b);
        }
        if (*a != *b)
            return false;
        if (*a == '\0')
            return true;
        a++;
        b++;
    }
}

static bool budget_spent(const struct reduction *r)
{
    return r->runs >= r->runs_max || now_s() * 1e9 > (double)r->until_ns;
}

/* Makes one run. Returns false if it cannot be started. */
static bool run_once(struct reduction *r, const struct limits *limits, struct run_result *ret)
{
    r->runs++;
    if (subprocess_start(&r->subprocess, r->run, r->seed, limits, events_key(r->result.failure)) !=
        0)
        return false;
    while (!subprocess_ended(&r->subprocess, r->cpu_limit_s, ret)) {
        int number = subprocess_wait(0.1);
        if (number == SIGINT || number == SIGTERM)
            r->until_ns = 0; /* stop with the best result so far */
    }
    return true;
}

/* Repeats the run with `limits`. If it still fails in an accepted way, records it as the shortest
 * failing run and returns true. */
static bool try_limits(struct reduction *r, const struct limits *limits)
{
    struct run_result result;
    if (budget_spent(r) || !run_once(r, limits, &result) || !result.failed ||
        !(r->accept_any_failure || failure_same(result.failure, r->original_failure)))
        return false;
    r->limits = *limits;
    r->result = result;
    return true;
}

static void fewer_rounds(struct reduction *r)
{
    /* The rounds after the failure never started, so they can be dropped without another run. If
     * the process died, it did not report how many rounds had started, so ROUNDS_UNKNOWN is
     * assumed. */
    struct limits limits = r->limits;
    if (r->result.rounds > 0)
        limits.rounds_max = r->limits.rounds_max = r->result.rounds;
    else if (limits.rounds_max == 0)
        limits.rounds_max = ROUNDS_UNKNOWN;
    while (limits.rounds_max > 1) {
        limits.rounds_max--;
        if (!try_limits(r, &limits))
            break;
    }
}

/* Tries to disable groups of the faults that fired, halving the group size down to one. */
static void fewer_faults(struct reduction *r)
{
    int fired[SIM_FAULT_COUNT], count = 0;
    bool died = r->result.steps == 0;
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        if ((r->result.faults[i] > 0 || died) && !r->limits.fault_disabled[i])
            fired[count++] = i;
    r->runs_max = kho_min(r->runs + FAULT_RUNS_MAX, REDUCE_RUNS_MAX);
    for (int size = count; size > 0; size /= 2)
        for (int from = 0; from < count; from += size) {
            struct limits limits = r->limits;
            int newly_disabled = 0;
            for (int i = from; i < from + size && i < count; i++) {
                newly_disabled += !limits.fault_disabled[fired[i]];
                limits.fault_disabled[fired[i]] = true;
            }
            if (newly_disabled > 0)
                (void)try_limits(r, &limits);
        }
    r->runs_max = REDUCE_RUNS_MAX;
}

static void fewer_calls(struct reduction *r)
{
    uint32_t failing_calls = r->result.calls_per_round, passing_calls = 0;
    if (failing_calls == 0)
        failing_calls = r->limits.calls_max > 0 ? r->limits.calls_max : CALLS_UNKNOWN;
    while (failing_calls > passing_calls + 1) {
        struct limits limits = r->limits;
        limits.calls_max = passing_calls + (failing_calls - passing_calls) / 2;
        if (try_limits(r, &limits))
            failing_calls = limits.calls_max;
        else
            passing_calls = limits.calls_max;
    }
}

bool reduce(struct reduction *r, run_call run, const struct run_result *found,
            const struct limits *limits, double cpu_limit_s)
{
    struct limits none = {0};
    *r = (struct reduction){.seed = found->seed,
                            .run = run,
                            .cpu_limit_s = cpu_limit_s,
                            .runs_max = REDUCE_RUNS_MAX,
                            .limits = limits != NULL ? *limits : none,
                            .result = *found,
                            .until_ns = (uint64_t)((now_s() + REDUCE_SECONDS_MAX) * 1e9)};
    if (subprocess_init(&r->subprocess) != 0)
        return false;
    snprintf(r->original_failure, sizeof r->original_failure, "%s", found->failure);
    struct limits initial = r->limits, before;
    for (int pass = 0; pass < PASSES_MAX && !budget_spent(r); pass++) {
        before = r->limits;
        fewer_rounds(r);
        fewer_faults(r);
        fewer_calls(r);
        r->accept_any_failure = memcmp(&initial.fault_disabled, &r->limits.fault_disabled,
                                       sizeof initial.fault_disabled) == 0 &&
                                initial.calls_max == r->limits.calls_max;
        if (!r->accept_any_failure && limits_same(&before, &r->limits))
            break;
    }
    /* Run once more to collect the events of the key that the final failure names. */
    struct run_result last;
    if (!run_once(r, &r->limits, &last) || !last.failed)
        return false;
    r->result = last;
    return true;
}

void reduce_print(const struct reduction *r, FILE *to)
{
    char command[1024], output[3000];
    run_command(r->seed, &r->limits, command, sizeof command);
    fprintf(to, "\nseed %llu, shortest failure found in %u runs: %s\n", (unsigned long long)r->seed,
            r->runs, r->result.failure);
    events_print(subprocess_events(&r->subprocess), to);
    if (subprocess_output(&r->subprocess, output, sizeof output)) {
        int lines = 0;
        fprintf(to, "error output of the process:\n");
        for (char *line = strtok(output, "\n"); line != NULL && lines < 20;
             line = strtok(NULL, "\n"), lines++)
            fprintf(to, "  %s\n", line);
    }
    fprintf(to, "to reproduce: %s\n", command);
}

void reduce_fini(struct reduction *r)
{
    subprocess_fini(&r->subprocess);
}
