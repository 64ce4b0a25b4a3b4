/* page.h: writes the report of a load benchmark as one HTML page, which needs no script and no
 * other file. */
#ifndef KHO_BENCH_UTIL_PAGE_H
#define KHO_BENCH_UTIL_PAGE_H

#include "bench/util/report.h"

/* Writes the report's member "messages", its text, charts of its members "trials" and "series", and
 * its rows. `ok` is false if the run has failed. Returns 0, or -1 after a message on stderr. */
int page_write(const struct report *report, bool ok, const char *path);

#endif
