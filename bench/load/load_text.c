/* load_text.c: prints the text of a load benchmark. The heading comes from the options. The rest
 * comes from the JSON report, so the two cannot disagree. A figure that it lacks is left out. */
#include "bench/load/load_text.h"

#include <math.h>
#include <stdio.h>
#include <string.h>

#include <internal/base/units.h>

#include "bench/load/workload.h"

/* A formatted figure. It is returned by value, so that one printf() can take several. */
struct text {
    char s[64];
};

static struct text count(double value)
{
    struct text text;
    format_thousands(text.s, value);
    return text;
}

/* Formats at least three significant digits, or "-" for NAN. */
static struct text figure(double value)
{
    struct text text = {"-"};
    if (value >= 100)
        return count(value);
    if (!isnan(value))
        snprintf(text.s, sizeof text.s, "%.*f", value >= 10 ? 1 : value >= 1 ? 2 : 3, value);
    return text;
}

static struct text milliseconds(double us)
{
    return figure(us / 1e3);
}

static struct text duration(double seconds)
{
    struct text text;
    bool minutes = seconds >= 60 && fmod(seconds, 60) == 0;
    snprintf(text.s, sizeof text.s, "%g %s", minutes ? seconds / 60 : seconds,
             minutes ? "min" : "s");
    return text;
}

/* Formats "1 client" or "2 clients". */
static struct text several(uint64_t number, const char *noun)
{
    struct text text;
    snprintf(text.s, sizeof text.s, "%.31s %s%s", count((double)number).s, noun,
             number == 1 ? "" : "s");
    return text;
}

/* --- The heading ------------------------------------------------------------------------------ */

static struct text operations(const struct load_options *o)
{
    struct text text = {"gets by key"};
    if (o->objects)
        snprintf(text.s, sizeof text.s, "%s objects",
                 o->command == LOAD_PUT ? "durable puts of new" : "gets of whole");
    else if (o->command == LOAD_MIXED)
        snprintf(text.s, sizeof text.s, "YCSB workload %c", o->mix->letter);
    else if (o->command == LOAD_APPEND)
        return (struct text){"durable appends under generated keys"};
    else if (o->command == LOAD_PUT)
        snprintf(text.s, sizeof text.s, "durable %sputs %s", o->conditional ? "conditional " : "",
                 o->records > 0 ? "that overwrite keys" : "of new keys");
    return text;
}

static void heading_mix(struct report *report, const struct ycsb_mix *mix)
{
    const struct {
        unsigned percent;
        const char *name;
    } parts[] = {{mix->read, "reads"},
                 {mix->scan, "scans"},
                 {mix->update, "updates"},
                 {mix->insert, "inserts"},
                 {mix->modify, "read-modify-writes"}};
    char text[160] = "";
    for (size_t i = 0, at = 0; i < sizeof parts / sizeof parts[0]; i++)
        if (parts[i].percent > 0)
            at += (size_t)snprintf(text + at, sizeof text - at, "%s%u %% %s", at > 0 ? ", " : "",
                                   parts[i].percent, parts[i].name);
    report_line(report, "Mix", "%s", text);
}

static void heading_load(struct report *report, const struct load_options *o)
{
    const struct text clients = several(o->clients, "client"), batch = several(o->batch, "record");
    if (o->target.name != NULL)
        report_line(report, "Load", "scheduled calls of %s, from %s", batch.s, clients.s);
    else if (o->percent > 0)
        report_line(report, "Load", "%g %% of the capacity in calls of %s, from %s", o->percent,
                    batch.s, clients.s);
    else if (o->rate > 0)
        report_line(report, "Load", "%s records/s in calls of %s, from %s", count(o->rate).s,
                    batch.s, clients.s);
    else
        report_line(report, "Load", "%s of %s in flight, from %s%s", several(o->inflight, "call").s,
                    batch.s, o->clients > 1 ? "each of " : "", clients.s);
    if (o->connect > 0)
        report_line(report, "Connects", "bursts of %s", several(o->connect, "new client").s);
}

static void heading_records(struct report *report, const struct load_options *o)
{
    char min[UNITS_TEXT_SIZE], max[UNITS_TEXT_SIZE];
    bool range = o->value_min < o->value_max;
    report_line(report, "Values", "%s%s%s, %s", units_format_size(o->value_min, min),
                range ? " to " : "", range ? units_format_size(o->value_max, max) : "",
                o->incompressible ? "random bytes" : "compressible JSON");
    if (o->objects)
        report_line(report, "Objects", "each counts as one record");
    if (o->pack > 0)
        report_line(report, "Packs", "%s per value", several(o->pack, "event").s);
    if (o->records > 0)
        report_line(report, "Keys", "%s, with a %s distribution", count((double)o->records).s,
                    key_choice_names[o->distribution]);
}

