/* feed.c: measures the change feed of a collection on three local nodes.
 *
 * It loads records, and reads them all with batched gets and then with a feed from the start. Then
 * a writer puts new records on a schedule while the feed continues. The consumer is a second client
 * in a thread of its own. Each side notes its times per record, and they are compared at the end.
 *
 * The benchmark fails if a call fails, or if the feed omits a record or delivers a wrong one. */
#include "bench/scenarios/feed.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdlib.h>

#include <kho/feed.h>

#include "bench/cluster/connection.h"
#include "bench/cluster/local_cluster.h"
#include "bench/data/value.h"
#include "bench/load/pipeline.h"
#include "bench/scenarios/phase.h"
#include "bench/util/interrupt.h"

#define COLLECTION "bench.feed"
enum { NODES = 3, BATCH = 256, BATCHES = 8, WRITES_IN_FLIGHT = 4096 };

struct options {
    uint64_t records, value, rate;
    double seconds;
    struct security_options security;
    const char *dir, *json;
};

#define AT(member) offsetof(struct options, member)

static const struct arg option_table[] = {
    {"records", "N", ARG_COUNT, AT(records), 1, 1e8, .default_text = "500000",
     .help = "Records to load, with which the feed catches up."},
    {"value", "SIZE", ARG_SIZE, AT(value), VALUE_MIN, 65536, .default_text = "300",
     .help = "Size of each value."},
    {"rate", "R", ARG_COUNT, AT(rate), 10, 1e6, .default_text = "10000",
     .help = "Single puts per second while the delivery time is measured."},
    {"seconds", "TIME", ARG_SECONDS, AT(seconds), 0.1, 600, .default_text = "5s",
     .help = "Length of that measurement."},
    SECURE_OPTION(AT(security)),
    INSECURE_OPTION(AT(security)),
    {"dir", "DIR", ARG_TEXT, AT(dir),
     .help = "Parent of the local nodes' temporary directory. Default: $TMPDIR or /var/tmp."},
    {"json", "FILE", ARG_TEXT, AT(json),
     .help = "Write the report as JSON to FILE, or to standard output if FILE is '-'."},
    {.name = NULL},
};

const struct args_command feed_command = {
    .name = "feed",
    .summary = "Measures the change feed of a collection on three local nodes. It compares the "
               "rate at which a new consumer catches up with that of batched gets of the same "
               "records. Then it writes at a steady rate, and reports the time from the "
               "acknowledgement of a write to its delivery.",
    .options = option_table,
    .notes = "Example\n"
             "  kho-bench feed --records 1000000 --rate 20000\n\n"
             "Exit codes: 0 success; 1 failed operation or incorrect data; 2 usage error.\n"};

/* Records are numbered. The loaded ones come first, and the writer's follow. */
struct bench {
    const struct options *options;
    struct values values;
    struct local_cluster local;
    struct report report;
    uint64_t total; /* records of both kinds */

    struct writer {
        struct connection connection;
        uint64_t next;             /* the number of the next record */
        uint64_t *acknowledged_ns; /* per record */
        char *bytes;               /* the key and value of one put */
        int error;
        atomic_bool finished;
    } writer;

    struct consumer {
        struct connection connection;
        struct kho_feed *feed;
        uint64_t *delivered_ns; /* per record, the first delivery, or 0 */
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

static void generate_key(void *owner, uint64_t number, struct kho_item *item, char **at)
{
    (void)owner;
    value_key(number, *at);
    *item = (struct kho_item){.key = *at, .key_len = VALUE_KEY};
    *at += VALUE_KEY;
}

static void generate_record(void *owner, uint64_t number, struct kho_item *item, char **at)
{
    const struct bench *b = owner;
    generate_key(owner, number, item, at);
    item->value = *at;
    item->value_len = value_generate(&b->values, number, 0, *at);
    *at += item->value_len;
}

static bool check_put(void *owner, uint64_t number, const struct kho_result *result)
{
    (void)owner, (void)number;
    return result->status == 0;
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
                                    .generate = puts ? generate_record : generate_key,
                                    .check = puts ? check_put : check_get,
                                    .owner = b,
                                    .record_max = VALUE_KEY + b->options->value,
                                    .batch = BATCH,
                                    .inflight = BATCHES};
    struct connection *connection = &b->writer.connection;
    int error = phase_run(connection->client, &connection->loop, &plan, &figures);
    if (error != 0 || figures.call_error != 0)
        return error != 0 ? error : figures.call_error;
    if (figures.failed > 0 || interrupt_requested())
        return interrupt_requested() ? -EINTR : -EIO;
    *ret_rate = (double)figures.records / figures.seconds;
    return connection_flush(connection);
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
    connection_done(client, status, &consumer->connection);
}

static int consume_round(struct bench *b)
{
    struct consumer *consumer = &b->consumer;
    int error;
    do {
        error = connection_wait(&consumer->connection,
                                kho_feed_next(consumer->connection.client, consumer->feed,
                                              CONNECTION_DEADLINE_MS, on_page, b, NULL));
    } while (error == 0 && !consumer->caught_up && !interrupt_requested());
    return interrupt_requested() ? -EINTR : error;
}

/* Ends with a round that has begun after the writer's last acknowledgement. */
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
    if (results->status != 0)
        b->writer.error = results->status;
    else if (value_number(results->key, results->key_len, &number))
        b->writer.acknowledged_ns[number] = now_ns;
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
    if (b->writer.next == b->total) /* The call has waited for capacity. */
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
    struct pipeline pipeline = {.client = b->writer.connection.client,
                                .owner = b,
                                .prepare = write_prepare,
                                .submit = write_submit,
                                .calls_per_second = (double)b->options->rate,
                                .seed = 1};
    for (size_t i = 0; i < WRITES_IN_FLIGHT; i++)
        pipeline_add(&pipeline, &calls[i]);
    b->writer.next = b->options->records;
    int error = pipeline_run(&pipeline, &b->writer.connection.loop);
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
    int error =
        connection_open(&b->writer.connection, b->local.cluster, b->local.service_certs, false);
    if (error == 0)
        error = run_batches(b, kho_put, &rate);
    /* These gets fill the nodes' caches for both measurements. */
    return error == 0 ? run_batches(b, kho_get, &rate) : error;
}

