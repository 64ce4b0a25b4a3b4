/* load.c: a mixed load in which the correct result of every read is known. System tests inject
 * faults into the nodes while it runs.
 *
 *    system_load --cluster HOST:PORT[,HOST:PORT…] --collection NAME [--threads N]
 *
 * The program runs until SIGTERM, so the faults may take any time. The collection must be empty at
 * the start. Each thread owns some keys, and puts, gets, stats and deletes them in batches. It also
 * appends and lists. It remembers the value of each key, so a get must return exactly the bytes of
 * the last put.
 *
 * The program prints one JSON line with the number of operations, the number of failed or wrong
 * results, and the duration of the slowest operation. The exit code is 0 if there were no
 * failures. */
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <kho/blocking.h>

enum {
    THREADS_MAX = 16,
    KEYS = 150, /* per thread */
    BATCH = 20,
    VALUE_MAX = 1 << 20,
    REPORTS_MAX = 10, /* per thread; further failures are only counted */
};

struct known {
    uint32_t generation; /* the number of puts of the key so far */
    bool exists;
};

struct worker {
    struct kho_blocking *client;
    const char *collection;
    int number;
    uint64_t random;
    struct known known[KEYS];
    uint64_t operations, failures;
    double slowest;
};

struct batch {
    int keys[BATCH];
    char names[BATCH][32];
    struct kho_item items[BATCH];
    size_t count;
};

static atomic_bool stopping;

static void on_term(int number)
{
    (void)number;
    stopping = true;
}

