/* driver.c: the conformance driver of the C library. ../README.md describes the protocol.
 *
 * Commands run on a blocking client. A blocking call cannot be cancelled, so the command "cancel"
 * runs on a queue that is opened with the same options. A malformed command ends the program. */
#include <errno.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <kho/blocking.h>

enum { RESOLVE_DEADLINE_MS = 10000, RESOLVE_PAUSE_MS = 50 };

typedef int single_call(struct kho_blocking *client, const char *collection,
                        const struct kho_item *item, uint32_t deadline_ms,
                        struct kho_completion *ret);

static const struct verb {
    const char *name, *batch_name;
    enum kho_operation operation;
    single_call *call;
    bool has_key, has_value, writes;
} verbs[] = {
    {"put", "put_batch", KHO_OP_PUT, kho_blocking_put, true, true, true},
    {"append", "append_batch", KHO_OP_APPEND, kho_blocking_append, false, true, true},
    {"delete", "delete_batch", KHO_OP_DEL, kho_blocking_del, true, false, true},
    {"get", "get_batch", KHO_OP_GET, kho_blocking_get, true, false, false},
    {"stat", "stat_batch", KHO_OP_STAT, kho_blocking_stat, true, false, false},
};

static struct kho_blocking *client;
static struct kho_queue *queue;
static uint32_t deadline_ms;
static char *unread; /* the rest of the command; NULL after its last field */

static void require(bool condition, const char *expectation)
{
    if (condition)
        return;
    fprintf(stderr, "conformance_driver: expected %s\n", expectation);
    exit(2);
}

/* --- Reading a command ------------------------------------------------------------------------ */

static char *read_word(void)
{
    require(unread != NULL, "another field");
    return strsep(&unread, " ");
}

static long read_number(void)
{
    return strtol(read_word(), NULL, 10);
}

static int hex_digit(char digit)
{
    return digit <= '9' ? digit - '0' : digit - 'a' + 10;
}

/* Decodes a field in place, and adds a zero byte. */
static const char *read_bytes(size_t *ret_len)
{
    char *field = read_word();
    *ret_len = strlen(field) / 2;
    for (size_t i = 0; i < *ret_len; i++)
        field[i] = (char)(hex_digit(field[2 * i]) << 4 | hex_digit(field[2 * i + 1]));
    field[*ret_len] = '\0';
    return field;
}

static const char *read_collection(void)
{
    size_t len;
    return read_bytes(&len);
}

static struct kho_item read_item(bool has_key, bool has_value)
{
    struct kho_item item = {0};
    if (has_key)
        item.key = read_bytes(&item.key_len);
    if (has_value)
        item.value = read_bytes(&item.value_len);
    return item;
}

static const struct verb *verb_find(const char *name)
{
    const struct verb *verb = verbs;
    while (strcmp(name, verb->name) != 0 && strcmp(name, verb->batch_name) != 0)
        require(++verb < verbs + sizeof verbs / sizeof verbs[0], "a known command");
    return verb;
}

/* --- Printing a response ---------------------------------------------------------------------- */

static void print_bytes(const void *bytes, size_t len)
{
    static const char digits[] = "0123456789abcdef";
    fputs(len > 0 ? " " : " -", stdout);
    for (size_t i = 0; i < len; i++) {
        putchar_unlocked(digits[((const uint8_t *)bytes)[i] >> 4]);
        putchar_unlocked(digits[((const uint8_t *)bytes)[i] & 15]);
    }
}

static void print_record(const struct kho_result *record, bool written)
{
    bool in_doubt = written && record->outcome == KHO_IN_DOUBT;
    printf("record %s %s", kho_strerror_name(record->status), in_doubt ? "in_doubt" : "-");
    print_bytes(record->key, record->key_len);
    print_bytes(record->value, record->value != NULL ? record->value_len : 0);
    printf(" %zu", record->status == 0 && !written ? record->value_len : 0);
    if (record->status == 0)
        printf(" %" PRIu64 ".%" PRIu32, record->version.counter, record->version.writer);
    else
        fputs(" -", stdout);
    print_bytes(record->token.bytes, in_doubt ? sizeof record->token.bytes : 0);
    putchar('\n');
}

/* Prints the records of a completion, and releases it. */
static void print_records(struct kho_completion *completion, bool written)
{
    for (size_t i = 0; i < completion->count; i++)
        print_record(&completion->records[i], written);
    kho_completions_release(completion, 1);
}

