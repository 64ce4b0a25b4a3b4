/* load_report.h: turns the measurements of a load benchmark into report rows. */
#ifndef KHO_BENCH_LOAD_LOAD_REPORT_H
#define KHO_BENCH_LOAD_LOAD_REPORT_H

#include "bench/cluster/node_stats.h"
#include "bench/load/crowd.h"
#include "bench/load/load.h"
#include "bench/load/load_options.h"
#include "bench/util/report.h"

/* The results of one measurement window. */
struct load_round {
    double seconds;              /* how long was measured; 0 if the window has not begun */
    bool stopped;                /* A signal or a failure has ended the window early. */
    double rate;                 /* records per second that were offered; 0 in a closed loop */
    struct load_figures figures; /* totals of all clients */
    struct crowd_figures crowd;
    double client_seconds;           /* CPU time of all clients */
    struct node_stats before, after; /* the nodes' statistics at the window's start and end */
};

void load_report_settings(struct report *report, const struct load_options *options);
/* Adds a round's rows. `generator_seconds` is the load generator's own CPU time per record. */
void load_report_round(struct report *report, const struct load_options *options,
                       const struct load_round *round, double generator_seconds);
/* Judges a round as a trial of --find-rate, and adds it to the report's "trials". Returns true if
 * it has met the target. */
bool load_report_trial(struct report *report, const struct latency_target *target,
                       const struct load_round *round);
/* Writes the latencies of all operations to options->histogram. Returns 0, or -1 after a message on
 * stderr. */
int load_report_histogram(const struct load_options *options, const struct load_figures *figures);

#endif
