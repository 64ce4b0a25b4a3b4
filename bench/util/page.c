/* page.c: draws each chart as inline SVG from an array of JSON objects. Latencies have a
 * logarithmic axis, and every other axis is linear and starts at 0. A point without a value leaves
 * a gap in its line, and a chart without any positive value is left out. Only writing the file can
 * fail. */
#include "bench/util/page.h"

#include <errno.h>
#include <math.h>
#include <string.h>

#include "bench/util/message.h"

/* The size of a chart, and the edges of its plot. */
enum { WIDTH = 900, HEIGHT = 250, LEFT = 72, RIGHT = 868, TOP = 10, BOTTOM = 208 };
enum { LINES_MAX = 3, MARKED_POINTS_MAX = 120, TICKS = 5 };

struct chart {
    const char *title;
    const char *array, *x, *x_title; /* the member of the report, and that of its elements */
    bool latency;                    /* the values are in µs, and are shown in ms */
    struct line {
        const char *member, *colour; /* NULL ends the lines */
    } lines[LINES_MAX + 1];
};

#define OVER_TIME .array = "series", .x = "time", .x_title = "measured seconds"

/* The first chart has a mark per trial instead of a line. */
static const struct chart charts[] = {
    {"Latency of each trial, in ms",
     "trials",
     "offered",
     "offered records per second",
     true,
     {{"latency", "blue"}}},
    {"Records per second", OVER_TIME, .lines = {{"rate", "blue"}}},
    {"Latency of a call, in ms",
     OVER_TIME,
     true,
     {{"p50", "blue"}, {"p99", "orange"}, {"max", "grey"}}},
    {"Records that failed", OVER_TIME, .lines = {{"errors", "orange"}}},
    {"CPU cores that all nodes use", OVER_TIME, .lines = {{"nodes_cores", "blue"}}},
    {"Resident memory of all nodes, in MB", OVER_TIME, .lines = {{"nodes_rss", "blue"}}},
    {"MB per second that compaction reads", OVER_TIME, .lines = {{"compaction", "blue"}}},
    {"CPU cores that the hypervisor withheld from the clients' machine", OVER_TIME,
     .lines = {{"steal_cores", "grey"}}},
};

static const char style[] =
    ":root{color-scheme:light dark}\n"
    "body{font:15px/1.45 system-ui,sans-serif;max-width:900px;margin:2em auto;padding:0 1em}\n"
    "h1{font-size:1.5em;line-height:1.25}h2{font-size:1.05em;margin:1.6em 0 .4em}\n"
    "h2 span{font-weight:400;margin-left:1em}summary{margin:1.6em 0 .4em;font-weight:700}\n"
    "th{text-align:left;vertical-align:top;font-weight:400;opacity:.7;min-width:6em}\n"
    "td{padding:0 .4em}td.number{text-align:right}\n"
    "text{font-size:13px;fill:currentColor;opacity:.75}line{stroke:#8884}\n"
    "path{fill:none;stroke:currentColor;stroke-width:1.6;stroke-linejoin:round}\n"
    "circle{fill:currentColor}.target{stroke:currentColor;stroke-dasharray:6 4}\n"
    ".blue{color:#2a7ab9}.orange{color:#d9730d}.grey{color:#929292}\n";

static void put_escaped(FILE *out, const json_t *string)
{
    for (const char *at = json_string_value(string); at != NULL && *at != '\0'; at++) {
        if (strchr("<>&", *at) != NULL)
            fprintf(out, "&#%d;", *at);
        else
            fputc(*at, out);
    }
}

static void put_number(FILE *out, double value)
{
    char text[32];
    if (value >= 1000)
        fputs(format_thousands(text, value), out);
    else
        fprintf(out, "%.4g", value);
}

/* --- Axes ------------------------------------------------------------------------------------- */

/* On a logarithmic axis, the members are exponents of 10. */
struct axis {
    bool logarithmic;
    double low, high, step;
};

/* Returns an axis from 0 whose step is 1, 2 or 5 times a power of 10. */
static struct axis axis_linear(double max)
{
    double power = pow(10, floor(log10(max / TICKS))), steps = max / TICKS / power;
    double step = power * (steps <= 1 ? 1 : steps <= 2 ? 2 : steps <= 5 ? 5 : 10);
    return (struct axis){.high = ceil(max / step) * step, .step = step};
}

