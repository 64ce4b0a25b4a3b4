/* churn.h: 'kho-bench churn', which measures client latency and repair speed while the nodes of a
 * local cluster are drained, replaced and stopped. */
#ifndef KHO_BENCH_SCENARIOS_CHURN_H
#define KHO_BENCH_SCENARIOS_CHURN_H

#include "bench/util/args.h"

extern const struct args_command churn_command;

/* Runs the command; argv[0] is its name. Returns the exit code: 0 if all operations succeeded and
 * all records were correct, 1 otherwise, and 2 for a usage error. */
int churn_main(int argc, char **argv);

#endif
