/* open_load.c: an open-loop load. Its calls arrive at random times, whether or not the earlier ones
 * have ended, and each goes to a random client. bench/measures/overload.py controls it.
 *
 *   system_open_load SEEDS COLLECTION get|put|update|list CLIENTS DEADLINE_MS BYTES
 *
 * KHO_CERTS names the certificate. The collection's separator must be '/'. Puts write new keys. For
 * the other kinds, the program first stores the records that they need. An update is a get and a
 * conditional put within one deadline, and a listing reads one group with its values.
 *
 * Each line of the standard input sets the arrivals per second, which are 0 at first. Once it is
 * ready, the program prints a line per second about the calls that have ended: how many succeeded,
 * how many failed, and the total seconds of the former. It exits at the end of its input.
 *
 * The program also runs with the library of the last release, so it must use no later function. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <kho/kho.h>
#include <uv.h>

enum { KEYS = 2048, GROUP_KEYS = 4, FILL_CALLS = 32, SETUP_DEADLINE_MS = 60000, TICK_MS = 5 };

enum kind { GET, PUT, UPDATE, LIST, KINDS };
static const char *const kind_names[KINDS] = {"get", "put", "update", "list"};

struct call {
    double began_s;
    char key[32];
};

static struct {
    const char *collection;
    enum kind kind;
    uint32_t deadline_ms;
    struct kho **clients;
    size_t client_count;
    uint8_t *value;
    size_t value_len;

    unsigned setup_calls; /* in flight */
    unsigned next_key;
    double per_s, arrival_s, report_s; /* the last two are the times of the next such events */
    unsigned good, failed;
    double good_s;
} load;

static double now_s(void)
{
    return (double)uv_hrtime() / 1e9;
}

static void check(int status, const char *what)
{
    if (status == 0)
        return;
    fprintf(stderr, "system_open_load: cannot %s: %s\n", what, kho_strerror(status));
    _exit(1);
}

static void *allocate(size_t size)
{
    void *memory = calloc(1, size);
    if (memory == NULL)
        abort();
    return memory;
}

static void name_key(struct call *call, unsigned number)
{
    snprintf(call->key, sizeof call->key, "g%u/%u", number / GROUP_KEYS, number % GROUP_KEYS);
}

static struct kho_item key_item(const struct call *call)
{
    return (struct kho_item){.key = call->key, .key_len = strlen(call->key)};
}

/* The values are different parts of a random buffer, so that no two of them compress together. */
static struct kho_item value_item(const struct call *call)
{
    struct kho_item item = key_item(call);
    item.value = load.value + (size_t)lrand48() % KEYS * load.value_len;
    item.value_len = load.value_len;
    return item;
}

/* --- Calls ------------------------------------------------------------------------------------ */

static void call_end(struct call *call, int status)
{
    if (status == 0) {
        load.good++;
        load.good_s += now_s() - call->began_s;
    } else {
        load.failed++;
    }
    free(call);
}

static void on_record(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    (void)client, (void)count;
    call_end(arg, results[0].status);
}

static void on_page(struct kho *client, int status, const struct kho_result *results, size_t count,
                    const struct kho_cursor *next, int done, void *arg)
{
    (void)client, (void)results, (void)next, (void)done;
    call_end(arg, status == 0 && count != GROUP_KEYS ? KHO_ENOTFOUND : status);
}

/* Continues an update with the time that its get has left. */
static void on_old_record(struct kho *client, const struct kho_result *results, size_t count,
                          void *arg)
{
    struct call *call = arg;
    double left_ms = load.deadline_ms - (now_s() - call->began_s) * 1000;
    struct kho_item item = value_item(call);
    item.condition = KHO_IF_VERSION;
    item.version = results[0].version;
    (void)count;

    int status = left_ms < 1 ? KHO_EDEADLINE : results[0].status;
    if (status == 0)
        status =
            kho_put(client, load.collection, &item, 1, (uint32_t)left_ms, on_record, call, NULL);
    if (status != 0)
        call_end(call, status);
}

static int call_submit(struct kho *client, struct call *call)
{
    struct kho_item item = load.kind == PUT ? value_item(call) : key_item(call);
    if (load.kind == PUT)
        return kho_put(client, load.collection, &item, 1, load.deadline_ms, on_record, call, NULL);
    if (load.kind == LIST)
        return kho_list_group(client, load.collection, item.key, item.key_len, NULL, NULL, 100,
                              KHO_LIST_WITH_VALUES, load.deadline_ms, on_page, call, NULL);
    return kho_get(client, load.collection, &item, 1, load.deadline_ms,
                   load.kind == GET ? on_record : on_old_record, call, NULL);
}