static struct axis axis_logarithmic(double min, double max)
{
    return (struct axis){
        .logarithmic = true, .low = floor(log10(min)), .high = floor(log10(max)) + 1, .step = 1};
}

/* Returns the coordinate of a value on an axis that is drawn from `from` to `to`. */
static double axis_place(const struct axis *axis, double value, double from, double to)
{
    double at = axis->logarithmic ? log10(value) : value;
    return from + (at - axis->low) / (axis->high - axis->low) * (to - from);
}

/* Returns the value of the tick with that index, or NAN if it is beyond the axis. */
static double axis_tick(const struct axis *axis, int index)
{
    double at = axis->low + index * axis->step;
    if (at > axis->high + axis->step / 1000)
        return NAN;
    return axis->logarithmic ? pow(10, at) : at;
}

/* --- Charts ----------------------------------------------------------------------------------- */

struct plot {
    FILE *out;
    const struct chart *chart;
    const json_t *points;
    double target; /* the latency target of a chart of trials, or NAN */
    struct axis x, y;
};

static double plot_value(const struct plot *plot, const json_t *point, const char *member)
{
    double value = member_number(point, member);
    return !plot->chart->latency ? value : value > 0 ? value / 1e3 : NAN;
}

/* Chooses the axes. Returns false if there is nothing to draw. fmin() and fmax() ignore NAN. */
static bool plot_fit(struct plot *plot)
{
    double x_max = 0, min = NAN, max = 0;
    for (size_t i = 0; i < json_array_size(plot->points); i++) {
        const json_t *point = json_array_get(plot->points, i);
        x_max = fmax(x_max, member_number(point, plot->chart->x));
        for (const struct line *line = plot->chart->lines; line->member != NULL; line++) {
            min = fmin(min, plot_value(plot, point, line->member));
            max = fmax(max, plot_value(plot, point, line->member));
        }
    }
    if (x_max <= 0 || max <= 0)
        return false;
    plot->x = axis_linear(x_max);
    plot->x.high = x_max;
    plot->y = plot->chart->latency
                  ? axis_logarithmic(fmin(min, plot->target), fmax(max, plot->target))
                  : axis_linear(max);
    return true;
}

static void plot_axes(const struct plot *plot)
{
    FILE *out = plot->out;
    for (int i = 0; !isnan(axis_tick(&plot->y, i)); i++) {
        double y = axis_place(&plot->y, axis_tick(&plot->y, i), BOTTOM, TOP);
        fprintf(out, "<line x1='%d' x2='%d' y1='%.1f' y2='%.1f'/>", LEFT, RIGHT, y, y);
        fprintf(out, "<text x='%d' y='%.1f' text-anchor='end'>", LEFT - 8, y + 4);
        put_number(out, axis_tick(&plot->y, i));
        fputs("</text>\n", out);
    }
    for (int i = 0; !isnan(axis_tick(&plot->x, i)); i++) {
        fprintf(out, "<text x='%.1f' y='%d' text-anchor='middle'>",
                axis_place(&plot->x, axis_tick(&plot->x, i), LEFT, RIGHT), BOTTOM + 18);
        put_number(out, axis_tick(&plot->x, i));
        fputs("</text>\n", out);
    }
    fprintf(out, "<text x='%d' y='%d' text-anchor='middle'>%s</text>\n", (LEFT + RIGHT) / 2,
            HEIGHT - 5, plot->chart->x_title);
}

static void plot_line(const struct plot *plot, const struct line *line)
{
    bool gap = true;
    fprintf(plot->out, "<path class='%s' d='", line->colour);
    for (size_t i = 0; i < json_array_size(plot->points); i++) {
        const json_t *point = json_array_get(plot->points, i);
        double value = plot_value(plot, point, line->member);
        if (!isnan(value))
            fprintf(plot->out, "%c%.1f %.1f", gap ? 'M' : 'L',
                    axis_place(&plot->x, member_number(point, plot->chart->x), LEFT, RIGHT),
                    axis_place(&plot->y, value, BOTTOM, TOP));
        gap = isnan(value);
    }
    fputs("'/>\n", plot->out);
}