static void print_final(int status, const char *detail)
{
    if (status >= 0)
        puts("ok");
    else
        printf("error %s %d %s: %s\n", kho_strerror_name(status), kho_error_is_retryable(status),
               kho_strerror(status), detail != NULL ? detail : "");
}

/* Prints the whole response to a call with one record, and releases the completion. */
static void print_single(const struct verb *verb, int status, const char *detail,
                         struct kho_completion *completion)
{
    if (status == 0 || (completion->count == 1 && completion->records->outcome == KHO_IN_DOUBT))
        print_record(completion->records, verb->writes);
    print_final(status, detail);
    kho_completions_release(completion, 1);
}

/* --- Commands --------------------------------------------------------------------------------- */

/* Runs a request on the queue, and cancels it after `cancel_ms` unless that is negative. */
static struct kho_completion queue_call(struct kho_request request, int cancel_ms)
{
    struct kho_completion completion;
    request.tag = 1;
    request.flags = KHO_REQUEST_PRIVATE;
    require(kho_queue_submit(queue, &request) == 0, "that the queue accepts the request");
    if (kho_queue_wait(queue, request.tag, cancel_ms, &completion) == -ETIMEDOUT) {
        kho_queue_cancel(queue, request.tag);
        require(kho_queue_wait(queue, request.tag, -1, &completion) == 0, "a completion");
    }
    return completion;
}

static void clients_close(void)
{
    kho_blocking_close(client);
    kho_queue_destroy(queue);
    client = NULL;
    queue = NULL;
}

static void run_open(void)
{
    struct kho_options *options = kho_options_create();
    clients_close();
    kho_options_set(options, "cluster", read_word());
    while (unread != NULL) {
        char *value = read_word();
        const char *name = strsep(&value, "=");
        kho_options_set(options, name, value);
    }
    int status = kho_blocking_open(options, &client);
    print_final(status, kho_blocking_detail());
    if (status == 0) {
        require(kho_queue_open(options, &queue) == 0, "that the queue opens");
        struct kho_completion connected =
            queue_call((struct kho_request){.operation = KHO_OP_CONNECT}, -1);
        require(connected.status == 0, "that the queue connects");
        kho_completions_release(&connected, 1);
    }
    kho_options_destroy(options);
}

static void run_close(void)
{
    clients_close();
    print_final(0, NULL);
}

static void run_deadline(void)
{
    deadline_ms = (uint32_t)read_number();
    print_final(0, NULL);
}

static void run_flush(void)
{
    int status = kho_blocking_flush(client, deadline_ms);
    print_final(status, kho_blocking_detail());
}

static void run_create(void)
{
    const char *collection = read_collection();
    int separator = (int)read_number();
    unsigned replicas = (unsigned)read_number();
    int status =
        kho_blocking_collection_create(client, collection, separator, replicas, deadline_ms);
    print_final(status, kho_blocking_detail());
}

static void run_single(const struct verb *verb)
{
    struct kho_completion completion;
    const char *collection = read_collection();
    struct kho_item item = read_item(verb->has_key, verb->has_value);
    int status = verb->call(client, collection, &item, deadline_ms, &completion);
    print_single(verb, status, kho_blocking_detail(), &completion);
}

static void run_batch(const struct verb *verb)
{
    struct kho_completion completion;
    const char *collection = read_collection();
    size_t count = 0, fields = 1;
    for (const char *at = unread; at != NULL && *at != '\0'; at++)
        fields += *at == ' ';
    struct kho_item *items = calloc(fields, sizeof *items);
    require(items != NULL, "enough memory");
    while (unread != NULL)
        items[count++] = read_item(verb->has_key, verb->has_value);
    int status = kho_blocking_batch(client, verb->operation, collection, items, count, deadline_ms,
                                    &completion);
    free(items);
    print_records(&completion, verb->writes);
    print_final(status, kho_blocking_detail());
}

static void run_cancel(void)
{
    int cancel_ms = (int)read_number();
    const struct verb *verb = verb_find(read_word());
    const char *collection = read_collection();
    struct kho_item item = read_item(verb->has_key, verb->has_value);
    struct kho_request request = {.operation = (int)verb->operation,
                                  .deadline_ms = deadline_ms,
                                  .collection = collection,
                                  .items = &item,
                                  .count = 1};
    struct kho_completion completion = queue_call(request, cancel_ms);
    if (completion.count == 1)
        print_single(verb, completion.records->status, completion.records->detail, &completion);
    else
        print_single(verb, completion.status, completion.detail, &completion);
}

