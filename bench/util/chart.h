/* chart.h: lets gnuplot draw the charts of kho-bench's reports, as SVG without scripts. */
#ifndef KHO_BENCH_UTIL_CHART_H
#define KHO_BENCH_UTIL_CHART_H

#include "bench/util/report.h"

enum { CHART_LINES_MAX = 3 };

struct chart {
    const char *title;
    const char *members[CHART_LINES_MAX + 1]; /* the members of a point to plot, ended by NULL */
    bool latency; /* the values are in µs, and are shown in ms on a logarithmic axis */
};

/* The functions return 0, or -1 after a message on stderr. They write nothing without data. */

/* Checks before a run that gnuplot works, so that no result is lost. */
int chart_check(void);
/* Writes a chart of the report's array "series" over time. */
int chart_put_series(FILE *out, const struct chart *chart, const json_t *series);
/* Writes a chart of the report's array "trials", with a line at the latency `target_us`. */
int chart_put_trials(FILE *out, const json_t *trials, double target_us);

#endif
