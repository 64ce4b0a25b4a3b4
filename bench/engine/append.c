/* append.c: the 'append' rows, which compare durable writes with the limits of the disk and the
 * CPU.
 *
 * Each row has its own data directory and baseline file. A round writes to one and then to the
 * other for the same time. The baseline's writes have the mean size of the engine's commits in that
 * round, and at most as many are in flight as the engine allows commits. */
#include <internal/base/clock.h>
#include <internal/base/quantities.h>

#include "bench/engine/baseline_cpu.h"
#include "bench/engine/baseline_disk.h"
#include "bench/engine/engine.h"
#include "bench/engine/writer.h"
#include "bench/util/message.h"

enum { CITIZENS_MIN = 5000, CITIZENS_MAX = 2000000, BASELINE_MIN = 64 * MIB };
static const uint64_t NODE_MEMORY = (uint64_t)1 << 30;
static const uint64_t ROUND_BYTES = (uint64_t)1 << 30; /* maximum bytes of values per round */

struct testbed {
    struct engine *engine;
    char node_path[ENGINE_PATH_MAX], baseline_path[ENGINE_PATH_MAX];
    struct shard_rig node;
    struct baseline *baseline;
};

/* Returns the factor for data sizes: the length of a round in seconds, but at most 1. */
static double round_scale(const struct engine *engine)
{
    return engine->options->seconds < 1 ? engine->options->seconds : 1;
}

static int testbed_open(struct testbed *testbed, struct engine *engine)
{
    uint64_t bytes = (uint64_t)(round_scale(engine) * 1024) * MIB;
    testbed->engine = engine;
    testbed->baseline = NULL;
    engine_path(engine, "node", testbed->node_path);
    engine_path(engine, "baseline", testbed->baseline_path);
    if (baseline_create(testbed->baseline_path, kho_max(bytes, BASELINE_MIN), &testbed->baseline) !=
        0)
        return -1;
    if (shard_rig_init(testbed->node_path, 256) != 0 ||
        shard_rig_open(&testbed->node, testbed->node_path, NODE_MEMORY, NULL) != 0) {
        baseline_close(testbed->baseline);
        return -1;
    }
    return 0;
}

static int testbed_close(struct testbed *testbed)
{
    int error = shard_rig_close(&testbed->node);
    baseline_close(testbed->baseline);
    scratch_remove(testbed->node_path);
    scratch_remove(testbed->baseline_path);
    return error;
}

static double records_per_commit(const struct writer_figures *writer)
{
    return (double)writer->records / (double)kho_max(writer->commits, 1);
}

/* Measures the raw disk with synced writes. They have the same size and concurrency as the engine's
 * commits in the last round. `writer` holds the results of that round, and `in_flight` is how many
 * records it kept in flight. */
static int commits_baseline(const struct testbed *testbed, const struct writer_figures *writer,
                            uint32_t in_flight, struct baseline_figures *ret_baseline)
{
    uint64_t mean = writer->commit_bytes / kho_max(writer->commits, 1);
    uint64_t depth = (uint64_t)((double)in_flight / records_per_commit(writer) + 0.5);
    struct baseline_plan plan = {
        .write = true,
        .bytes = (uint32_t)kho_round_up(mean, BASELINE_ALIGNMENT),
        .depth = (uint32_t)kho_min(kho_max(depth, 1), testbed->node.options.commits_max),
        .seed = 2,
        .seconds = testbed->engine->options->seconds};
    return baseline_run(testbed->baseline, &plan, ret_baseline);
}

/* --- Incompressible values -------------------------------------------------------------------- */

static double baseline_rate(const struct writer_figures *writer,
                            const struct baseline_figures *baseline)
{
    uint64_t mean =
        kho_round_up(writer->commit_bytes / kho_max(writer->commits, 1), BASELINE_ALIGNMENT);
    return (double)(baseline->requests * mean) / baseline->seconds / 1e6;
}

