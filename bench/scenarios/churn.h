/* churn.h: 'kho-bench churn': what services feel while the cluster changes, and how fast it heals,
 * on local nodes of its own. */
#ifndef KHO_BENCH_CHURN_H
#define KHO_BENCH_CHURN_H

#include "bench/util/args.h"

extern const struct args_command churn_command;

/* The command line behind "churn". 0: all came through and every record was right; 1; 2: wrong use.
 */
int churn_main(int argc, char **argv);

#endif