void load_text_heading(struct report *report, const struct load_options *o)
{
    if (o->target.name != NULL)
        report_heading(report, "Searching for the highest rate of %s with %s below %g ms",
                       operations(o).s, o->target.name, o->target.limit_us / 1e3);
    else
        report_heading(report, "Measuring the rate and the latency of %s", operations(o).s);
    if (o->command == LOAD_MIXED)
        heading_mix(report, o->mix);
    heading_load(report, o);
    heading_records(report, o);
    report_line(report, "Length", "%s%s, after %s of warm-up", duration(o->seconds).s,
                o->target.name != NULL ? " per trial" : "", duration(o->warmup).s);
}

/* --- Progress --------------------------------------------------------------------------------- */

#define POINT_FORMAT "%8s %11s %9s %9s %9s %7s %11s %9s\n"
#define TRIAL_FORMAT "%6s %11s %11s %9s %7s  %s%s\n"

void load_text_point_titles(void)
{
    printf(POINT_FORMAT, "time s", "records/s", "p50 ms", "p99 ms", "max ms", "errors",
           "node cores", "clock");
}

void load_text_point(const json_t *point)
{
    const char *at = json_string_value(json_object_get(point, "at"));
    struct text time, clock = {"-"};
    snprintf(time.s, sizeof time.s, "%.1f", member_number(point, "time"));
    if (at != NULL)
        snprintf(clock.s, sizeof clock.s, "%.8s", strchr(at, 'T') + 1);
    printf(POINT_FORMAT, time.s, count(member_number(point, "rate")).s,
           milliseconds(member_number(point, "p50")).s, milliseconds(member_number(point, "p99")).s,
           milliseconds(member_number(point, "max")).s, count(member_number(point, "errors")).s,
           figure(member_number(point, "nodes_cores")).s, clock.s);
}

void load_text_trial_titles(const struct latency_target *target)
{
    struct text latency;
    snprintf(latency.s, sizeof latency.s, "%s ms", target->name);
    printf(TRIAL_FORMAT, "trial", "offered/s", "achieved/s", latency.s, "errors", "result", "");
}

void load_text_trial(size_t number, const json_t *trial)
{
    const char *failure = json_string_value(json_object_get(trial, "failure"));
    printf(TRIAL_FORMAT, count((double)number).s, count(member_number(trial, "offered")).s,
           count(member_number(trial, "rate")).s, milliseconds(member_number(trial, "latency")).s,
           count(member_number(trial, "errors")).s, failure != NULL ? "missed: " : "met",
           failure != NULL ? failure : "");
}

/* --- The summary ------------------------------------------------------------------------------ */

/* Returns the value of a row, or NAN if there is none. */
static double row(const struct report *report, const char *name)
{
    return report_ratio_or_value(report, name);
}

static double operation_row(const struct report *report, size_t op, const char *name)
{
    char full[32];
    snprintf(full, sizeof full, "%s.%s", work_op_names[op], name);
    return row(report, full);
}

static void summary_search(struct report *r, const struct latency_target *target)
{
    if (isnan(row(r, "rate.found"))) {
        report_line(r, "Result", "none, because the search was stopped");
        if (row(r, "rate.intended") > 0)
            report_line(r, "", "The figures below are from a trial at %s records/s.",
                        count(row(r, "rate.intended")).s);
        return;
    }

    if (row(r, "rate.found") > 0)
        report_line(r, "Result", "%s records/s is the highest rate with %s below %g ms",
                    count(row(r, "rate.found")).s, target->name, target->limit_us / 1e3);
    else
        report_line(r, "Result", "NO RATE keeps %s below %g ms, not even %s records/s",
                    target->name, target->limit_us / 1e3, count(row(r, "rate.intended")).s);
    report_line(r, "", "The figures below are from the last trial at that rate.");
}

static void summary_speed(struct report *r, const struct load_options *o)
{
    double median = row(r, "interval.p99.median"), worst = row(r, "interval.p99.worst");
    report_line(r, "Rate", "%s records/s, %s MB/s", (o->objects ? figure : count)(row(r, "rate")).s,
                figure(row(r, "bandwidth")).s);
    if (row(r, "rate.failed") > 0)
        report_line(r, "Failures", "another %s records/s FAILED or were wrong",
                    figure(row(r, "rate.failed")).s);
    if (row(r, "failed.max") > 0)
        report_line(r, row(r, "rate.failed") > 0 ? "" : "Failures",
                    "the latency omits calls that failed; the slowest of them took %s ms",
                    milliseconds(row(r, "failed.max")).s);
    if (row(r, "undecided") > 0)
        report_line(r, "Undecided", "the rate omits %s whose outcome later writes have hidden",
                    several((uint64_t)row(r, "undecided"), "write").s);
    if (row(r, "capacity") > 0)
        report_line(r, "Capacity", "%s records/s when saturated", count(row(r, "capacity")).s);
    if (row(r, "delayed") > 0)
        report_line(r, "Backlog", "calls waited at the limit of %s in flight; %s never started",
                    count((double)o->inflight).s, count(row(r, "never_started")).s);

    if (row(r, "max") == 0)
        report_line(r, "Latency", "unknown, because no call has succeeded");
    else
        report_line(r, "Latency", "p50 %s ms, p99 %s ms, p99.9 %s ms, max %s ms per call",
                    milliseconds(row(r, "p50")).s, milliseconds(row(r, "p99")).s,
                    milliseconds(row(r, "p999")).s, milliseconds(row(r, "max")).s);
    for (size_t op = 0; op < OPS; op++)
        if (operation_row(r, op, "rate") > 0)
            report_line(r, "", "%s: %s records/s, p50 %s ms, p99 %s ms", work_op_names[op],
                        count(operation_row(r, op, "rate")).s,
                        milliseconds(operation_row(r, op, "p50")).s,
                        milliseconds(operation_row(r, op, "p99")).s);

    if (median > 0)
        report_line(r, "Stability",
                    "the worst interval of %s has a p99 of %s ms, %.1f times the median",
                    duration(o->interval).s, milliseconds(worst).s, worst / median);
    if (row(r, "interval.steal") >= 0.05)
        report_line(r, "", "in that interval, the hypervisor withheld %.2f cores from this machine",
                    row(r, "interval.steal"));

    if (!isnan(row(r, "connect.rate")))
        report_line(r, "Connects", "%s new clients/s were served, and %s failed",
                    count(row(r, "connect.rate")).s, count(row(r, "connect.failed")).s);
}

