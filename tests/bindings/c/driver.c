/* driver.c: the conformance driver of the C library. tests/README.md describes the protocol.
 *
 * Commands run on a blocking client. A blocking call cannot be cancelled, so the command "cancel"
 * runs on a queue that is opened with the same options. A malformed command ends the program. */
#include <errno.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <kho/blocking.h>

typedef int single_call(struct kho_blocking *client, const char *collection,
                        const struct kho_item *item, uint32_t deadline_ms,
                        struct kho_completion *ret);

static const struct verb {
    const char *name, *batch_name;
    enum kho_operation operation;
    single_call *call; /* NULL if only a batch has the operation */
    bool has_key, has_value, writes, has_options;
} verbs[] = {
    {"put", "put_batch", KHO_OP_PUT, kho_blocking_put, true, true, true, false},
    {"append", "append_batch", KHO_OP_APPEND, NULL, false, true, true, false},
    {"delete", "delete_batch", KHO_OP_DEL, kho_blocking_del, true, false, true, false},
    {"get", "get_batch", KHO_OP_GET, kho_blocking_get, true, false, false, false},
    {"stat", "stat_batch", KHO_OP_STAT, NULL, true, false, false, false},
    {"put_if", "put_if_batch", KHO_OP_PUT, kho_blocking_put, true, true, true, true},
    {"delete_if", "delete_if_batch", KHO_OP_DEL, kho_blocking_del, true, true, true, true},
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

static void read_exactly(void *ret_bytes, size_t size)
{
    size_t len;
    const char *bytes = read_bytes(&len);
    require(len == size, "a token of 64 bytes or a cursor of 48");
    memcpy(ret_bytes, bytes, size);
}

static void read_options(struct kho_item *item)
{
    char *condition = read_word();
    if (strcmp(condition, "absent") == 0) {
        item->condition = KHO_IF_ABSENT;
    } else if (strcmp(condition, "-") != 0) {
        item->condition = KHO_IF_VERSION;
        item->version.counter = strtoull(condition, &condition, 10);
        item->version.writer = (uint32_t)strtoul(condition + 1, NULL, 16);
    }
    item->expires_s = (uint32_t)read_number();
}

static struct kho_item read_item(const struct verb *verb)
{
    struct kho_item item = {0};
    if (verb->has_key)
        item.key = read_bytes(&item.key_len);
    if (verb->has_value)
        item.value = read_bytes(&item.value_len);
    if (verb->has_options)
        read_options(&item);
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
    const char *otherwise = record->deleted ? "deleted" : "-";
    printf("record %s %s", kho_strerror_name(record->status), in_doubt ? "in_doubt" : otherwise);
    print_bytes(record->key, record->key_len);
    print_bytes(record->value, record->value != NULL ? record->value_len : 0);
    printf(" %zu", record->status == 0 && !written ? record->value_len : 0);
    if (record->status == 0 || record->status == KHO_ECHANGED)
        printf(" %" PRIu64 "-%08" PRIx32, record->version.counter, record->version.writer);
    else
        fputs(" -", stdout);
    print_bytes(record->token.bytes, in_doubt ? sizeof record->token.bytes : 0);
    printf(" %" PRIu32 "\n", record->status == 0 && !written ? record->expires_s : 0);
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
        printf("error %s %d %d %s: %s\n", kho_strerror_name(status), kho_error_is_retryable(status),
               (int)kho_error_classify(status), kho_strerror(status), detail != NULL ? detail : "");
}

/* Prints the whole response to a call with one record, and releases the completion. */
static void print_single(const struct verb *verb, int status, const char *detail,
                         struct kho_completion *completion)
{
    if (status == 0 || status == KHO_ECHANGED ||
        (completion->count == 1 && completion->records->outcome == KHO_IN_DOUBT))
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
    kho_options_set(options, "relay", getenv("KHO_RELAY"));
    bool wants_queue = true;
    while (unread != NULL) {
        char *value = read_word();
        const char *name = strsep(&value, "=");

        /* A test that counts the connections needs a process with only one client. */
        if (strcmp(name, "--blocking") == 0)
            wants_queue = false;
        else
            kho_options_set(options, name, value);
    }
    int status = kho_blocking_open(options, &client);
    print_final(status, kho_blocking_detail());
    if (status == 0 && wants_queue) {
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

static void run_actor(void)
{
    size_t len;
    print_final(kho_blocking_set_actor(read_bytes(&len)), NULL);
}

static int call(struct kho_request request, struct kho_completion *ret)
{
    request.deadline_ms = deadline_ms;
    return kho_blocking_call(client, &request, ret);
}

static void run_flush(void)
{
    int status = call((struct kho_request){.operation = KHO_OP_FLUSH}, NULL);
    print_final(status, kho_blocking_detail());
}

static void run_create(void)
{
    struct kho_request settings = {.operation = KHO_OP_COLLECTION_CREATE,
                                   .collection = read_collection()};
    int separator = (int)read_number();
    const char byte = (char)separator;
    settings.separator = separator >= 0 ? &byte : NULL;
    settings.replicas = (unsigned)read_number();
    settings.expiry = (int)read_number();
    settings.retention_s = (uint32_t)read_number();
    settings.keep_deletes_s = (uint32_t)read_number();
    settings.locked_for_s = (uint64_t)read_number();
    /* A request cannot express a separator that is no byte. */
    int status = separator < -1 || separator > UINT8_MAX ? -EINVAL : call(settings, NULL);
    print_final(status, kho_blocking_detail());
}

static void run_single(const struct verb *verb)
{
    struct kho_completion completion;
    const char *collection = read_collection();
    struct kho_item item = read_item(verb);
    int status = verb->call != NULL
                     ? verb->call(client, collection, &item, deadline_ms, &completion)
                     : kho_blocking_batch(client, verb->operation, collection, &item, 1,
                                          deadline_ms, &completion);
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
        items[count++] = read_item(verb);
    int status = kho_blocking_batch(client, verb->operation, collection, items, count, deadline_ms,
                                    &completion);
    free(items);
    require((status == 0) == (completion.status == 0) && status <= 0,
            "that a batch returns an error unless all its records have succeeded");
    print_records(&completion, verb->writes);
    print_final(completion.status > 0 ? 0 : status, kho_blocking_detail());
}

static void run_cancel(void)
{
    int cancel_ms = (int)read_number();
    const struct verb *verb = verb_find(read_word());
    const char *collection = read_collection();
    struct kho_item item = read_item(verb);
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

static void run_resolve(void)
{
    struct kho_completion completion;
    struct kho_token token;
    const struct verb *verb = verb_find(read_word());
    const char *collection = read_collection();
    struct kho_item item = {0};
    item.key = read_bytes(&item.key_len);
    item.value = read_bytes(&item.value_len);
    read_exactly(token.bytes, sizeof token.bytes);
    item.token = &token;
    const struct kho_request request = {.operation = (int)verb->operation,
                                        .flags = KHO_REQUEST_RESOLVE,
                                        .collection = collection,
                                        .items = &item,
                                        .count = 1};
    int status = call(request, &completion);
    print_single(verb, status, kho_blocking_detail(), &completion);
}

static void run_list(void)
{
    struct kho_item keys[4] = {0}, *after = &keys[3]; /* as for KHO_OP_LIST_GROUP */
    struct kho_request request = {.operation = KHO_OP_LIST, .collection = read_collection()};
    request.count = (size_t)read_number();
    request.flags = strcmp(read_word(), "values") == 0 ? KHO_REQUEST_WITH_VALUES : 0;
    size_t left = SIZE_MAX;
    if (unread != NULL) {
        request.operation = KHO_OP_LIST_GROUP;
        request.items = keys;
        keys[0].key = read_bytes(&keys[0].key_len);
        const char *order = read_word();
        request.flags |= strcmp(order, "hash") != 0 ? KHO_REQUEST_ORDERED : 0;
        request.flags |= strcmp(order, "descending") == 0 ? KHO_REQUEST_REVERSE : 0;
        for (struct kho_item *bound = &keys[1]; bound <= after; bound++)
            bound->key = read_bytes(&bound->key_len);
        left = (size_t)read_number();
        left = left > 0 ? left : SIZE_MAX;
    }
    uint8_t last[KHO_KEY_MAX];
    int status = 0;
    for (bool done = false; status >= 0 && !done;) {
        struct kho_completion page;
        request.count = request.count < left ? request.count : left;
        status = call(request, &page);
        if ((request.flags & KHO_REQUEST_ORDERED) != 0 && page.count > 0) {
            after->key_len = page.records[page.count - 1].key_len;
            after->key = memcpy(last, page.records[page.count - 1].key, after->key_len);
        }
        request.cursor = page.next;
        left -= page.count;
        done = page.done || left == 0;
        print_records(&page, false);
    }
    print_final(status, kho_blocking_detail());
}

static void run_scan(void)
{
    const struct kho_request scan = {
        .operation = KHO_OP_SCAN, .collection = read_collection(), .scan = 1};
    int status = 0;
    for (bool done = false; status >= 0 && !done;) {
        struct kho_completion page;
        status = call(scan, &page);
        done = page.done;
        print_records(&page, false);
    }
    print_final(status, kho_blocking_detail());
    kho_queue_scan_close(kho_blocking_queue(client), scan.scan);
}

/* Reads a cursor, or the three fields that make one. Returns 0 or -EINVAL. */
static int read_feed_start(struct kho_feed_cursor *ret_cursor)
{
    if (unread != NULL && strchr(unread, ' ') == NULL) {
        read_exactly(ret_cursor->bytes, sizeof ret_cursor->bytes);
        return 0;
    }
    bool now = strcmp(read_word(), "now") == 0;
    unsigned part = (unsigned)read_number();
    unsigned parts = (unsigned)read_number();
    return kho_feed_cursor_init(now ? KHO_FEED_FROM_NOW : KHO_FEED_FROM_START, part, parts,
                                ret_cursor);
}

static void run_feed(void)
{
    struct kho_feed_cursor cursor;
    const struct kho_request feed = {.operation = KHO_OP_FEED,
                                     .collection = read_collection(),
                                     .scan = 1,
                                     .feed_cursor = &cursor};
    int status = read_feed_start(&cursor);
    for (bool caught_up = false; status >= 0 && !caught_up;) {
        struct kho_completion page;
        status = call(feed, &page);
        if (status >= 0)
            cursor = *page.feed_cursor;
        caught_up = page.done;
        print_records(&page, false);
    }
    if (status >= 0) {
        fputs("cursor", stdout);
        print_bytes(cursor.bytes, sizeof cursor.bytes);
        putchar('\n');
    }
    print_final(status, kho_blocking_detail());
    kho_queue_scan_close(kho_blocking_queue(client), feed.scan);
}

/* Prints the whole response to a call that returns a receipt, and releases the completion. */
static void print_receipt(int status, struct kho_completion *completion)
{
    if (status == 0) {
        printf("receipt %s", completion->done ? "complete" : "open");
        print_bytes(completion->receipt, completion->count);
        putchar('\n');
    }
    print_final(status, kho_blocking_detail());
    kho_completions_release(completion, 1);
}

static void erase_items(struct kho_request erasure)
{
    static struct kho_item items[KHO_RECEIPT_KEYS_MAX + 1];
    struct kho_completion completion;
    for (erasure.items = items; unread != NULL; erasure.count++) {
        require(erasure.count <= KHO_RECEIPT_KEYS_MAX, "fewer keys");
        items[erasure.count].key = read_bytes(&items[erasure.count].key_len);
    }
    print_receipt(call(erasure, &completion), &completion);
}

static void run_erase(void)
{
    erase_items((struct kho_request){.operation = KHO_OP_ERASE, .collection = read_collection()});
}

static void run_erase_groups(void)
{
    struct kho_request erasure = {.collection = read_collection(),
                                  .operation = KHO_OP_ERASE_GROUPS};
    erasure.part = (uint16_t)read_number();
    erasure.parts = (uint16_t)read_number();
    erase_items(erasure);
}

static void run_advance(void)
{
    struct kho_completion completion;
    struct kho_item receipt = {0};
    receipt.value = read_bytes(&receipt.value_len);
    const struct kho_request request = {
        .operation = KHO_OP_RECEIPT_ADVANCE, .items = &receipt, .count = 1};
    int status = call(request, &completion);
    print_receipt(status, &completion);
}

static void run_collections(void)
{
    struct kho_completion completion;
    int status = call((struct kho_request){.operation = KHO_OP_COLLECTIONS}, &completion);
    for (size_t i = 0; i < completion.count; i++) {
        const struct kho_collection_info *collection = &completion.collections[i];
        fputs("collection", stdout);
        print_bytes(collection->name, strlen(collection->name));
        printf(" %d %u %d %" PRIu32 " %" PRIu32 " %" PRIu64 "\n", collection->separator,
               collection->replicas, collection->expiry, collection->retention_s,
               collection->keep_deletes_s, collection->locked_for_s);
    }
    print_final(status, kho_blocking_detail());
    kho_completions_release(&completion, 1);
}

static void run_counters(void)
{
    struct kho_completion completion;
    int status = call((struct kho_request){.operation = KHO_OP_COUNTERS}, &completion);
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
    {"counters", run_counters}, {"feed", run_feed},
    {"erase", run_erase},       {"erase_groups", run_erase_groups},
    {"advance", run_advance},   {"actor", run_actor},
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
