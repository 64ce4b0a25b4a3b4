/* load_main.h: the benchmarks put, append, get and mixed. */
#ifndef KHO_BENCH_LOAD_LOAD_MAIN_H
#define KHO_BENCH_LOAD_LOAD_MAIN_H

#include "bench/load/load_options.h"

/* Runs the benchmark. Returns 0 if all records were correct, or 1 after a message on stderr. */
int load_main(const struct load_options *options);

#endif