static void summary_costs(struct report *r, const struct load_options *o)
{
    const struct text client = figure(row(r, "cpu.client"));
    if (isnan(row(r, "cpu.nodes"))) {
        report_line(r, "CPU", "%s µs per record in the clients; not every node reported its own",
                    client.s);
        return;
    }
    report_line(r, "CPU", "%s µs per record in all nodes%s, %s µs in the clients",
                figure(row(r, "cpu.nodes")).s,
                o->driver.cluster != NULL ? " (including any other load)" : "", client.s);
    report_line(r, "Memory", "%s MB resident in all nodes", count(row(r, "memory.rss")).s);
    if (row(r, "disk.per_record") > 0)
        report_line(r, "Disk", "%s bytes per stored copy%s; compaction freed %s",
                    count(row(r, "disk.per_record")).s,
                    o->driver.cluster != NULL ? " in all collections" : "",
                    several((uint64_t)row(r, "compaction.segments"), "segment").s);
    if (!isnan(row(r, "cache.misses")))
        report_line(r, "Cache", "%.0f %% of the reads went to the disk", row(r, "cache.misses"));
}

/* A run can both fail and be incomplete, as after a power cut. Its counts of zero then prove
 * nothing, so neither verdict may hide the other. */
static void summary_checks(struct report *r)
{
    const bool failed = row(r, "errors") + row(r, "missing") + row(r, "wrong") + row(r, "lost") > 0;
    const double unread = row(r, "sampled") - row(r, "read_back");
    const char *label = failed ? "" : "Checks";
    if (failed)
        report_line(r, "Checks",
                    "FAILED: %s records failed, %s were missing, %s differed and %s had lost an "
                    "acknowledged write",
                    count(row(r, "errors")).s, count(row(r, "missing")).s, count(row(r, "wrong")).s,
                    count(row(r, "lost")).s);

    if (row(r, "unfinished") > 0)
        report_line(r, label, "INCOMPLETE: the calls or the read-back of %s did not end",
                    several((uint64_t)row(r, "unfinished"), "client").s);
    else if (unread > 0)
        report_line(r, label, "INCOMPLETE: %s could not be read back",
                    several((uint64_t)unread, "sampled write").s);
    else if (!failed)
        report_line(r, label, "no errors; every value that was read was compared");
}

static void summary_read_back(struct report *r, const struct load_options *o)
{
    report_line(r, "Read back", "%s of %s sampled writes, out of %s acknowledged",
                count(row(r, "read_back")).s, count(row(r, "sampled")).s,
                count(row(r, "acknowledged")).s);
    if (row(r, "read_back") == 0)
        return;

    report_line(r, "Unchecked",
                "the loss of a write outside the sample, or of one that was "
                "overwritten before it was read");
    if (row(r, "replaced") > 0)
        report_line(r, "", "%s writes of the sample were overwritten", count(row(r, "replaced")).s);
    if (o->shared)
        report_line(r, "",
                    "--shared has accepted %s of other runs, which an import or a restore could "
                    "also have stored",
                    several((uint64_t)row(r, "replaced.by_others"), "value").s);
}

void load_text_summary(struct report *report, const struct load_options *options, bool stopped)
{
    putchar('\n');
    report_heading(report, "Summary");
    if (options->target.name != NULL)
        summary_search(report, &options->target);
    if (stopped)
        report_line(report, "Stopped", "after %s s of measurement",
                    figure(row(report, "seconds")).s);
    summary_speed(report, options);
    summary_costs(report, options);
    summary_checks(report);
    if (options->command != LOAD_GET)
        summary_read_back(report, options);
}

void load_text_unmeasured(struct report *report, uint64_t records, double seconds)
{
    putchar('\n');
    report_heading(report, "Summary");
    report_line(report, "Stopped", "before the measurement began");
    if (records > 0)
        report_line(report, "Loaded", "%s in %s s", several(records, "record").s,
                    figure(seconds).s);
}
