/* load_report.c: reports rates, latencies and costs per record. For a mixed workload, rows for each
 * type of operation follow the totals. */
#include "bench/load/load_report.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "bench/util/message.h"

void load_report_settings(struct report *report, const struct load_options *o)
{
    char workload[2] = {o->mix->letter, '\0'};
    json_t *settings =
        json_pack("{s:f, s:f, s:I, s:I, s:I, s:I, s:I, s:f, s:b, s:I, s:s, s:I, s:I, s:b, s:I}",
                  "seconds", o->seconds, "warmup", o->warmup, "local", (json_int_t)o->driver.local,
                  "shards", (json_int_t)o->driver.shards, "clients", (json_int_t)o->clients,
                  "batch", (json_int_t)o->batch, "inflight", (json_int_t)o->inflight, "rate",
                  o->rate, "fixed", (int)o->fixed_intervals, "records", (json_int_t)o->records,
                  "distribution", key_choice_names[o->distribution], "value_min",
                  (json_int_t)o->value_min, "value_max", (json_int_t)o->value_max, "incompressible",
                  (int)o->incompressible, "seed", (json_int_t)o->seed);
    json_object_set_new(settings, "interval", json_real(o->interval));

    if (o->driver.cluster != NULL)
        json_object_set_new(settings, "cluster", json_string(o->driver.cluster));
    if (o->pack > 0)
        json_object_set_new(settings, "pack", json_integer((json_int_t)o->pack));
    if (o->objects)
        json_object_set_new(settings, "objects", json_true());
    if (o->percent > 0)
        json_object_set_new(settings, "percent", json_real(o->percent));
    if (o->target.name != NULL)
        json_object_set_new(
            settings, "find_rate",
            json_pack("{s:s, s:f}", "latency", o->target.name, "below_us", o->target.limit_us));
    if (o->shared)
        json_object_set_new(settings, "shared", json_true());
    if (o->connect > 0)
        json_object_set_new(settings, "connect", json_integer((json_int_t)o->connect));
    if (o->command == LOAD_PUT)
        json_object_set_new(settings, "conditional", json_boolean(o->conditional));
    if (o->command == LOAD_MIXED)
        json_object_set_new(settings, "workload", json_string(workload));

    json_object_set_new(report->root, "settings", settings);
}

static void report_latency(struct report *report, const char *prefix, const struct histogram *h)
{
    static const struct {
        const char *name;
        double percent;
    } points[] = {{"p50", 50}, {"p90", 90}, {"p99", 99}, {"p999", 99.9}, {"p9999", 99.99}};
    for (size_t i = 0; i < sizeof points / sizeof points[0]; i++)
        report_subrow(report, prefix, points[i].name,
                      (double)histogram_percentile(h, points[i].percent) / 1e3, "us");
    report_subrow(report, prefix, "max", (double)h->max / 1e3, "us");
    report_subrow(report, prefix, "mean", h->count > 0 ? h->sum / (double)h->count / 1e3 : 0, "us");
}

static void report_operations(struct report *report, const struct load_round *round)
{
    const struct load_figures *f = &round->figures;
    for (size_t op = 0; op < OPS; op++) {
        const char *prefix = work_op_names[op];
        if (f->ops[op].calls == 0 && f->ops[op].latency.count == 0)
            continue;
        report_subrow(report, prefix, "rate", (double)f->ops[op].records / round->seconds,
                      "records/s");
        report_latency(report, prefix, &f->ops[op].latency);
    }
}

static void report_open_loop(struct report *report, const struct load_round *round)
{
    report_row(report, "rate.intended", round->rate, "records/s");
    report_row(report, "delayed", (double)round->figures.delayed, "calls");
    report_row(report, "never_started", (double)round->figures.never_started.count, "calls");
}

