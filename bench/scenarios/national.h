/* national.h: the 'national' benchmark, which stores the citizens of a country, and restarts a node
 * after a crash. */
#ifndef KHO_BENCH_SCENARIOS_NATIONAL_H
#define KHO_BENCH_SCENARIOS_NATIONAL_H

#include "bench/util/args.h"

extern const struct args_command national_command;

/* Runs the command; argv[0] is its name. Returns the exit code. */
int national_main(int argc, char **argv);

#endif
