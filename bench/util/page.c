/* page.c: chooses the charts of a load benchmark, and arranges them with its text and rows. Only
 * gnuplot and writing the file can fail. */
#include "bench/util/page.h"

#include <errno.h>
#include <string.h>

#include "bench/util/chart.h"
#include "bench/util/message.h"

static const struct chart charts[] = {
    {"Records per second that succeeded", {"rate"}, false},
    {"Latency of a call, in ms", {"p50", "p99", "max"}, true},
    {"Records that failed", {"errors"}, false},
    {"CPU cores that all nodes use", {"nodes_cores"}, false},
    {"Resident memory of all nodes, in MB", {"nodes_rss"}, false},
    {"MB per second that compaction reads", {"compaction"}, false},
    {"CPU cores that the hypervisor withheld from the clients' machine", {"steal_cores"}, false},
};

static const char style[] =
    "body{font:15px/1.45 system-ui,sans-serif;max-width:900px;margin:2em auto;padding:0 1em}\n"
    "h1{font-size:1.5em;line-height:1.25}h2{font-size:1.05em;margin:1.6em 0 .4em}\n"
    "summary{margin:1.6em 0 .4em;font-weight:700}.orange{color:#d9730d}\n"
    ".message{margin:.8em 0;padding:.4em .8em;border-left:4px solid #d9730d;background:#fdf1e5}\n"
    "th{text-align:left;vertical-align:top;font-weight:400;opacity:.7;min-width:6em}\n"
    "td{padding:0 .4em}td.number{text-align:right}\n";

static void put_escaped(FILE *out, const json_t *string)
{
    for (const char *at = json_string_value(string); at != NULL && *at != '\0'; at++) {
        if (strchr("<>&", *at) != NULL)
            fprintf(out, "&#%d;", *at);
        else
            fputc(*at, out);
    }
}

static void put_lines(FILE *out, const json_t *section)
{
    const json_t *lines = json_object_get(section, "lines");
    fputs("<table>\n", out);
    for (size_t i = 0; i < json_array_size(lines); i++) {
        fputs("<tr><th>", out);
        put_escaped(out, json_array_get(json_array_get(lines, i), 0));
        fputs("<td>", out);
        put_escaped(out, json_array_get(json_array_get(lines, i), 1));
        fputc('\n', out);
    }
    fputs("</table>\n", out);
}

static void put_messages(FILE *out, const json_t *messages)
{
    for (size_t i = 0; i < json_array_size(messages); i++) {
        fputs("<p class='message'>", out);
        put_escaped(out, json_array_get(messages, i));
        fputs("</p>\n", out);
    }
}

static void put_rows(FILE *out, const json_t *rows)
{
    fputs("<details><summary>All results</summary><table>\n", out);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        fputs("<tr><th>", out);
        put_escaped(out, json_object_get(row, "name"));
        fputs("<td class='number'>", out);
        char text[32];
        double value = member_number(row, "value");
        if (value >= 1000)
            fputs(format_thousands(text, value), out);
        else
            fprintf(out, "%.4g", value);
        fputs("<td>", out);
        put_escaped(out, json_object_get(row, "unit"));
        fputc('\n', out);
    }
    fputs("</table></details>\n", out);
}

/* Writes the page: the warnings, the summary, the charts, the setup from the report's heading, and
 * all rows. Returns 0, or -1 if a chart is missing. */
static int put_page(FILE *out, const struct report *report, bool ok)
{
    const json_t *heading = json_array_get(report->sections, 0);
    const json_t *target = json_object_get(json_object_get(report->root, "settings"), "find_rate");
    const json_t *machine = json_object_get(report->root, "machine");

    fputs("<!doctype html>\n<html lang='en'><meta charset='utf-8'>\n"
          "<meta name='viewport' content='width=device-width'>\n<title>kho-bench ",
          out);
    put_escaped(out, json_object_get(report->root, "bench"));
    fprintf(out, "</title>\n<style>\n%s</style>\n<h1>", style);
    put_escaped(out, json_object_get(heading, "title"));
    fputs("</h1>\n", out);

    if (!ok)
        fputs("<p class='orange'>The run failed or was interrupted.</p>\n", out);
    put_messages(out, json_object_get(report->root, "messages"));
    put_lines(out, json_array_get(report->sections, 1));

    int rc = chart_put_trials(out, json_object_get(report->root, "trials"),
                              member_number(target, "below_us"));
    for (size_t i = 0; rc == 0 && i < sizeof charts / sizeof charts[0]; i++)
        rc = chart_put_series(out, &charts[i], json_object_get(report->root, "series"));

    fputs("<h2>Setup</h2>\n", out);
    put_lines(out, heading);
    fprintf(out, "<p>kho-bench ran on %g cores (", member_number(machine, "cores"));
    put_escaped(out, json_object_get(machine, "cpu"));
    fputs(").</p>\n", out);

    put_rows(out, report->rows);
    fputs("</html>\n", out);
    return rc;
}

int page_write(const struct report *report, bool ok, const char *path)
{
    FILE *out = fopen(path, "we");
    bool failed = out == NULL;
    int rc = 0;
    if (out != NULL) {
        rc = put_page(out, report, ok);
        failed = ferror(out) != 0;
        failed |= fclose(out) != 0;
    }
    if (failed)
        warnx("cannot write %s: %s", path, strerror(errno));
    return failed ? -1 : rc;
}
