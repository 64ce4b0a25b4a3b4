/* feed.c: measures the change feed of a collection on three local nodes.
 *
 * It loads records, and reads them all with batched gets and then with a feed from the start. Then
 * a writer puts new records on a schedule while the feed continues. The consumer is a second client
 * in a thread of its own. Each side notes its times per record, and they are compared at the end.
 *
 * The benchmark fails if a call fails, or if the feed omits a record or delivers a wrong one. */
#include "bench/scenarios/scenarios.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdlib.h>

#include <kho/feed.h>

#include "bench/data/value.h"
#include "bench/driver/driver.h"
#include "bench/scenarios/phase.h"
#include "bench/util/interrupt.h"

#define COLLECTION "bench.feed"
enum { BATCH = 256, BATCHES = 8, WRITES_IN_FLIGHT = 4096 };

struct options {
    uint64_t records, value, rate;
    double seconds;
};

static const struct option_spec option_table[] = {
    {"records", "N", "Records to load, with which the feed catches up. Default: 500000."},
    {"value", "SIZE", "Size of each value. Default: 300."},
    {"rate", "R", "Single puts per second while the delivery time is measured. Default: 10000."},
    {"seconds", "TIME", "Length of that measurement. Default: 5s."},
    DRIVER_LOCAL_OPTIONS,
    {0},
};

const struct command feed_command = {
    .words = "feed",
    .arguments = "[OPTION...]",
    .summary = "Measure how fast the change feed catches up and delivers.",
    .details = "Measures the change feed of a collection on three local nodes. It compares the "
               "rate at which a new consumer catches up with that of batched gets of the same "
               "records. Then it writes at a steady rate, and reports the time from the "
               "acknowledgement of a write to its delivery.",
    .examples = "kho-bench feed --records 1000000 --rate 20000\n",
    .options = option_table,
};

/* The state of a run. The records loaded first have the lowest numbers; the writer's follow. */
struct bench {
    const struct options *options;
    struct values values;
    struct driver driver;
    uint64_t total; /* the loaded records plus those that the writer adds */

    struct writer {
        struct connection *connection;
        uint64_t next;                 /* the number of the next record */
        uint64_t *acknowledged_ns;     /* per record, when its put was acknowledged, or 0 */
        uint64_t acknowledged, failed; /* numbers of puts */
        char *bytes;                   /* the key and value of one put */
        int error;
        atomic_bool finished;
    } writer;

    struct consumer {
        struct connection *connection;
        struct kho_feed *feed;
        struct waited_status waited;
        uint64_t *delivered_ns; /* per record, when the feed first delivered it, or 0 */
        bool caught_up;
        int error;
    } consumer;
};

static bool has_correct_value(const struct bench *b, uint64_t number,
                              const struct kho_result *result)
{
    uint32_t revision;
    return result->status == 0 &&
           value_check(&b->values, number, result->value, result->value_len, &revision);
}

/* --- Batched puts and gets -------------------------------------------------------------------- */

static void generate_record(void *owner, uint64_t number, struct kho_item *item, char **at)
{
    const struct bench *b = owner;
    phase_numbered_record(&b->values, number, 0, item, at);
}

static bool check_get(void *owner, uint64_t number, const struct kho_result *result)
{
    return has_correct_value(owner, number, result);
}

/* Puts or gets all loaded records. */
static int run_batches(struct bench *b, records_call call, double *ret_rate)
{
    static struct phase_figures figures;
    const bool puts = call == kho_put;
    const struct phase_plan plan = {.name = puts ? "load" : "get",
                                    .collection = COLLECTION,
                                    .call = call,
                                    .total = b->options->records,
                                    .generate = puts ? generate_record : phase_numbered_key,
                                    .check = puts ? NULL : check_get,
                                    .owner = b,
                                    .record_max = VALUE_KEY + b->options->value,
                                    .batch = BATCH,
                                    .inflight = BATCHES};

    int error = phase_run(b->writer.connection, &plan, &figures);
    if (error != 0)
        return error;
    if (figures.failed > 0 || interrupt_requested())
        return interrupt_requested() ? -EINTR : -EIO;

    *ret_rate = (double)figures.records / figures.seconds;
    return connection_flush(b->writer.connection);
}

