/* generator.c: for each run, prepares the table, measures the pools and checks what they wrote. */
#include "bench/peers/generator/generator.h"

#include <err.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "bench/peers/generator/workers.h"

static enum key_choice_kind read_distribution(const struct run_options *options, bool reads)
{
    const char *name = run_options_text(options, "distribution");
    if (name[0] == '\0')
        return reads ? KEY_CHOICE_UNIFORM : KEY_CHOICE_SEQUENTIAL;

    for (enum key_choice_kind kind = 0; kind < KEY_CHOICE_KINDS; kind++) {
        if (strcmp(name, key_choice_names[kind]) == 0)
            return kind;
    }
    errx(1, "unknown --distribution '%s'; see kho-bench help get", name);
}

/* Sets up a zeroed load. The caller frees load->written. */
static void load_init(struct peer_load *load, const struct run_options *options,
                      const struct values *values)
{
    uint64_t read_records = run_options_number(options, "records", 0);
    load->options = options;
    load->values = values;
    load->reads = read_records > 0;
    load->records = load->reads ? read_records : run_options_number(options, "keys", VALUE_NUMBERS);
    load->batch = run_options_number(options, "batch", 1);
    load->inflight = run_options_number(options, "inflight", 1);
    load->connections = run_options_number(options, "connections", load->inflight);
    load->distribution = read_distribution(options, load->reads);

    if (load->batch == 0 || load->batch > PEER_BATCH_MAX)
        errx(1, "--batch must be from 1 to %d", PEER_BATCH_MAX);
    if (load->inflight == 0 || load->connections == 0 || load->inflight % load->connections != 0)
        errx(1, "--inflight must be a multiple of --connections, and above 0");

    if (load->reads || load->distribution == KEY_CHOICE_SEQUENTIAL)
        return;
    if (load->records == VALUE_NUMBERS)
        errx(1, "--distribution chooses among existing keys, so puts need --keys");
    load->written = peer_allocate(load->records, sizeof *load->written);
}

/* Checks the table after puts, and returns how many records were compared. */
static size_t check_puts(const struct peer *peer, const struct peer_load *load)
{
    uint64_t numbers[PEER_SAMPLE_MAX], stored = 0, started = load->started_records;
    uint64_t end = load->written != nullptr ? load->records : kho_min(started, load->records);
    for (uint64_t number = end; number-- > 0;) {
        if (load->written != nullptr && !load->written[number])
            continue;
        if (stored < PEER_SAMPLE_MAX)
            numbers[stored] = number;
        stored++;
    }

    size_t sampled = kho_min(stored, PEER_SAMPLE_MAX);
    peer->table_check(load, stored, numbers, sampled);
    return sampled;
}

/* Warms up, measures, checks the table and prints the result. */
static void measure(const struct peer *peer, struct peer_load *load)
{
    const struct run_options *options = load->options;
    static struct histogram window, outside;
    uint64_t clients = run_options_number(options, "clients", 1);
    if (clients == 0)
        errx(1, "--clients must be above 0");
    struct pool_workers *workers = pool_workers_create(peer, load, clients);
    pool_workers_run(workers, strtod(run_options_text(options, "warmup"), nullptr), &outside);

    /* A disk that stalls must not leave the window empty. */
    histogram_clear(&window);
    double began = seconds_now();
    puts("begin");
    do
        pool_workers_run(workers, strtod(run_options_text(options, "seconds"), nullptr), &window);
    while (window.count == 0);
    double seconds = seconds_now() - began;
    puts("end");

    /* The longest latency includes the calls that were still in flight at the end. */
    histogram_clear(&outside);
    pool_workers_drain(workers, &outside);
    uint64_t longest_us = kho_max(window.max, outside.max);

    /* Each get was checked at once. */
    uint64_t stored = load->reads ? load->records : load->started_records;
    size_t read_back = load->reads ? 0 : check_puts(peer, load);
    pool_workers_destroy(workers);

    uint64_t records = window.count * load->batch;
    printf("{\"rate\": %f, \"records\": %" PRIu64 ", \"p50\": %" PRIu64 ", \"p99\": %" PRIu64
           ", \"max\": %" PRIu64 ", \"stored\": %" PRIu64
           ", \"read_back\": %zu, \"deferred\": 0}\n",
           (double)records / seconds, records, histogram_percentile(&window, 50),
           histogram_percentile(&window, 99), longest_us, stored, read_back);
}

int generator_main(const struct peer *peer)
{
    struct values values;
    if (values_init(&values, PEER_VALUE_BYTES, PEER_VALUE_BYTES, true, 1) != 0)
        errx(1, "out of memory");
    setvbuf(stdout, nullptr, _IOLBF, 0);

    uint64_t kept_records = 0;
    char line[RUN_LINE_SIZE], reply[RUN_LINE_SIZE];
    while (fgets(line, sizeof line, stdin) != nullptr) {
        struct run_options options;
        struct peer_load load = {};
        run_options_split(line, &options);
        load_init(&load, &options, &values);

        peer->table_open(&load, load.reads && load.records == kept_records);
        kept_records = load.reads && run_options_is_on(&options, "keep") ? load.records : 0;
        measure(peer, &load);
        free(load.written);

        /* The next line says that the table's files have been measured. */
        if (fgets(reply, sizeof reply, stdin) == nullptr)
            break;
        if (kept_records == 0)
            peer->table_drop(&load);
        puts("deleted");
    }

    values_fini(&values);
    return 0;
}
