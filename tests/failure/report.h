/* report.h: collects and prints the results of all runs. */
#ifndef KHO_TESTS_FAILURE_REPORT_H
#define KHO_TESTS_FAILURE_REPORT_H

#include "tests/failure/inject/failure.h"

/* Records the result of one run. */
void report_run(const char *story, const char *class, uint64_t n, bool forever,
                const struct failure_report *report);
/* Prints the row of a story and class after all its runs have finished. */
void report_row(const char *story, const char *class);
/* Prints the totals and the unreached allocation sites, and writes the file `json` unless it is
 * NULL. Returns false if there was a violation or a class was never injected. */
bool report_end(const struct failure_sites *sites, const char *json);

#endif