static int values_round(struct testbed *testbed, struct record_set *record_set,
                        struct engine_row *row)
{
    struct writer_figures writer;
    struct baseline_figures baseline;
    size_t next = 0;
    double seconds = testbed->engine->options->seconds;
    uint32_t depth =
        (uint32_t)kho_min(WRITER_DEPTH_MAX, kho_max(8 * MIB / record_set->value_bytes, 8));
    record_set_fill(record_set, record_set->capacity, wall_clock_ms());
    if (writer_run(&testbed->node, record_set, &next, depth, seconds, &writer) != 0 ||
        commits_baseline(testbed, &writer, depth, &baseline) != 0)
        return -1;
    row_add_with_baseline(row, (double)writer.value_bytes / writer.seconds / 1e6,
                          baseline_rate(&writer, &baseline));
    snprintf(row->note, sizeof row->note, "commits of %llu KiB, CPU %.0f %%",
             (unsigned long long)(writer.commit_bytes / kho_max(writer.commits, 1)) >> 10,
             writer.cpu_seconds / writer.seconds * 100);
    return 0;
}

/* Measures one value size, and reports it as the row `name`. */
static int value_row_measure(struct engine *engine, const char *name, uint32_t value_bytes)
{
    static struct testbed testbed;
    struct engine_row row = {.unit = "MB/s"};
    struct record_set record_set;
    size_t capacity = (size_t)((double)ROUND_BYTES / value_bytes * round_scale(engine));
    if (!engine_row_selected(engine->options, name))
        return 0;

    snprintf(row.name, sizeof row.name, "%s", name);
    if (record_set_init_random(&record_set, 1, value_bytes, 64 * MIB / value_bytes,
                               kho_max(capacity, 16)) != 0)
        return fail("%s: cannot allocate memory for the test values", name);

    int error = testbed_open(&testbed, engine);
    if (error == 0) {
        for (uint64_t i = 0; error == 0 && i < engine->options->rounds; i++) {
            engine_progress(engine, "%s: round %llu", name, (unsigned long long)i + 1);
            error = values_round(&testbed, &record_set, &row);
        }
        if (testbed_close(&testbed) != 0)
            error = -1;
    }

    record_set_fini(&record_set);
    if (error == 0)
        engine_row_done(engine, &row);
    return error;
}

/* --- Citizens --------------------------------------------------------------------------------- */

/* The result rows for one queue depth. `rate` has the throughput or, if `depth` is 1, the latency.
 * `core` has the throughput per CPU second; its name is empty if that is not measured. */
struct citizens {
    uint32_t depth;
    struct engine_row rate, core;
};

static int latency_round(struct testbed *testbed, const struct writer_figures *writer,
                         struct citizens *c)
{
    struct baseline_figures baseline;
    struct baseline_plan plan = {.write = true,
                                 .bytes = BASELINE_ALIGNMENT,
                                 .depth = 1,
                                 .seed = 3,
                                 .seconds = testbed->engine->options->seconds};
    if (baseline_run(testbed->baseline, &plan, &baseline) != 0)
        return -1;
    row_add_with_baseline(&c->rate, (double)writer->p50_ns / 1e3, (double)baseline.p50_ns / 1e3);
    return 0;
}

static int disk_bound_round(struct testbed *testbed, const struct writer_figures *writer,
                            struct citizens *c)
{
    struct baseline_figures baseline;
    if (commits_baseline(testbed, writer, c->depth, &baseline) != 0)
        return -1;
    double per_commit = records_per_commit(writer);
    row_add_with_baseline(&c->rate, (double)writer->records / writer->seconds,
                          (double)baseline.requests / baseline.seconds * per_commit);
    snprintf(c->rate.note, sizeof c->rate.note, "%.1f records per commit, p50 %.0f µs, CPU %.0f %%",
             per_commit, (double)writer->p50_ns / 1e3, writer->cpu_seconds / writer->seconds * 100);
    return 0;
}