static int measure_catch_up(struct bench *b)
{
    struct consumer *consumer = &b->consumer;
    double get_rate = 0;
    int error = run_batches(b, kho_get, &get_rate);
    if (error == 0)
        error =
            connection_open(&consumer->connection, b->local.cluster, b->local.service_certs, false);
    if (error == 0)
        error = kho_feed_open(consumer->connection.client, COLLECTION, NULL, &consumer->feed);
    uint64_t began_ns = uv_hrtime();
    if (error == 0)
        error = consume_round(b);
    if (error != 0)
        return error;
    report_row(&b->report, "get.rate", get_rate, "records/s");
    report_row_baseline(&b->report, "catch_up.rate", rate_since(b->options->records, began_ns),
                        "records/s", get_rate);
    return check_delivered(b, b->options->records);
}

static void report_delivery(struct bench *b)
{
    static struct histogram delays;
    for (uint64_t number = b->options->records; number < b->total; number++) {
        uint64_t from_ns = b->writer.acknowledged_ns[number];
        uint64_t to_ns = b->consumer.delivered_ns[number];
        /* The consumer may receive a record before the writer receives the acknowledgement. */
        histogram_add(&delays, to_ns > from_ns ? to_ns - from_ns : 0, 1);
    }
    report_row(&b->report, "delivery.p50", (double)histogram_percentile(&delays, 50) / 1e6, "ms");
    report_row(&b->report, "delivery.p99", (double)histogram_percentile(&delays, 99) / 1e6, "ms");
    report_row(&b->report, "delivery.max", (double)delays.max / 1e6, "ms");
}

static int measure_delivery(struct bench *b)
{
    uv_thread_t thread;
    int error = uv_thread_create(&thread, consume_while_writing, b);
    if (error != 0)
        return error;
    uint64_t began_ns = uv_hrtime();
    error = write_on_schedule(b);
    report_row(&b->report, "write.rate", rate_since(b->total - b->options->records, began_ns),
               "records/s");
    atomic_store(&b->writer.finished, true);
    uv_thread_join(&thread);
    if (error != 0 || b->consumer.error != 0)
        return error != 0 ? error : b->consumer.error;
    report_delivery(b);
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

static bool succeeds(int error, const char *what)
{
    if (error != 0)
        fprintf(stderr, "kho-bench: cannot %s: %s\n", what, kho_strerror(error));
    return error == 0;
}

static bool run(struct bench *b)
{
    char memory[32];
    if (!succeeds(allocate(b), "generate the test values"))
        return false;
    local_cluster_memory(memory, b->total, b->total * (VALUE_KEY + b->options->value));
    if (local_cluster_up(&b->local, b->options->dir, NODES, 1, memory, &b->options->security) != 0)
        return false;
    const char *name = COLLECTION;
    struct collections collection = local_cluster_collection(&b->local, &name);
    return collections_prepare(&collection) == 0 && succeeds(load(b), "load the records") &&
           succeeds(measure_catch_up(b), "catch up with the loaded records") &&
           succeeds(measure_delivery(b), "follow the new records");
}

int feed_main(int argc, char **argv)
{
    char message[ARGS_ERROR_MAX];
    struct options options = {.dir = NULL};
    struct bench b = {.options = &options};
    if (args_parse(&feed_command, argc - 1, argv + 1, &options, message, sizeof message) != 0 ||
        security_check(&options.security, NULL, message, sizeof message) != 0)
        return args_usage_error(&feed_command, message);
    if (report_check_path("--json", options.json) != 0)
        return 1;
    report_init(&b.report, "feed");
    report_reserve_stdout(&b.report, options.json);
    report_heading(&b.report, "Measuring how fast the change feed catches up and delivers");
    report_cluster(&b.report, NULL, NODES);
    security_report(&b.report, &options.security);
    putchar('\n');
    interrupt_catch();
    bool ok = run(&b);
    if (ok)
        report_print(&b.report);
    if (options.json != NULL && report_write(&b.report, ok, options.json) != 0)
        ok = false;
    connection_close(&b.consumer.connection);
    connection_close(&b.writer.connection);
    local_cluster_down(&b.local, false);
    report_fini(&b.report);
    values_fini(&b.values);
    free(b.writer.bytes);
    free(b.writer.acknowledged_ns);
    free(b.consumer.delivered_ns);
    return ok ? 0 : 1;
}
