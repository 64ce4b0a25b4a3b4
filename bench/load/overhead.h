/* overhead.h: measures the CPU cost of the load generator, by running a workload without the
 * library. */
#ifndef KHO_BENCH_LOAD_OVERHEAD_H
#define KHO_BENCH_LOAD_OVERHEAD_H

#include "bench/load/workload.h"

/* Generates and checks calls of `batch` records as load.c does, but does not send them. Listings
 * are skipped. Returns the CPU seconds per record, or a negative value if memory runs out. The
 * workload's state advances as in a real run. */
double overhead_measure(struct workload *w, size_t batch);

#endif
