/* hanoi.h: 'kho-bench hanoi', which loads and checks a city's population. */
#ifndef KHO_BENCH_SCENARIOS_HANOI_H
#define KHO_BENCH_SCENARIOS_HANOI_H

#include "bench/util/args.h"

extern const struct args_command hanoi_command;

/* Runs the command; argv[0] is its name. Returns the exit code: 0 if all records compared equal,
 * 1 after a failure or difference, which is reported on stderr, and 2 for a usage error. */
int hanoi_main(int argc, char **argv);

#endif
