/* scenarios.h: the end-to-end benchmarks, each of which runs a fixed sequence of steps on a
 * cluster. Their functions return the exit code. */
#ifndef KHO_BENCH_SCENARIOS_SCENARIOS_H
#define KHO_BENCH_SCENARIOS_SCENARIOS_H

#include <internal/program/args.h>

extern const struct command national_command, churn_command, feed_command;

int national_main(const struct args *args);
int churn_main(const struct args *args);
int feed_main(const struct args *args);

#endif
