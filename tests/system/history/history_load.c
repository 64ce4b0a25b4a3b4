/* history_load.c: runs clients that put, delete, append, get and stat one or several records per
 * call, and records their history for kho-history-check.
 *
 *    history_load --cluster HOST:PORT,… --collection NAME --out FILE --number N [--seconds S]
 *                 [--operations N] [--clients N] [--threads N] [--rate N] [--deadline MS]
 *                 [--hot N] [--base NS] [--value-max BYTES] [--seed N]
 *                 [--patient 1]
 *
 * The program stops after S seconds, after the given number of operations, or on SIGTERM. It waits
 * for its calls in flight and prints its counts as one JSON object. Each client is a libkho client
 * that several threads share.
 *
 * All processes with the same --base (a time on the monotonic clock) contend for a few hot keys.
 * The hot keys are replaced every two seconds, and a process stops using one after HOT_OPS_MAX
 * operations, so that each history is short enough to check. Each process also keeps creating cold
 * keys of its own. Occasionally it reads or writes an older key of any kind. */
#include "tests/system/history/history_call.h"

#include <pthread.h>
#include <signal.h>
#include <sys/prctl.h>

#include <kho/blocking.h>

enum {
    CLIENTS_MAX = 8,
    THREADS_MAX = 64,
    HOT_MAX = 64,
    HOT_OPS_MAX = 500, /* operations per process on one current hot key */
    APPENDED_MAX = 1024,
    BATCH_MAX = 16,
};
static const uint64_t HOT_NS = 2000000000u;

struct load {
    struct kho_options *options;
    const char *collection, *out;
    uint64_t number, seconds, operations, clients, threads, rate, hot, base_ns, value_max, seed;
    uint64_t patient; /* if 1, no call gets a shortened deadline */
    uint64_t end_ns;
    _Atomic uint64_t next_op, next_value, cold, used; /* `used` counts the operations so far */
    _Atomic uint64_t hot_ops[HOT_MAX];                /* generation << 32 | operations */
    pthread_mutex_t mutex;                            /* protects the fields below */
    uint8_t appended[APPENDED_MAX][16];
    uint64_t appended_count;
};

struct worker {
    struct load *load;
    struct caller caller;
    uint64_t next_call_ns; /* with --rate, the earliest start of the next call */
};

static _Atomic int stopped;
static void stop(int signal_number)
{
    (void)signal_number;
    stopped = 1;
}

/* --- Keys ------------------------------------------------------------------------------------- */

static void hot_key(struct call_item *item, uint64_t slot, uint64_t generation)
{
    item->key_len = (size_t)snprintf((char *)item->key, sizeof item->key, "hot-%llu-%llu",
                                     (unsigned long long)slot, (unsigned long long)generation);
}
static void cold_key(struct call_item *item, uint64_t process, uint64_t number)
{
    item->key_len = (size_t)snprintf((char *)item->key, sizeof item->key, "cold-%llu-%llu",
                                     (unsigned long long)process, (unsigned long long)number);
}

/* Counts an operation on a hot key. Returns false if the process has reached its limit for the
 * key. */
static bool hot_key_try_use(struct load *load, uint64_t slot, uint64_t generation)
{
    uint64_t previous = load->hot_ops[slot], updated;
    do {
        updated = previous >> 32 == (uint32_t)generation ? previous + 1 : generation << 32 | 1;
        if ((uint32_t)updated > HOT_OPS_MAX)
            return false;
    } while (!atomic_compare_exchange_weak(&load->hot_ops[slot], &previous, updated));
    return true;
}

static bool appended_draw(struct worker *w, struct call_item *item)
{
    struct load *load = w->load;
    pthread_mutex_lock(&load->mutex);
    uint64_t count = kho_min(load->appended_count, APPENDED_MAX);
    if (count > 0)
        memcpy(item->key, load->appended[kho_random_below(&w->caller.random, count)], 16);
    pthread_mutex_unlock(&load->mutex);
    item->key_len = 16;
    return count > 0;
}
static void appended_keep(struct load *load, const struct call_item *item)
{
    if (item->key_len != 16)
        return;
    pthread_mutex_lock(&load->mutex);
    memcpy(load->appended[load->appended_count++ % APPENDED_MAX], item->key, 16);
    pthread_mutex_unlock(&load->mutex);
}

