/* load_text.h: what a load benchmark prints for a person: the heading, a line per interval or per
 * trial, and the summary. */
#ifndef KHO_BENCH_LOAD_LOAD_TEXT_H
#define KHO_BENCH_LOAD_LOAD_TEXT_H

#include "bench/load/load_options.h"
#include "bench/util/report.h"

void load_text_heading(struct report *report, const struct load_options *options);
/* These print a table: first its column titles, then a row per point in time (timeline.h). */
void load_text_point_titles(void);
void load_text_point(const json_t *point);
/* These print a table: first its column titles, then a row per trial of --find-rate. */
void load_text_trial_titles(const struct latency_target *target);
void load_text_trial(size_t number, const json_t *trial);
/* Summarises the rows of the report. `stopped` says that their measurement has ended early. */
void load_text_summary(struct report *report, const struct load_options *options, bool stopped);
/* Summarises a run that was stopped before its measurement, after it had loaded `records`. */
void load_text_unmeasured(struct report *report, uint64_t records, double seconds);

#endif
