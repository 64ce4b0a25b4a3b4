/* queue.c: the parts of queue_test.py that call libkho.
 *
 *   system_queue SEEDS scan|backpressure|cancel|increment|handover NODE-PID...
 *
 * Each story creates a collection with its own name. A failed check ends the program with 1. */
#include <malloc.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <unistd.h>

#include <internal/api/client.h>
#include <internal/base/base.h>
#include <kho/blocking.h>

#define CHECK(condition) check(condition, #condition, __LINE__)

enum { KEY_SIZE = 8, VALUE_MAX = 64 << 10 };

static const char *collection;
static char **node_pids; /* ends with NULL */
static uint8_t value[VALUE_MAX];

static void nodes_signal(int number)
{
    for (char **pid = node_pids; *pid != NULL; pid++)
        kill(atoi(*pid), number);
}

static void check(bool holds, const char *condition, int line)
{
    if (holds)
        return;
    fprintf(stderr, "system_queue: line %d: %s is false\n%s\n", line, condition,
            kho_blocking_detail());
    nodes_signal(SIGCONT);
    _exit(1);
}

/* The key of a record is its number, which must stay in place while the item is used. */
static struct kho_item item_of(const uint64_t *number, size_t value_len)
{
    return (struct kho_item){
        .key = number, .key_len = KEY_SIZE, .value = value, .value_len = value_len};
}

static int put_submit(struct kho_queue *queue, uint64_t number, size_t value_len, unsigned flags)
{
    struct kho_item item = item_of(&number, value_len);
    return kho_queue_submit(queue, &(struct kho_request){.tag = number,
                                                         .operation = KHO_OP_PUT,
                                                         .flags = flags,
                                                         .collection = collection,
                                                         .items = &item,
                                                         .count = 1});
}

/* --- A scan continues after failed pages ------------------------------------------------------ */

enum { SCAN_RECORDS = 20000, SCAN_BATCH = 500, SCAN_VALUE = 1000, SCAN_FAILURES = 3 };

/* The values are random. If they compressed well, the scan would read all of them ahead. */
static uint64_t scan_values[SCAN_RECORDS][SCAN_VALUE / sizeof(uint64_t)];

static void scan_fill(struct kho_blocking *client)
{
    struct kho_random random;
    kho_random_init(&random, 2);
    uint64_t numbers[SCAN_BATCH];
    struct kho_item items[SCAN_BATCH];
    for (uint64_t first = 0; first < SCAN_RECORDS; first += SCAN_BATCH) {
        for (size_t i = 0; i < SCAN_BATCH; i++) {
            numbers[i] = first + i;
            items[i] = item_of(&numbers[i], SCAN_VALUE);
            items[i].value = scan_values[first + i];
            for (size_t word = 0; word < KHO_COUNT_OF(scan_values[0]); word++)
                scan_values[first + i][word] = kho_random_next(&random);
        }
        CHECK(kho_blocking_batch(client, KHO_OP_PUT, collection, items, SCAN_BATCH, 0, NULL) == 0);
    }
}

/* The nodes are suspended until a page fails: once the first page has chosen a source, and again
 * after each of the next pages that has records. Every record must still appear exactly once.
 * Without a source, the pages would be empty until each replica in turn had timed out. */
