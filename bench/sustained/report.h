/* report.h: prints what a phase has done, as one JSON object per line of the standard output.
 *
 * Both functions exit the process if they cannot write. */
#ifndef KHO_BENCH_SUSTAINED_REPORT_H
#define KHO_BENCH_SUSTAINED_REPORT_H

#include "bench/sustained/run.h"

/* Prints the totals `seconds` after the start: the records that have succeeded by the kind of call,
 * and the calls that have failed. The workers may be running. */
void report_totals(const struct run *run, double seconds);
/* Prints all results under "summary", once the workers have ended. `library` is the version of the
 * library that they have used. */
void report_summary(const struct run *run, const char *library);

#endif
