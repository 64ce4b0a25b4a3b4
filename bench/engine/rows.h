/* rows.h: the result rows of 'engine'. A row shows the medians of kho's value and of the baseline
 * over all rounds, and the ratio of the two. */
#ifndef KHO_BENCH_ENGINE_ROWS_H
#define KHO_BENCH_ENGINE_ROWS_H

#include "bench/util/report.h"

#include <stddef.h>
#include <stdint.h>

enum { ROUNDS_MAX = 99 };

struct engine_row {
    char name[40];
    char unit[24];
    double values[ROUNDS_MAX], baselines[ROUNDS_MAX];
    size_t rounds;         /* entries in `values` */
    size_t baseline_count; /* entries in `baselines`; 0 if the row has no baseline */
    char note[96];         /* details for a second line of output, or "" */
};

/* These functions add the value of one round, without or with the baseline of that round. */
void row_add(struct engine_row *row, double value);
void row_add_with_baseline(struct engine_row *row, double value, double baseline);
double row_value(const struct engine_row *row);
double row_baseline(const struct engine_row *row);
/* Returns the ratio of the two medians, or 0 if the row has no baseline. */
double row_ratio(const struct engine_row *row);

/* Returns the median of `count` values. `count` must be at least 1. */
double median(const double *values, size_t count);
/* Formats a record count for a row name, such as "10m", "250k" or "1234". `to` has at least 24
 * bytes. */
const char *count_abbreviate(uint64_t count, char *to);

/* These functions print the table's header and one row on stdout. */
void rows_print_header(void);
void row_print(const struct engine_row *row);
void row_report(const struct engine_row *row, struct report *report);

#endif
