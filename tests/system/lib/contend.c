/* contend.c: separate clients compete for one key with conditional writes.
 *
 *   system_contend increment|create SEEDS COLLECTION CLIENTS ROUNDS BACKOFF_MS
 *
 * Each client has its own thread and connections. With `increment`, a round adds one to the key
 * "counter" with a get and a put on condition of its version. With `create`, all clients start
 * round N together, and put their own number under the key "race-N" if it is absent. Each line of
 * standard input says how many rounds may have started, so a test can spread them over its faults.
 * After a conflict, an increment pauses at random, for a time that doubles up to BACKOFF_MS.
 *
 * The program prints a line "EVENT CLIENT NUMBER VERSION" for each of the events below. NUMBER is
 * the value that the increment has read, or the number of the race.
 *
 *   applied      The write was applied.
 *   lost         The client lost the race to the record with this version.
 *   doubt        The write ended in doubt, so the client presents its token.
 *   undecidable  The write is permanently in doubt. An increment is then attempted again.
 *
 * A client repeats calls that fail because nodes are down. Any other error exits with code 1. */
#include <inttypes.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <kho/blocking.h>

enum { CLIENTS_MAX = 256, TEXT_SIZE = 32, PAUSE_US = 20000, BACKOFF_MIN_US = 4000 };
/* The library settles most writes by itself if it has time. Every other client therefore gives its
 * writes less time than a restart takes, so that tokens are needed. */
enum { IMPATIENT_MS = 100 };

struct contender {
    pthread_t thread;
    struct kho_blocking *client;
    unsigned long index;
};

static const char *collection;
static unsigned long rounds, backoff_max_us;
static void (*play)(const struct contender *contender, unsigned long round);
static pthread_barrier_t start_line;

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t allowed_changed = PTHREAD_COND_INITIALIZER;
static unsigned long allowed; /* rounds that may have started */

_Noreturn static void die(const char *what, int status)
{
    fprintf(stderr, "system_contend: %s: %s\n", what, kho_strerror(status));
    _exit(1);
}

static void pause_or_die(const char *what, int status)
{
    if (!kho_error_is_retryable(status))
        die(what, status);
    usleep(PAUSE_US);
}

static void print_event(const char *event, const struct contender *contender, unsigned long number,
                        struct kho_version version)
{
    printf("%s %lu %lu %" PRIu64 ".%" PRIu32 "\n", event, contender->index, number, version.counter,
           version.writer);
}

/* Puts an item once. The result's pointers are not valid. */
static struct kho_result put(const struct contender *contender, const struct kho_item *item)
{
    uint32_t deadline_ms = item->token == NULL && contender->index % 2 == 1 ? IMPATIENT_MS : 0;
    struct kho_completion done;
    int status = kho_blocking_put(contender->client, collection, item, deadline_ms, &done);
    /* A request that fails as a whole has written nothing. */
    struct kho_result result = {.status = status, .outcome = KHO_NOT_APPLIED};
    if (done.count == 1)
        result = done.records[0];
    kho_completions_release(&done, 1);
    return result;
}

/* Presents the token of a write until it is applied, not applied or permanently in doubt. */
static struct kho_result resolve(const struct contender *contender, struct kho_item item,
                                 struct kho_token token)
{
    item.token = &token;
    for (;;) {
        struct kho_result result = put(contender, &item);
        if (result.status == 0 || result.status == KHO_ENOTAPPLIED ||
            result.status == KHO_EUNDECIDABLE)
            return result;
        pause_or_die("cannot resolve a token", result.status);
    }
}

/* Repeats a conditional put until its status is 0, KHO_ECHANGED or KHO_EUNDECIDABLE. */
static struct kho_result decide(const struct contender *contender, const struct kho_item *item,
                                unsigned long number)
{
    for (;;) {
        struct kho_result result = put(contender, item);
        if (result.outcome == KHO_IN_DOUBT && result.status != KHO_EUNDECIDABLE) {
            print_event("doubt", contender, number, result.version);
            result = resolve(contender, *item, result.token);
        }
        if (result.status == 0 || result.status == KHO_EUNDECIDABLE)
            print_event(result.status == 0 ? "applied" : "undecidable", contender, number,
                        result.version);
        if (result.status == 0 || result.status == KHO_EUNDECIDABLE ||
            result.status == KHO_ECHANGED)
            return result;
        if (result.status != KHO_ENOTAPPLIED)
            pause_or_die("cannot put", result.status);
    }
}

