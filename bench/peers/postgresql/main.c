/* main.c: postgresql_load, the load generator for PostgreSQL. It uses libpq, because JDBC cannot
 * pipeline separate transactions, and needs a thread per connection.
 *
 * It exchanges the same lines with cluster.py as java/Load.java, and knows that program's options
 * at, seconds, warmup, inflight, batch, records, keys, conditional and retry. It adds these:
 *
 *   --clients N        N threads each have a pool, and keep --inflight calls in flight on it.
 *   --distribution D   The gets' distribution, as in kho-bench. The default is uniform.
 *   --connections N    The size of the pool. By default, each call in flight has a connection.
 *   --chain yes        Pipelined calls end with COMMIT AND CHAIN; see pool.h.
 *   --arrays yes       A batch is sent as arrays; see statement.h.
 *   --keep yes         The table stays, in case the next run reads the same records.
 *   --pgbouncer N      --at is a pgbouncer without TLS, which has N sessions with the server.
 *   --NAME_NAME VALUE  An option with an underscore is a setting of the sessions.
 *
 * libpq takes the user, the password and the use of TLS from the environment. A failed call, or a
 * missing or wrong record, ends the program with the exit code 1. */
#include <err.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "bench/peers/postgresql/table.h"
#include "bench/peers/postgresql/workers.h"

enum { LINE_SIZE = 1024, OPTIONS_MAX = 32, URI_SIZE = 4 * LINE_SIZE };

/* The options of one run. The strings point into its line. */
struct options {
    size_t count;
    const char *names[OPTIONS_MAX], *values[OPTIONS_MAX];
};

static void options_split(char *line, struct options *ret_options)
{
    size_t count = 0;
    for (char *name = strtok(line, " \n"); name != NULL; name = strtok(NULL, " \n")) {
        const char *value = strtok(NULL, " \n");
        if (count == OPTIONS_MAX || strncmp(name, "--", 2) != 0 || value == NULL)
            errx(1, "invalid option '%s': give up to %d as --NAME VALUE", name, OPTIONS_MAX);
        ret_options->names[count] = name + 2;
        ret_options->values[count++] = value;
    }
    ret_options->count = count;
}

/* Returns the value of an option, or "" if it is absent. */
static const char *option(const struct options *options, const char *name)
{
    for (size_t i = 0; i < options->count; i++) {
        if (strcmp(options->names[i], name) == 0)
            return options->values[i];
    }
    return "";
}

static uint64_t option_number(const struct options *options, const char *name, uint64_t fallback)
{
    const char *text = option(options, name);
    return text[0] != '\0' ? strtoull(text, NULL, 10) : fallback;
}

static bool option_is_on(const struct options *options, const char *name)
{
    return strcmp(option(options, name), "yes") == 0;
}

static enum key_choice_kind option_distribution(const struct options *options)
{
    const char *name = option(options, "distribution");
    if (name[0] == '\0')
        return KEY_CHOICE_UNIFORM;

    for (enum key_choice_kind kind = 0; kind < KEY_CHOICE_KINDS; kind++) {
        if (strcmp(name, key_choice_names[kind]) == 0)
            return kind;
    }
    errx(1, "unknown --distribution '%s'; see kho-bench help get", name);
}

/* Writes the URI of whichever server is the primary. A line's options always fit into URI_SIZE. */
static void write_uri(const struct options *options, char *uri)
{
    uri += sprintf(uri, "postgresql://%s?%s&options=--client_min_messages%%3Dwarning",
                   option(options, "at"),
                   option_number(options, "pgbouncer", 0) > 0 ? "sslmode=disable"
                                                              : "target_session_attrs=primary");
    for (size_t i = 0; i < options->count; i++) {
        if (strchr(options->names[i], '_') != NULL)
            uri += sprintf(uri, "%%20--%s%%3D%s", options->names[i], options->values[i]);
    }
}