static void story_scan(struct kho_blocking *client)
{
    static bool seen[SCAN_RECORDS];
    struct kho_request scan = {.operation = KHO_OP_SCAN, .collection = collection, .scan = 1};
    size_t records = 0, failures = 0;
    bool suspended = false;
    scan_fill(client);
    for (bool done = false; !done;) {
        struct kho_completion page;
        nodes_signal(suspended ? SIGSTOP : SIGCONT);
        scan.deadline_ms = suspended ? 100 : 0;
        int status = kho_blocking_call(client, &scan, &page);
        CHECK(status == 0 || (suspended && kho_error_is_retryable(status) && page.count == 0));
        for (size_t i = 0; i < page.count; i++, records++) {
            const struct kho_result *record = &page.records[i];
            uint64_t number;
            memcpy(&number, record->key, KEY_SIZE);
            CHECK(number < SCAN_RECORDS && !seen[number]);
            CHECK(record->value_len == SCAN_VALUE &&
                  memcmp(record->value, scan_values[number], SCAN_VALUE) == 0);
            seen[number] = true;
        }
        failures += status != 0;
        bool due = suspended || failures == 0 || page.count > 0;
        suspended = status == 0 && due && failures < SCAN_FAILURES;
        done = page.done;
        kho_completions_release(&page, 1);
    }
    nodes_signal(SIGCONT);
    kho_queue_scan_close(kho_blocking_queue(client), scan.scan);
    printf("%zu records, %zu failed pages\n", records, failures);
    CHECK(records == SCAN_RECORDS);
    CHECK(failures >= 2); /* so at least one was in the middle of the scan */
}

/* --- Backpressure bounds the memory ----------------------------------------------------------- */

enum { FLOOD_PUTS = 800, FLOOD_MEMORY_MAX = 12 << 20 }; /* the puts have 50 MiB */

static atomic_size_t heap_bytes, heap_peak;

static void *heap_allocate(size_t size, void *arg)
{
    void *memory = malloc(size);
    size_t usable = malloc_usable_size(memory);
    size_t bytes = atomic_fetch_add(&heap_bytes, usable) + usable, peak = heap_peak;
    (void)arg;
    while (bytes > peak && !atomic_compare_exchange_weak(&heap_peak, &peak, bytes))
        continue;
    return memory;
}

static void heap_release(void *memory, void *arg)
{
    (void)arg;
    heap_bytes -= malloc_usable_size(memory);
    free(memory);
}

/* All puts are submitted while the nodes are suspended, and all must succeed afterwards. */
static void story_backpressure(struct kho_options *options)
{
    struct kho_queue *queue;
    kho_options_set(options, "inflight_bytes_max", "1M");
    kho_options_set(options, "retained_bytes_max", "1M");
    kho_options_set_heap(options, &(struct kho_heap){heap_allocate, heap_release, NULL});
    nodes_signal(SIGSTOP);
    CHECK(kho_queue_open(options, &queue) == 0);
    for (uint64_t number = 1; number <= FLOOD_PUTS; number++)
        CHECK(put_submit(queue, number, VALUE_MAX, 0) >= 0);
    nodes_signal(SIGCONT);
    for (int stored = 0; stored < FLOOD_PUTS;) {
        struct kho_completion completion;
        CHECK(kho_queue_take(queue, &completion, 1, -1) == 1);
        if (completion.status == KHO_EBUSY)
            CHECK(put_submit(queue, completion.tag, VALUE_MAX, 0) == 0);
        else
            CHECK(completion.status == 0);
        stored += completion.operation == KHO_OP_PUT && completion.status == 0;
        kho_completions_release(&completion, 1);
    }
    kho_queue_destroy(queue);
    printf("%d puts with at most %zu KiB of memory\n", FLOOD_PUTS, heap_peak >> 10);
    CHECK(heap_peak <= FLOOD_MEMORY_MAX);
    CHECK(heap_bytes == 0);
}

/* --- Cancelled writes report their true outcomes ---------------------------------------------- */

enum { WRITERS = 8, WRITES = 800, WRITE_VALUE = 100 };

static struct {
    struct kho_queue *queue;
    atomic_uint_fast64_t last; /* the number of the latest write */
    enum kho_outcome outcomes[WRITES + 1];
    struct kho_token tokens[WRITES + 1];
} writes;

