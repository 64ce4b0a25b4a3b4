/* feed.h: the command that measures how fast the change feed catches up and delivers. */
#ifndef KHO_BENCH_SCENARIOS_FEED_H
#define KHO_BENCH_SCENARIOS_FEED_H

#include "bench/util/args.h"

extern const struct args_command feed_command;

/* Runs the command, whose name is argv[0]. Returns the exit code. */
int feed_main(int argc, char **argv);

#endif