static void call_begin(void)
{
    struct call *call = allocate(sizeof *call);
    call->began_s = now_s();

    /* The calls take the keys in turn, so that updates rarely conflict. */
    unsigned number = load.next_key++;
    name_key(call, load.kind == PUT ? KEYS + number : number % KEYS);

    int status = call_submit(load.clients[(size_t)lrand48() % load.client_count], call);
    if (status != 0)
        call_end(call, status);
}

/* --- The schedule ----------------------------------------------------------------------------- */

static void on_tick(uv_timer_t *timer)
{
    (void)timer;
    for (double now = now_s(); load.per_s > 0 && load.arrival_s <= now;) {
        call_begin();
        load.arrival_s += 2 * drand48() / load.per_s;
    }

    if (now_s() < load.report_s)
        return;
    printf("%u %u %.3f\n", load.good, load.failed, load.good_s);
    load.good = load.failed = 0;
    load.good_s = 0;
    load.report_s += 1;
}

static void on_input(uv_poll_t *poll, int status, int events)
{
    char line[32];
    (void)poll, (void)status, (void)events;
    if (fgets(line, sizeof line, stdin) == NULL)
        _exit(0);

    load.per_s = strtod(line, NULL);
    load.arrival_s = now_s();
}

/* --- Setting up ------------------------------------------------------------------------------- */

static void on_open(struct kho *client, int status, void *arg)
{
    (void)client, (void)arg;
    check(status, "connect");
    load.setup_calls--;
}

static void on_filled(struct kho *client, const struct kho_result *results, size_t count, void *arg)
{
    (void)client, (void)count, (void)arg;
    check(results[0].status, "store the records");
    load.setup_calls--;
}

static void await_setup_calls(unsigned most)
{
    while (load.setup_calls > most)
        uv_run(uv_default_loop(), UV_RUN_ONCE);
}

/* Opens one client after the other, so that no handshake times out on a busy machine. */
static void open_clients(const char *seeds)
{
    struct kho_options *options = kho_options_create();
    check(kho_options_set(options, "cluster", seeds), "use the seeds");
    check(kho_options_set(options, "certs", getenv("KHO_CERTS")), "use the certificate");

    load.clients = allocate(load.client_count * sizeof(struct kho *));
    for (size_t i = 0; i < load.client_count; i++) {
        load.setup_calls++;
        check(kho_open(uv_default_loop(), options, on_open, NULL, &load.clients[i]), "connect");
        await_setup_calls(0);
    }
    kho_options_destroy(options);
}

static void fill(void)
{
    for (unsigned number = 0; number < KEYS; number++) {
        struct call call;
        name_key(&call, number);
        struct kho_item item = value_item(&call);

        load.setup_calls++;
        check(kho_put(load.clients[0], load.collection, &item, 1, SETUP_DEADLINE_MS, on_filled,
                      NULL, NULL),
              "store the records");
        await_setup_calls(FILL_CALLS);
    }
    await_setup_calls(0);
}

int main(int argc, char **argv)
{
    while (argc == 7 && load.kind < KINDS && strcmp(argv[3], kind_names[load.kind]) != 0)
        load.kind++;
    if (argc != 7 || load.kind == KINDS) {
        fprintf(stderr, "usage: system_open_load SEEDS COLLECTION get|put|update|list CLIENTS "
                        "DEADLINE_MS BYTES\n");
        return 2;
    }
    load.collection = argv[2];
    load.client_count = strtoul(argv[4], NULL, 10);
    load.deadline_ms = (uint32_t)strtoul(argv[5], NULL, 10);
    load.value_len = strtoul(argv[6], NULL, 10);

    load.value = allocate(KEYS * load.value_len);
    check(uv_random(NULL, NULL, load.value, KEYS * load.value_len, 0, NULL), "draw the values");
    open_clients(argv[1]);
    if (load.kind != PUT)
        fill();

    /* A line that waited in a buffer of stdio would not wake the loop. */
    setvbuf(stdin, NULL, _IONBF, 0);
    setvbuf(stdout, NULL, _IOLBF, 0);

    uv_poll_t input;
    uv_timer_t timer;
    check(uv_poll_init(uv_default_loop(), &input, STDIN_FILENO), "watch the standard input");
    uv_poll_start(&input, UV_READABLE, on_input);
    uv_timer_init(uv_default_loop(), &timer);
    uv_timer_start(&timer, on_tick, 0, TICK_MS);
    load.report_s = now_s();
    return uv_run(uv_default_loop(), UV_RUN_DEFAULT);
}