static double now(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static uint32_t random_below(struct worker *w, uint32_t bound)
{
    w->random = w->random * 6364136223846793005u + 1442695040888963407u;
    return (uint32_t)((w->random >> 33) % bound);
}

static void report_failure(struct worker *w, const char *what, const char *key, int status)
{
    if (w->failures++ < REPORTS_MAX)
        fprintf(stderr, "%s %s: %s\n", what, key, kho_strerror(status));
}

/* Returns the length of a key's value in a generation. Most values are short, but one in sixty
 * needs several frames. */
static size_t value_len(int number, int key, uint32_t generation)
{
    uint32_t mixed =
        ((uint32_t)number * 7919u + (uint32_t)key * 104729u + generation) * 2654435761u;
    mixed >>= 8;
    return mixed % 60 == 0 ? mixed % VALUE_MAX : mixed % 2000;
}
static void value_fill(int number, int key, uint32_t generation, char *to, size_t len)
{
    char unit[64];
    size_t unit_len =
        (size_t)snprintf(unit, sizeof unit, "thread %d key %d is at %u. ", number, key, generation);
    for (size_t at = 0; at < len; at += unit_len)
        memcpy(to + at, unit, len - at < unit_len ? len - at : unit_len);
}

/* Fills the batch with distinct random keys of this thread. */
static void batch_draw(struct worker *w, struct batch *batch)
{
    uint32_t key = random_below(w, KEYS);
    batch->count = 1 + random_below(w, BATCH);
    for (size_t i = 0; i < batch->count; i++) {
        batch->keys[i] = (int)((key + i * 7) % KEYS);
        int len = snprintf(batch->names[i], sizeof batch->names[i], "key-%d-%d", w->number,
                           batch->keys[i]);
        batch->items[i] = (struct kho_item){.key = batch->names[i], .key_len = (size_t)len};
    }
}

static void put(struct worker *w, struct batch *batch)
{
    struct kho_completion results;
    for (size_t i = 0; i < batch->count; i++) {
        int key = batch->keys[i];
        uint32_t generation = w->known[key].generation + 1;
        size_t len = value_len(w->number, key, generation);
        char *value = malloc(len + 1);
        if (value == NULL)
            abort();
        value_fill(w->number, key, generation, value, len);
        batch->items[i].value = value;
        batch->items[i].value_len = len;
    }
    int error = kho_blocking_batch(w->client, KHO_OP_PUT, w->collection, batch->items, batch->count,
                                   0, &results);
    if (results.status < 0)
        report_failure(w, "put", batch->names[0], error);
    for (size_t i = 0; i < batch->count; i++) {
        struct known *known = &w->known[batch->keys[i]];
        known->generation++;
        known->exists = true;
        if (results.status > 0 && results.records[i].status != 0)
            report_failure(w, "put", batch->names[i], results.records[i].status);
        free((void *)batch->items[i].value);
    }
    kho_completions_release(&results, 1);
}

static void del(struct worker *w, struct batch *batch)
{
    struct kho_completion results;
    int error = kho_blocking_batch(w->client, KHO_OP_DEL, w->collection, batch->items, batch->count,
                                   0, &results);
    if (results.status < 0)
        report_failure(w, "del", batch->names[0], error);
    for (size_t i = 0; i < results.count; i++) {
        w->known[batch->keys[i]].exists = false;
        if (results.records[i].status != 0)
            report_failure(w, "del", batch->names[i], results.records[i].status);
    }
    kho_completions_release(&results, 1);
}

static void check_result(struct worker *w, const struct batch *batch, size_t i,
                         const struct kho_result *r, bool with_value)
{
    const struct known *known = &w->known[batch->keys[i]];
    size_t len = value_len(w->number, batch->keys[i], known->generation);
    if (r->status != (known->exists ? 0 : KHO_ENOTFOUND)) {
        report_failure(w, with_value ? "get" : "stat", batch->names[i], r->status);
    } else if (known->exists && r->value_len != len) {
        report_failure(w, "wrong length of", batch->names[i], KHO_EDAMAGED);
    } else if (known->exists && with_value) {
        char *want = malloc(len + 1);
        if (want == NULL)
            abort();
        value_fill(w->number, batch->keys[i], known->generation, want, len);
        if (memcmp(want, r->value, len) != 0)
            report_failure(w, "wrong value of", batch->names[i], KHO_EDAMAGED);
        free(want);
    }
}

static void read_batch(struct worker *w, struct batch *batch, bool with_value)
{
    struct kho_completion results;
    int error = kho_blocking_batch(w->client, with_value ? KHO_OP_GET : KHO_OP_STAT, w->collection,
                                   batch->items, batch->count, 0, &results);
    if (results.status < 0)
        report_failure(w, with_value ? "get" : "stat", batch->names[0], error);
    for (size_t i = 0; i < results.count; i++)
        check_result(w, batch, i, &results.records[i], with_value);
    kho_completions_release(&results, 1);
}

static void append(struct worker *w)
{
    struct kho_completion stored;
    struct kho_item item = {.value = "an event", .value_len = 8};
    int error = kho_blocking_batch(w->client, KHO_OP_APPEND, w->collection, &item, 1, 0, &stored);
    if (error != 0) {
        report_failure(w, "append", "", error);
    } else {
        struct kho_item key = {.key = stored.records[0].key, .key_len = stored.records[0].key_len};
        error = kho_blocking_get(w->client, w->collection, &key, 0, NULL);
        if (error != 0)
            report_failure(w, "get", "the appended record", error);
    }
    kho_completions_release(&stored, 1);
}

/* Scans the collection. Threads with an even number stop after the first page. */
static void scan(struct worker *w)
{
    const struct kho_request pages = {
        .operation = KHO_OP_SCAN, .collection = w->collection, .scan = (uintptr_t)w};
    int status = 0;
    for (bool done = false; status == 0 && !done;) {
        struct kho_completion page;
        status = kho_blocking_call(w->client, &pages, &page);
        done = page.done || w->number % 2 == 0;
        kho_completions_release(&page, 1);
    }
    kho_queue_scan_close(kho_blocking_queue(w->client), pages.scan);
    if (status != 0)
        report_failure(w, "scan", "", status < 0 ? status : KHO_EDAMAGED);
}

static void list(struct worker *w)
{
    const struct kho_request listing = {
        .operation = KHO_OP_LIST, .collection = w->collection, .count = 50};
    int status = kho_blocking_call(w->client, &listing, NULL);
    if (status < 0)
        report_failure(w, "list", "", status);
}

static void *worker_main(void *arg)
{
    struct worker *w = arg;
    struct batch batch;
    while (!stopping) {
        uint32_t kind = random_below(w, 100);
        double begun = now();
        batch_draw(w, &batch);
        if (kind < 40)
            put(w, &batch);
        else if (kind < 75)
            read_batch(w, &batch, true);
        else if (kind < 83)
            read_batch(w, &batch, false);
        else if (kind < 90)
            del(w, &batch);
        else if (kind < 97)
            append(w);
        else
            list(w);
        double seconds = now() - begun;
        w->slowest = seconds > w->slowest ? seconds : w->slowest;
        w->operations++;
    }
    for (int key = 0; key < KEYS; key++) { /* finally, check every key */
        batch.count = 1;
        batch.keys[0] = key;
        int len = snprintf(batch.names[0], sizeof batch.names[0], "key-%d-%d", w->number, key);
        batch.items[0] = (struct kho_item){.key = batch.names[0], .key_len = (size_t)len};
        read_batch(w, &batch, true);
    }
    scan(w);
    return NULL;
}

int main(int argc, char **argv)
{
    static struct worker workers[THREADS_MAX];
    pthread_t threads[THREADS_MAX];
    struct kho_blocking *client;
    const char *cluster = NULL, *collection = NULL;
    double slowest = 0;
    int count = 4;
    for (int i = 1; i + 1 < argc; i += 2) {
        if (strcmp(argv[i], "--cluster") == 0)
            cluster = argv[i + 1];
        else if (strcmp(argv[i], "--collection") == 0)
            collection = argv[i + 1];
        else if (strcmp(argv[i], "--threads") == 0)
            count = atoi(argv[i + 1]);
    }
    if (cluster == NULL || collection == NULL || count < 1 || count > THREADS_MAX) {
        fprintf(stderr, "usage: %s --cluster HOST:PORT,… --collection NAME [--threads N]\n",
                argv[0]);
        return 2;
    }
    signal(SIGTERM, on_term);
    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", cluster);
    kho_options_set(options, "certs", getenv("KHO_CERTS"));
    int error = kho_blocking_open(options, &client);
    kho_options_destroy(options);
    if (error != 0) {
        fprintf(stderr, "system_load: cannot connect to the cluster: %s\n", kho_strerror(error));
        return 1;
    }
    for (int i = 0; i < count; i++) {
        workers[i] = (struct worker){.client = client,
                                     .collection = collection,
                                     .number = i,
                                     .random = 88172645463325252u + (uint64_t)i};
        if (pthread_create(&threads[i], NULL, worker_main, &workers[i]) != 0)
            abort();
    }
    uint64_t operations = 0, failures = 0;
    for (int i = 0; i < count; i++) {
        pthread_join(threads[i], NULL);
        operations += workers[i].operations;
        failures += workers[i].failures;
        slowest = workers[i].slowest > slowest ? workers[i].slowest : slowest;
    }
    kho_blocking_close(client);
    printf("{\"operations\": %llu, \"failures\": %llu, \"slowest\": %.3f}\n",
           (unsigned long long)operations, (unsigned long long)failures, slowest);
    return failures == 0 ? 0 : 1;
}