/* Draws a circle per point, which shows its value under the pointer. A failed trial is orange. */
static void plot_marks(const struct plot *plot, const struct line *line, double radius)
{
    for (size_t i = 0; i < json_array_size(plot->points); i++) {
        const json_t *point = json_array_get(plot->points, i);
        double value = plot_value(plot, point, line->member);
        if (isnan(value))
            continue;
        fprintf(plot->out, "<circle class='%s' cx='%.1f' cy='%.1f' r='%g'><title>",
                json_is_string(json_object_get(point, "failure")) ? "orange" : line->colour,
                axis_place(&plot->x, member_number(point, plot->chart->x), LEFT, RIGHT),
                axis_place(&plot->y, value, BOTTOM, TOP), radius);
        put_number(plot->out, value);
        fputs("</title></circle>\n", plot->out);
    }
}

static void put_chart(FILE *out, const struct report *report, const struct chart *chart)
{
    const json_t *target = json_object_get(json_object_get(report->root, "settings"), "find_rate");
    const bool trials = chart == &charts[0];
    struct plot plot = {.out = out,
                        .chart = chart,
                        .points = json_object_get(report->root, chart->array),
                        .target = trials ? member_number(target, "below_us") / 1e3 : NAN};
    if (!plot_fit(&plot))
        return;
    fprintf(out, "<h2>%s%s", chart->title, plot.y.logarithmic ? ", on a logarithmic scale" : "");
    if (trials)
        fputs("<span class='blue'>● met</span><span class='orange'>● missed</span>"
              "<span>╌ target</span>",
              out);
    for (const struct line *line = chart->lines;
         chart->lines[1].member != NULL && line->member != NULL; line++)
        fprintf(out, "<span class='%s'>● %s</span>", line->colour, line->member);
    fprintf(out, "</h2>\n<svg viewBox='0 0 %d %d' role='img' aria-label=\"%s\">\n", WIDTH, HEIGHT,
            chart->title);
    plot_axes(&plot);
    if (trials) {
        double y = axis_place(&plot.y, plot.target, BOTTOM, TOP);
        fprintf(out, "<line class='target' x1='%d' x2='%d' y1='%.1f' y2='%.1f'/>\n", LEFT, RIGHT, y,
                y);
    }
    for (const struct line *line = chart->lines; line->member != NULL; line++) {
        if (!trials)
            plot_line(&plot, line);
        if (json_array_size(plot.points) <= MARKED_POINTS_MAX)
            plot_marks(&plot, line, trials ? 4 : 2.5);
    }
    fputs("</svg>\n", out);
}

/* --- The page --------------------------------------------------------------------------------- */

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

static void put_rows(FILE *out, const json_t *rows)
{
    fputs("<details><summary>All results</summary><table>\n", out);
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        fputs("<tr><th>", out);
        put_escaped(out, json_object_get(row, "name"));
        fputs("<td class='number'>", out);
        put_number(out, member_number(row, "value"));
        fputs("<td>", out);
        put_escaped(out, json_object_get(row, "unit"));
        fputc('\n', out);
    }
    fputs("</table></details>\n", out);
}

/* The page opens with the summary. The lines of the heading follow the charts. */
static void put_page(FILE *out, const struct report *report, bool ok)
{
    const json_t *heading = json_array_get(report->sections, 0);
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
    put_lines(out, json_array_get(report->sections, 1));
    for (size_t i = 0; i < sizeof charts / sizeof charts[0]; i++)
        put_chart(out, report, &charts[i]);
    fputs("<h2>Setup</h2>\n", out);
    put_lines(out, heading);
    fprintf(out, "<p>kho-bench ran on %g cores (", member_number(machine, "cores"));
    put_escaped(out, json_object_get(machine, "cpu"));
    fputs(").</p>\n", out);
    put_rows(out, report->rows);
    fputs("</html>\n", out);
}

int page_write(const struct report *report, bool ok, const char *path)
{
    FILE *out = fopen(path, "we");
    bool failed = out == NULL;
    if (out != NULL) {
        put_page(out, report, ok);
        failed = ferror(out) != 0;
        failed |= fclose(out) != 0;
    }
    if (failed)
        warnx("cannot write %s: %s", path, strerror(errno));
    return failed ? -1 : 0;
}