/* --- The consumer ----------------------------------------------------------------------------- */

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_feed_cursor *cursor, int caught_up, void *arg)
{
    struct bench *b = arg;
    struct consumer *consumer = &b->consumer;
    uint64_t now_ns = uv_hrtime(), number;
    (void)cursor;
    for (size_t i = 0; i < count; i++) {
        if (!value_number(results[i].key, results[i].key_len, &number) || number >= b->total ||
            !has_correct_value(b, number, &results[i]))
            status = KHO_ECHECKSUM;
        else if (consumer->delivered_ns[number] == 0)
            consumer->delivered_ns[number] = now_ns;
    }
    consumer->caught_up = caught_up != 0;
    waited_status_cb(client, status, &consumer->waited);
}

static int consume_round(struct bench *b)
{
    struct consumer *consumer = &b->consumer;
    int error;
    do {
        error =
            connection_await_or_abandon(consumer->connection,
                                        kho_feed_next(consumer->connection->client, consumer->feed,
                                                      CONNECTION_DEADLINE_MS, on_page, b, NULL),
                                        &consumer->waited);
    } while (error == 0 && !consumer->caught_up && !interrupt_requested());
    return interrupt_requested() ? -EINTR : error;
}

/* Reads the feed until it has caught up in a pass that began after the last write completed. */
static void consume_while_writing(void *arg)
{
    struct bench *b = arg;
    for (bool last = false; !last && b->consumer.error == 0;) {
        last = atomic_load(&b->writer.finished);
        b->consumer.error = consume_round(b);
    }
}

/* Returns KHO_ENOTFOUND unless the feed has delivered the first `count` records. */
static int check_delivered(const struct bench *b, uint64_t count)
{
    for (uint64_t number = 0; number < count; number++)
        if (b->consumer.delivered_ns[number] == 0)
            return KHO_ENOTFOUND;
    return 0;
}

/* --- The writer ------------------------------------------------------------------------------- */

static void on_written(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct pipeline_call *call = arg;
    struct bench *b = call->pipeline->owner;
    uint64_t now_ns = uv_hrtime(), number;
    (void)client, (void)count;
    if (results->status != 0) {
        b->writer.error = results->status;
        b->writer.failed++;
    } else if (value_number(results->key, results->key_len, &number)) {
        b->writer.acknowledged_ns[number] = now_ns;
        b->writer.acknowledged++;
    }
    pipeline_complete(call, now_ns);
}

static bool write_prepare(struct pipeline_call *call)
{
    const struct bench *b = call->pipeline->owner;
    return b->writer.next < b->total && b->writer.error == 0 && !interrupt_requested();
}

static int write_submit(struct pipeline_call *call)
{
    struct bench *b = call->pipeline->owner;
    struct kho_item item;
    char *at = b->writer.bytes;
    if (b->writer.next == b->total) /* Other calls wrote the last records while this one waited. */
        return PIPELINE_SKIPPED;
    generate_record(b, b->writer.next, &item, &at);
    int error = kho_put(call->pipeline->client, COLLECTION, &item, 1, CONNECTION_DEADLINE_MS,
                        on_written, call, NULL);
    b->writer.next += error == 0;
    return error;
}

static int write_on_schedule(struct bench *b)
{
    static struct pipeline_call calls[WRITES_IN_FLIGHT];
    struct pipeline pipeline = {.client = b->writer.connection->client,
                                .owner = b,
                                .prepare = write_prepare,
                                .submit = write_submit,
                                .calls_per_second = (double)b->options->rate,
                                .seed = 1,
                                .abandons = true};
    for (size_t i = 0; i < WRITES_IN_FLIGHT; i++)
        pipeline_add(&pipeline, &calls[i]);
    b->writer.next = b->options->records;
    int error = pipeline_run(&pipeline, &b->writer.connection->loop);
    return error != 0 ? error : pipeline.call_error != 0 ? pipeline.call_error : b->writer.error;
}

/* --- The run ---------------------------------------------------------------------------------- */

static double rate_since(uint64_t records, uint64_t began_ns)
{
    return (double)records * 1e9 / (double)(uv_hrtime() - began_ns);
}

static int load(struct bench *b)
{
    double rate;
    int error = run_batches(b, kho_put, &rate);
    /* These gets fill the nodes' caches for both measurements. */
    return error == 0 ? run_batches(b, kho_get, &rate) : error;
}

static int measure_catch_up(struct bench *b)
{
    struct consumer *consumer = &b->consumer;
    double get_rate = 0;
    int error = run_batches(b, kho_get, &get_rate);
    if (error == 0)
        error = connection_open(&consumer->connection, b->driver.seeds, b->driver.load_certs);
    if (error == 0)
        error =
            kho_feed_open(consumer->connection->client, COLLECTION, NULL, NULL, &consumer->feed);
    uint64_t began_ns = uv_hrtime();
    if (error == 0)
        error = consume_round(b);
    double rate = rate_since(b->options->records, began_ns);
    if (error == 0)
        error = check_delivered(b, b->options->records);

    if (get_rate > 0)
        report_row(&b->driver.report, "get.rate", get_rate, "records/s");
    if (error == 0)
        report_row_baseline(&b->driver.report, "catch_up.rate", rate, "records/s", get_rate);
    return error;
}

