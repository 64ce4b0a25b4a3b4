/* report.h: the JSON report format that all benchmarks use:
 *
 *   {"bench": NAME, "version": VERSION, "started": TIME, "finished": TIME, "machine": {…},
 *    "rows": [{"name":, "value":, "unit":, "baseline":|null, "ratio":|null}],
 *    "ok": true|false, "code": "OK"|"EFAILED"}
 *
 * `baseline` is the reference value of a row, usually the limit of the hardware, if that was
 * measured. `ratio` is the value divided by the baseline. */
#ifndef KHO_BENCH_UTIL_REPORT_H
#define KHO_BENCH_UTIL_REPORT_H

#include <jansson.h>
#include <stdbool.h>
#include <stdio.h>
#include <time.h>

struct report {
    json_t *root;
    json_t *rows; /* owned by `root` */
    /* The printed text, as [{"title":, "lines": [[LABEL, TEXT]]}]. The JSON report omits it. */
    json_t *sections;
    FILE *out; /* the original standard output */
};

/* Checks before a run that `path`, the value of `option`, is writable, so that no result is lost.
 * `path` may be NULL or "-". Returns 0, or -1 after a message on stderr. */
int report_check_path(const char *option, const char *path);
void report_init(struct report *report, const char *bench);
/* Call this before printing anything. If `path` is "-", it reserves standard output for the JSON
 * report and redirects all other output to standard error. NULL is allowed. */
void report_reserve_stdout(struct report *report, const char *path);
void report_fini(struct report *report);
/* Prints the title of a section. The first one says in words what the benchmark measures. */
void report_heading(struct report *report, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints a line of the current section. An empty `label` continues the previous line. */
void report_line(struct report *report, const char *label, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Prints a line that says when the run has started, and which version of kho-bench this is. */
void report_describe_start(struct report *report);
void report_row(struct report *report, const char *name, double value, const char *unit);
/* Adds the row GROUP.NAME, or NAME if `group` is empty. */
void report_subrow(struct report *report, const char *group, const char *name, double value,
                   const char *unit);
void report_row_baseline(struct report *report, const char *name, double value, const char *unit,
                         double baseline);
/* Returns a row's ratio, or its value if it has no baseline. Returns NAN if there is no such
 * row. */
double report_ratio_or_value(const struct report *report, const char *name);
/* Prints the rows as a table. */
void report_print(const struct report *report);
/* Writes the report to `path`, or to standard output if `path` is "-". Returns 0, or -1 after a
 * message on stderr. */
int report_write(struct report *report, bool ok, const char *path);

/* Returns a new string with a local time in RFC 3339's format: "2026-01-31T12:00:00+07:00". */
json_t *report_time(time_t at);
/* Returns the value of a numeric member, or NAN if the object has none. NULL is allowed. */
double member_number(const json_t *object, const char *name);
/* Formats a number like 12,345,678 into `to`, which has at least 32 bytes. Returns `to`. */
char *format_thousands(char *to, double value);

#endif
