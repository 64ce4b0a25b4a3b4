/* timeline.c: subtracts each reading of the totals from the next. The latencies of an interval are
 * the difference of two histograms, so its percentiles are those of all calls of all clients, and
 * the clients do no work for the time series. */
#include "bench/load/timeline.h"

#include <math.h>
#include <stdlib.h>

enum { INTERVALS_MIN = 3 };

void timeline_start(struct timeline *timeline, const struct node_stats *nodes)
{
    timeline->earlier_seconds += timeline->previous.seconds;
    timeline->previous = (struct timeline_totals){.nodes = *nodes};
}

static void point_set(json_t *point, const char *name, double value)
{
    json_object_set_new(point, name, json_real(value));
}

const json_t *timeline_add_interval(struct timeline *timeline, const struct timeline_totals *totals)
{
    const struct timeline_totals *previous = &timeline->previous;
    const struct node_stats *before = &previous->nodes, *after = &totals->nodes;
    struct histogram *latency = &timeline->interval;
    double seconds = totals->seconds - previous->seconds;

    json_t *point = json_object();
    point_set(point, "time", timeline->earlier_seconds + totals->seconds);
    json_object_set_new(point, "at", report_time(totals->at));
    point_set(point, "rate", (double)(totals->records - previous->records) / seconds);

    histogram_difference(&totals->latency, &previous->latency, latency);
    if (latency->count > 0) {
        point_set(point, "p50", (double)histogram_percentile(latency, 50) / 1e3);
        point_set(point, "p99", (double)histogram_percentile(latency, 99) / 1e3);
        point_set(point, "max", (double)latency->max / 1e3);
    }

    json_object_set_new(point, "errors",
                        json_integer((json_int_t)(totals->errors - previous->errors)));
    point_set(point, "steal_cores", (totals->steal_seconds - previous->steal_seconds) / seconds);

    if (after->complete)
        point_set(point, "nodes_rss", after->resident_bytes / 1e6);
    if (node_stats_continue(before, after)) {
        point_set(point, "nodes_cores", (after->cpu_us - before->cpu_us) / 1e6 / seconds);
        point_set(point, "compaction",
                  (after->compaction_read_bytes - before->compaction_read_bytes) / 1e6 / seconds);
    }

    timeline->previous = *totals;
    return json_array_append_new(timeline->points, point) == 0 ? point : NULL;
}

/* Copies the member `name` into `values` from each point that has one. Returns how many do. */
static size_t values_collect(const json_t *points, const char *name, double *values)
{
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(points); i++) {
        values[count] = member_number(json_array_get(points, i), name);
        count += !isnan(values[count]);
    }
    return count;
}

static int compare_doubles(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

/* Returns "steal_cores" (timeline.h) of the first point whose p99 latency equals `p99`. */
static double steal_at_p99(const json_t *points, double p99)
{
    size_t i = 0;
    while (member_number(json_array_get(points, i), "p99") != p99)
        i++;
    return member_number(json_array_get(points, i), "steal_cores");
}

void timeline_report(const struct timeline *timeline, struct report *report)
{
    double *values = calloc(json_array_size(timeline->points) + 1, sizeof *values);
    if (values == NULL)
        return;
    size_t count = values_collect(timeline->points, "p99", values);
    if (count >= INTERVALS_MIN) {
        qsort(values, count, sizeof *values, compare_doubles);
        report_row(report, "interval.p99.median", (values[(count - 1) / 2] + values[count / 2]) / 2,
                   "us");
        report_row(report, "interval.p99.worst", values[count - 1], "us");
        report_row(report, "interval.steal", steal_at_p99(timeline->points, values[count - 1]),
                   "cores");
    }
    count = values_collect(timeline->points, "nodes_rss", values);
    if (count >= INTERVALS_MIN) {
        report_row(report, "memory.rss.first", values[0], "MB");
        qsort(values, count, sizeof *values, compare_doubles);
        report_row(report, "memory.rss.max", values[count - 1], "MB");
    }
    free(values);
}