/* Reports the delays of the records that were both acknowledged and delivered, if there are any. */
static void report_delivery(struct bench *b)
{
    static struct histogram delays;
    for (uint64_t number = b->options->records; number < b->total; number++) {
        uint64_t from_ns = b->writer.acknowledged_ns[number];
        uint64_t to_ns = b->consumer.delivered_ns[number];
        if (from_ns == 0 || to_ns == 0)
            continue;

        /* The consumer may receive a record before the writer receives the acknowledgement. */
        histogram_add(&delays, to_ns > from_ns ? to_ns - from_ns : 0, 1);
    }
    if (delays.count == 0)
        return;

    report_row(&b->driver.report, "delivery.p50", (double)histogram_percentile(&delays, 50) / 1e6,
               "ms");
    report_row(&b->driver.report, "delivery.p99", (double)histogram_percentile(&delays, 99) / 1e6,
               "ms");
    report_row(&b->driver.report, "delivery.max", (double)delays.max / 1e6, "ms");
}

static int measure_delivery(struct bench *b)
{
    uv_thread_t thread;
    int error = uv_thread_create(&thread, consume_while_writing, b);
    if (error != 0)
        return error;
    uint64_t began_ns = uv_hrtime();
    error = write_on_schedule(b);
    report_row(&b->driver.report, "write.rate", rate_since(b->writer.acknowledged, began_ns),
               "records/s");
    report_row(&b->driver.report, "write.failed", (double)b->writer.failed, "records");
    atomic_store(&b->writer.finished, true);
    uv_thread_join(&thread);
    report_delivery(b);
    if (error != 0 || b->consumer.error != 0)
        return error != 0 ? error : b->consumer.error;
    return check_delivered(b, b->total);
}

static int allocate(struct bench *b)
{
    const struct options *o = b->options;
    b->total = o->records + (uint64_t)((double)o->rate * o->seconds);
    b->writer.bytes = malloc(VALUE_KEY + o->value);
    b->writer.acknowledged_ns = calloc(b->total, sizeof(uint64_t));
    b->consumer.delivered_ns = calloc(b->total, sizeof(uint64_t));
    if (b->writer.bytes == NULL || b->writer.acknowledged_ns == NULL ||
        b->consumer.delivered_ns == NULL)
        return -ENOMEM;
    return values_init(&b->values, o->value, o->value, true, 1);
}

/* Returns true if a step has succeeded. A step that a signal has stopped needs no message. */
static bool step_check(struct bench *b, int status, const char *what)
{
    return !interrupt_requested() && driver_check(&b->driver, status, what);
}

static bool run(struct bench *b)
{
    static const char *const name = COLLECTION;
    struct driver *driver = &b->driver;
    return driver_check(driver, allocate(b), "cannot generate the test values") &&
           driver_start(driver, (struct collections){.names = &name, .count = 1}, b->total,
                        b->total * (VALUE_KEY + b->options->value)) &&
           driver_connect(driver, &b->writer.connection) &&
           step_check(b, load(b), "cannot load the records") &&
           step_check(b, measure_catch_up(b), "cannot catch up with the loaded records") &&
           step_check(b, measure_delivery(b), "cannot follow the new records");
}

int feed_main(const struct args *args)
{
    struct options o = {.records = 500000, .value = 300, .rate = 10000, .seconds = 5};
    struct bench b = {.options = &o};
    if (!driver_options_read(args, &b.driver.options) ||
        !args_number(args, "records", 1, 100000000, &o.records) ||
        !args_size_within(args, "value", VALUE_MIN, 65536, &o.value) ||
        !args_number(args, "rate", 10, 1000000, &o.rate) ||
        !options_seconds(args, "seconds", 0.1, 600, &o.seconds))
        return 2;

    if (!driver_init(&b.driver, "feed"))
        return 1;
    report_heading(&b.driver.report, "Measuring how fast the change feed catches up and delivers");
    driver_describe(&b.driver);

    (void)run(&b);
    report_print(&b.driver.report);

    connection_release(b.consumer.connection);
    connection_release(b.writer.connection);
    values_fini(&b.values);
    free(b.writer.bytes);
    free(b.writer.acknowledged_ns);
    free(b.consumer.delivered_ns);
    return driver_finish(&b.driver);
}
