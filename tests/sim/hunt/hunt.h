/* hunt.h: a hunt runs a range of seeds in search of violations. Each seed gets its own process
 * unless `reuse` is set, and `jobs` of them run at a time. */
#ifndef KHO_TESTS_SIM_HUNT_HUNT_H
#define KHO_TESTS_SIM_HUNT_HUNT_H

#include "tests/sim/hunt/counts.h"

enum { HUNT_JOBS_MAX = 64, HUNT_REDUCTIONS_MAX = 3 };

struct hunt_options {
    uint64_t from, to;
    unsigned jobs;
    double minutes; /* no new seed starts after this time; 0 means no limit */
    /* CPU time limit per seed. A run that exceeds it, or takes 30 times as long in real time, is a
     * violation. */
    double cpu_limit_s;
    const char *state, *json;
    bool all_classes; /* fail if some fault class never fired */
    bool reuse;       /* see struct subprocess */
    struct limits limits;
    run_call run;
};

void hunt_options_init(struct hunt_options *options);
/* Runs the hunt. It prints a line per violation, a reduced run (reduce.h) for each of the first few
 * distinct violations, and a summary. If stderr is a terminal, it also shows the progress. After
 * SIGINT or SIGTERM it lets the running seeds finish; after a second signal it stops at once.
 *
 * `counts` must be initialised, and receives the results. Returns the exit code: 0 on success, 1
 * for a violation or a fault class that never fired (with all_classes), and 2 if a file cannot be
 * used. */
int hunt(const struct hunt_options *options, struct counts *counts);

#endif