/* Submits writes, and cancels other threads' writes, which may be in any state. */
static void *writer_main(void *arg)
{
    (void)arg;
    for (uint64_t number; (number = ++writes.last) <= WRITES;) {
        struct kho_completion completion = {0};
        int status =
            put_submit(writes.queue, number, WRITE_VALUE, KHO_REQUEST_BLOCK | KHO_REQUEST_PRIVATE);
        if (number % 3 == 0)
            kho_queue_cancel(writes.queue, writes.last - number / 3 % WRITERS);
        if (status == 0)
            CHECK(kho_queue_wait(writes.queue, number, -1, &completion) == 0);
        CHECK(status == KHO_ECANCELED || completion.count == 1);
        writes.outcomes[number] = status == 0 ? completion.records[0].outcome : KHO_NOT_APPLIED;
        if (writes.outcomes[number] == KHO_IN_DOUBT)
            writes.tokens[number] = completion.records[0].token;
        kho_completions_release(&completion, 1);
    }
    return NULL;
}

static void story_cancel(struct kho_blocking *client, struct kho_options *options)
{
    pthread_t threads[WRITERS];
    size_t applied = 0, in_doubt = 0;
    kho_options_set(options, "inflight_bytes_max", "3K"); /* fewer writes fit than are submitted */
    CHECK(kho_queue_open(options, &writes.queue) == 0);
    for (int i = 0; i < WRITERS; i++)
        CHECK(pthread_create(&threads[i], NULL, writer_main, NULL) == 0);
    for (int i = 0; i < WRITERS; i++)
        pthread_join(threads[i], NULL);
    kho_queue_destroy(writes.queue);
    for (uint64_t number = 1; number <= WRITES; number++) {
        enum kho_outcome outcome = writes.outcomes[number];
        struct kho_item item = item_of(&number, WRITE_VALUE), retry = item;
        retry.token = &writes.tokens[number];
        int verdict = outcome == KHO_APPLIED ? 0 : KHO_ENOTAPPLIED;
        if (outcome == KHO_IN_DOUBT)
            verdict = kho_blocking_put(client, collection, &retry, 0, NULL);
        CHECK(verdict == 0 || verdict == KHO_ENOTAPPLIED);
        int status = kho_blocking_batch(client, KHO_OP_STAT, collection, &item, 1, 0, NULL);
        CHECK(status == (verdict == 0 ? 0 : KHO_ENOTFOUND));
        applied += outcome == KHO_APPLIED;
        in_doubt += outcome == KHO_IN_DOUBT;
    }
    printf("%d writes: %zu applied, %zu in doubt\n", WRITES, applied, in_doubt);
    CHECK(applied > 0 && applied < WRITES);
}

/* --- Increments stay exact while the host relay is killed ------------------------------------- */

enum { KILLS = 12, INCREMENTS_PER_KILL = 4 /* of each thread */ };

static struct {
    struct kho_blocking *client;
    atomic_uint_fast64_t last_key, total;
    atomic_uint since_kill[WRITERS];
    atomic_bool stop;
} increments;

/* Each put names the previous version, so a false verdict would make the next one fail. */
static void *incrementer_main(void *arg)
{
    uint64_t key = ++increments.last_key, counter = 1;
    struct kho_item item = {&key, KEY_SIZE, &counter, sizeof counter, .condition = KHO_IF_ABSENT};
    const struct kho_request put = {.operation = KHO_OP_PUT,
                                    .flags = KHO_REQUEST_RESOLVE,
                                    .collection = collection,
                                    .items = &item,
                                    .count = 1};
    struct kho_completion done;
    (void)arg;
    while (!increments.stop || counter == 1) {
        int status = kho_blocking_call(increments.client, &put, &done);
        CHECK(status == 0 || status == KHO_ENOTAPPLIED || status == KHO_EUNAVAILABLE);
        if (status == 0) {
            item.condition = KHO_IF_VERSION;
            item.version = done.records->version;
            counter++;
            increments.total++;
            increments.since_kill[key - 1]++;
        }
        kho_completions_release(&done, 1);
    }

    item = (struct kho_item){.key = &key, .key_len = KEY_SIZE};
    CHECK(kho_blocking_get(increments.client, collection, &item, 0, &done) == 0);
    CHECK(kho_load64(done.records->value) == counter - 1);
    kho_completions_release(&done, 1);
    return NULL;
}

