/* chart.h: draws the charts of kho-bench's reports as self-contained SVG, without scripts. */
#ifndef KHO_BENCH_UTIL_CHART_H
#define KHO_BENCH_UTIL_CHART_H

#include "bench/util/report.h"

enum { CHART_LINES_MAX = 3 };

struct chart {
    const char *title;
    /* `array` names an array in the report, and `x` the member of its elements for the x axis. */
    const char *array, *x, *x_title;
    bool latency; /* the values are in µs, and are shown in ms */
    struct line {
        const char *member, *colour; /* the JSON member to plot (NULL ends `lines`); its colour */
    } lines[CHART_LINES_MAX + 1];
};

/* The CSS that a page needs for chart_put_lines(). */
extern const char chart_style[];

/* Writes a heading and a line chart of one array in `report`, unless it has no positive value. If
 * `target` is not NAN, it draws separate dots, and a horizontal line at that latency in ms. */
void chart_put_lines(FILE *out, const struct chart *chart, const json_t *report, double target);
/* chart_put_text() escapes `text` for HTML; NULL is allowed. chart_put_number() rounds `value`. */
void chart_put_text(FILE *out, const char *text);
void chart_put_number(FILE *out, double value);

#endif
