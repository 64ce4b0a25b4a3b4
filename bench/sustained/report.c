/* report.c: adds up the tallies of a run (report.h). */
#include "bench/sustained/report.h"

#include <err.h>
#include <stdlib.h>

#include <jansson.h>

static const char *const kind_names[CALL_KINDS] = {
    [CALL_PUT] = "put", [CALL_GET] = "get", [CALL_PAGE] = "page"};

static void print_line(json_t *object)
{
    if (json_dumpf(object, stdout, JSON_COMPACT) != 0 || putchar('\n') == EOF ||
        fflush(stdout) != 0)
        errx(EXIT_FAILURE, "cannot write the report");
    json_decref(object);
}

static void add_count(json_t *object, const char *name, uint64_t count)
{
    json_int_t sum = json_integer_value(json_object_get(object, name)) + (json_int_t)count;
    json_object_set_new(object, name, json_integer(sum));
}

void report_totals(const struct run *run, double seconds)
{
    json_t *totals = json_pack("{s:f}", "seconds", seconds);
    for (size_t i = 0; i < RUN_PROCESSES_MAX; i++) {
        for (size_t kind = 0; kind < CALL_KINDS; kind++) {
            add_count(totals, kind_names[kind], run->tallies[i].calls[kind].records);
            add_count(totals, "failed", run->tallies[i].calls[kind].failed);
        }
    }
    print_line(totals);
}

static json_t *calls_json(const struct run *run, enum call_kind kind)
{
    static struct histogram latency_ns;
    json_t *failures = json_object();
    uint64_t records = 0;

    histogram_clear(&latency_ns);
    for (size_t i = 0; i < RUN_PROCESSES_MAX; i++) {
        const struct calls *calls = &run->tallies[i].calls[kind];
        records += calls->records;
        histogram_merge(&latency_ns, &calls->latency_ns);
        for (size_t k = 0; k < RUN_CODES_MAX && calls->failures[k].code != 0; k++)
            add_count(failures, kho_strerror_name(calls->failures[k].code),
                      calls->failures[k].calls);
    }

    return json_pack("{s:I, s:I, s:f, s:o}", "records", (json_int_t)records, "calls",
                     (json_int_t)latency_ns.count, "p99_ms",
                     (double)histogram_percentile(&latency_ns, 99) / 1e6, "failures", failures);
}

void report_summary(const struct run *run, const char *library)
{
    json_t *summary = json_pack("{s:s}", "library", library);
    for (enum call_kind kind = 0; kind < CALL_KINDS; kind++)
        json_object_set_new(summary, kind_names[kind], calls_json(run, kind));

    for (size_t i = 0; i < RUN_PROCESSES_MAX; i++) {
        const struct tally *tally = &run->tallies[i];
        add_count(summary, "good", tally->verdicts[VERDICT_GOOD]);
        add_count(summary, "lost", tally->verdicts[VERDICT_LOST]);
        add_count(summary, "wrong", tally->verdicts[VERDICT_WRONG]);
        add_count(summary, "missed", tally->missed);
        add_count(summary, "lag_ms", tally->lag_ms_max);
        add_count(summary, "put_bytes",
                  tally->calls[CALL_PUT].records * (VALUE_KEY + run->records->values.max));

        /* The requests of the readers and the consumer are no cost of a put. */
        if (i < RUN_WRITERS)
            add_count(summary, "sent_bytes", tally->sent_bytes);
    }
    print_line(json_pack("{s:o}", "summary", summary));
}
