/* report.c: builds the JSON report. The description of the machine comes from uname, /proc and
 * os-release, and omits what cannot be read. Failure to write the report is an error. */
#include "bench/util/report.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <math.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <internal/base/units.h>

#include "bench/util/message.h"

/* Returns the rest of the first line that starts with `prefix`, without quotes and leading
 * separators. Returns NULL if there is none. */
static json_t *line_after(const char *path, const char *prefix)
{
    char line[512];
    json_t *found = NULL;
    FILE *file = fopen(path, "re");
    if (file == NULL)
        return NULL;
    while (found == NULL && fgets(line, sizeof line, file) != NULL) {
        if (strncmp(line, prefix, strlen(prefix)) != 0)
            continue;
        char *from = line + strlen(prefix) + strspn(line + strlen(prefix), " \t:=\"");
        from[strcspn(from, "\"\n")] = '\0';
        found = json_string(from);
    }
    fclose(file);
    return found;
}

/* jansson adds no member for a NULL value. */
static json_t *machine_describe(void)
{
    struct utsname name;
    json_t *machine = json_object();
    long pages = sysconf(_SC_PHYS_PAGES), page = sysconf(_SC_PAGESIZE);
    json_object_set_new(machine, "cpu", line_after("/proc/cpuinfo", "model name"));
    json_object_set_new(machine, "cores", json_integer(sysconf(_SC_NPROCESSORS_ONLN)));
    json_object_set_new(machine, "memory_bytes", json_integer((json_int_t)pages * page));
    json_object_set_new(machine, "system", line_after("/etc/os-release", "PRETTY_NAME"));
    if (uname(&name) == 0)
        json_object_set_new(machine, "kernel", json_string(name.release));
    return machine;
}

/* Returns 0 if the file can be written or created, or else the reason as an errno value. */
static int path_error(const char *path)
{
    char copy[PATH_MAX];
    struct stat existing;
    if (stat(path, &existing) == 0)
        return S_ISDIR(existing.st_mode) ? EISDIR : access(path, W_OK) == 0 ? 0 : errno;
    if (errno != ENOENT || *path == '\0')
        return errno;
    snprintf(copy, sizeof copy, "%s", path);
    return access(dirname(copy), W_OK) == 0 ? 0 : errno;
}

int report_check_path(const char *option, const char *path)
{
    int error = path == NULL || strcmp(path, "-") == 0 ? 0 : path_error(path);
    if (error == 0)
        return 0;
    return fail("cannot write %s: %s; choose another file for %s", path, strerror(error), option);
}

void report_init(struct report *report, const char *bench)
{
    report->root = json_object();
    report->rows = json_array();
    report->sections = json_array();
    report->out = stdout;
    json_object_set_new(report->root, "bench", json_string(bench));
    json_object_set_new(report->root, "version", json_string(KHO_VERSION));
    json_object_set_new(report->root, "started", report_time(time(NULL)));
    json_object_set_new(report->root, "machine", machine_describe());
    json_object_set_new(report->root, "rows", report->rows);
}

void report_reserve_stdout(struct report *report, const char *path)
{
    if (path == NULL || strcmp(path, "-") != 0)
        return;
    int fd = fcntl(STDOUT_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1);
    FILE *out = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (out == NULL) {
        if (fd >= 0)
            close(fd);
        return; /* Standard output then gets both the report and the other output. */
    }
    report->out = out;
    dup2(STDERR_FILENO, STDOUT_FILENO);
}

void report_fini(struct report *report)
{
    if (report->out != NULL && report->out != stdout)
        fclose(report->out);
    report->out = NULL;
    json_decref(report->root);
    json_decref(report->sections);
    report->root = report->sections = NULL;
}

/* Prints the rest of a line, and returns it as a string. */
__attribute__((format(printf, 1, 0))) static json_t *print_and_keep(const char *format,
                                                                    va_list arguments)
{
    va_list copy;
    va_copy(copy, arguments);
    vprintf(format, copy);
    va_end(copy);
    putchar('\n');
    fflush(stdout); /* A process that is forked later must not print the line again. */
    return json_vsprintf(format, arguments);
}

void report_heading(struct report *report, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    json_array_append_new(report->sections, json_pack("{s:o?, s:[]}", "title",
                                                      print_and_keep(format, arguments), "lines"));
    va_end(arguments);
}