static int cpu_bound_round(const struct record_set *record_set, const struct writer_figures *writer,
                           struct citizens *c)
{
    struct pack_figures pack;
    if (!baseline_cpu_run(record_set, &pack))
        return fail("internal error: a generated record does not match its content hash");
    double baseline = (double)record_set->count / pack.seconds;
    row_add_with_baseline(&c->rate, (double)writer->records / writer->seconds, baseline);
    row_add_with_baseline(&c->core, (double)writer->records / writer->cpu_seconds, baseline);
    snprintf(c->rate.note, sizeof c->rate.note, "commits of %.0f KiB, p50 %.0f µs, CPU %.0f %%",
             (double)writer->commit_bytes / 1024 / (double)kho_max(writer->commits, 1),
             (double)writer->p50_ns / 1e3, writer->cpu_seconds / writer->seconds * 100);
    return 0;
}

static int citizens_round(struct testbed *testbed, struct record_set *record_set,
                          struct citizens *c)
{
    struct writer_figures writer;
    size_t next = 0;
    record_set_fill(record_set, record_set->capacity, wall_clock_ms());
    if (writer_run(&testbed->node, record_set, &next, c->depth, testbed->engine->options->seconds,
                   &writer) != 0)
        return -1;
    return c->depth == 1    ? latency_round(testbed, &writer, c)
           : c->depth == 64 ? disk_bound_round(testbed, &writer, c)
                            : cpu_bound_round(record_set, &writer, c);
}

static int citizen_rows_measure(struct engine *engine, struct citizens *c)
{
    static struct testbed testbed;
    struct record_set record_set;
    /* `rate_max` determines how many records are generated per round, so it should exceed what the
     * machine can write per second. Otherwise the round ends early, when its records run out. */
    double rate_max = c->depth == 1 ? 5e4 : 1e6;
    uint64_t capacity = kho_max((uint64_t)(rate_max * engine->options->seconds), CITIZENS_MIN);
    if (!engine_row_selected(engine->options, c->rate.name) &&
        (c->core.name[0] == '\0' || !engine_row_selected(engine->options, c->core.name)))
        return 0;

    if (record_set_init_citizens(&record_set, 1, kho_min(capacity, CITIZENS_MAX)) != 0)
        return fail("%s: cannot allocate memory for the test records", c->rate.name);

    int error = testbed_open(&testbed, engine);
    if (error == 0) {
        for (uint64_t i = 0; error == 0 && i < engine->options->rounds; i++) {
            engine_progress(engine, "%s: round %llu", c->rate.name, (unsigned long long)i + 1);
            error = citizens_round(&testbed, &record_set, c);
        }
        if (testbed_close(&testbed) != 0)
            error = -1;
    }

    record_set_fini(&record_set);
    if (error != 0)
        return error;

    engine_row_done(engine, &c->rate);
    if (c->core.rounds > 0)
        engine_row_done(engine, &c->core);
    return 0;
}

int engine_append(struct engine *engine)
{
    struct citizens single = {.depth = 1, .rate = {.name = "append.300.qd1", .unit = "µs p50"}};
    struct citizens medium_depth = {.depth = 64,
                                    .rate = {.name = "append.300.qd64", .unit = "records/s"}};
    struct citizens high_depth = {.depth = 4096,
                                  .rate = {.name = "append.300.qd4096", .unit = "records/s"},
                                  .core = {.name = "append.300.core", .unit = "records/s core"}};
    if (value_row_measure(engine, "append.1m", MIB) != 0 ||
        value_row_measure(engine, "append.64k", 64 << 10) != 0 ||
        value_row_measure(engine, "append.16k", 16 << 10) != 0 ||
        value_row_measure(engine, "append.1k", 1 << 10) != 0 ||
        citizen_rows_measure(engine, &single) != 0 ||
        citizen_rows_measure(engine, &medium_depth) != 0)
        return -1;
    return citizen_rows_measure(engine, &high_depth);
}
