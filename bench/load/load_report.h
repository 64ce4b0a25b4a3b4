/* load_report.h: turns the measurements of a load benchmark into report rows. */
#ifndef KHO_BENCH_LOAD_LOAD_REPORT_H
#define KHO_BENCH_LOAD_LOAD_REPORT_H

#include "bench/load/load.h"
#include "bench/load/load_options.h"
#include "bench/util/report.h"

/* Measurements that the parent process adds to those of the clients. */
struct load_costs {
    double nodes_seconds;     /* CPU time of all local nodes in the window; negative if unknown */
    double client_seconds;    /* CPU time of all clients in the window */
    double generator_seconds; /* CPU time per record of the load generator itself */
    double rss_bytes;         /* resident memory of all local nodes */
    double preload_rate;      /* records per second; 0 if nothing was preloaded */
};

void load_report_settings(struct report *report, const struct load_options *options);
void load_report_figures(struct report *report, const struct load_options *options,
                         const struct load_figures *figures, const struct load_costs *costs);
/* Writes the latencies of all operations to options->histogram. Returns 0, or -1 after a message on
 * stderr. */
int load_report_histogram(const struct load_options *options, const struct load_figures *figures);

#endif