static void report_costs(struct report *report, const struct load_round *round,
                         double generator_seconds)
{
    const struct node_stats *before = &round->before, *after = &round->after;
    uint64_t records = load_figures_records(&round->figures);
    double per_record = records > 0 ? 1 / (double)records : 0;
    double client_us = round->client_seconds * 1e6, nodes_us = after->cpu_us - before->cpu_us;
    report_row(report, "cpu.client", client_us * per_record, "us/record");
    report_row(report, "cpu.client.generator", generator_seconds * 1e6, "us/record");
    if (!node_stats_continue(before, after))
        return;
    report_row(report, "cpu.nodes", nodes_us * per_record, "us/record");
    report_row(report, "cpu.total", (nodes_us + client_us) * per_record, "us/record");
    report_row(report, "memory.rss", after->resident_bytes / 1e6, "MB");
    report_row(report, "compaction.segments",
               after->compacted_segments - before->compacted_segments, "segments");
    report_row(report, "compaction.read",
               (after->compaction_read_bytes - before->compaction_read_bytes) / 1e6, "MB");
    if (after->reads > before->reads)
        report_row(report, "cache.misses",
                   100 * (after->disk_reads - before->disk_reads) / (after->reads - before->reads),
                   "%");
}

void load_report_round(struct report *report, const struct load_options *o,
                       const struct load_round *round, double generator_seconds)
{
    static struct histogram all;
    const struct load_figures *f = &round->figures;
    uint64_t records = load_figures_records(f), bytes = 0;
    for (size_t op = 0; op < OPS; op++)
        bytes += f->ops[op].bytes;
    load_figures_latency(f, &all);

    report_row(report, "rate", (double)records / round->seconds, "records/s");
    report_row(report, "rate.failed", (double)f->failed_in_window / round->seconds, "records/s");
    report_row(report, "bandwidth", (double)bytes / 1e6 / round->seconds, "MB/s");
    report_latency(report, "", &all);
    if (f->failed_max_ns > 0)
        report_row(report, "failed.max", (double)f->failed_max_ns / 1e3, "us");
    report_costs(report, round, generator_seconds);
    if (round->rate > 0)
        report_open_loop(report, round);
    if (o->command == LOAD_MIXED)
        report_operations(report, round);

    report_row(report, "records", (double)records, "records");
    report_row(report, "seconds", round->seconds, "s");
    report_row(report, "acknowledged", (double)f->acknowledged, "records");
    report_row(report, "sampled", (double)f->sampled, "records");
    report_row(report, "read_back", (double)f->read_back, "records");
    report_row(report, "replaced", (double)f->replaced, "records");
    report_row(report, "replaced.by_others", (double)f->replaced_by_others, "records");
    report_row(report, "errors", (double)f->failed, "records");
    report_row(report, "undecided", (double)f->undecided, "records");
    report_row(report, "missing", (double)f->missing, "records");
    report_row(report, "wrong", (double)f->wrong, "records");
    report_row(report, "lost", (double)f->lost, "records");
    report_row(report, "unfinished", (double)(o->clients - f->clients_checked), "clients");

    if (round->crowd.seconds > 0) {
        report_row(report, "connect.rate", (double)round->crowd.served / round->crowd.seconds,
                   "clients/s");
        report_row(report, "connect.failed", (double)round->crowd.failed, "clients");
    }
}

bool load_report_trial(struct report *report, const struct latency_target *target,
                       const struct load_round *round)
{
    static struct histogram all;
    const struct load_figures *f = &round->figures;
    load_figures_latency(f, &all);
    struct rate_trial trial = {.latency_us =
                                   (double)histogram_percentile(&all, target->percent) / 1e3,
                               .errors = load_figures_errors(f),
                               .due = all.count,
                               .never_started = f->never_started.count};
    for (size_t op = 0; op < OPS; op++)
        trial.completed += f->ops[op].calls;
    const char *failure = rate_trial_failure(&trial, target);
    json_array_append_new(json_object_get(report->root, "trials"),
                          json_pack("{s:f, s:f, s:f, s:I, s:s?}", "offered", round->rate, "rate",
                                    (double)load_figures_records(f) / round->seconds, "latency",
                                    trial.latency_us, "errors", (json_int_t)trial.errors, "failure",
                                    failure));
    return failure == NULL;
}

int load_report_histogram(const struct load_options *o, const struct load_figures *f)
{
    static struct histogram all;
    FILE *file = fopen(o->histogram, "we");
    int error = file == NULL;
    if (file != NULL) {
        load_figures_latency(f, &all);
        error = histogram_write(&all, 1000, file) != 0;
        error |= fclose(file) != 0;
    }
    if (error)
        warnx("cannot write %s: %s", o->histogram, strerror(errno));
    return error ? -1 : 0;
}