void report_line(struct report *report, const char *label, const char *format, ...)
{
    json_t *section = json_array_get(report->sections, json_array_size(report->sections) - 1);
    va_list arguments;
    va_start(arguments, format);
    printf("  %-10s ", label);
    json_array_append_new(json_object_get(section, "lines"),
                          json_pack("[s, o?]", label, print_and_keep(format, arguments)));
    va_end(arguments);
}

void report_describe_start(struct report *report)
{
    const char *started = json_string_value(json_object_get(report->root, "started"));
    report_line(report, "Started", "%s, with kho-bench " KHO_VERSION,
                started != NULL ? started : "at an unknown time");
}

static json_t *number(double value)
{
    bool whole = value == floor(value) && fabs(value) < 1e15;
    return whole ? json_integer((json_int_t)value) : json_real(value);
}

static void row_append(struct report *report, const char *name, double value, const char *unit,
                       json_t *baseline, json_t *ratio)
{
    json_array_append_new(report->rows, json_pack("{s:s, s:o, s:s, s:o, s:o}", "name", name,
                                                  "value", number(value), "unit", unit, "baseline",
                                                  baseline, "ratio", ratio));
}

void report_row(struct report *report, const char *name, double value, const char *unit)
{
    row_append(report, name, value, unit, json_null(), json_null());
}

void report_subrow(struct report *report, const char *group, const char *name, double value,
                   const char *unit)
{
    char full[128];
    snprintf(full, sizeof full, "%s%s%s", group, *group != '\0' ? "." : "", name);
    report_row(report, full, value, unit);
}

void report_row_baseline(struct report *report, const char *name, double value, const char *unit,
                         double baseline)
{
    row_append(report, name, value, unit, number(baseline),
               baseline > 0 ? json_real(value / baseline) : json_null());
}

double report_ratio_or_value(const struct report *report, const char *name)
{
    size_t i;
    json_t *row;
    json_array_foreach (report->rows, i, row) {
        const json_t *ratio = json_object_get(row, "ratio");
        if (strcmp(json_string_value(json_object_get(row, "name")), name) == 0)
            return json_number_value(json_is_null(ratio) ? json_object_get(row, "value") : ratio);
    }
    return NAN;
}

void report_print(const struct report *report)
{
    size_t i;
    json_t *row;
    json_array_foreach (report->rows, i, row) {
        double value = json_number_value(json_object_get(row, "value"));
        char text[32];
        if (value >= 1000 || value == floor(value))
            format_thousands(text, value);
        else
            snprintf(text, sizeof text, "%.3f", value);
        printf("%-26s %12s %s\n", json_string_value(json_object_get(row, "name")), text,
               json_string_value(json_object_get(row, "unit")));
    }
}

int report_write(struct report *report, bool ok, const char *path)
{
    const size_t flags = JSON_INDENT(2) | JSON_REAL_PRECISION(6);
    json_object_set_new(report->root, "finished", report_time(time(NULL)));
    json_object_set_new(report->root, "ok", json_boolean(ok));
    json_object_set_new(report->root, "code", json_string(ok ? "OK" : "EFAILED"));
    bool to_stdout = strcmp(path, "-") == 0;
    if (to_stdout ? json_dumpf(report->root, report->out, flags) == 0 &&
                        fputc('\n', report->out) != EOF && fflush(report->out) == 0
                  : json_dump_file(report->root, path, flags) == 0)
        return 0;
    return fail("cannot write %s: %s", to_stdout ? "to standard output" : path, strerror(errno));
}

json_t *report_time(time_t at)
{
    struct tm local;
    char text[32];
    if (localtime_r(&at, &local) == NULL || strftime(text, sizeof text, "%FT%T", &local) == 0)
        return NULL;

    /* The offset of strftime() lacks the colon. */
    long minutes = labs(local.tm_gmtoff) / 60;
    return json_sprintf("%s%c%02ld:%02ld", text, local.tm_gmtoff < 0 ? '-' : '+', minutes / 60,
                        minutes % 60);
}

double member_number(const json_t *object, const char *name)
{
    const json_t *member = json_object_get(object, name);
    return json_is_number(member) ? json_number_value(member) : NAN;
}

char *format_thousands(char *to, double value)
{
    /* A member that a report lacks is NaN, which no integer can hold. */
    if (!(fabs(value) < 0x1p63))
        return strcpy(to, "nan");

    long long whole = llround(value);
    to[0] = '-';
    units_format_count((uint64_t)llabs(whole), to + (whole < 0));
    return to;
}
