/* rows.c: computes medians and prints the table of results. */
#include "bench/engine/rows.h"

#include <internal/base/base.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static int double_compare(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

double median(const double *values, size_t count)
{
    double sorted[ROUNDS_MAX];
    KHO_ASSERT(count >= 1 && count <= ROUNDS_MAX);
    memcpy(sorted, values, count * sizeof *sorted);
    qsort(sorted, count, sizeof *sorted, double_compare);
    return (sorted[(count - 1) / 2] + sorted[count / 2]) / 2;
}

void row_add(struct engine_row *row, double value)
{
    KHO_ASSERT(row->rounds < ROUNDS_MAX);
    row->values[row->rounds++] = value;
}

void row_add_with_baseline(struct engine_row *row, double value, double baseline)
{
    row_add(row, value);
    row->baselines[row->baseline_count++] = baseline;
}

double row_value(const struct engine_row *row)
{
    return median(row->values, row->rounds);
}

double row_baseline(const struct engine_row *row)
{
    return row->baseline_count > 0 ? median(row->baselines, row->baseline_count) : 0;
}

double row_ratio(const struct engine_row *row)
{
    double baseline = row_baseline(row);
    return baseline > 0 ? row_value(row) / baseline : 0;
}

const char *count_abbreviate(uint64_t count, char *to)
{
    if (count > 0 && count % 1000000 == 0)
        snprintf(to, 24, "%llum", (unsigned long long)(count / 1000000));
    else if (count > 0 && count % 1000 == 0)
        snprintf(to, 24, "%lluk", (unsigned long long)(count / 1000));
    else
        snprintf(to, 24, "%llu", (unsigned long long)count);
    return to;
}

/* Formats a number with about four significant digits. Larger integers are not shortened. */
static const char *number_text(double number, char *to)
{
    if (number >= 1000)
        return format_thousands(to, number);
    snprintf(to, 32, "%.*f", number >= 100 ? 1 : number >= 10 ? 2 : 3, number);
    return to;
}

void rows_print_header(void)
{
    printf("%-22s %12s  %-14s %12s %7s\n", "row", "kho", "unit", "baseline", "ratio");
}

void row_print(const struct engine_row *row)
{
    char value[32], baseline[32] = "", ratio[32] = "";
    if (row->baseline_count > 0) {
        number_text(row_baseline(row), baseline);
        snprintf(ratio, sizeof ratio, "%.2f", row_ratio(row));
    }
    /* printf() pads to a number of bytes, and "µ" takes two bytes but one column. */
    int unit_width = strstr(row->unit, "µ") != NULL ? 15 : 14;
    printf("%-22s %12s  %-*s %12s %7s\n", row->name, number_text(row_value(row), value), unit_width,
           row->unit, baseline, ratio);
    if (row->note[0] != '\0')
        printf("    %s\n", row->note);
    fflush(stdout);
}

void row_report(const struct engine_row *row, struct report *report)
{
    if (row->baseline_count > 0)
        report_row_baseline(report, row->name, row_value(row), row->unit, row_baseline(row));
    else
        report_row(report, row->name, row_value(row), row->unit);
}