static int64_t now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void run_resolve(void)
{
    struct kho_completion completion;
    struct kho_token token;
    size_t token_len;
    const struct verb *verb = verb_find(read_word());
    const char *collection = read_collection();
    struct kho_item item = read_item(true, true);
    const char *token_bytes = read_bytes(&token_len);
    require(token_len == sizeof token.bytes, "a token of 64 bytes");
    memcpy(token.bytes, token_bytes, token_len);
    item.token = &token;

    int64_t left_ms = deadline_ms != 0 ? deadline_ms : RESOLVE_DEADLINE_MS;
    int64_t end_ms = now_ms() + left_ms;
    for (;;) {
        int status = verb->call(client, collection, &item, (uint32_t)left_ms, &completion);
        left_ms = end_ms - now_ms() - RESOLVE_PAUSE_MS;
        if (!kho_error_is_retryable(status) || left_ms <= 0) {
            print_single(verb, status, kho_blocking_detail(), &completion);
            return;
        }
        kho_completions_release(&completion, 1);
        nanosleep(&(struct timespec){.tv_nsec = RESOLVE_PAUSE_MS * 1000000L}, NULL);
    }
}

static void run_list(void)
{
    const char *collection = read_collection();
    size_t limit = (size_t)read_number();
    unsigned flags = strcmp(read_word(), "values") == 0 ? KHO_LIST_WITH_VALUES : 0;
    struct kho_cursor cursor = {0};
    int status = 0;
    for (bool done = false; status >= 0 && !done;) {
        struct kho_completion page;
        status = kho_blocking_list(client, collection, &cursor, limit, flags, deadline_ms, &page);
        cursor = page.next;
        done = page.done;
        print_records(&page, false);
    }
    print_final(status, kho_blocking_detail());
}

static void run_scan(void)
{
    struct kho_blocking_scan *scan = NULL;
    int status = kho_blocking_scan_open(client, read_collection(), 0, &scan);
    for (bool done = false; status >= 0 && !done;) {
        struct kho_completion page;
        status = kho_blocking_scan_next(scan, deadline_ms, &page);
        done = page.done;
        print_records(&page, false);
    }
    print_final(status, kho_blocking_detail());
    kho_blocking_scan_close(scan);
}

static void run_collections(void)
{
    struct kho_completion completion;
    int status = kho_blocking_collections(client, deadline_ms, &completion);
    for (size_t i = 0; i < completion.count; i++) {
        const struct kho_collection_info *collection = &completion.collections[i];
        fputs("collection", stdout);
        print_bytes(collection->name, strlen(collection->name));
        printf(" %d %u\n", collection->separator, collection->replicas);
    }
    print_final(status, kho_blocking_detail());
    kho_completions_release(&completion, 1);
}

static void run_counters(void)
{
    struct kho_completion completion;
    int status = kho_blocking_counters(client, &completion);
    for (size_t i = 0; i < completion.count; i++)
        printf("counter %s %" PRIu64 "\n", completion.counters[i].name,
               completion.counters[i].value);
    print_final(status, kho_blocking_detail());
    kho_completions_release(&completion, 1);
}

static const struct {
    const char *name;
    void (*run)(void);
} commands[] = {
    {"open", run_open},         {"close", run_close},
    {"deadline", run_deadline}, {"flush", run_flush},
    {"create", run_create},     {"cancel", run_cancel},
    {"resolve", run_resolve},   {"list", run_list},
    {"scan", run_scan},         {"collections", run_collections},
    {"counters", run_counters},
};

static void run_command(const char *name)
{
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        if (strcmp(name, commands[i].name) == 0) {
            commands[i].run();
            return;
        }
    }
    const struct verb *verb = verb_find(name);
    if (strcmp(name, verb->name) == 0)
        run_single(verb);
    else
        run_batch(verb);
}

int main(void)
{
    char *line = NULL;
    size_t capacity = 0;
    while (getline(&line, &capacity, stdin) > 0) {
        line[strcspn(line, "\n")] = '\0';
        unread = line;
        run_command(read_word());
        fflush(stdout);
    }
    clients_close();
    free(line);
    return 0;
}
