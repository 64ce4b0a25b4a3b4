/* reduce.h: reduces a failing run to a shorter one that still fails.
 *
 * The reducer tries fewer rounds, fewer fault classes and fewer calls, within a budget of runs and
 * of real time. It keeps a run that fails in the same way or, if no shorter run does, one that
 * fails in any way. Each run gets the same CPU time limit as the original, because a lower limit
 * would make a long run look like a hang. */
#ifndef KHO_TESTS_SIM_HUNT_REDUCE_H
#define KHO_TESTS_SIM_HUNT_REDUCE_H

#include "tests/sim/hunt/run.h"

enum { REDUCE_RUNS_MAX = 60, REDUCE_SECONDS_MAX = 60 };

struct reduction {
    uint64_t seed;
    run_call run;
    struct limits limits;     /* limits of the shortest failing run */
    struct run_result result; /* result of that run */
    unsigned runs;            /* number of runs made */
    /* The child process of the runs. At the end it holds the events of the shortest failing run. */
    struct subprocess subprocess;
    /* The remaining fields are private. */
    double cpu_limit_s;
    unsigned runs_max;
    uint64_t until_ns;
    char original_failure[512];
    bool accept_any_failure; /* a shorter run may fail differently from the original */
};

/* Reduces the failing run `found`, which was made with `limits` and a CPU time limit of
 * `cpu_limit_s`. Returns false if the failure does not reproduce. */
bool reduce(struct reduction *reduction, run_call run, const struct run_result *found,
            const struct limits *limits, double cpu_limit_s);
void reduce_print(const struct reduction *reduction, FILE *to);
void reduce_fini(struct reduction *reduction);
/* Returns true if two failure messages differ only in numbers, or if both report a violation in the
 * history of a key. */
bool failure_same(const char *a, const char *b);

#endif