static void key_draw(struct worker *w, struct call_item *item, enum history_verb verb)
{
    struct load *load = w->load;
    struct kho_random *random = &w->caller.random;
    uint64_t roll = kho_random_below(random, 100), slot = kho_random_below(random, load->hot);
    uint64_t generation = (call_clock_ns() - load->base_ns) / HOT_NS, cold_count = load->cold;
    bool hot = roll < 50 && hot_key_try_use(load, slot, generation);
    if (roll < 50 && !hot)
        roll = 70; /* the hot key has reached its limit, so use a cold key */
    if (hot)
        hot_key(item, slot, generation);
    else if (roll < 60 && generation > 0)
        hot_key(item, slot, kho_random_below(random, generation));
    else if (roll < 65 && verb != HISTORY_PUT && appended_draw(w, item))
        return;
    else if (cold_count > 0 && (roll < 75 || verb != HISTORY_PUT))
        cold_key(item, load->number, kho_random_below(random, cold_count));
    else
        cold_key(item, load->number, atomic_fetch_add(&load->cold, 1));
}

/* --- Threads ---------------------------------------------------------------------------------- */

static bool should_stop(const struct load *load)
{
    return stopped || call_clock_ns() >= load->end_ns ||
           (load->operations > 0 && load->used >= load->operations);
}

/* With --rate, sleeps until the thread's part of the rate allows the next call. */
static void throttle(struct worker *w, size_t count)
{
    struct load *load = w->load;
    if (load->rate == 0)
        return;
    uint64_t now = call_clock_ns();
    if (w->next_call_ns > now)
        call_sleep_ms((w->next_call_ns - now) / 1000000);
    else if (now - w->next_call_ns > 1000000000u)
        w->next_call_ns = now; /* do not catch up after a stall */
    w->next_call_ns += count * load->clients * load->threads * 1000000000u / load->rate;
}

static void *worker_main(void *arg)
{
    struct worker *w = arg;
    struct kho_random *random = &w->caller.random;
    while (!should_stop(w->load)) {
        struct call call = {.count = 1};
        uint64_t roll = kho_random_below(random, 100);
        call.verb = roll < 42   ? HISTORY_PUT
                    : roll < 76 ? HISTORY_GET
                    : roll < 84 ? HISTORY_STAT
                    : roll < 91 ? HISTORY_DEL
                                : HISTORY_APPEND;
        /* Some calls get a deadline so short that they end in doubt while a node is down. */
        bool short_deadline = kho_random_below(random, 4) == 0 && w->load->patient == 0;
        w->caller.deadline_ms = short_deadline ? 10 + (uint32_t)kho_random_below(random, 200) : 0;
        if (kho_random_below(random, 3) == 0)
            call.count = 2 + kho_random_below(random, BATCH_MAX - 1);
        for (size_t i = 0; i < call.count && call.verb != HISTORY_APPEND; i++)
            key_draw(w, &call.items[i], call.verb);
        throttle(w, call.count);
        atomic_fetch_add(&w->load->used, call.count);
        call_run(&w->caller, &call);
        for (size_t i = 0; i < call.count && call.verb == HISTORY_APPEND; i++)
            appended_keep(w->load, &call.items[i]);
    }
    return NULL;
}

static int run(struct load *load)
{
    static struct worker workers[CLIENTS_MAX * THREADS_MAX];
    static pthread_t threads[CLIENTS_MAX * THREADS_MAX];
    struct kho_blocking *clients[CLIENTS_MAX];
    struct tally tally = {0};
    int file = history_file_create(load->out);
    if (file < 0) {
        fprintf(stderr, "history_load: cannot create %s: %s\n", load->out, kho_strerror(file));
        return 1;
    }
    for (size_t i = 0; i < load->clients; i++) {
        int error = kho_blocking_open(load->options, &clients[i]);
        if (error != 0) {
            fprintf(stderr, "history_load: cannot connect to the cluster: %s\n",
                    kho_strerror(error));
            return 1;
        }
    }
    size_t count = load->clients * load->threads;
    uint64_t begun = call_clock_ns();
    load->end_ns = begun + load->seconds * 1000000000u;
    for (size_t i = 0; i < count; i++) {
        workers[i] = (struct worker){.load = load,
                                     .caller = {.client = clients[i / load->threads],
                                                .collection = load->collection,
                                                .number = (uint32_t)(load->number << 16 | i),
                                                .value_max = load->value_max,
                                                .file = file,
                                                .next_op = &load->next_op,
                                                .next_value = &load->next_value},
                                     .next_call_ns = begun};
        kho_random_init(&workers[i].caller.random, load->seed << 32 | load->number << 16 | i);
        if (pthread_create(&threads[i], NULL, worker_main, &workers[i]) != 0)
            abort();
    }
    for (size_t i = 0; i < count; i++) {
        pthread_join(threads[i], NULL);
        tally_add(&tally, &workers[i].caller.tally);
    }
    for (size_t i = 0; i < load->clients; i++)
        kho_blocking_close(clients[i]);
    printf("{");
    tally_print(&tally);
    printf(", \"seconds\": %.3f}\n", (double)(call_clock_ns() - begun) / 1e9);
    return tally.unexpected == 0 && tally.wrong == 0 ? 0 : 1;
}