/* Waits for every thread, because a call that outlives four relays rightly stays in doubt. */
static void increments_await(void)
{
    for (int i = 0; i < WRITERS; i++)
        increments.since_kill[i] = 0;
    for (int i = 0; i < WRITERS; i++)
        while (increments.since_kill[i] < INCREMENTS_PER_KILL)
            usleep(1000);
}

static void story_increment(struct kho_blocking *client)
{
    pthread_t threads[WRITERS];
    increments.client = client;
    for (int i = 0; i < WRITERS; i++)
        CHECK(pthread_create(&threads[i], NULL, incrementer_main, NULL) == 0);

    for (int i = 0; i < KILLS; i++) {
        struct kho_completion done;
        increments_await();
        CHECK(kho_blocking_call(client, &(struct kho_request){.operation = KHO_OP_COUNTERS},
                                &done) == 0);
        const struct kho_counter *pid = &done.counters[done.count - 2];
        CHECK(strcmp(pid->name, "relay.pid") == 0);
        kill((pid_t)pid->value, SIGKILL);
        kho_completions_release(&done, 1);
    }

    increments.stop = true;
    for (int i = 0; i < WRITERS; i++)
        pthread_join(threads[i], NULL);
    printf("%llu increments, %d kills\n", (unsigned long long)increments.total, KILLS);
}

/* --- The loop changes hands between callers and the queue's thread ---------------------------- */

enum { HANDOVER_THREADS = 3, HANDOVER_ROUNDS = 300 };

static struct kho_queue *handover_queue;
static atomic_int handover_threads_ended;

static void on_signal(int number)
{
    (void)number;
}

/* Makes a call as an event loop does, which is sometimes too busy to poll. */
static void call_polled(struct kho_request request, bool is_busy, struct kho_completion *ret)
{
    struct pollfd ready = {.fd = kho_queue_fd(handover_queue), .events = POLLIN};
    request.tag = 1;
    CHECK(kho_queue_submit(handover_queue, &request) == 0);
    if (is_busy)
        usleep(15000);

    for (*ret = (struct kho_completion){0}; ret->tag == 0;) {
        kho_completions_release(ret, 1);
        if (poll(&ready, 1, -1) == 1)
            CHECK(kho_queue_take(handover_queue, ret, 1, 0) >= 0);
    }
}

/* Writes a key of its own, and reads it back. Its pauses make the threads' calls overlap only now
 * and then. Thread 0 polls, and the others block. */
static void *handover_thread(void *arg)
{
    const uint64_t number = (uintptr_t)arg;
    struct kho_random random;
    kho_random_init(&random, number + 1);

    for (size_t round = 1; round <= HANDOVER_ROUNDS; round++) {
        size_t len = round % 50 == 0 ? VALUE_MAX - round : round;
        for (int reads = 0; reads < 2; reads++) {
            struct kho_item item = item_of(&number, reads ? 0 : len);
            struct kho_completion done;
            const struct kho_request request = {.operation = reads ? KHO_OP_GET : KHO_OP_PUT,
                                                .collection = collection,
                                                .items = &item,
                                                .count = 1};
            if (number == 0)
                call_polled(request, round % 100 == 0, &done);
            else
                kho_queue_call(handover_queue, &request, &done);

            CHECK(done.status == 0 && done.count == 1);
            CHECK(!reads || (done.records[0].value_len == len &&
                             memcmp(done.records[0].value, value, len) == 0));
            kho_completions_release(&done, 1);
        }
        usleep((unsigned)kho_random_below(&random, 4000));
    }
    handover_threads_ended++;
    return NULL;
}

static uint64_t retained_bytes(void)
{
    struct kho_completion done;
    uint64_t bytes = 0;
    const struct kho_request request = {.operation = KHO_OP_COUNTERS};
    CHECK(kho_queue_call(handover_queue, &request, &done) == 0);
    for (size_t i = 0; i < done.count; i++)
        if (strcmp(done.counters[i].name, "retained_bytes") == 0)
            bytes = done.counters[i].value;
    kho_completions_release(&done, 1);
    return bytes;
}