static struct pool_options describe_pool(const struct options *options, const char *uri,
                                         const struct values *values,
                                         _Atomic uint64_t *started_records)
{
    uint64_t inflight = option_number(options, "inflight", 1);
    struct pool_options pool = {
        .uri = uri,
        .statement = {.values = values,
                      .kind = STATEMENT_GET,
                      .batch = option_number(options, "batch", 1),
                      .arrays = option_is_on(options, "arrays")},
        .connections = option_number(options, "connections", inflight),
        .inflight = inflight,
        .records = option_number(options, "records", 0),
        .distribution = option_distribution(options),
        .started_records = started_records,
        .chain = option_is_on(options, "chain"),
        .is_pooled = option_number(options, "pgbouncer", 0) > 0,
        .retry = option_is_on(options, "retry"),
    };
    if (pool.records == 0) {
        pool.statement.kind =
            option_is_on(options, "conditional") ? STATEMENT_PUT_IF_ABSENT : STATEMENT_PUT;
        pool.records = option_number(options, "keys", VALUE_NUMBERS);
    }

    if (pool.statement.batch == 0 || pool.statement.batch > STATEMENT_BATCH_MAX)
        errx(1, "--batch must be from 1 to %d", STATEMENT_BATCH_MAX);
    if (inflight == 0 || pool.connections == 0 || inflight % pool.connections != 0)
        errx(1, "--inflight must be a multiple of --connections, and above 0");
    return pool;
}

/* Warms up, measures, checks the table and prints the result. */
static void measure(const struct options *options, const struct pool_options *load)
{
    static struct histogram window, outside;
    uint64_t clients = option_number(options, "clients", 1);
    if (clients == 0)
        errx(1, "--clients must be above 0");
    struct pool_workers *workers = pool_workers_create(load, clients);
    pool_workers_run(workers, strtod(option(options, "warmup"), NULL), &outside);

    /* A disk that stalls must not leave the window empty. */
    histogram_clear(&window);
    double began = seconds_now();
    puts("begin");
    do
        pool_workers_run(workers, strtod(option(options, "seconds"), NULL), &window);
    while (window.count == 0);
    double seconds = seconds_now() - began;
    puts("end");

    /* The longest latency includes the calls that were still in flight at the end. */
    histogram_clear(&outside);
    pool_workers_drain(workers, &outside);
    uint64_t longest_us = kho_max(window.max, outside.max);

    /* Each get was checked at once. */
    bool gets = load->statement.kind == STATEMENT_GET;
    uint64_t stored = gets ? load->records : *load->started_records;
    size_t read_back =
        gets ? 0 : table_check(load->uri, load->statement.values, kho_min(stored, load->records));
    pool_workers_destroy(workers);

    uint64_t records = window.count * load->statement.batch;
    printf("{\"rate\": %f, \"records\": %" PRIu64 ", \"p50\": %" PRIu64 ", \"p99\": %" PRIu64
           ", \"max\": %" PRIu64 ", \"stored\": %" PRIu64
           ", \"read_back\": %zu, \"deferred\": 0}\n",
           (double)records / seconds, records, histogram_percentile(&window, 50),
           histogram_percentile(&window, 99), longest_us, stored, read_back);
}

int main(void)
{
    struct values values;
    if (values_init(&values, RECORD_VALUE_BYTES, RECORD_VALUE_BYTES, true, 1) != 0)
        errx(1, "out of memory");
    setvbuf(stdout, NULL, _IOLBF, 0);

    uint64_t kept_records = 0;
    char line[LINE_SIZE], uri[URI_SIZE];
    while (fgets(line, sizeof line, stdin) != NULL) {
        struct options options;
        options_split(line, &options);
        write_uri(&options, uri);
        _Atomic uint64_t started_records = 0;
        struct pool_options load = describe_pool(&options, uri, &values, &started_records);

        uint64_t read_records = option_number(&options, "records", 0);
        if (read_records == 0 || read_records != kept_records)
            table_create(uri, &values, read_records);
        kept_records = option_is_on(&options, "keep") ? read_records : 0;

        pool_prepare_pooler(&load, option_number(&options, "pgbouncer", 0));
        measure(&options, &load);

        /* The next line says that the table's files have been measured. */
        if (fgets(line, sizeof line, stdin) == NULL)
            break;
        if (kept_records == 0)
            table_drop(uri);
        puts("deleted");
    }

    values_fini(&values);
    return 0;
}
