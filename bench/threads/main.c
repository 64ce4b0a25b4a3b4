/* main.c: thread_load, in which threads make single calls through the blocking API. bench/jobs
 * shared-client runs it.
 *
 *   thread_load get|put COLLECTION THREADS CLIENTS WARMUP_S SECONDS
 *
 * The threads are divided evenly among the clients, which take their options from the environment.
 * Each thread has 1,024 records. Writing them first connects its client to the shards. The threads
 * then get or overwrite random ones. The program prints the calls per second after the warm-up. A
 * failed call or a wrong value ends it with the exit code 1. */
#include <err.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <internal/base/clock.h>
#include <kho/blocking.h>

#include "bench/data/value.h"
#include "bench/util/rng.h"

enum { THREADS_MAX = 256, BATCH = 1024, VALUE_BYTES = 300, CONNECT_DEADLINE_MS = 120000 };

struct load {
    bool puts;
    const char *collection;
    struct values values;
    atomic_uint_fast64_t calls;
    atomic_bool stopping;
};

struct caller {
    struct load *load;
    struct kho_blocking *client;
    pthread_t thread;
    uint64_t first_record; /* A caller has BATCH records of its own, so no two puts compete. */
};

struct record {
    char key[VALUE_KEY], value[VALUE_BYTES];
};

static void check(int status, const char *what)
{
    if (status != 0)
        errx(1, "%s has failed: %s; %s", what, kho_strerror(status), kho_blocking_detail());
}

/* Generates a record in `record`, and returns an item that points into it. */
static struct kho_item item_make(const struct load *load, uint64_t number, struct record *record)
{
    value_key(number, record->key);
    return (struct kho_item){.key = record->key,
                             .key_len = VALUE_KEY,
                             .value = record->value,
                             .value_len = value_generate(&load->values, number, 0, record->value)};
}

static void caller_preload(const struct caller *caller)
{
    static struct record records[BATCH];
    static struct kho_item items[BATCH];
    for (size_t i = 0; i < BATCH; i++)
        items[i] = item_make(caller->load, caller->first_record + i, &records[i]);

    check(kho_blocking_batch(caller->client, KHO_OP_PUT, caller->load->collection, items, BATCH,
                             CONNECT_DEADLINE_MS, NULL),
          "loading the records");
}

static void caller_get(const struct caller *caller, const struct kho_item *expected)
{
    const struct kho_item item = {.key = expected->key, .key_len = expected->key_len};
    struct kho_completion got;
    check(kho_blocking_get(caller->client, caller->load->collection, &item, 0, &got), "a get");

    if (got.records->value_len != expected->value_len ||
        memcmp(got.records->value, expected->value, expected->value_len) != 0)
        errx(1, "a record differs from what was written");
    kho_completions_release(&got, 1);
}

static void *caller_run(void *arg)
{
    const struct caller *caller = arg;
    struct load *load = caller->load;
    struct rng rng = rng_from_seed(caller->first_record);

    while (!load->stopping) {
        struct record record;
        struct kho_item item =
            item_make(load, caller->first_record + rng_below(&rng, BATCH), &record);
        if (load->puts)
            check(kho_blocking_put(caller->client, load->collection, &item, 0, NULL), "a put");
        else
            caller_get(caller, &item);
        load->calls++;
    }
    return NULL;
}

static struct kho_blocking *client_open(void)
{
    struct kho_options *options = kho_options_create();
    struct kho_blocking *client = NULL;
    kho_options_use_environment(options);
    check(kho_blocking_open(options, &client), "opening a client");
    kho_options_destroy(options);
    return client;
}

static void sleep_for(double seconds)
{
    time_t whole = (time_t)seconds;
    nanosleep(&(struct timespec){whole, (long)((seconds - (double)whole) * 1e9)}, NULL);
}

/* Runs the callers, and returns their calls per second after the warm-up. */
static double measure(struct load *load, struct caller *callers, size_t count, double warmup_s,
                      double seconds)
{
    for (size_t i = 0; i < count; i++) {
        int error = pthread_create(&callers[i].thread, NULL, caller_run, &callers[i]);
        if (error != 0)
            errx(1, "cannot start a thread: %s", strerror(error));
    }

    sleep_for(warmup_s);
    uint64_t calls_before = load->calls;
    double began = seconds_now();
    sleep_for(seconds);
    double rate = (double)(load->calls - calls_before) / (seconds_now() - began);

    load->stopping = true;
    for (size_t i = 0; i < count; i++)
        pthread_join(callers[i].thread, NULL);
    return rate;
}

int main(int argc, char **argv)
{
    static struct load load;
    static struct caller callers[THREADS_MAX];
    if (argc != 7 || (strcmp(argv[1], "get") != 0 && strcmp(argv[1], "put") != 0))
        errx(2, "usage: thread_load get|put COLLECTION THREADS CLIENTS WARMUP_S SECONDS");
    const size_t threads = strtoul(argv[3], NULL, 10), clients = strtoul(argv[4], NULL, 10);
    if (clients == 0 || clients > threads || threads > THREADS_MAX)
        errx(2, "give at least 1 client, as many threads, and at most %d threads", THREADS_MAX);

    load.puts = strcmp(argv[1], "put") == 0;
    load.collection = argv[2];
    if (values_init(&load.values, VALUE_BYTES, VALUE_BYTES, true, 1) != 0)
        errx(1, "out of memory");

    for (size_t i = 0; i < threads; i++) {
        callers[i] =
            (struct caller){.load = &load,
                            .client = i < clients ? client_open() : callers[i % clients].client,
                            .first_record = i * BATCH};
        caller_preload(&callers[i]);
    }

    printf("%f\n", measure(&load, callers, threads, strtod(argv[5], NULL), strtod(argv[6], NULL)));

    for (size_t i = 0; i < clients; i++)
        kho_blocking_close(callers[i].client);
    values_fini(&load.values);
    return 0;
}