/* Signals interrupt the threads all the time. The last write then leaves a lagging replica to the
 * queue's thread. */
static void story_handover(struct kho_options *options)
{
    pthread_t threads[HANDOVER_THREADS];
    sigaction(SIGUSR1, &(struct sigaction){.sa_handler = on_signal}, NULL);
    kho_options_set(options, "polling", "on");
    CHECK(kho_queue_open(options, &handover_queue) == 0);

    for (uintptr_t i = 0; i < HANDOVER_THREADS; i++)
        CHECK(pthread_create(&threads[i], NULL, handover_thread, (void *)i) == 0);
    for (unsigned i = 0; handover_threads_ended == 0; i++) {
        pthread_kill(threads[i % HANDOVER_THREADS], SIGUSR1);
        usleep(3000);
    }
    for (int i = 0; i < HANDOVER_THREADS; i++)
        pthread_join(threads[i], NULL);

    /* The value exceeds the socket's buffers, so somebody must go on sending it. */
    static uint8_t large[KHO_VALUE_MAX];
    struct kho_random random;
    kho_random_init(&random, 3);
    for (size_t at = 0; at < sizeof large; at += 8)
        kho_store64(large + at, kho_random_next(&random));
    const struct kho_item item = {
        .key = "large", .key_len = 5, .value = large, .value_len = sizeof large};
    const struct kho_request put = {
        .operation = KHO_OP_PUT, .collection = collection, .items = &item, .count = 1};

    kill(atoi(node_pids[0]), SIGSTOP);
    CHECK(kho_queue_call(handover_queue, &put, NULL) == 0 && retained_bytes() > 0);
    kill(atoi(node_pids[0]), SIGCONT);
    while (retained_bytes() > 0)
        usleep(200000);
    kho_queue_destroy(handover_queue);
}

/* Creates the story's collection with a quota that no story reaches, and checks that it is set. */
static void create_collection(struct kho_blocking *client)
{
    const struct kho_request settings = {.operation = KHO_OP_COLLECTION_CREATE,
                                         .collection = collection,
                                         .quota_bytes = UINT64_C(1) << 40};
    struct kho_completion listed;
    uint64_t quota_bytes = 0;
    CHECK(kho_blocking_call(client, &settings, NULL) == 0);
    const struct kho_request refresh = {.operation = KHO_OP_COLLECTIONS};
    CHECK(kho_blocking_call(client, &refresh, &listed) == 0);
    for (size_t i = 0; i < listed.count; i++)
        if (strcmp(listed.collections[i].name, collection) == 0)
            quota_bytes = listed.collections[i].quota_bytes;
    CHECK(quota_bytes == settings.quota_bytes);
    kho_completions_release(&listed, 1);
}

int main(int argc, char **argv)
{
    struct kho_blocking *client;
    struct kho_random random;
    if (argc < 4) {
        fprintf(
            stderr,
            "usage: system_queue SEEDS scan|backpressure|cancel|increment|handover NODE-PID...\n");
        return 2;
    }
    collection = argv[2];
    node_pids = argv + 3;
    kho_random_init(&random, 1);
    for (size_t i = 0; i < sizeof value; i++)
        value[i] = (uint8_t)kho_random_next(&random);
    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", argv[1]);
    kho_options_set(options, "certs", getenv("KHO_CERTS"));
    kho_options_set(options, "relay", getenv("KHO_RELAY"));
    kho_options_set(options, "deadline_ms", "120000");
    kho_options_set(options, "unavailable_after_ms", "120000");
    CHECK(kho_blocking_open(options, &client) == 0);
    create_collection(client);
    if (strcmp(collection, "scan") == 0)
        story_scan(client);
    else if (strcmp(collection, "backpressure") == 0)
        story_backpressure(options);
    else if (strcmp(collection, "increment") == 0)
        story_increment(client);
    else if (strcmp(collection, "handover") == 0)
        story_handover(options);
    else
        story_cancel(client, options);
    kho_blocking_close(client);
    kho_options_destroy(options);
    return 0;
}