/* Returns the counter's value, and sets the item's version to the counter's. */
static unsigned long read_counter(const struct contender *contender, struct kho_item *item)
{
    const struct kho_item wanted = {.key = item->key, .key_len = item->key_len};
    struct kho_completion done;
    char text[TEXT_SIZE];
    int status;
    while ((status = kho_blocking_get(contender->client, collection, &wanted, 0, &done)) != 0) {
        kho_completions_release(&done, 1);
        pause_or_die("cannot read the counter", status);
    }
    snprintf(text, sizeof text, "%.*s", (int)done.records->value_len,
             (const char *)done.records->value);
    item->version = done.records->version;
    kho_completions_release(&done, 1);
    return strtoul(text, NULL, 10);
}

static void increment(const struct contender *contender, unsigned long round)
{
    char value[TEXT_SIZE];
    struct kho_item item = {.key = "counter",
                            .key_len = strlen("counter"),
                            .value = value,
                            .condition = KHO_IF_VERSION};
    unsigned seed = (unsigned)(round * CLIENTS_MAX + contender->index);
    for (unsigned long limit_us = BACKOFF_MIN_US;; limit_us *= 2) {
        unsigned long seen = read_counter(contender, &item);
        item.value_len = (size_t)snprintf(value, sizeof value, "%lu", seen + 1);
        if (decide(contender, &item, seen).status == 0)
            return;
        limit_us = limit_us < backoff_max_us ? limit_us : backoff_max_us;
        usleep((useconds_t)((unsigned long)rand_r(&seed) % (limit_us + 1)));
    }
}

static void create(const struct contender *contender, unsigned long round)
{
    char key[TEXT_SIZE], value[TEXT_SIZE];
    struct kho_item item = {.key = key, .value = value, .condition = KHO_IF_ABSENT};
    item.key_len = (size_t)snprintf(key, sizeof key, "race-%lu", round);
    item.value_len = (size_t)snprintf(value, sizeof value, "%lu", contender->index);
    pthread_barrier_wait(&start_line);
    struct kho_result result = decide(contender, &item, round);
    if (result.status == KHO_ECHANGED)
        print_event("lost", contender, round, result.version);
}

static void *contend(void *arg)
{
    for (unsigned long round = 0; round < rounds; round++) {
        pthread_mutex_lock(&lock);
        while (round >= allowed)
            pthread_cond_wait(&allowed_changed, &lock);
        pthread_mutex_unlock(&lock);
        play(arg, round);
    }
    return NULL;
}

static void allow(unsigned long count)
{
    pthread_mutex_lock(&lock);
    allowed = count;
    pthread_cond_broadcast(&allowed_changed);
    pthread_mutex_unlock(&lock);
}

int main(int argc, char **argv)
{
    static struct contender contenders[CLIENTS_MAX];
    unsigned long count = argc == 7 ? strtoul(argv[4], NULL, 10) : 0;
    if (count == 0 || count > CLIENTS_MAX) {
        fprintf(
            stderr,
            "usage: system_contend increment|create SEEDS COLLECTION CLIENTS ROUNDS BACKOFF_MS\n");
        return 2;
    }
    play = strcmp(argv[1], "create") == 0 ? create : increment;
    collection = argv[3];
    rounds = strtoul(argv[5], NULL, 10);
    backoff_max_us = strtoul(argv[6], NULL, 10) * 1000;
    setvbuf(stdout, NULL, _IOLBF, 0);
    pthread_barrier_init(&start_line, NULL, (unsigned)count);

    struct kho_options *options = kho_options_create();
    kho_options_set(options, "cluster", argv[2]);
    kho_options_set(options, "certs", getenv("KHO_CERTS"));
    for (unsigned long i = 0; i < count; i++) {
        contenders[i].index = i;
        int status = kho_blocking_open(options, &contenders[i].client);
        if (status == 0)
            status = -pthread_create(&contenders[i].thread, NULL, contend, &contenders[i]);
        if (status != 0)
            die("cannot start a client", status);
    }
    kho_options_destroy(options);

    for (char line[TEXT_SIZE]; fgets(line, sizeof line, stdin) != NULL;)
        allow(strtoul(line, NULL, 10));
    allow(rounds);
    for (unsigned long i = 0; i < count; i++)
        pthread_join(contenders[i].thread, NULL);
    for (unsigned long i = 0; i < count; i++)
        kho_blocking_close(contenders[i].client);
    return 0;
}
