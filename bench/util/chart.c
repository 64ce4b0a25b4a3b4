/* chart.c: draws each chart from a JSON array. The latencies of a line chart have a logarithmic
 * axis, and every other axis is linear and starts at 0. A point without a value leaves a gap in its
 * line. */
#include "bench/util/chart.h"

#include <math.h>
#include <string.h>

#include <internal/base/base.h>

/* The size of a line chart, and the edges of its plot. */
enum { WIDTH = 900, HEIGHT = 250, LEFT = 72, RIGHT = 868, TOP = 10, BOTTOM = 208 };
enum { MARKED_POINTS_MAX = 120, TICKS = 5 };

const char chart_style[] =
    "text{font-size:13px;fill:currentColor;opacity:.75}line{stroke:#8884}\n"
    "path{fill:none;stroke:currentColor;stroke-width:1.6;stroke-linejoin:round}\n"
    "circle{fill:currentColor}.target{stroke:currentColor;stroke-dasharray:6 4}\n"
    ".blue{color:#2a7ab9}.orange{color:#d9730d}.grey{color:#929292}\n";

void chart_put_text(FILE *out, const char *text)
{
    for (const char *at = text; at != NULL && *at != '\0'; at++) {
        if (strchr("<>&", *at) != NULL)
            fprintf(out, "&#%d;", *at);
        else
            fputc(*at, out);
    }
}

void chart_put_number(FILE *out, double value)
{
    char text[32];
    if (value >= 1000)
        fputs(format_thousands(text, value), out);
    else
        fprintf(out, "%.4g", value);
}

/* --- Axes ------------------------------------------------------------------------------------- */

/* The range and tick spacing of an axis. If it is logarithmic, the numbers are exponents of 10. */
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
        chart_put_number(out, axis_tick(&plot->y, i));
        fputs("</text>\n", out);
    }
    for (int i = 0; !isnan(axis_tick(&plot->x, i)); i++) {
        fprintf(out, "<text x='%.1f' y='%d' text-anchor='middle'>",
                axis_place(&plot->x, axis_tick(&plot->x, i), LEFT, RIGHT), BOTTOM + 18);
        chart_put_number(out, axis_tick(&plot->x, i));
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

/* Draws a circle per point, with the point's value as a tooltip. A failed trial is orange. */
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
        chart_put_number(plot->out, value);
        fputs("</title></circle>\n", plot->out);
    }
}

void chart_put_lines(FILE *out, const struct chart *chart, const json_t *report, double target)
{
    const bool trials = !isnan(target);
    struct plot plot = {.out = out,
                        .chart = chart,
                        .points = json_object_get(report, chart->array),
                        .target = target};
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
    fprintf(out, "</h2>\n<figure><svg viewBox='0 0 %d %d' role='img' aria-label=\"%s\">\n", WIDTH,
            HEIGHT, chart->title);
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
    fputs("</svg></figure>\n", out);
}
