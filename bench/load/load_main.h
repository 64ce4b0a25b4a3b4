/* load_main.h: the benchmarks put, append, get and mixed. */
#ifndef KHO_BENCH_LOAD_LOAD_MAIN_H
#define KHO_BENCH_LOAD_LOAD_MAIN_H

#include "bench/load/load_options.h"

/* Runs the benchmark. Returns the exit code. */
int load_main(const struct args *args);

#endif