int main(int argc, char **argv)
{
    static struct load load = {.clients = 2,
                               .threads = 8,
                               .hot = 8,
                               .value_max = 20000,
                               .seconds = 10,
                               .mutex = PTHREAD_MUTEX_INITIALIZER};
    uint64_t deadline_ms = 5000;
    const char *cluster = NULL;
    struct {
        const char *name;
        uint64_t *number; /* NULL for a text option */
        const char **text;
        uint64_t min, max;
    } const options[] = {
        {"cluster", NULL, &cluster, 0, 0},
        {"collection", NULL, &load.collection, 0, 0},
        {"out", NULL, &load.out, 0, 0},
        {"number", &load.number, NULL, 1, 32767},
        {"seconds", &load.seconds, NULL, 1, 1000000},
        {"operations", &load.operations, NULL, 0, UINT64_MAX},
        {"clients", &load.clients, NULL, 1, CLIENTS_MAX},
        {"threads", &load.threads, NULL, 1, THREADS_MAX},
        {"rate", &load.rate, NULL, 0, 100000000},
        {"deadline", &deadline_ms, NULL, 1, 600000},
        {"patient", &load.patient, NULL, 0, 1},
        {"hot", &load.hot, NULL, 1, HOT_MAX},
        {"base", &load.base_ns, NULL, 0, UINT64_MAX},
        {"value-max", &load.value_max, NULL, 1, 16u << 20},
        {"seed", &load.seed, NULL, 0, UINT32_MAX},
    };
    load.base_ns = call_clock_ns();
    for (int i = 1; i < argc; i += 2) {
        size_t at = 0;
        while (at < KHO_COUNT_OF(options) &&
               (strncmp(argv[i], "--", 2) != 0 || strcmp(argv[i] + 2, options[at].name) != 0))
            at++;
        bool valid = at < KHO_COUNT_OF(options) && i + 1 < argc;
        if (valid && options[at].text != NULL) {
            *options[at].text = argv[i + 1];
        } else if (valid) {
            *options[at].number = strtoull(argv[i + 1], NULL, 10);
            valid =
                *options[at].number >= options[at].min && *options[at].number <= options[at].max;
        }
        if (!valid) {
            fprintf(stderr, "history_load: %s: unknown option, or value missing or out of range\n",
                    argv[i]);
            return 2;
        }
    }
    if (cluster == NULL || load.collection == NULL || load.out == NULL || load.number == 0) {
        fprintf(stderr, "history_load: --cluster, --collection, --out and --number are required\n");
        return 2;
    }
    char deadline[16];
    snprintf(deadline, sizeof deadline, "%u", (unsigned)deadline_ms);
    load.options = kho_options_create();
    kho_options_set(load.options, "cluster", cluster);
    kho_options_set(load.options, "certs", getenv("KHO_CERTS"));
    kho_options_set(load.options, "etcd", getenv("KHO_ETCD")); /* if set, the clients watch etcd */
    kho_options_set(load.options, "relay", getenv("KHO_RELAY"));
    kho_options_set(load.options, "deadline_ms", deadline);
    load.next_op = 1;
    load.next_value = load.number << 40 | 1;
    struct sigaction action = {.sa_handler = stop};
    sigaction(SIGTERM, &action, NULL);
    sigaction(SIGINT, &action, NULL);
    prctl(PR_SET_PDEATHSIG, SIGTERM); /* stop the load if the test is killed */
    int code = run(&load);
    kho_options_destroy(load.options);
    return code;
}
