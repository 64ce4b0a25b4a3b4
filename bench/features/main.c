/* main.c: features_load, which uses each feature of the blocking client. It is the baseline of
 * `bench/bindings --features`. bench/interfaces.py describes its input and its output.
 *
 * The client takes its options from the environment. A failed call ends the program with the exit
 * code 1. */
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/base.h>
#include <kho/blocking.h>
#include <kho/object.h>

enum {
    KEYS = 100000,
    KEY_BYTES = 7,
    GROUP_KEYS = 100,
    BATCH = 256,
    PAGE = 1000,
    VALUES = 256,
    VALUE_STEP = 300,
    SIZE_MAX_BYTES = 1 << 20
};

struct command {
    struct kho_blocking *client;
    const char *collection;
    size_t count, size;
    enum kho_operation operation;
};

static char keys[KEYS][KEY_BYTES + 1];
static char values[VALUES * VALUE_STEP + SIZE_MAX_BYTES];
static char piece[SIZE_MAX_BYTES];

static int check(int status)
{
    if (status < 0)
        errx(1, "a call has failed: %s; %s", kho_strerror(status), kho_blocking_detail());
    return status;
}

static struct kho_item item_of(const struct command *c, size_t number)
{
    bool appends = c->operation == KHO_OP_APPEND, has_value = appends || c->operation == KHO_OP_PUT;
    return (struct kho_item){.key = appends ? NULL : keys[number],
                             .key_len = appends ? 0 : KEY_BYTES,
                             .value = has_value ? values + number % VALUES * VALUE_STEP : NULL,
                             .value_len = has_value ? c->size : 0};
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Performs a request, and returns its number of results. *ret_last keeps its cursor and flags. */
static size_t perform(const struct command *c, const struct kho_request *request,
                      struct kho_completion *ret_last)
{
    check(kho_blocking_call(c->client, request, ret_last));
    size_t count = ret_last->count;
    kho_completions_release(ret_last, 1);
    return count;
}

static size_t in_batches(const struct command *c, size_t batch)
{
    static struct kho_item items[BATCH];
    struct kho_request request = {
        .operation = (int)c->operation, .collection = c->collection, .items = items};
    struct kho_completion completion;
    for (size_t first = 0; first < c->count; first += batch) {
        request.count = kho_min(batch, c->count - first);
        for (size_t i = 0; i < request.count; i++)
            items[i] = item_of(c, first + i);
        perform(c, &request, &completion);
    }
    return c->count;
}

static size_t singles(const struct command *c)
{
    return in_batches(c, 1);
}

static size_t batches(const struct command *c)
{
    return in_batches(c, BATCH);
}

static size_t updates(const struct command *c)
{
    for (size_t i = 0; i < c->count; i++) {
        struct kho_completion read;
        struct kho_item item = item_of(c, i);
        check(kho_blocking_get(c->client, c->collection, &item, 0, &read));
        item.condition = KHO_IF_VERSION;
        item.version = read.records->version;
        kho_completions_release(&read, 1);
        check(kho_blocking_put(c->client, c->collection, &item, 0, NULL));
    }
    return c->count;
}

static size_t pages(const struct command *c)
{
    static uint64_t scans;
    struct kho_request request = {.operation = (int)c->operation,
                                  .flags = c->operation == KHO_OP_FEED ? KHO_REQUEST_DISK_ORDER : 0,
                                  .collection = c->collection,
                                  .count = c->operation == KHO_OP_LIST ? PAGE : 0,
                                  .scan = c->operation == KHO_OP_LIST ? 0 : ++scans};
    struct kho_completion page = {0};
    size_t seen = 0;
    for (; !page.done; request.cursor = page.next)
        seen += perform(c, &request, &page);
    kho_queue_scan_close(kho_blocking_queue(c->client), request.scan);
    return seen;
}

static size_t groups(const struct command *c)
{
    size_t seen = 0;
    for (size_t first = 0; first < c->count; first += GROUP_KEYS) {
        /* The items are the group, its start and end, and the key after which to continue. */
        struct kho_item bounds[4] = {item_of(c, first)};
        const struct kho_request request = {.operation = KHO_OP_LIST_GROUP,
                                            .flags = KHO_REQUEST_ORDERED | KHO_REQUEST_WITH_VALUES,
                                            .collection = c->collection,
                                            .items = bounds,
                                            .count = PAGE};
        for (struct kho_completion page = {0}; !page.done;) {
            seen += perform(c, &request, &page);
            bounds[3] = seen > first ? item_of(c, seen - 1) : bounds[3];
        }
    }
    return seen;
}

/* --- Objects ---------------------------------------------------------------------------------- */

static struct kho_object *handle_open(const struct command *c, const char *name)
{
    const struct kho_object_request request = {.collection = c->collection, .name = name};
    struct kho_object *object = NULL;
    check(kho_object_open(kho_blocking_queue(c->client), &request, &object));
    return object;
}

static void write_object(const struct command *c, size_t number, size_t pieces)
{
    struct kho_object *object = handle_open(c, keys[number]);
    for (size_t i = 0; i < pieces; i++)
        check(kho_object_write(object, values + (number + i) % VALUES * VALUE_STEP, c->size));
    check(kho_object_commit(object, NULL));
    kho_object_close(object);
}

/* Returns the object's length in pieces. */
static size_t read_object(const struct command *c, size_t number)
{
    struct kho_object *object = handle_open(c, keys[number]);
    uint64_t offset = 0;
    for (int len; (len = check(kho_object_read(object, offset, UINT64_MAX, piece, c->size))) > 0;)
        offset += (uint64_t)len;
    kho_object_close(object);
    return offset / c->size;
}

static size_t stream(const struct command *c)
{
    if (c->operation == KHO_OP_GET)
        return read_object(c, 0);
    write_object(c, 0, c->count);
    return c->count;
}

static size_t one_object(const struct command *c, size_t number)
{
    if (c->operation == KHO_OP_GET)
        return read_object(c, number);
    if (c->operation == KHO_OP_PUT) {
        write_object(c, number, 1);
        return 1;
    }

    const struct kho_object_info *info;
    struct kho_object *object = handle_open(c, keys[number]);
    check(c->operation == KHO_OP_STAT ? kho_object_stat(object, &info) : kho_object_delete(object));
    kho_object_close(object);
    return 1;
}

static size_t objects(const struct command *c)
{
    size_t seen = 0;
    for (size_t i = 0; i < c->count; i++)
        seen += one_object(c, i);
    return seen;
}

static size_t object_listing(const struct command *c)
{
    const struct kho_object_info *info;
    struct kho_object *object = handle_open(c, NULL);
    size_t seen = 0;
    while (check(kho_object_list(object, &info)) > 0)
        seen++;
    kho_object_close(object);
    return seen;
}

/* --- Commands --------------------------------------------------------------------------------- */

static const struct {
    const char *name;
    size_t (*run)(const struct command *c);
    enum kho_operation operation;
} features[] = {
    {"put", singles, KHO_OP_PUT},
    {"get", singles, KHO_OP_GET},
    {"stat", singles, KHO_OP_STAT},
    {"append", singles, KHO_OP_APPEND},
    {"delete", singles, KHO_OP_DEL},
    {"update", updates, KHO_OP_PUT},
    {"put-batch", batches, KHO_OP_PUT},
    {"get-batch", batches, KHO_OP_GET},
    {"stat-batch", batches, KHO_OP_STAT},
    {"append-batch", batches, KHO_OP_APPEND},
    {"delete-batch", batches, KHO_OP_DEL},
    {"erase", batches, KHO_OP_ERASE},
    {"list", pages, KHO_OP_LIST},
    {"group", groups, KHO_OP_LIST_GROUP},
    {"scan", pages, KHO_OP_SCAN},
    {"feed", pages, KHO_OP_FEED},
    {"object-write", stream, KHO_OP_PUT},
    {"object-read", stream, KHO_OP_GET},
    {"object-put", objects, KHO_OP_PUT},
    {"object-get", objects, KHO_OP_GET},
    {"object-stat", objects, KHO_OP_STAT},
    {"object-delete", objects, KHO_OP_DEL},
    {"object-list", object_listing, KHO_OP_LIST},
};

static size_t run_line(struct kho_blocking *client, char *line)
{
    const char *words[4];
    for (size_t i = 0; i < 4; i++)
        if ((words[i] = strsep(&line, " ")) == NULL)
            errx(2, "a command must be FEATURE COLLECTION COUNT SIZE");
    struct command c = {.client = client,
                        .collection = words[1],
                        .count = strtoul(words[2], NULL, 10),
                        .size = strtoul(words[3], NULL, 10)};
    if (c.count > KEYS || c.size == 0 || c.size > SIZE_MAX_BYTES)
        errx(2, "COUNT must be at most %d, and SIZE 1 to %d", KEYS, SIZE_MAX_BYTES);

    for (size_t i = 0; i < sizeof features / sizeof features[0]; i++) {
        c.operation = features[i].operation;
        if (strcmp(features[i].name, words[0]) == 0)
            return features[i].run(&c);
    }
    errx(2, "unknown feature '%s'", words[0]);
}

int main(int argc, char **argv)
{
    FILE *file = argc == 2 ? fopen(argv[1], "re") : NULL;
    if (file == NULL || fread(values, sizeof values, 1, file) != 1)
        errx(2, "usage: features_load VALUES_FILE, which has at least %zu bytes", sizeof values);
    fclose(file);
    for (unsigned i = 0; i < KEYS; i++)
        snprintf(keys[i], sizeof keys[i], "%04u/%02u", i / GROUP_KEYS, i % GROUP_KEYS);

    struct kho_blocking *client = NULL;
    struct kho_options *options = kho_options_create();
    check(kho_options_use_environment(options));
    check(kho_blocking_open(options, &client));
    kho_options_destroy(options);

    for (char line[256]; fgets(line, sizeof line, stdin) != NULL; fflush(stdout))
        printf("%zu\n", run_line(client, line));
    kho_blocking_close(client);
    return 0;
}
