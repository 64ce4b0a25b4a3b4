/* timeline.h: turns the running totals of a load into a time series, with one point per interval.
 *
 * A point is a JSON object with these members. Those without a value are left out.
 *
 *   time            the end of the interval, in measured seconds; warm-ups do not count
 *   at              the date and the time of day at that moment, as in report_time()
 *   rate            records per second that succeeded
 *   p50, p99, max   latency of the calls that completed in the interval, in µs
 *   errors          records that failed, were missing, differed or had lost a write
 *   nodes_cores     CPU time of all nodes per second
 *   nodes_rss       resident memory of all nodes, in MB
 *   compaction      MB per second that compaction read on all nodes
 *   steal_cores     CPU time per second that the hypervisor withheld from the clients' machine
 */
#ifndef KHO_BENCH_LOAD_TIMELINE_H
#define KHO_BENCH_LOAD_TIMELINE_H

#include "bench/cluster/node_stats.h"
#include "bench/util/histogram.h"
#include "bench/util/report.h"

/* The totals of all clients since the start of a measurement window, and the nodes' statistics. */
struct timeline_totals {
    double seconds, steal_seconds;
    time_t at;
    uint64_t records, errors;
    struct histogram latency; /* call latencies in ns */
    struct node_stats nodes;
};

struct timeline {
    json_t *points;         /* the JSON array of points; the caller sets and owns it */
    double earlier_seconds; /* the length of all earlier windows */
    struct timeline_totals previous;
    struct histogram interval;
};

/* Starts a measurement window. Its points follow those of the earlier windows. */
void timeline_start(struct timeline *timeline, const struct node_stats *nodes);
/* Adds the point for the time since the previous call. Returns it, or NULL if memory is short. */
const json_t *timeline_add_interval(struct timeline *timeline,
                                    const struct timeline_totals *totals);
/* Adds the rows that compare the intervals with each other, if there are at least three. */
void timeline_report(const struct timeline *timeline, struct report *report);

#endif
